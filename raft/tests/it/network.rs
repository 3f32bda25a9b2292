//! The peer port rejects garbage, misconfigured nodes and nodes without the secret.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, RngCore, SeedableRng};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::group::{Group, wait_for};
use crate::identity::wipe;

#[tokio::test]
async fn random_bytes_on_the_peer_port_change_nothing() {
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(4711);
    println!("SEED={seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let group = Group::start(3);
    group.command("before").await;
    let addr = group.node(group.leader().await).local_addr().to_string();
    for _ in 0..200 {
        let connection = platform::Platform::os().net.connect(&addr).await.unwrap();
        let (mut reader, mut writer) = (connection.reader, connection.writer);
        let mut bytes = vec![0; rng.random_range(20..4096)];
        rng.fill_bytes(&mut bytes);
        // The node may close the connection in the middle of the write.
        let _ = writer.write_all(&bytes).await;
        let closed = tokio::time::timeout(Duration::from_secs(10), reader.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "the node kept a connection that sent garbage");
    }
    group.command("after").await;
    assert_eq!(group.settle().await.commands.len(), 2);
}

/// A group whose node 3 restarts with an empty directory and a changed configuration.
async fn group_with_misconfigured_node(
    adjust: impl Fn(&mut raft::NodeConfig) + Send + Sync + 'static,
) -> Group {
    let is_misconfigured = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_misconfigured);
    let mut group = Group::start_with(3, move |config| {
        if config.node_id == 3 && flag.load(Ordering::Relaxed) {
            adjust(config);
        }
    });
    group.command("with it").await;
    group.crash(3).await;
    wipe(&group, 3);
    is_misconfigured.store(true, Ordering::Relaxed);
    group.start_node(3);
    group.command("without it").await;
    wait_for("the misconfigured node to report its rejection", || {
        let view = group.view(3);
        if view.alarms.iter().any(|alarm| alarm.contains("rejected this node")) { Ok(()) } else { Err(view) }
    })
    .await;
    let view = group.view(3);
    assert!(view.leader.is_none() && view.applied_index == 0, "{view:?}");
    assert!(view.peers.iter().all(|peer| peer.last_contact_ms.is_none()), "{view:?}");
    group
}

#[tokio::test]
async fn a_node_with_a_different_segment_size_is_rejected() {
    let group = group_with_misconfigured_node(|config| config.segment_bytes = 2 << 20).await;
    let alarms = rejection_alarms(&group);
    assert!(alarms.iter().all(|alarm| alarm.contains("segments of 2097152 bytes")), "{alarms:?}");
}

#[tokio::test]
async fn a_node_of_another_group_is_rejected() {
    let group = group_with_misconfigured_node(|config| config.group = "another".into()).await;
    let alarms = rejection_alarms(&group);
    assert!(alarms.iter().all(|alarm| alarm.contains("group another, this is group group")), "{alarms:?}");
}

/// Node 3's alarms, except the one about missing members.
fn rejection_alarms(group: &Group) -> Vec<String> {
    let alarms = group.view(3).alarms.into_iter();
    let rejections: Vec<_> = alarms.filter(|alarm| !alarm.starts_with("waiting for")).collect();
    assert!(!rejections.is_empty());
    rejections
}

#[tokio::test]
async fn a_node_with_the_wrong_secret_is_rejected_and_raises_an_alarm() {
    const SECRET: &str = "three banks of oars, pulling together";
    let knows = Arc::new(AtomicBool::new(true));
    let known = Arc::clone(&knows);
    let mut group = Group::start_with(3, move |config| {
        let secret = if config.node_id == 3 && !known.load(Ordering::Relaxed) {
            "a guess of a stranger"
        } else {
            SECRET
        };
        config.peer_secret = Some(raft::PeerSecret::new(secret));
    });
    group.command("all know it").await;
    group.settle().await;
    group.crash(3).await;
    knows.store(false, Ordering::Relaxed);
    group.start_node(3);
    group.command("two know it").await;
    wait_for("alarms about the secret", || {
        let view = group.view(3);
        let has_alarms = view.alarms.iter().filter(|alarm| alarm.contains("peerSecret")).count() == 2;
        if has_alarms && view.leader.is_none() { Ok(()) } else { Err(view) }
    })
    .await;
    assert_eq!(group.recorder(3).commands().len(), 1);
    group.crash(3).await;
    knows.store(true, Ordering::Relaxed);
    group.start_node(3);
    assert_eq!(group.settle().await.commands.len(), 2);
}

/// The secret is rolled out one node at a time, first as optional and then as required. The group stays
/// available throughout.
#[tokio::test]
async fn a_running_group_gets_a_secret_node_by_node() {
    const OPTIONAL: u8 = 1;
    const REQUIRED: u8 = 2;
    let phases: Arc<[AtomicU8; 4]> = Arc::default();
    let known = Arc::clone(&phases);
    let mut group = Group::start_with(3, move |config| {
        let phase = known[config.node_id as usize].load(Ordering::Relaxed);
        config.peer_secret = (phase >= OPTIONAL).then(|| raft::PeerSecret::new("three banks of oars"));
        config.peer_secret_is_optional = phase == OPTIONAL;
    });
    group.command("without a secret").await;
    group.settle().await;
    let mut commands = 1;
    for phase in [OPTIONAL, REQUIRED] {
        for node in 1..=3 {
            group.crash(node).await;
            phases[node as usize].store(phase, Ordering::Relaxed);
            group.start_node(node);
            group.command(&format!("phase {phase}, node {node}")).await;
            commands += 1;
            assert_eq!(group.settle().await.commands.len(), commands);
        }
    }
}

/// Regression test: each replication attempt failed over TLS, and a link probe then used the fallback and reset
/// the choice of transport.
#[tokio::test]
async fn a_follower_without_the_secret_catches_up_during_the_rollout() {
    let mut group = Group::start_with(3, |config| {
        config.peer_secret = (config.node_id != 3).then(|| raft::PeerSecret::new("three banks of oars"));
        config.peer_secret_is_optional = config.node_id != 3;
    });
    group.command("with it").await;
    group.settle().await;
    group.crash(3).await;
    group.command("without it").await;
    let leader = group.leader().await;
    // By then, the replication backoff is longer than the poll interval.
    wait_for("node 3 to be unreachable", || {
        let view = group.view(leader);
        let is_unreachable = view.peers.iter().any(|peer| peer.id == 3 && peer.unreachable.is_some());
        if is_unreachable { Ok(()) } else { Err(view) }
    })
    .await;
    group.start_node(3);
    assert_eq!(group.settle().await.commands.len(), 2);
}

#[tokio::test]
async fn nodes_with_different_secrets_do_not_fall_back_to_none() {
    let group = Group::start_with(2, |config| {
        config.peer_secret =
            Some(raft::PeerSecret::new(format!("{} banks of oars, at least", config.node_id)));
        config.peer_secret_is_optional = true;
    });
    wait_for("the secrets to differ", || {
        let view = group.view(1);
        let has_alarm =
            view.alarms.iter().any(|alarm| alarm.contains("does not know this node's peerSecret"));
        if has_alarm && view.leader.is_none() { Ok(()) } else { Err(view) }
    })
    .await;
}
