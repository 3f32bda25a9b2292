//! Entries that a node cannot apply, and proposals for a past term.

use std::time::Duration;

use bytes::Bytes;
use raft::{Proposal, ProposeError, ReadIndexError};

use crate::group::{Group, wait_for};

const TIMEOUT: Duration = Duration::from_secs(20);

fn command(text: &str) -> Proposal {
    Proposal::command(Bytes::from(text.to_owned()))
}

/// Transfers leadership to `id`, retrying if needed, since a busy machine causes occasional elections.
async fn make_leader(group: &Group, id: u64) {
    loop {
        let leader = group.leader().await;
        if leader == id {
            return;
        }
        let _ = group.node(leader).transfer_leader(id, TIMEOUT).await; // checked in the next iteration
    }
}

/// Proposes to the current leader in its current term, and returns both.
async fn propose_now(group: &Group, text: &str) -> (u64, u64) {
    loop {
        let leader = group.leader().await;
        let term = group.view(leader).term;
        match group.node(leader).propose_in_term(term, command(text)).await {
            Ok(receipt) => {
                assert_eq!(receipt.term, term);
                return (leader, term);
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::Unknown) => {}
            Err(error) => panic!("{text}: {error}"),
        }
    }
}

#[tokio::test]
async fn a_proposal_for_a_past_term_is_rejected() {
    let group = Group::start(3);
    let (first, first_term) = propose_now(&group, "in its term").await;
    make_leader(&group, first % 3 + 1).await;
    make_leader(&group, first).await;
    assert!(group.view(first).term > first_term);
    let late = group.node(first).propose_in_term(first_term, command("too late")).await;
    assert!(matches!(late, Err(ProposeError::NotLeader { .. })), "{late:?}");
    let (_, now) = propose_now(&group, "decided anew").await;
    assert!(now > first_term);
    let state = group.settle().await;
    assert!(state.commands.iter().all(|(_, command)| command != b"too late"), "{:?}", state.commands);
}

/// A node that cannot apply an entry reports why, keeps running, and gives up leadership.
#[tokio::test]
async fn a_halted_node_steps_down_and_keeps_running() {
    let mut group = Group::start(3);
    group.command("before").await;
    let leader = group.leader().await;
    group.settle().await;
    group.shut_down(leader).await;
    group.rejects_poison.insert(leader);
    group.start_node(leader);
    // Make it the leader, so that it proposes the entry itself.
    let poisoned = loop {
        make_leader(&group, leader).await;
        match group.node(leader).propose(command("poison")).await {
            Err(ProposeError::NotLeader { .. }) => {}
            poisoned => break poisoned,
        }
    };
    assert_eq!(poisoned, Err(ProposeError::Unknown), "it is committed, and not applied here");
    let reason = wait_for("the node to report why it halted", || {
        group.view(leader).halted.ok_or_else(|| group.view(leader))
    })
    .await;
    assert!(reason.contains("cannot apply entry") && reason.contains("no poison"), "{reason}");
    let next = wait_for("another one to serve", || {
        let ready = group.running().into_iter().find(|id| *id != leader && group.view(*id).is_ready());
        ready.ok_or_else(|| group.running().into_iter().map(|id| group.view(id)).collect::<Vec<_>>())
    })
    .await;
    group.command("after").await;
    let rejected = group.node(leader).propose(command("x")).await;
    assert!(matches!(rejected, Err(ProposeError::Halted(_))), "{rejected:?}");
    let read = group.node(leader).read_index(TIMEOUT).await;
    assert!(matches!(read, Err(ReadIndexError::Halted(_) | ReadIndexError::NotLeader { .. })), "{read:?}");
    let rejected = group.node(next).transfer_leader(leader, Duration::from_secs(1)).await;
    assert!(rejected.is_err(), "it must not lead");
    let view = group.view(leader);
    assert!(view.fatal.is_none() && view.applied_index < group.view(next).applied_index, "{view:?}");
    assert_eq!(group.recorder(leader).commands(), [b"before".to_vec()]);
    // It still replicates the log, so a fixed build continues where it stopped.
    group.shut_down(leader).await;
    group.rejects_poison.clear();
    group.start_node(leader);
    let state = group.settle().await;
    let applied: Vec<_> = state.commands.into_iter().map(|(_, command)| command).collect();
    assert_eq!(applied, [b"before".to_vec(), b"poison".to_vec(), b"after".to_vec()]);
}

/// An entry that no node can apply does not crash any of them, even after a restart.
#[tokio::test]
async fn a_halted_single_node_survives_restarts() {
    let mut group = Group::start_with(1, |_| {});
    group.command("before").await;
    group.shut_down(1).await;
    group.rejects_poison.insert(1);
    group.start_node(1);
    group.leader().await;
    assert_eq!(group.node(1).propose(command("poison")).await, Err(ProposeError::Unknown));
    for clean in [true, false] {
        wait_for("the reason", || group.view(1).halted.ok_or_else(|| group.view(1))).await;
        assert!(!group.view(1).is_ready());
        if clean {
            group.shut_down(1).await;
        } else {
            group.crash(1).await;
        }
        group.start_node(1);
    }
    wait_for("the reason, once more", || group.view(1).halted.ok_or_else(|| group.view(1))).await;
    group.shut_down(1).await;
    group.rejects_poison.clear();
    group.start_node(1);
    group.command("after").await;
    assert_eq!(group.recorder(1).commands(), [b"before".to_vec(), b"poison".to_vec(), b"after".to_vec()]);
}
