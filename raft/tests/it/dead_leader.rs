//! Fast failover: a leader whose process has exited is replaced immediately, but a closed connection alone
//! deposes no leader.
//!
//! The election timeouts in these tests are so long that they never trigger an election.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use raft::NodeId;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::group::{Group, TIMEOUT, wait_for};

/// A TCP proxy in front of one node, which can break and refuse connections.
struct Firewall {
    addr: SocketAddr,
    target: String,
    accepting: JoinHandle<()>,
    /// Incremented to close the open connections.
    breaks: watch::Sender<u64>,
}

impl Firewall {
    async fn in_front_of(group: &Group, id: NodeId) -> Self {
        let target = group.node(id).local_addr().to_string();
        let breaks = watch::Sender::new(0);
        let (addr, accepting) = accept("127.0.0.1:0".parse().unwrap(), target.clone(), breaks.clone()).await;
        Self { addr, target, accepting, breaks }
    }

    fn break_connections(&self) {
        self.breaks.send_modify(|breaks| *breaks += 1);
    }

    async fn refuse_new_connections(&mut self) {
        self.accepting.abort();
        let ended = (&mut self.accepting).await;
        assert!(ended.unwrap_err().is_cancelled());
    }

    async fn close(&mut self) {
        self.refuse_new_connections().await;
        self.break_connections();
    }

    async fn open(&mut self) {
        self.accepting = accept(self.addr, self.target.clone(), self.breaks.clone()).await.1;
    }
}

async fn accept(
    addr: SocketAddr,
    target: String,
    breaks: watch::Sender<u64>,
) -> (SocketAddr, JoinHandle<()>) {
    let net = platform::Platform::os().net;
    let listener = net.listen(addr).await.unwrap();
    let addr = listener.local_addr();
    let accepting = tokio::spawn(async move {
        while let Ok(client) = listener.accept().await {
            let Ok(server) = net.connect(&target).await else { continue };
            for (mut from, mut to) in [(client.reader, server.writer), (server.reader, client.writer)] {
                let mut broken = breaks.subscribe();
                tokio::spawn(async move {
                    let pass = tokio::io::copy(&mut from, &mut to);
                    tokio::select! {
                        _ = pass => {}
                        _ = broken.changed() => {}
                    }
                });
            }
        }
    });
    (addr, accepting)
}

/// Starts a group, and switches it to very long election timeouts once it has a leader.
async fn group(nodes: u64) -> Group {
    let use_long_timeouts = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&use_long_timeouts);
    let mut group = Group::start_with(nodes, move |config| {
        if flag.load(Ordering::Relaxed) {
            let min = 10 * TIMEOUT.as_millis() as u64;
            config.timing.election_timeout_ms_min = min;
            config.timing.election_timeout_ms_max = 2 * min;
        }
    });
    group.command("before").await;
    group.settle().await;
    use_long_timeouts.store(true, Ordering::Relaxed);
    let leader = group.leader().await;
    let mut followers = group.running();
    followers.retain(|id| *id != leader);
    for id in followers.iter().chain([&leader]).copied() {
        if id == leader {
            group.node(leader).transfer_leader(followers[0], TIMEOUT).await.unwrap();
        }
        group.crash(id).await;
        group.start_node(id);
        group.settle().await;
    }
    group
}

/// Makes every follower complete a handshake with the leader, since a refused connection does not count
/// before that.
async fn connect_followers(group: &Group) -> NodeId {
    let leader = group.leader().await;
    for follower in group.running().into_iter().filter(|id| *id != leader) {
        group.node(follower).call_peer(leader, Bytes::from_static(b"met"), TIMEOUT).await.unwrap();
    }
    leader
}

#[tokio::test]
async fn a_dead_leader_is_replaced_without_a_timeout() {
    let mut group = group(3).await;
    for round in 0..5 {
        let leader = connect_followers(&group).await;
        let term = group.view(leader).term;
        group.crash(leader).await;
        let receipt = group.command(&format!("round {round}")).await;
        assert!(receipt.term > term, "{receipt:?}");
        group.start_node(leader);
        group.settle().await;
    }
}

#[tokio::test]
async fn a_dead_leader_is_replaced_in_a_group_of_five_with_one_node_down() {
    let mut group = group(5).await;
    let leader = connect_followers(&group).await;
    let down = leader % 5 + 1;
    group.crash(down).await;
    group.crash(leader).await;
    group.command("after").await;
    group.start_node(down);
    group.settle().await;
}

/// The new process is listening before any probe can be refused.
#[tokio::test]
async fn a_leader_that_restarts_immediately_is_replaced_too() {
    let mut group = group(3).await;
    for round in 0..3 {
        let leader = connect_followers(&group).await;
        let term = group.view(leader).term;
        group.crash(leader).await;
        group.start_node(leader);
        let receipt = group.command(&format!("round {round}")).await;
        assert!(receipt.term > term, "{receipt:?}");
        group.settle().await;
    }
}

/// The followers lose their connections, but the leader responds to their probes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_reopens_causes_no_election() {
    let group = group(3).await;
    let leader = group.leader().await;
    let term = group.view(leader).term;
    let followers: Vec<_> = group.running().into_iter().filter(|id| *id != leader).collect();
    let mut firewalls = Vec::new();
    for follower in &followers {
        // The leader reaches its followers through these.
        let firewall = Firewall::in_front_of(&group, *follower).await;
        group.node(leader).set_peer_addr(*follower, firewall.addr.to_string());
        firewalls.push(firewall);
    }
    for round in 0..10 {
        let receipt = group.command(&format!("round {round}")).await;
        assert_eq!(receipt.term, term);
        for firewall in &firewalls {
            firewall.break_connections();
        }
        wait_for("the leader to be ready again", || {
            let view = group.view(leader);
            if view.is_ready() { Ok(()) } else { Err(view) }
        })
        .await;
    }
    group.settle().await;
    assert_eq!((group.view(leader).term, group.leader().await), (term, leader));
}

/// A firewall refuses connections to a live leader. That leader is deposed, but the cooldown protects its
/// successor.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_leader_behind_a_firewall_is_deposed_once_and_nothing_is_lost() {
    let group = group(3).await;
    let mut terms = Vec::new();
    for round in 0..2 {
        let leader = group.leader().await;
        terms.push(group.view(leader).term);
        let mut firewalls = Vec::new();
        for follower in group.running().into_iter().filter(|id| *id != leader) {
            let inbound = Firewall::in_front_of(&group, leader).await;
            group.node(follower).set_peer_addr(leader, inbound.addr.to_string());
            let outbound = Firewall::in_front_of(&group, follower).await;
            group.node(leader).set_peer_addr(follower, outbound.addr.to_string());
            firewalls.push((inbound, outbound));
        }
        connect_followers(&group).await;
        group.command(&format!("before the wall of round {round}")).await;
        for (inbound, _) in &mut firewalls {
            inbound.close().await;
        }
        for (_, outbound) in &firewalls {
            outbound.break_connections();
        }
        if round == 0 {
            wait_for("another leader", || {
                let views: Vec<_> = group.running().into_iter().map(|id| group.view(id)).collect();
                if views.iter().any(|view| view.is_ready() && view.term > terms[0]) {
                    Ok(())
                } else {
                    Err(views)
                }
            })
            .await;
        }
        group.command(&format!("behind the wall of round {round}")).await;
        terms.push(group.view(group.leader().await).term);
        for (inbound, _) in &mut firewalls {
            inbound.open().await;
        }
        group.settle().await;
    }
    assert!(terms[1] > terms[0] && terms[3] == terms[2], "{terms:?}");
    assert_eq!(group.settle().await.commands.len(), 5);
}

#[tokio::test]
async fn a_peer_is_reachable_again_although_the_lane_that_failed_stays_unused() {
    let group = Group::start(3);
    let from = group.leader().await % 3 + 1;
    let (node, to) = (group.node(from), from % 3 + 1);
    let mut firewall = Firewall::in_front_of(&group, to).await;
    node.set_peer_addr(to, firewall.addr.to_string());
    wait_for("a connection through the firewall", || {
        (firewall.breaks.receiver_count() > 0).then_some(()).ok_or(())
    })
    .await;
    firewall.refuse_new_connections().await;
    let is_unreachable = || node.view().peers.iter().any(|peer| peer.id == to && peer.unreachable.is_some());
    // A handshake that began before the refusal ends the alarm when it completes.
    let raise_alarm = async {
        while !is_unreachable() {
            node.call_peer(to, bytes::Bytes::new(), Duration::from_secs(5)).await.unwrap_err();
        }
    };
    tokio::time::timeout(TIMEOUT, raise_alarm).await.expect("an alarm");
    firewall.open().await;
    wait_for("the alarm to end", || (!is_unreachable()).then_some(()).ok_or(())).await;
}
