//! Changes of members: random ones among all other faults, and scripted worst cases.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use raft::{MemberChange, NodeId};
use rand::Rng;
use rand::seq::IndexedRandom;
use simulator::{SEGMENT_BYTES, Stop, ip};
use store::sim::SimDisk;

use super::faults;
use super::operator::{
    Operator, check_removed_are_refused, leader, members, retire_removed, roster, wait_until,
};
use super::process::{Cluster, describe, views};

/// The sizes between which random changes keep the group.
const SIZES: RangeInclusive<usize> = 2..=5;
/// The time between a step of a change and the leader's crash, in milliseconds.
const CRASH_DELAY_MS: Range<u64> = 0..12;
/// Long enough to promote a learner or to lift a fence, if nothing prevents that. The leader first waits for two
/// polls of the learner to time out.
const PROMOTION_TIME: Duration = Duration::from_secs(3);

/// Makes random changes while machines, disks and links fail.
pub async fn change_randomly(cluster: &mut Cluster) -> Option<()> {
    let mut operator = Operator::default();
    let inject = async |cluster: &mut Cluster| {
        match cluster.rng.random_range(0..12) {
            0..=4 => faults::random_fault(cluster).await,
            5 | 6 => cluster.end_faults().await,
            7 | 8 => wipe_randomly(cluster, &operator).await,
            9 => retire_removed(cluster).await,
            10 => revive_randomly(cluster).await,
            _ => cancel(cluster, &mut operator),
        }
        if operator.command.is_none() {
            decide_randomly(cluster, &mut operator).await;
        }
        operator.attempt(cluster).await;
    };
    cluster.inject_faults(inject).await;
    cluster.end_faults().await;
    operator.complete(cluster).await?;
    finish(cluster).await
}

async fn decide_randomly(cluster: &mut Cluster, operator: &mut Operator) {
    let members = members(cluster);
    let id = *members.choose(&mut cluster.rng).expect("the group has members");
    // The other members must be a majority, and may not be waiting for this one's report or feature level.
    let has_level = leader(cluster).is_some_and(|(_, view)| view.group_feature_level == view.feature_level);
    let may_vanish = has_level && members.len() > *SIZES.start() && may_lose_disk(cluster, id, None);
    match cluster.rng.random_range(0..8) {
        0 | 1 if members.len() < *SIZES.end() => _ = operator.add(cluster).await,
        2 if members.len() > *SIZES.start() => operator.decide(cluster, MemberChange::Remove { node: id }),
        3 => operator.replace(cluster, id).await,
        4 => operator.replace(cluster, leader(cluster).map_or(id, |(leader, _)| leader)).await,
        5 | 6 if may_vanish => {
            cluster.retire(id).await;
            operator.replace(cluster, id).await;
        }
        7 if may_vanish => {
            let keeps_disk = cluster.rng.random();
            operator.relocate(cluster, id, keeps_disk).await;
        }
        _ => {}
    }
}

/// Cancels the change in progress, unless that would leave a dead member in the group.
fn cancel(cluster: &Cluster, operator: &mut Operator) {
    let is_in_service = |id: &NodeId| cluster.machines.contains_key(id);
    if roster(cluster).change.is_some() && members(cluster).iter().all(is_in_service) {
        operator.decide(cluster, MemberChange::Cancel);
    }
}

/// Whether the group is guaranteed to survive the loss of `id`'s disk, because no other node has lost data. A
/// `newcomer` counts only once it is a voter, and may lose its own disk even while it replaces a dead node.
fn may_lose_disk(cluster: &Cluster, id: NodeId, newcomer: Option<NodeId>) -> bool {
    let views = views(cluster);
    let is_learner = |id| Some(id) == newcomer && !views.values().any(|view| view.voters.contains(&id));
    let is_intact = |id| {
        !cluster.machines[&id].is_broken()
            && views.get(&id).is_some_and(|view| !view.fenced && view.commit_index > 0)
    };
    let has_dead_member = members(cluster).iter().any(|id| !cluster.machines.contains_key(id));
    (Some(id) == newcomer || !has_dead_member)
        && cluster.ids().into_iter().all(|other| is_learner(other) || is_intact(other))
}

async fn wipe_randomly(cluster: &mut Cluster, operator: &Operator) {
    let id = cluster.pick_any();
    if may_lose_disk(cluster, id, operator.newcomer()) {
        // A wiped node must reach every member, and only its file can tell it of a move that is not committed.
        if let Some(moving) = operator.moving() {
            let addr = cluster.system.addr(moving);
            cluster.system.files.entry(id).or_default().members.insert(moving, addr);
        }
        wipe(cluster, id).await;
    }
}

async fn wipe(cluster: &mut Cluster, id: NodeId) {
    cluster.stop(id, Stop::PowerLoss).await;
    cluster.replace_disk(id);
    cluster.start(id).await;
}

/// Brings back a removed node. Its disk may have been wiped before, which then counts as a loss.
async fn revive_randomly(cluster: &mut Cluster) {
    let roster = roster(cluster);
    let removed: Vec<_> = cluster.retired.keys().copied().filter(|id| roster.removed.contains(id)).collect();
    if let Some(id) = removed.choose(&mut cluster.rng).filter(|id| may_lose_disk(cluster, **id, None)) {
        cluster.revive(*id).await;
    }
}

/// Grows the group to five and shrinks it again, then replaces the leader and a dead node, and moves a node. The
/// leader crashes at each step.
pub async fn crash_leader_at_each_step(cluster: &mut Cluster) -> Option<()> {
    let operator = &mut Operator::default();
    for change in 0..7 {
        let leader = settle(cluster).await?;
        let follower = members(cluster).into_iter().find(|id| *id != leader)?;
        match change {
            0 | 1 => _ = operator.add(cluster).await,
            2 => operator.decide(cluster, MemberChange::Remove { node: leader }),
            3 => operator.decide(cluster, MemberChange::Remove { node: follower }),
            4 => operator.replace(cluster, leader).await,
            5 => {
                cluster.retire(follower).await;
                operator.replace(cluster, follower).await;
            }
            _ => operator.relocate(cluster, follower, cluster.seed.is_multiple_of(2)).await,
        }
        complete_with_crashes(cluster, operator).await?;
    }
    finish(cluster).await
}

async fn complete_with_crashes(cluster: &mut Cluster, operator: &mut Operator) -> Option<()> {
    let step = |cluster: &Cluster| {
        let (_, view) = leader(cluster)?;
        Some((view.roster.version, view.voters, view.members.len()))
    };
    // A crash can undo a step, which then gets to succeed the second time.
    let mut seen = vec![step(cluster), None];
    while operator.command.is_some() {
        operator.repeat_until(cluster, |cluster| !seen.contains(&step(cluster))).await?;
        seen.push(step(cluster));
        let Some((id, _)) = leader(cluster) else { continue };
        let delay = Duration::from_millis(cluster.rng.random_range(CRASH_DELAY_MS));
        cluster.run_for(delay).await;
        let how = if cluster.rng.random() { Stop::Kill } else { Stop::PowerLoss };
        cluster.stop(id, how).await;
    }
    operator.complete(cluster).await
}

/// A node sleeps while both of its peers are replaced, and the log is purged of those changes. It wakes up, on
/// its old disk or an empty one, with a file that lists no other current member.
pub async fn sleep_through_changes(cluster: &mut Cluster) -> Option<()> {
    let operator = &mut Operator::default();
    settle(cluster).await?;
    let sleeper = cluster.pick_any();
    cluster.retire(sleeper).await;
    for old in cluster.ids() {
        operator.replace(cluster, old).await;
        operator.complete(cluster).await?;
    }
    let log_end = |cluster: &Cluster| {
        cluster.processes().map(|(_, process)| process.node.log().ends().committed.0).min()
    };
    let purgeable_end = log_end(cluster)? + 2 * SEGMENT_BYTES;
    wait_until(cluster, "more segments", |cluster| log_end(cluster) > Some(purgeable_end)).await?;
    for id in cluster.ids() {
        faults::purge(cluster, id).await;
    }
    if cluster.seed.is_multiple_of(2) {
        cluster.retired.get_mut(&sleeper)?.disk = SimDisk::new();
    }
    cluster.revive(sleeper).await;
    settle(cluster).await?;
    if cluster.process(sleeper).recorder.state().installs == 0 {
        cluster.ledger.violation(format!("node {sleeper} caught up without a snapshot"));
    }
    finish(cluster).await
}

/// A learner is cut off, so it must not be promoted. A member is wiped meanwhile, and has to wait for the
/// learner's report until the change is canceled.
pub async fn strand_learner(cluster: &mut Cluster) -> Option<()> {
    let operator = &mut Operator::default();
    settle(cluster).await?;
    let wiped = cluster.pick_any();
    let learner = operator.add(cluster).await;
    operator.attempt(cluster).await;
    cluster.isolate(learner);
    cluster.run_for(PROMOTION_TIME).await;
    if views(cluster).values().any(|view| view.voters.contains(&learner)) {
        cluster.ledger.violation(format!("node {learner} was promoted before it had caught up"));
    }
    wipe(cluster, wiped).await;
    cluster.run_for(PROMOTION_TIME).await;
    if !cluster.process(wiped).node.view().fenced {
        cluster.ledger.violation(format!("node {wiped} did not wait for the learner: {}", describe(cluster)));
    }
    operator.decide(cluster, MemberChange::Cancel);
    operator.complete(cluster).await?;
    settle(cluster).await?;
    cluster.heal();
    finish(cluster).await
}

/// Only a learner receives the last entries of a leader, which is then wiped. In a group of two, the other
/// voter needs the wiped node's vote, although it lacks those entries.
pub async fn leave_learner_ahead(cluster: &mut Cluster) -> Option<()> {
    let operator = &mut Operator::default();
    settle(cluster).await?;
    let node = cluster.pick_any();
    operator.decide(cluster, MemberChange::Remove { node });
    operator.complete(cluster).await?;
    let leader = settle(cluster).await?;
    let follower = members(cluster).into_iter().find(|id| *id != leader)?;
    let learner = operator.add(cluster).await;
    operator.attempt(cluster).await;
    cluster.isolate(learner);
    cluster.run_for(PROMOTION_TIME).await;
    cluster.heal();
    cluster.net.set_cut(ip(leader), ip(follower), true);
    let last = |cluster: &Cluster, id| cluster.process(id).node.log().last();
    let is_ahead = |cluster: &Cluster| last(cluster, learner) > last(cluster, follower);
    wait_until(cluster, "the learner to get ahead", is_ahead).await?;
    cluster.net.reset(ip(leader), ip(follower)); // the entries must not arrive late
    wipe(cluster, leader).await;
    cluster.heal();
    operator.complete(cluster).await?;
    finish(cluster).await
}

/// Waits until the machines in service are exactly the voters, and all have caught up. Returns the leader.
async fn settle(cluster: &mut Cluster) -> Option<NodeId> {
    let is_settled = |cluster: &Cluster| {
        let (ids, roster, views) = (cluster.ids(), roster(cluster), views(cluster));
        let agrees = |id| {
            views.get(id).is_some_and(|view| {
                view.is_caught_up() && view.roster == roster && view.voters.iter().eq(&ids)
            })
        };
        leader(cluster).is_some() && roster.change.is_none() && ids.iter().all(agrees)
    };
    wait_until(cluster, "the members to agree", is_settled).await?;
    leader(cluster).map(|(id, _)| id)
}

async fn finish(cluster: &mut Cluster) -> Option<()> {
    settle(cluster).await?;
    check_removed_are_refused(cluster).await
}
