//! Deterministic simulation of a broker group and its RocketMQ clients, built on the `simulator` crate.
//!
//! `cargo xtask sim --seeds 1000..2000` runs more seeds. A seed that finds a bug is added to
//! `cluster-tests/regressions/seeds.txt`.

mod archive;
mod clients;
mod faults;
mod final_state;
mod full_disks;
mod joins;
mod ledger;
mod liveness;
mod object_storage;
mod pops;
mod process;
mod replacement;
mod restore;
mod retention;
mod scenario;
mod snapshot_gap;
mod transactions;
mod wiped;
mod world;

use std::ops::Range;

use faults::Faults;
use full_disks::Fill;
use scenario::Scenario;

const FILLS: [Fill; 5] =
    [Fill::Followers, Fill::Ratio, Fill::DelayedBacklog, Fill::SmallDisks, Fill::LastByte];

fn check(scenario: Scenario, seeds: Range<u64>) {
    simulator::check(seeds.map(|seed| (seed, scenario)));
}

fn with_retries() -> Scenario {
    Scenario { retries: true, ..Scenario::default() }
}

fn with_pipelining(faults: Faults) -> Scenario {
    Scenario { pipelines: true, ..faults.into() }
}

fn with_pops() -> Scenario {
    Scenario { pops: true, ..Scenario::default() }
}

fn with_joins() -> Scenario {
    Scenario { joins: true, ..Scenario::default() }
}

fn with_transactions() -> Scenario {
    Scenario { transactions: true, ..Scenario::default() }
}

simulator::seeded_tests! {
    fn random_faults_lose_nothing(seeds in 0..16) {
        check(Scenario::default(), seeds);
    }

    fn each_transaction_ends_once_as_its_producer_decided(seeds in 0..16) {
        check(with_transactions(), seeds);
    }

    /// Every 13th disk operation, from creating the directory to storing the first messages.
    fn a_power_cut_at_an_early_disk_operation_loses_nothing(seeds in 1..31) {
        let faults = |seed| Faults::PowerCut(seed % 3 + 1, ((seed + 29) % 30 + 1) * 13);
        simulator::check(seeds.map(|seed| (seed, Scenario::from(faults(seed)))));
    }

    fn retried_sends_are_stored_once_in_a_deduplicating_topic(seeds in 0..16) {
        check(with_retries(), seeds);
    }

    fn pipelined_sends_keep_their_order(seeds in 0..16) {
        check(with_pipelining(Faults::Random), seeds.clone());
        check(Scenario { retries: true, ..with_pipelining(Faults::Random) }, seeds);
    }

    fn popped_messages_return_until_they_are_acked(seeds in 0..16) {
        check(with_pops(), seeds);
    }

    fn groups_that_join_late_get_every_later_message(seeds in 0..8) {
        check(with_joins(), seeds);
    }

    /// The broker cannot find the outcome of its sends in its log, so it must not resend them.
    #[ignore = "slow"]
    fn sends_that_a_snapshot_covers_are_stored_once(seeds in 0..4) {
        simulator::check(seeds.map(|seed| (seed, with_pipelining(Faults::SnapshotGap))));
    }

    fn pauses_lose_nothing(seeds in 0..16) {
        let scenario = |seed| Scenario { pipelines: seed % 2 == 0, ..Faults::RandomWithPauses.into() };
        simulator::check(seeds.map(|seed| (seed, scenario(seed))));
    }

    fn decay_on_one_disk_is_repaired(seeds in 0..16) {
        check(Faults::RandomWithDecay.into(), seeds);
    }

    /// Delay levels, retries, timers, a half message and popped messages all pin the oldest segment.
    fn a_group_frees_its_full_disks_whatever_pins_the_oldest_segment(seeds in 0..5) {
        for seed in seeds {
            let fill = FILLS[seed as usize % FILLS.len()];
            let outcome = simulator::run(seed, Scenario::from(Faults::FullDisks(fill)));
            assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
        }
    }

    /// These runs use TLS, so they are not repeatable.
    fn a_wiped_broker_serves_no_unsigned_request_and_catches_up(seeds in 0..3) {
        for seed in seeds {
            let outcome = simulator::run(seed, Scenario::from(Faults::Wipe));
            assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
        }
    }

    fn replacing_a_broker_under_random_faults_loses_nothing(seeds in 1..5) {
        simulator::check(seeds.map(|seed| (seed, Scenario::from(Faults::Replacement))));
    }
}

#[test]
fn regression_seeds_pass() {
    let list = include_str!("../../../../cluster-tests/regressions/seeds.txt");
    simulator::check(simulator::regression_seeds(list, "broker").into_iter().map(|(name, seed)| {
        let scenario = match name {
            "broker" => Scenario::default(),
            "transactions" => with_transactions(),
            "again" => with_retries(),
            "many" => with_pipelining(Faults::Random),
            "pops" => with_pops(),
            "joins" => with_joins(),
            "pauses" => Faults::RandomWithPauses.into(),
            "broker-decay" => Faults::RandomWithDecay.into(),
            "broker-members" => Faults::Replacement.into(),
            _ => panic!("unknown scenario {name}"),
        };
        (seed, scenario)
    }));
}

/// Each of these tests injects a bug, and shows that the simulation catches it.
mod catches {
    use super::*;

    const STORED_TWICE: &str = "is stored twice";
    /// Matches a message that is stored twice, out of order, or although it was rejected.
    const WRONGLY_STORED: &str = " is stored ";
    const OFFSET_LOST: &str = "lost consumer offset";

    fn mutant(name: &'static str, scenario: Scenario, first: u64, symptom: &str) {
        simulator::find_mutant(Scenario { mutant: Some(name), ..scenario }, 0..256, first, symptom);
    }

    #[test]
    #[ignore = "slow"]
    fn disks_that_ignore_syncs() {
        let scenario = Scenario { lying_disks: true, ..Scenario::default() };
        assert!((0..8).filter(|seed| !simulator::run(*seed, scenario).violations.is_empty()).count() >= 2);
    }

    #[test]
    #[ignore = "slow"]
    fn a_stale_leader_that_moves_consumers() {
        mutant("stale-leader-read", Scenario::default(), 93, "was reported as moved");
    }

    #[test]
    #[ignore = "slow"]
    fn a_deadlock_on_full_disks() {
        mutant("no-disk-reserve", Faults::FullDisks(Fill::Ratio).into(), 0, "sends do not resume");
    }

    #[test]
    #[ignore = "slow"]
    fn consumer_offsets_that_are_not_replicated() {
        mutant("offsets-local-only", Scenario::default(), 0, OFFSET_LOST);
    }

    #[test]
    #[ignore = "slow"]
    fn queues_that_are_not_rebuilt_after_a_crash() {
        mutant("queue-not-rebuilt", Scenario::default(), 4, "but the queue's next is");
    }

    #[test]
    #[ignore = "slow"]
    fn queue_offsets_that_a_truncation_does_not_undo() {
        mutant("offset-twice", Scenario::default(), 8, ": queue offset ");
    }

    #[test]
    #[ignore = "slow"]
    fn delayed_messages_that_are_delivered_twice() {
        mutant("delivery-not-noted", Scenario::default(), 0, STORED_TWICE);
    }

    #[test]
    #[ignore = "slow"]
    fn delayed_messages_that_are_delivered_early() {
        mutant("delivery-early", Scenario::default(), 0, " ms early");
    }

    #[test]
    #[ignore = "slow"]
    fn retries_that_are_not_deduplicated() {
        mutant("window-forgotten", with_retries(), 0, STORED_TWICE);
    }

    #[test]
    #[ignore = "slow"]
    fn a_new_group_that_starts_each_queue_at_its_first_visit() {
        mutant("start-per-queue", with_joins(), 0, "after it joined");
    }

    #[test]
    #[ignore = "slow"]
    fn a_lost_pop_ack() {
        mutant("pop-ack-forgotten", with_pops(), 0, "after its ack");
    }

    #[test]
    #[ignore = "slow"]
    fn a_retry_copy_of_an_acked_message() {
        mutant("copy-of-done", with_pops(), 2, "after its ack");
    }

    #[test]
    #[ignore = "slow"]
    fn a_renewed_lease_expires_on_its_first_timer() {
        mutant("renewed-lease-expires", with_pops(), 4, "popped again after only");
    }

    #[test]
    #[ignore = "slow"]
    fn a_checkpoint_without_pop_state() {
        mutant("checkpoint-without-pops", with_pops(), 0, "was not popped");
    }

    #[test]
    #[ignore = "slow"]
    fn timers_that_fire_again_under_each_leader() {
        mutant("timer-not-noted", Scenario::default(), 0, STORED_TWICE);
    }

    #[test]
    #[ignore = "slow"]
    fn a_pull_that_skips_a_message() {
        mutant("pull-skips", Scenario::default(), 2, "the next offset is");
    }

    #[test]
    #[ignore = "slow"]
    fn a_leader_that_serves_before_it_has_applied_its_first_entry() {
        mutant("serves-too-early", Scenario::default(), 0, " a second time");
    }

    #[test]
    #[ignore = "slow"]
    fn a_checkpoint_without_consumer_offsets() {
        mutant("checkpoint-without-offsets", Scenario::default(), 5, OFFSET_LOST);
    }

    #[test]
    #[ignore = "slow"]
    fn a_resend_before_the_outcome_is_known() {
        mutant("sent-again-unasked", with_pipelining(Faults::Random), 7, WRONGLY_STORED);
    }

    #[test]
    #[ignore = "slow"]
    fn a_lost_send_back() {
        mutant("given-back-lost", with_retries(), 0, "did not recover");
    }

    #[test]
    #[ignore = "slow"]
    fn new_sends_that_overtake_unsettled_ones() {
        mutant("gate-open-early", with_pipelining(Faults::Random), 7, ", before ");
    }

    #[test]
    #[ignore = "slow"]
    fn sends_that_are_settled_too_early() {
        mutant("settled-too-early", with_pipelining(Faults::Random), 7, WRONGLY_STORED);
    }

    #[test]
    #[ignore = "slow"]
    fn a_resend_that_the_same_leader_accepts_twice() {
        mutant("sent-again-in-term", with_pipelining(Faults::Random), 1, WRONGLY_STORED);
    }

    #[test]
    #[ignore = "slow"]
    fn sends_that_are_settled_across_a_snapshot() {
        mutant("settled-across-snapshot", with_pipelining(Faults::SnapshotGap), 0, WRONGLY_STORED);
    }
}
