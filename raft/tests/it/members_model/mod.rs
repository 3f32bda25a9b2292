//! An exhaustive model check of the fence while members are added, removed and replaced.
//!
//! As in [`crate::model`], each exchange between two nodes is one step that may happen at any time or never. The
//! model is more permissive than the code: a leader promotes a learner whatever its state, and does not wait for
//! a leaving node. A node that loses its disk falls back on a configuration file that predates all changes.
//!
//! `TRIREME_MODEL_DEEP=1` adds a term, a second loss, a client's entry and a second change, each in turn.

mod config;
mod state;
mod steps;

use stateright::{Checker, HasDiscoveries, Model};

use config::{Change, NodeSet, plan};
use steps::{COMPLETES, Flaw, Group, Loss, NOTHING_LOST, ONE_LEADER};

/// Node 0 is the first leader, and node 3 is the first spare.
const REPLACE_LEADER: Change = Change { add: Some(3), remove: Some(0) };
const REPLACE_FOLLOWER: Change = Change { add: Some(3), remove: Some(2) };

fn group(voter_count: usize, changes: &[Change]) -> Group {
    let node_count = voter_count + changes.iter().filter_map(|change| change.add).count();
    Group {
        node_count,
        plan: plan(NodeSet::of(0..voter_count), changes),
        term_max: 2,
        proposals_max: 0,
        loss: Loss::Disk,
        victims: NodeSet::of(0..node_count),
        losses_max: 1,
        flaw: None,
    }
}

fn is_deep() -> bool {
    std::env::var_os("TRIREME_MODEL_DEEP").is_some()
}

/// Searches until it finds a violation, prints the steps that lead to it, and returns whether there is one.
fn has_violation(group: Group) -> bool {
    let checker = group.checker().finish_when(HasDiscoveries::AnyFailures).spawn_dfs().join();
    println!("{} states", checker.unique_state_count());
    for property in [ONE_LEADER, NOTHING_LOST] {
        if let Some(path) = checker.discovery(property) {
            println!("violated: {property}: {:#?}", path.into_actions());
            return true;
        }
    }
    assert!(checker.discovery(COMPLETES).is_some(), "the search never completed the changes");
    false
}

fn assert_safe(group: &Group) {
    assert!(!has_violation(group.clone()));
    if is_deep() {
        assert!(!has_violation(Group { term_max: group.term_max + 1, loss: Loss::Disk, ..group.clone() }));
        assert!(!has_violation(Group { losses_max: 2, ..group.clone() }));
        assert!(!has_violation(Group { proposals_max: 1, ..group.clone() }));
    }
}

/// Shows that a rule is needed. Naming the node that loses its disk only shortens the search.
fn assert_unsafe(flaw: Flaw, change: Change, term_max: u8, victim: usize) {
    let victims = NodeSet::of([victim]);
    assert!(has_violation(Group { flaw: Some(flaw), term_max, victims, ..group(3, &[change]) }));
}

#[test]
#[ignore = "slow"]
fn replacing_the_leader_is_safe() {
    assert_safe(&Group { loss: Loss::DiskOrTail, ..group(3, &[REPLACE_LEADER]) });
}

#[test]
#[ignore = "slow"]
fn replacing_a_follower_is_safe() {
    assert_safe(&Group { loss: Loss::DiskOrTail, ..group(3, &[REPLACE_FOLLOWER]) });
}

#[test]
fn adding_a_member_is_safe() {
    assert_safe(&group(3, &[Change { add: Some(3), remove: None }]));
}

#[test]
fn removing_members_is_safe() {
    let remove = |id| Change { add: None, remove: Some(id) };
    assert_safe(&group(4, &[remove(0)]));
    assert_safe(&Group { term_max: 3, loss: Loss::DiskOrTail, ..group(3, &[remove(2)]) });
    if is_deep() {
        assert!(!has_violation(group(4, &[remove(3), remove(0)])));
    }
}

#[test]
fn ignoring_the_members_that_reports_name_is_unsafe() {
    assert_unsafe(Flaw::IgnoresNamedMembers, REPLACE_FOLLOWER, 2, 1);
}

/// A node that others know as a learner may already have the entry that makes it a voter.
#[test]
fn ignoring_learners_is_unsafe() {
    assert_unsafe(Flaw::IgnoresLearners, REPLACE_FOLLOWER, 2, 0);
}

#[test]
fn skipping_a_member_before_its_removal_is_committed_is_unsafe() {
    assert_unsafe(Flaw::SkipsLeavingMember, REPLACE_FOLLOWER, 2, 1);
}

/// One leader cancels the change without committing that, and the next one promotes the learner.
#[test]
#[ignore = "slow"]
fn a_report_that_omits_a_member_before_its_removal_is_committed_is_unsafe() {
    assert_unsafe(Flaw::OmitsUncommittedRemoval, REPLACE_FOLLOWER, 3, 1);
}

/// The leader still counts what the wiped node acknowledged, but that node no longer asks it for a report.
#[test]
fn a_leader_that_completes_its_own_removal_is_unsafe() {
    assert_unsafe(Flaw::LeaderRemovesItself, REPLACE_LEADER, 2, 3);
}

/// It may still lead, and commit those entries with an acknowledgment that the fenced node has forgotten.
#[test]
fn a_former_voter_that_reports_like_a_learner_is_unsafe() {
    assert_unsafe(Flaw::FormerVoterOmitsTail, REPLACE_LEADER, 2, 2);
}

#[test]
fn admission_without_a_quorum_is_unsafe() {
    assert_unsafe(Flaw::AdmitsWithoutQuorum, REPLACE_FOLLOWER, 3, 3);
}

#[test]
#[ignore = "slow"]
fn admission_of_a_voter_is_unsafe() {
    assert_unsafe(Flaw::AdmitsVoters, REPLACE_FOLLOWER, 3, 2);
}

/// This is a limit of the fence, not a rule: two empty nodes with the old configuration and one member that
/// missed the change look exactly like the old group.
#[test]
fn a_removed_node_that_runs_on_an_empty_disk_counts_as_a_lost_disk() {
    assert!(has_violation(Group {
        loss: Loss::RemovedDiskFirst,
        losses_max: 2,
        ..group(3, &[REPLACE_FOLLOWER])
    }));
}
