//! Changes in which the leader or the command is killed. The joint-consensus step is too short to hit from
//! outside, so the simulations cover it.

use std::process::Stdio;

use harness::outcome::Outcome;
use harness::raw_client::Queue;
use harness::views::ChangeStage;
use harness::{ClusterOptions, ClusterView, node_name};

use super::drill::Drill;
use crate::fixture::REQUEST_TIMEOUT;

/// The log starts at this size, so that copying it takes more than a second.
const BALLAST_BYTES: usize = 4 << 20;
const COPY_BYTES_PER_SECOND: usize = 2 << 20;
const BALLAST_MESSAGE_BYTES: usize = 32 << 10;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The leader has accepted the change.
    Begun,
    /// The new node has a part of the log.
    Copying,
    /// The old node is draining.
    Leaving,
    /// The leader has the new voters.
    Finished,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Leader,
    Command,
}

#[tokio::test]
#[ignore = "slow"]
async fn a_repeated_command_finishes_after_a_kill_at_any_step() {
    use Step::{Begun, Copying, Finished, Leaving};
    use Victim::{Command, Leader};

    let options =
        ClusterOptions::new("members-kills").with("memberCopyBytesPerSecond", COPY_BYTES_PER_SECOND);
    let drill = Drill::start(options).await;
    send_ballast(&drill).await;
    change(&drill, Some(3), false, &[(Begun, Command), (Copying, Leader)]).await;
    change(&drill, Some(4), false, &[(Begun, Leader), (Finished, Command)]).await;
    change(&drill, None, true, &[(Leaving, Command), (Finished, Leader)]).await;
    change(&drill, None, true, &[(Leaving, Leader)]).await;
    change(&drill, Some(5), true, &[(Copying, Command), (Leaving, Leader), (Finished, Leader)]).await;
    drill.verify().await;
}

async fn send_ballast(drill: &Drill) {
    let (client, addr) = (&drill.group.client, drill.group.leader_addr().await);
    let queue = Queue { topic: "ballast".into(), queue_id: 0 };
    client.create_topic(&addr, &queue.topic, 1, REQUEST_TIMEOUT).await.unwrap();
    for _ in 0..BALLAST_BYTES / BALLAST_MESSAGE_BYTES {
        let body = vec![0; BALLAST_MESSAGE_BYTES];
        assert_eq!(client.send(&addr, &queue, body, REQUEST_TIMEOUT).await.0, Outcome::Acked);
    }
}

/// Adds `new`, removes the leader, or both. Only a node that has led takes long enough to drain.
async fn change(drill: &Drill, new: Option<usize>, removes_leader: bool, kills: &[(Step, Victim)]) {
    let (cluster, (leader, _)) = (drill.cluster(), drill.roles().await);
    let old = removes_leader.then_some(leader);
    let line = match new {
        Some(new) if removes_leader => drill.replace(leader, new).await,
        Some(new) => drill.add(new).await,
        None => format!("removeMember n{leader}"),
    };
    let spawn = || drill.command(&line).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let mut command = spawn();
    for &(step, victim) in kills {
        let what = format!("`{line}` to reach the step {step:?}");
        let leader = cluster.wait_for(&what, |view| leader_at(view, step, new, old)).await;
        println!("{line}: killing the {victim:?} at the step {step:?}; n{leader} leads");
        if victim == Victim::Command {
            command.kill().await.unwrap();
            command = spawn();
        } else {
            cluster.kill(leader).await.unwrap();
            cluster.start_node(leader).await.unwrap();
        }
    }
    drill.run(&line).await;
    assert!(command.wait().await.unwrap().success(), "`{line}` must outlast a change of leader");
    drill.settle(old).await;
}

/// The leader, if the change is at `step`.
fn leader_at(view: &ClusterView, step: Step, new: Option<usize>, old: Option<usize>) -> Option<usize> {
    let leader = view.leader()?;
    let status = view.status(leader)?;
    let stage = status.change.as_ref().map(|change| change.stage);
    let is_voter = |node| status.voters.contains(&node_name(node));
    let is_at_step = match step {
        Step::Begun => stage.is_some(),
        Step::Copying => stage == Some(ChangeStage::Copying) && view.status(new?)?.last_log_index > 0,
        Step::Leaving => stage == Some(ChangeStage::Leaving),
        Step::Finished => new.is_none_or(is_voter) && !old.is_some_and(is_voter),
    };
    is_at_step.then_some(leader)
}
