//! Deterministic simulation of a broker group and its RocketMQ clients, built on the `simulator` crate.
//!
//! `cargo xtask sim --seeds 1000..2000` runs more seeds. A seed that finds a bug is added to
//! `cluster-tests/regressions/seeds.txt`.

mod clients;
mod final_state;
mod full_disks;
mod ledger;
mod liveness;
mod pops;
mod process;
mod replacement;
mod restore;
mod retention;
mod snapshot_gap;
mod transactions;
mod wiped;
mod world;

use std::ops::Range;

use full_disks::Fill;
use simulator::seeds;
use world::{Faults, Scenario};

const DEFAULT_SEEDS: Range<u64> = 0..16;

fn check(scenario: Scenario) {
    simulator::check(seeds(DEFAULT_SEEDS).map(|seed| (seed, scenario)));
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

fn with_transactions() -> Scenario {
    Scenario { transactions: true, ..Scenario::default() }
}

#[test]
fn random_faults_lose_nothing() {
    check(Scenario::default());
}

#[test]
fn each_transaction_ends_once_as_its_producer_decided() {
    check(with_transactions());
}

/// Every 13th disk operation, from creating the directory to storing the first messages.
#[test]
fn a_power_cut_at_an_early_disk_operation_loses_nothing() {
    simulator::check((1..=30).map(|n| (n, Scenario::from(Faults::PowerCut(n % 3 + 1, n * 13)))));
}

#[test]
fn retried_sends_are_stored_once_in_a_deduplicating_topic() {
    check(with_retries());
}

#[test]
fn pipelined_sends_keep_their_order() {
    check(with_pipelining(Faults::Random));
    check(Scenario { retries: true, ..with_pipelining(Faults::Random) });
}

#[test]
fn popped_messages_return_until_they_are_acked() {
    check(with_pops());
}

/// The broker cannot find the outcome of its sends in its log, so it must not resend them.
#[test]
fn sends_that_a_snapshot_covers_are_stored_once() {
    simulator::check(seeds(0..4).map(|seed| (seed, with_pipelining(Faults::SnapshotGap))));
}

#[test]
fn pauses_lose_nothing() {
    let scenario = |seed| Scenario { pipelines: seed % 2 == 0, ..Faults::RandomWithPauses.into() };
    simulator::check(seeds(DEFAULT_SEEDS).map(|seed| (seed, scenario(seed))));
}

#[test]
fn decay_on_one_disk_is_repaired() {
    check(Faults::RandomWithDecay.into());
}

/// Delay levels, retries, timers, a half message and popped messages all pin the oldest segment.
#[test]
fn a_group_frees_its_full_disks_whatever_pins_the_oldest_segment() {
    const FILLS: [Fill; 5] =
        [Fill::Followers, Fill::Ratio, Fill::DelayedBacklog, Fill::SmallDisks, Fill::LastByte];
    for seed in seeds(0..FILLS.len() as u64) {
        let outcome =
            simulator::run(seed, Scenario::from(Faults::FullDisks(FILLS[seed as usize % FILLS.len()])));
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

/// These runs use TLS, so they are not repeatable.
#[test]
fn a_wiped_broker_serves_no_unsigned_request_and_catches_up() {
    for seed in seeds(0..3) {
        let outcome = simulator::run(seed, Scenario::from(Faults::Wipe));
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

#[test]
fn replacing_a_broker_under_random_faults_loses_nothing() {
    simulator::check(seeds(1..5).map(|seed| (seed, Scenario::from(Faults::Replacement))));
}

#[test]
fn regression_seeds_pass() {
    let list = include_str!("../../../cluster-tests/regressions/seeds.txt");
    simulator::check(simulator::regression_seeds(list, "broker").into_iter().map(|(name, seed)| {
        let scenario = match name {
            "broker" => Scenario::default(),
            "transactions" => with_transactions(),
            "again" => with_retries(),
            "many" => with_pipelining(Faults::Random),
            "pops" => with_pops(),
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

    fn mutant(name: &'static str, scenario: Scenario, symptom: &str) {
        simulator::find_mutant(Scenario { mutant: Some(name), ..scenario }, 0..256, symptom);
    }

    #[test]
    fn disks_that_ignore_syncs() {
        let scenario = Scenario { lying_disks: true, ..Scenario::default() };
        assert!((0..8).filter(|seed| !simulator::run(*seed, scenario).violations.is_empty()).count() >= 2);
    }

    #[test]
    fn a_stale_leader_that_moves_consumers() {
        mutant("stale-leader-read", Scenario::default(), "was reported as moved");
    }

    #[test]
    fn a_deadlock_on_full_disks() {
        mutant("no-disk-reserve", Faults::FullDisks(Fill::Ratio).into(), "sends do not resume");
    }

    #[test]
    fn consumer_offsets_that_are_not_replicated() {
        mutant("offsets-local-only", Scenario::default(), OFFSET_LOST);
    }

    #[test]
    fn queues_that_are_not_rebuilt_after_a_crash() {
        mutant("queue-not-rebuilt", Scenario::default(), "but the queue's next is");
    }

    #[test]
    fn queue_offsets_that_a_truncation_does_not_undo() {
        mutant("offset-twice", Scenario::default(), ": queue offset ");
    }

    #[test]
    fn delayed_messages_that_are_delivered_twice() {
        mutant("delivery-not-noted", Scenario::default(), STORED_TWICE);
    }

    #[test]
    fn delayed_messages_that_are_delivered_early() {
        mutant("delivery-early", Scenario::default(), " ms early");
    }

    #[test]
    fn retries_that_are_not_deduplicated() {
        mutant("window-forgotten", with_retries(), STORED_TWICE);
    }

    #[test]
    fn a_lost_pop_ack() {
        mutant("pop-ack-forgotten", with_pops(), "after its ack");
    }

    #[test]
    fn a_retry_copy_of_an_acked_message() {
        mutant("copy-of-done", with_pops(), "after its ack");
    }

    #[test]
    fn a_renewed_lease_expires_on_its_first_timer() {
        mutant("renewed-lease-expires", with_pops(), "popped again after only");
    }

    #[test]
    fn a_checkpoint_without_pop_state() {
        mutant("checkpoint-without-pops", with_pops(), "was not popped");
    }

    #[test]
    fn timers_that_fire_again_under_each_leader() {
        mutant("timer-not-noted", Scenario::default(), STORED_TWICE);
    }

    #[test]
    fn a_pull_that_skips_a_message() {
        mutant("pull-skips", Scenario::default(), "the next offset is");
    }

    #[test]
    fn a_leader_that_serves_before_it_has_applied_its_first_entry() {
        mutant("serves-too-early", Scenario::default(), " a second time");
    }

    #[test]
    fn a_checkpoint_without_consumer_offsets() {
        mutant("checkpoint-without-offsets", Scenario::default(), OFFSET_LOST);
    }

    #[test]
    fn a_resend_before_the_outcome_is_known() {
        mutant("sent-again-unasked", with_pipelining(Faults::Random), WRONGLY_STORED);
    }

    #[test]
    fn a_lost_send_back() {
        mutant("given-back-lost", with_retries(), "did not recover");
    }

    #[test]
    fn new_sends_that_overtake_unsettled_ones() {
        mutant("gate-open-early", with_pipelining(Faults::Random), ", before ");
    }

    #[test]
    fn sends_that_are_settled_too_early() {
        mutant("settled-too-early", with_pipelining(Faults::Random), WRONGLY_STORED);
    }

    #[test]
    fn a_resend_that_the_same_leader_accepts_twice() {
        mutant("sent-again-in-term", with_pipelining(Faults::Random), WRONGLY_STORED);
    }

    #[test]
    fn sends_that_are_settled_across_a_snapshot() {
        mutant("settled-across-snapshot", with_pipelining(Faults::SnapshotGap), WRONGLY_STORED);
    }
}
