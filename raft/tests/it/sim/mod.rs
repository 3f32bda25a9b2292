//! Deterministic simulation of a Raft group, built on the `simulator` crate.
//!
//! `cargo xtask sim --seeds 1000..2000` runs more seeds. A seed that finds a bug is added to
//! `cluster-tests/regressions/seeds.txt`.

mod clients;
mod decay;
mod disk_loss;
mod faults;
mod leadership;
mod ledger;
mod members;
mod operator;
mod process;
mod world;

use std::ops::Range;

use world::{Faults, Scenario};

fn check(faults: Faults, seeds: Range<u64>) {
    simulator::check(seeds.map(|seed| (seed, Scenario::from(faults))));
}

simulator::seeded_tests! {
    fn random_faults_lose_nothing(seeds in 0..40) {
        check(Faults::Random, seeds);
    }

    /// The first 160 disk operations cover creating the directory, bootstrapping and the first entries.
    fn a_power_cut_at_each_early_disk_operation_loses_nothing(seeds in 1..161) {
        let faults = |seed| Faults::PowerCut(seed % 3 + 1, (seed + 159) % 160 + 1);
        simulator::check(seeds.map(|seed| (seed, Scenario::from(faults(seed)))));
    }

    fn replaced_and_rolled_back_disks_lose_nothing(seeds in 0..10) {
        check(Faults::RandomWithDiskLoss, seeds);
    }

    fn a_rollback_of_the_leader_loses_nothing(seeds in 0..10) {
        check(Faults::LeaderRollback, seeds);
    }

    fn decay_in_the_leaders_log_loses_nothing(seeds in 0..5) {
        check(Faults::LeaderDecay, seeds);
    }

    fn a_node_that_may_have_lost_a_term_is_fenced(seeds in 0..5) {
        check(Faults::VoteDecay, seeds);
    }

    fn a_new_disk_acknowledges_nothing_to_a_deposed_leader(seeds in 0..5) {
        check(Faults::DeposedLeader, seeds);
    }

    fn decay_on_one_disk_is_repaired(seeds in 0..20) {
        check(Faults::RandomWithDecay, seeds);
    }

    fn async_flush_survives_the_power_loss_of_one_machine(seeds in 0..20) {
        check(Faults::AsyncPowerLoss, seeds);
    }

    fn a_leader_stops_serving_when_it_transfers_leadership(seeds in 0..5) {
        check(Faults::Transfers, seeds);
    }

    /// A late response must not renew a lease, and a late handshake must not look like a rollback.
    fn late_responses_do_not_revive_a_deposed_leader(seeds in 0..5) {
        check(Faults::LateResponses, seeds);
    }

    fn members_that_change_under_random_faults_lose_nothing(seeds in 1..9) {
        check(Faults::RandomWithMemberChanges, seeds);
    }

    fn members_change_although_the_leader_crashes_at_each_step(seeds in 1..4) {
        check(Faults::InterruptedChanges, seeds);
    }

    fn a_member_that_slept_through_changes_catches_up(seeds in 1..4) {
        check(Faults::SleepingMember, seeds);
    }

    fn a_stranded_learner_is_not_promoted_and_can_be_canceled(seeds in 1..4) {
        check(Faults::StrandedLearner, seeds);
    }

    fn a_learner_that_is_ahead_does_not_block_the_election(seeds in 1..4) {
        check(Faults::LearnerAhead, seeds);
    }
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
            "learner-ahead" => Faults::LearnerAhead,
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

    fn mutant(name: &'static str, faults: Faults, seeds: Range<u64>, first: u64, symptom: &str) {
        simulator::find_mutant(Scenario { mutant: Some(name), ..faults.into() }, seeds, first, symptom);
    }

    /// The first violation of each seed that has one.
    fn first_violations(scenario: Scenario, seeds: Range<u64>) -> Vec<String> {
        seeds.filter_map(|seed| simulator::run(seed, scenario).violations.into_iter().next()).collect()
    }

    #[test]
    #[ignore = "slow"]
    fn disks_that_ignore_syncs() {
        let violations = first_violations(Scenario { lying_disks: true, ..Scenario::default() }, 0..12);
        assert!(violations.len() >= 4, "{violations:#?}");
    }

    #[test]
    #[ignore = "slow"]
    fn acknowledgments_before_the_flush() {
        let violations = first_violations(Scenario { async_flush: true, ..Scenario::default() }, 0..24);
        assert!(violations.iter().filter(|text| text.contains(DIVERGED)).count() >= 4, "{violations:#?}");
    }

    #[test]
    #[ignore = "slow"]
    fn a_leader_that_counts_sent_entries_as_acknowledged() {
        mutant("ack-before-quorum", Faults::Random, 2..12, 2, NODE_FAILED);
    }

    #[test]
    #[ignore = "slow"]
    fn votes_that_are_not_flushed() {
        mutant("vote-not-synced", Faults::Random, 0..100, 13, TWO_LEADERS);
    }

    #[test]
    #[ignore = "slow"]
    fn a_restarted_leader_that_skips_the_election() {
        mutant("leader-restore", Faults::Random, 0..100, 3, DIVERGED);
    }

    #[test]
    #[ignore = "slow"]
    fn a_conflicting_tail_that_is_not_truncated() {
        mutant("skip-truncation", Faults::Random, 0..100, 0, NODE_FAILED);
    }

    #[test]
    #[ignore = "slow"]
    #[should_panic(expected = " applied after ")]
    fn entries_that_are_applied_twice() {
        mutant("apply-twice", Faults::Random, 0..20, 0, "stored twice");
    }

    #[test]
    #[ignore = "slow"]
    fn a_leader_without_a_majority() {
        mutant("quorum-off-by-one", Faults::Random, 0..20, 0, TWO_LEADERS);
    }

    #[test]
    #[ignore = "slow"]
    fn a_missing_directory_sync() {
        mutant("lost-fsync-dir", Faults::Random, 0..100, 21, "truncated possibly committed entries");
    }

    #[test]
    #[ignore = "slow"]
    fn a_retry_of_a_failed_sync() {
        mutant("fsync-retry", Faults::Random, 0..40, 3, "retried a failed sync");
    }

    #[test]
    #[ignore = "slow"]
    fn a_proposal_that_outlives_its_term() {
        mutant("any-term", Faults::Transfers, 0..20, 0, "was decided in term");
    }

    #[test]
    #[ignore = "slow"]
    fn a_purge_beyond_the_checkpoint() {
        mutant("purge-too-far", Faults::Random, 0..40, 9, NODE_FAILED);
    }

    #[test]
    #[ignore = "slow"]
    fn votes_by_fenced_nodes() {
        mutant("no-fence", Faults::LeaderRollback, 0..40, 2, DIVERGED);
        mutant("no-fence", Faults::AsyncPowerLoss, 0..300, 12, DIVERGED);
    }

    #[test]
    #[ignore = "slow"]
    fn an_undetected_rollback() {
        mutant("step-back-unseen", Faults::LeaderRollback, 0..10, 0, "was rolled back");
    }

    #[test]
    #[ignore = "slow"]
    fn a_new_disk_that_acknowledges_too_early() {
        mutant("newborn-acknowledges", Faults::DeposedLeader, 0..20, 0, "bootstrapped twice");
    }

    #[test]
    #[ignore = "slow"]
    fn a_hole_that_is_treated_as_a_torn_tail() {
        mutant("hole-is-torn", Faults::LeaderDecay, 0..200, 0, DIVERGED);
    }

    #[test]
    #[ignore = "slow"]
    fn a_leader_that_cannot_assign_queue_offsets() {
        mutant("uncounted-leads", Faults::RandomWithDecay, 0..100, 3, "cannot assign queue offsets");
    }

    #[test]
    #[ignore = "slow"]
    fn a_stale_vote_that_is_trusted() {
        mutant("rotten-vote-trusted", Faults::VoteDecay, 0..20, 0, " lost term ");
    }

    #[test]
    #[ignore = "slow"]
    fn an_old_response_that_counts_for_a_new_request() {
        mutant("answers-mixed-up", Faults::LateResponses, 0..20, 0, "stale read");
    }

    #[test]
    #[ignore = "slow"]
    fn a_learner_that_is_promoted_too_early() {
        mutant("promote-unchecked", Faults::StrandedLearner, 0..5, 0, "promoted before it had caught up");
    }

    #[test]
    #[ignore = "slow"]
    fn a_fenced_node_that_does_not_ask_the_learner() {
        mutant("learner-not-asked", Faults::StrandedLearner, 0..5, 0, "did not wait for the learner");
    }

    #[test]
    #[ignore = "slow"]
    fn a_learner_that_reports_uncommitted_entries() {
        mutant("learner-reports-tail", Faults::LearnerAhead, 0..5, 0, "timed out waiting for Add");
    }

    #[test]
    #[ignore = "slow"]
    fn a_removed_node_that_is_not_refused() {
        mutant("removed-node-accepted", Faults::StrandedLearner, 0..5, 0, "the refusal of node");
    }
}
