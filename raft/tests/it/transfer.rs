//! Leadership transfers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use platform::{Disk, OsDisk};
use raft::{ChangeError, Proposal, ProposeError};

use crate::group::{Group, wait_for};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn under_load_no_proposal_fails_because_of_a_transfer() {
    let group = Group::start(3);
    group.leader().await;
    let stop = Arc::new(AtomicBool::new(false));
    let nodes: Vec<_> = group.running().into_iter().map(|id| group.node(id)).collect();
    let load: Vec<_> = (0..8)
        .map(|task| {
            let (nodes, stop) = (nodes.clone(), Arc::clone(&stop));
            tokio::spawn(async move {
                let mut sent = Vec::new();
                let mut target = 0;
                while !stop.load(Ordering::Relaxed) {
                    let command = format!("task {task} command {}", sent.len());
                    // Retry only if the proposal was certainly not appended. Any other error fails the test.
                    loop {
                        match nodes[target].propose(Proposal::command(Bytes::from(command.clone()))).await {
                            Ok(_) => break,
                            Err(ProposeError::NotLeader { leader: Some(leader) }) => {
                                target = leader as usize - 1;
                            }
                            Err(ProposeError::NotLeader { leader: None }) => tokio::task::yield_now().await,
                            Err(error) => panic!("{command}: {error}"),
                        }
                    }
                    sent.push(command.into_bytes());
                }
                sent
            })
        })
        .collect();
    for _ in 0..5 {
        let leader = group.leader().await;
        let applied = group.view(leader).applied_index;
        let to = leader % 3 + 1;
        group.node(leader).transfer_leader(to, Duration::from_secs(10)).await.unwrap();
        wait_for("progress under the new leader", || {
            let view = group.view(to);
            if view.is_ready() && view.applied_index > applied + 50 { Ok(()) } else { Err(view) }
        })
        .await;
    }
    stop.store(true, Ordering::Relaxed);
    let mut sent = BTreeSet::new();
    for task in load {
        sent.extend(task.await.unwrap());
    }
    let state = group.settle().await;
    let applied: Vec<_> = state.commands.into_iter().map(|(_, command)| command).collect();
    assert_eq!(applied.len(), sent.len(), "something was applied twice, or not at all");
    assert_eq!(applied.into_iter().collect::<BTreeSet<_>>(), sent);
}

#[tokio::test]
async fn a_transfer_waits_until_the_target_is_eligible() {
    let mut group = Group::start(3);
    group.command("before").await;
    let leader = group.leader().await;
    let term = group.view(leader).term;
    let to = leader % 3 + 1;
    group.crash(to).await;
    // With a new directory the node is fenced, and cannot lead until it has caught up.
    OsDisk.remove_dir_all(group.dir(to)).unwrap();
    group.start_node(to);
    group.node(leader).transfer_leader(to, Duration::from_secs(10)).await.unwrap();
    wait_for(
        "the chosen node to lead",
        || if group.view(to).is_ready() { Ok(()) } else { Err(group.view(to)) },
    )
    .await;
    assert_eq!(group.view(to).term, term + 1, "an extra election took place");
}

#[tokio::test]
async fn a_transfer_to_a_dead_node_leaves_the_leader_in_place() {
    let mut group = Group::start(3);
    group.command("before").await;
    let leader = group.leader().await;
    let term = group.view(leader).term;
    let gone = leader % 3 + 1;
    group.crash(gone).await;
    let rejected = group.node(leader).transfer_leader(gone, Duration::from_millis(500)).await;
    assert!(
        matches!(&rejected, Err(ChangeError::Rejected(reason)) if reason.contains(&format!("n{} ", gone - 1))),
        "{rejected:?}"
    );
    group.command("after").await;
    assert_eq!((group.leader().await, group.view(leader).term), (leader, term));
}

#[tokio::test]
async fn an_unfit_node_declines_leadership_with_its_reason() {
    let group = Group::start(3);
    group.command("before").await;
    let leader = group.leader().await;
    let term = group.view(leader).term;
    let full = leader % 3 + 1;
    group.node(full).set_unfit(Some("its disk is full".into()));
    let eligibility = group.node(leader).may_lead(full, Duration::from_secs(10)).await;
    assert!(
        matches!(&eligibility, Err(reason) if reason.reason.contains("its disk is full")),
        "{eligibility:?}"
    );
    let rejected = group.node(leader).transfer_leader(full, Duration::from_millis(500)).await;
    assert!(
        matches!(&rejected, Err(ChangeError::Rejected(reason)) if reason.contains("its disk is full")),
        "{rejected:?}"
    );
    assert_eq!((group.leader().await, group.view(leader).term), (leader, term));
    group.node(full).set_unfit(None);
    group.node(leader).transfer_leader(full, Duration::from_secs(10)).await.unwrap();
    wait_for("the chosen node to lead", || {
        if group.view(full).is_ready() { Ok(()) } else { Err(group.view(full)) }
    })
    .await;
}
