//! Every leader change has a cause, and both it and the old leader's samples outlive that node.

use harness::{ClusterOptions, ClusterView, PeerNetwork, WAIT_TIMEOUT, eventually, node_name};
use platform::{Net, TokioNet};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use web::views::ElectionCause::{Crash, Drain, Operator, QuorumLost, Shutdown, Silence};
use web::views::{Consistency, Rates};

use super::{expect, json};
use crate::fixture::{REQUEST_TIMEOUT, TestGroup};

#[tokio::test]
async fn each_way_to_lose_a_leader_is_told_apart() {
    let options = ClusterOptions { network: PeerNetwork::Direct, ..ClusterOptions::new("causes") };
    let group = TestGroup::start_exclusive(options).await;
    let (cluster, mut terms) = (&group.cluster, Vec::new());
    for cause in [Operator, Drain, Silence, Shutdown, Crash] {
        cluster.heal().await.unwrap();
        expect(cluster, "health --wait 20", 0, "").await;
        let old = group.wait_for_convergence().await;
        let fault = match cause {
            Operator => cluster.transfer_leader(old, (old + 1) % 3).await,
            Drain => cluster.drain(old, true).await,
            Silence => cluster.pause(old).await,
            Shutdown => cluster.stop(old).await,
            _ => cluster.kill(old).await,
        };
        fault.unwrap();
        let follower = 3 - old - group.wait_for_new_leader(old).await;
        let election = eventually("the cause", WAIT_TIMEOUT, async || {
            cluster.query_leader(follower, Consistency::Quorum).await.ok()?.election
        })
        .await;
        let term = if election.from == Some(node_name(old)) {
            assert_eq!(election.cause, cause);
            election.term
        } else {
            // On a busy machine, the successor may have lost its first term already. Its cause is checked below.
            let events = json(cluster, "events --kind election").await;
            let losses = events.as_array().unwrap().iter().filter(|event| event["from"] == node_name(old));
            losses.filter_map(|event| event["term"].as_u64()).max().unwrap()
        };
        terms.push((term, cause));
        if cause == Drain {
            cluster.drain(old, false).await.unwrap();
        }
    }
    // The winner of the last election but one is dead.
    let events = json(cluster, "events --kind election").await;
    for (term, cause) in terms {
        let listed = events.as_array().unwrap().iter().filter(|event| event["term"] == term);
        assert_eq!(
            listed.map(|event| &event["cause"]).collect::<Vec<_>>(),
            [&serde_json::json!(cause)],
            "{events}"
        );
    }
    assert!(expect(cluster, "events", 0, "process exited").await.contains("the result is partial"));

    // Without a majority until the restart, the old leader may win again, knowing nothing of its own crash.
    let old = group.leader().await;
    cluster.restart_with(old, "").await.unwrap();
    let election = eventually("the cause", WAIT_TIMEOUT, async || {
        cluster.query_leader(old, Consistency::Quorum).await.ok()?.election
    })
    .await;
    assert_eq!((election.cause, election.from), (Crash, Some(node_name(old))));
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_leader_whose_followers_hang_is_not_called_silent() {
    let options = ClusterOptions { network: PeerNetwork::Proxies, ..ClusterOptions::new("quorum-lost") };
    let group = TestGroup::start_exclusive(options).await;
    let (cluster, mut elections) = (&group.cluster, Vec::new());
    // The winner waits only briefly for the old leader's account. If the links heal too late, it really was silent.
    for _ in 0..20 {
        let old = cluster.wait_for("the feature level", ClusterView::at_newest_level).await;
        let (term, followers) = (cluster.status(old).await.unwrap().term, group.followers(old));
        for follower in followers {
            cluster.pause(follower).await.unwrap();
            // Otherwise, it would almost always hear from the old leader before it starts an election.
            cluster.links().cut_one_way(old, follower);
        }
        // The leader hung as a follower in the last round, and blames itself for elections for 3 s after that.
        eventually("the loss of the quorum", WAIT_TIMEOUT, async || {
            cluster.status(old).await.ok()?.quorum_ack_age_ms.is_none_or(|ms| ms > 3_000).then_some(())
        })
        .await;
        for follower in followers {
            cluster.resume(follower).await.unwrap();
        }
        eventually("an election", WAIT_TIMEOUT, async || {
            (cluster.status(followers[0]).await.ok()?.term > term).then_some(())
        })
        .await;
        cluster.links().heal();
        expect(cluster, "health --wait 20", 0, "").await;
        let election = eventually("the cause", WAIT_TIMEOUT, async || {
            let leader = cluster.query_leader(followers[0], Consistency::Quorum).await.ok()?;
            leader.election.filter(|election| election.term > term)
        })
        .await;
        if election.cause == QuorumLost && election.from == Some(node_name(old)) {
            return group.cluster.finish().await.unwrap();
        }
        elections.push(election);
    }
    panic!("no election was put down to the lost quorum: {elections:?}");
}

#[tokio::test]
async fn a_crashed_leader_gets_its_samples_back_from_the_others() {
    let group = TestGroup::start("samples").await;
    let (cluster, leader) = (&group.cluster, group.wait_for_convergence().await);
    let path = format!("/rates?node={}", node_name(leader));
    let first_sample_at = async |node| {
        let response =
            web::client::get(&TokioNet, &cluster.http_addr(node), &path, REQUEST_TIMEOUT).await.ok()?;
        Some(response.parse::<Rates>().ok()?.samples.first()?.at_ms)
    };
    let first_ms = eventually("a copy", WAIT_TIMEOUT, async || first_sample_at((leader + 1) % 3).await).await;
    cluster.restart_with(leader, "").await.unwrap();
    eventually("the old samples", WAIT_TIMEOUT, async || {
        first_sample_at(leader).await.filter(|ms| *ms == first_ms)
    })
    .await;
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn a_transfer_whose_response_is_lost_is_not_repeated() {
    let group = TestGroup::start("lost-transfer").await;
    let (cluster, leader) = (&group.cluster, group.cluster.wait_until_idle().await);
    let relay = TokioNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let serve = async {
        loop {
            let mut client = relay.accept().await.unwrap();
            let mut node = TokioNet.connect(&cluster.http_addr(leader)).await.unwrap();
            let is_post = client.reader.read_u8().await.unwrap() == b'P';
            node.writer.write_all(if is_post { b"P" } else { b"G" }).await.unwrap();
            tokio::select! {
                _ = tokio::io::copy(&mut client.reader, &mut node.writer) => {}
                () = async {
                    if is_post {
                        node.reader.read_u8().await.unwrap();
                    } else {
                        let _ = tokio::io::copy(&mut node.reader, &mut client.writer).await;
                    }
                } => {}
            }
        }
    };
    let [first, second] = group.followers(leader).map(|id| cluster.http_addr(id));
    let line = format!("transferLeader -a {},{first},{second}", relay.local_addr());
    tokio::select! {
        _ = expect(cluster, &line, 1, "the outcome is unknown") => {}
        () = serve => {}
    }
    let events = json(cluster, "events --kind operator").await;
    assert_eq!(events.as_array().unwrap().len(), 1, "{events}");
    group.cluster.finish().await.unwrap();
}
