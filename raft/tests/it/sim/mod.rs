//! Deterministic simulation of a Raft group, built on the `simulator` crate.
//!
//! `cargo xtask sim --seeds 1000..2000` runs more seeds. A seed that finds a bug is added to
//! `cluster-tests/regressions/seeds.txt`.

mod clients;
mod decay;
mod disk_loss;
mod leadership;
mod ledger;
mod members;
mod operator;
mod process;
mod world;

use std::ops::Range;

use world::{Faults, Scenario};

fn check(faults: Faults, default_seeds: Range<u64>) {
    simulator::check(simulator::seeds(default_seeds).map(|seed| (seed, Scenario::from(faults))));
}

#[test]
fn random_faults_lose_nothing() {
    check(Faults::Random, 0..40);
}

/// The first 160 disk operations cover creating the directory, bootstrapping and the first entries.
#[test]
fn a_power_cut_at_each_early_disk_operation_loses_nothing() {
    simulator::check((1..=160).map(|steps| (steps, Scenario::from(Faults::PowerCut(steps % 3 + 1, steps)))));
}

#[test]
fn replaced_and_rolled_back_disks_lose_nothing() {
    check(Faults::RandomWithDiskLoss, 0..10);
}

#[test]
fn a_rollback_of_the_leader_loses_nothing() {
    check(Faults::LeaderRollback, 0..10);
}

#[test]
fn decay_in_the_leaders_log_loses_nothing() {
    check(Faults::LeaderDecay, 0..5);
}

#[test]
fn a_node_that_may_have_lost_a_term_is_fenced() {
    check(Faults::VoteDecay, 0..5);
}

#[test]
fn a_new_disk_acknowledges_nothing_to_a_deposed_leader() {
    check(Faults::DeposedLeader, 0..5);
}

#[test]
fn decay_on_one_disk_is_repaired() {
    check(Faults::RandomWithDecay, 0..20);
}

#[test]
fn async_flush_survives_the_power_loss_of_one_machine() {
    check(Faults::AsyncPowerLoss, 0..20);
}

#[test]
fn a_leader_stops_serving_when_it_transfers_leadership() {
    check(Faults::Transfers, 0..5);
}

/// A late response must not renew a lease, and a late handshake must not look like a rollback.
#[test]
fn late_responses_do_not_revive_a_deposed_leader() {
    check(Faults::LateResponses, 0..5);
}

#[test]
fn members_that_change_under_random_faults_lose_nothing() {
    check(Faults::RandomWithMemberChanges, 1..9);
}

#[test]
fn members_change_although_the_leader_crashes_at_each_step() {
    check(Faults::InterruptedChanges, 1..3);
}

#[test]
fn a_member_that_slept_through_changes_catches_up() {
    check(Faults::SleepingMember, 1..3);
}

#[test]
fn a_stranded_learner_is_not_promoted_and_can_be_canceled() {
    check(Faults::StrandedLearner, 1..3);
}

#[test]
fn regression_seeds_pass() {
    let list = include_str!("../../../../cluster-tests/regressions/seeds.txt");
    simulator::check(simulator::regression_seeds(list, "raft").into_iter().map(|(name, seed)| {
        let faults = match name {
            "raft" => Faults::Random,
            "handovers" => Faults::Transfers,
            "late-answers" => Faults::LateResponses,
            "lost-disks" => Faults::RandomWithDiskLoss,
            "leaders-disks" => Faults::LeaderRollback,
            "leaders-decay" => Faults::LeaderDecay,
            "forgotten-terms" => Faults::VoteDecay,
            "deposed-leaders" => Faults::DeposedLeader,
            "decay" => Faults::RandomWithDecay,
            "one-power" => Faults::AsyncPowerLoss,
            "members" => Faults::RandomWithMemberChanges,
            "member-steps" => Faults::InterruptedChanges,
            "sleepers" => Faults::SleepingMember,
            "learners" => Faults::StrandedLearner,
            _ => panic!("unknown scenario {name}"),
        };
        (seed, Scenario::from(faults))
    }));
}

/// Each of these tests injects a bug, and shows that the simulation catches it.
mod catches {
    use super::*;

    /// The symptom of a committed entry that was lost or replaced.
    const DIVERGED: &str = "applied a different entry";
    const TWO_LEADERS: &str = "are both the leader";
    /// The symptom of a bug that the node's own assertions catch first.
    const NODE_FAILED: &str = " failed: ";

    fn mutant(name: &'static str, faults: Faults, seeds: Range<u64>, symptom: &str) {
        simulator::find_mutant(Scenario { mutant: Some(name), ..faults.into() }, seeds, symptom);
    }

    /// The first violation of each seed that has one.
    fn first_violations(scenario: Scenario, seeds: Range<u64>) -> Vec<String> {
        seeds.filter_map(|seed| simulator::run(seed, scenario).violations.into_iter().next()).collect()
    }

    #[test]
    fn disks_that_ignore_syncs() {
        let violations = first_violations(Scenario { lying_disks: true, ..Scenario::default() }, 0..12);
        assert!(violations.len() >= 4, "{violations:#?}");
    }

    #[test]
    fn acknowledgments_before_the_flush() {
        let violations = first_violations(Scenario { async_flush: true, ..Scenario::default() }, 0..24);
        assert!(violations.iter().filter(|text| text.contains(DIVERGED)).count() >= 4, "{violations:#?}");
    }

    #[test]
    fn a_leader_that_counts_sent_entries_as_acknowledged() {
        mutant("ack-before-quorum", Faults::Random, 2..12, NODE_FAILED);
    }

    #[test]
    fn votes_that_are_not_flushed() {
        mutant("vote-not-synced", Faults::Random, 0..100, TWO_LEADERS);
    }

    #[test]
    fn a_restarted_leader_that_skips_the_election() {
        mutant("leader-restore", Faults::Random, 0..100, DIVERGED);
    }

    #[test]
    fn a_conflicting_tail_that_is_not_truncated() {
        mutant("skip-truncation", Faults::Random, 0..100, NODE_FAILED);
    }

    #[test]
    #[should_panic(expected = " applied after ")]
    fn entries_that_are_applied_twice() {
        mutant("apply-twice", Faults::Random, 0..20, "stored twice");
    }

    #[test]
    fn a_leader_without_a_majority() {
        mutant("quorum-off-by-one", Faults::Random, 0..20, TWO_LEADERS);
    }

    #[test]
    fn a_missing_directory_sync() {
        mutant("lost-fsync-dir", Faults::Random, 0..100, DIVERGED);
    }

    #[test]
    fn a_retry_of_a_failed_sync() {
        mutant("fsync-retry", Faults::Random, 0..40, "retried a failed sync");
    }

    #[test]
    fn a_proposal_that_outlives_its_term() {
        mutant("any-term", Faults::Transfers, 0..20, "was decided in term");
    }

    #[test]
    fn a_purge_beyond_the_checkpoint() {
        mutant("purge-too-far", Faults::Random, 0..40, NODE_FAILED);
    }

    #[test]
    fn votes_by_fenced_nodes() {
        mutant("no-fence", Faults::LeaderRollback, 0..40, DIVERGED);
        mutant("no-fence", Faults::AsyncPowerLoss, 0..300, DIVERGED);
    }

    #[test]
    fn an_undetected_rollback() {
        mutant("step-back-unseen", Faults::LeaderRollback, 0..10, "was rolled back");
    }

    #[test]
    fn a_new_disk_that_acknowledges_too_early() {
        mutant("newborn-acknowledges", Faults::DeposedLeader, 0..20, "bootstrapped twice");
    }

    #[test]
    fn a_hole_that_is_treated_as_a_torn_tail() {
        mutant("hole-is-torn", Faults::LeaderDecay, 0..200, DIVERGED);
    }

    #[test]
    fn a_leader_that_cannot_assign_queue_offsets() {
        mutant("uncounted-leads", Faults::RandomWithDecay, 0..100, "cannot assign queue offsets");
    }

    #[test]
    fn a_stale_vote_that_is_trusted() {
        mutant("rotten-vote-trusted", Faults::VoteDecay, 0..20, " lost term ");
    }

    #[test]
    fn an_old_response_that_counts_for_a_new_request() {
        mutant("answers-mixed-up", Faults::LateResponses, 0..20, "stale read");
    }

    #[test]
    fn a_learner_that_is_promoted_too_early() {
        mutant("promote-unchecked", Faults::StrandedLearner, 0..5, "promoted before it had caught up");
    }

    #[test]
    fn a_fenced_node_that_does_not_ask_the_learner() {
        mutant("learner-not-asked", Faults::StrandedLearner, 0..5, "did not wait for the learner");
    }

    #[test]
    fn a_removed_node_that_is_not_refused() {
        mutant("removed-node-accepted", Faults::StrandedLearner, 0..5, "the refusal of node");
    }
}
