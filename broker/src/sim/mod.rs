//! Three whole brokers in one thread, in simulated time, on disks and links that fail, with clients that
//! speak RocketMQ's frames to them: every step follows from a seed.
//!
//! `cluster-tests/simfuzz --seeds 1000..2000` runs more seeds. One that found something stays in
//! `cluster-tests/regressions`.

mod clients;
mod decay;
mod full_disks;
mod ledger;
mod liveness;
mod machine;
mod paused;
mod pops;
mod retention;
mod skipped;
mod transactions;
mod wiped;
mod world;

use std::ops::Range;

use full_disks::Fill;
use world::{Outcome, Story, run};

/// Runs with every test.
const SEEDS: Range<u64> = 0..16;
/// Of so many seeds one runs twice, and both runs have to be the same.
const TWICE_EVERY: u64 = 5;
/// Writes, syncs and changes of names at which the power goes off.
const STEPS: u64 = 30;
/// A planted fault is found by one of so many seeds.
const PLANTED_SEEDS_MAX: u64 = 256;

/// A story in which brokers get the tables of a leader in place of entries.
fn skips() -> Story {
    Story { skips: true, sends_many: true, ..Story::default() }
}

fn seeds() -> Range<u64> {
    let Ok(range) = std::env::var("TRIREME_SIM_SEEDS") else { return SEEDS };
    let (from, to) = range.split_once("..").expect("TRIREME_SIM_SEEDS is a range such as 0..100");
    from.parse().unwrap()..to.parse().unwrap()
}

fn begin() {
    let _ = tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_test_writer()
        .try_init();
}

/// Runs a story from its seed.
fn tell(seed: u64, story: Story) -> Outcome {
    println!("seed {seed}: {story:?}");
    let outcome = run(seed, story);
    println!("seed {seed}: {outcome}");
    if seed.is_multiple_of(TWICE_EVERY) {
        assert_eq!(run(seed, story), outcome, "seed {seed}: the second run differs from the first");
    }
    outcome
}

#[test]
fn a_group_keeps_its_promises_to_clients_whatever_fails() {
    begin();
    let mut failed = Vec::new();
    let (mut acknowledged, mut starts) = (0, 0);
    for seed in seeds() {
        let outcome = tell(seed, Story::default());
        acknowledged += outcome.acknowledged;
        starts += outcome.starts;
        if !outcome.violations.is_empty() {
            println!("seed {seed}: {:#?}", outcome.violations);
            failed.push(seed);
        }
    }
    println!("{acknowledged} sends acknowledged, {starts} starts");
    assert!(failed.is_empty(), "seeds that broke a promise: {failed:?}");
}

/// Leaders die between any two steps of a transaction.
#[test]
fn transactions_end_once_and_as_their_producers_say_whatever_fails() {
    begin();
    let mut failed = Vec::new();
    let (mut committed, mut starts) = (0, 0);
    for seed in seeds() {
        let outcome = tell(seed, Story { transactions: true, ..Story::default() });
        committed += outcome.acknowledged;
        starts += outcome.starts;
        if !outcome.violations.is_empty() {
            println!("seed {seed}: {:#?}", outcome.violations);
            failed.push(seed);
        }
    }
    println!("{committed} transactions committed, {starts} starts");
    assert!(failed.is_empty(), "seeds that broke a promise: {failed:?}");
}

/// At every so-manyth write of a node, from its first one on: its directory is made, queues and index begin,
/// messages come.
#[test]
fn the_power_of_a_broker_goes_off_at_writes_and_syncs() {
    begin();
    for n in 1..=STEPS {
        let steps = n * 13;
        let outcome = tell(n, Story { cut: Some((n % 3 + 1, steps)), ..Story::default() });
        assert!(outcome.violations.is_empty(), "step {steps}: {:#?}", outcome.violations);
    }
}

/// Clients that send again whatever they got no answer for, and some messages twice at the same time: in a
/// topic with a window each is stored once.
#[test]
fn what_is_sent_again_is_stored_once_whatever_fails() {
    begin();
    for seed in seeds() {
        let outcome = tell(seed, Story { sends_again: true, ..Story::default() });
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

/// Clients that do not wait for each answer, connected to any broker: what is stored of their messages lies
/// in the order in which they sent them, whoever led meanwhile.
#[test]
fn messages_of_one_connection_keep_their_order_whatever_fails() {
    begin();
    let mut failed = Vec::new();
    for seed in seeds() {
        for sends_again in [false, true] {
            let outcome = tell(seed, Story { sends_many: true, sends_again, ..Story::default() });
            if !outcome.violations.is_empty() {
                println!("seed {seed}: {:#?}", outcome.violations);
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "seeds that broke a promise: {failed:?}");
}

/// Consumers that pop, and are slow, forgetful or cut off: what they acknowledged never comes again, and all
/// else does.
#[test]
fn popped_messages_come_until_they_are_acknowledged() {
    begin();
    let mut failed = Vec::new();
    for seed in seeds() {
        let outcome = tell(seed, Story { pops: true, ..Story::default() });
        if !outcome.violations.is_empty() {
            println!("seed {seed}: {:#?}", outcome.violations);
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "seeds that broke a promise: {failed:?}");
}

/// A broker does not see in its log what became of the sends that it took: it says so, and stores none of
/// them twice.
#[test]
fn sends_whose_entries_a_broker_never_sees_are_stored_once() {
    begin();
    for seed in seeds().take(4) {
        let outcome = tell(seed, skips());
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

/// Processes are stopped and machines suspended, and go on with what they had begun and what waits in their
/// sockets.
#[test]
fn brokers_that_stand_still_and_go_on_break_no_promise() {
    begin();
    let mut failed = Vec::new();
    for seed in seeds() {
        let outcome = tell(seed, Story { pauses: true, sends_many: seed % 2 == 0, ..Story::default() });
        if !outcome.violations.is_empty() {
            println!("seed {seed}: {:#?}", outcome.violations);
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "seeds that broke a promise: {failed:?}");
}

/// Single bytes of one disk change, in any of its files: no message is lost, and none is another one.
#[test]
fn what_decays_on_the_disk_of_one_broker_is_seen_and_mended() {
    begin();
    let mut failed = Vec::new();
    for seed in seeds() {
        let outcome = tell(seed, Story { decays: true, ..Story::default() });
        if !outcome.violations.is_empty() {
            println!("seed {seed}: {:#?}", outcome.violations);
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "seeds that broke a promise: {failed:?}");
}

/// Delay levels, retries, timers, a half message and popped messages all pin the oldest segment.
#[test]
fn a_group_with_full_disks_frees_itself_whatever_pins_its_oldest_segment() {
    const FILLS: [Fill; 5] =
        [Fill::Followers, Fill::Ratio, Fill::DelayedBacklog, Fill::SmallDisks, Fill::LastByte];
    begin();
    let count = if seeds() == SEEDS { FILLS.len() } else { usize::MAX };
    for seed in seeds().take(count) {
        let fill = Some(FILLS[seed as usize % FILLS.len()]);
        let outcome = run(seed, Story { fill, ..Story::default() });
        assert!(outcome.violations.is_empty(), "seed {seed}, {fill:?}: {:#?}", outcome.violations);
    }
}

#[test]
fn a_wiped_broker_serves_no_unsigned_request_and_catches_up() {
    begin();
    for seed in seeds().take(3) {
        let outcome = run(seed, Story { wipes: true, ..Story::default() });
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

#[test]
fn what_seeds_have_found_stays_mended() {
    begin();
    let found = include_str!("../../../cluster-tests/regressions/seeds.txt");
    let mut told = 0;
    for line in found.lines().filter_map(|line| line.strip_prefix("broker ")) {
        let mut words = line.split_whitespace();
        let story = match words.next() {
            Some("broker") => Story::default(),
            Some("transactions") => Story { transactions: true, ..Story::default() },
            Some("again") => Story { sends_again: true, ..Story::default() },
            Some("many") => Story { sends_many: true, ..Story::default() },
            Some("pops") => Story { pops: true, ..Story::default() },
            Some("pauses") => Story { pauses: true, ..Story::default() },
            Some("broker-decay") => Story { decays: true, ..Story::default() },
            _ => panic!("no story is called so: {line}"),
        };
        let outcome = tell(words.next().unwrap().parse().unwrap(), story);
        assert!(outcome.violations.is_empty(), "{line}: {:#?}", outcome.violations);
        told += 1;
    }
    assert!(told >= 1, "none was told");
}

/// The harness is alive: what disks lose that say they have synced is found.
#[test]
fn disks_that_lie_to_brokers_about_their_syncs_are_found() {
    begin();
    let found = (0..8)
        .filter(|seed| !run(*seed, Story { lying_disks: true, ..Story::default() }).violations.is_empty());
    assert!(found.count() >= 2);
}

/// The harness is alive: a fault that is planted in the brokers is found by one of a few seeds, and by what
/// watches for its kind.
fn find_planted(mutant: &'static str, story: Story, finding: &str) {
    begin();
    for seed in 0..PLANTED_SEEDS_MAX {
        let violations = run(seed, Story { mutant: Some(mutant), ..story }).violations;
        println!("{mutant}, seed {seed}: {violations:.200?}");
        if violations.iter().any(|text| text.contains(finding)) {
            return;
        }
    }
    panic!("{mutant} was not found");
}

#[test]
fn nodes_that_judge_offsets_without_leading_are_found() {
    find_planted("stale-leader-read", Story::default(), "is said to be wrong");
}

#[test]
fn the_liveness_check_finds_a_deadlock_on_full_disks() {
    let story = Story { fill: Some(Fill::Ratio), ..Story::default() };
    find_planted("no-disk-reserve", story, "sends do not resume");
}

#[test]
fn consumer_offsets_that_are_not_replicated_are_found() {
    find_planted("offsets-local-only", Story::default(), "and finds");
}

#[test]
fn queues_that_lack_what_a_crash_took_are_found() {
    find_planted("queue-not-rebuilt", Story::default(), "but the queue's next is");
}

#[test]
fn queue_offsets_that_are_not_taken_back_with_a_truncation_are_found() {
    find_planted("offset-twice", Story::default(), ", the next is ");
}

#[test]
fn delayed_messages_that_come_twice_are_found() {
    find_planted("delivery-not-noted", Story::default(), " is at ");
}

#[test]
fn delayed_messages_that_come_early_are_found() {
    find_planted("delivery-early", Story::default(), " ms early");
}

#[test]
fn messages_that_are_sent_again_and_stored_twice_are_found() {
    find_planted("window-forgotten", Story { sends_again: true, ..Story::default() }, " is at ");
}

#[test]
fn popped_messages_that_come_after_their_acknowledgement_are_found() {
    find_planted("pop-ack-forgotten", Story { pops: true, ..Story::default() }, "before it was popped again");
}

#[test]
fn popped_messages_whose_copies_come_though_they_are_done_are_found() {
    find_planted("copy-of-done", Story { pops: true, ..Story::default() }, "before it was popped again");
}

#[test]
fn checkpoints_that_forget_who_has_what_are_found() {
    find_planted("checkpoint-without-pops", Story { pops: true, ..Story::default() }, "was not popped");
}

#[test]
fn timers_that_go_off_for_every_leader_are_found() {
    find_planted("timer-not-noted", Story::default(), " is at ");
}

#[test]
fn consumers_that_are_sent_past_a_message_are_found() {
    find_planted("pull-skips", Story::default(), "a consumer is sent to");
}

#[test]
fn leaders_that_serve_before_they_know_what_is_committed_are_found() {
    find_planted("serves-too-early", Story::default(), " a second time");
}

#[test]
fn consumer_offsets_that_a_checkpoint_lacks_are_found() {
    find_planted("checkpoint-without-offsets", Story::default(), "and finds");
}

#[test]
fn messages_that_are_sent_again_before_their_fate_is_known_are_found() {
    find_planted("sent-again-unasked", Story { sends_many: true, ..Story::default() }, " is at ");
}

#[test]
fn messages_that_are_given_back_and_lost_are_found() {
    find_planted("given-back-lost", Story { sends_again: true, ..Story::default() }, "not whole after");
}

#[test]
fn sends_that_overtake_those_whose_leader_died_are_found() {
    find_planted("gate-open-early", Story { sends_many: true, ..Story::default() }, ", before ");
}

#[test]
fn sends_that_are_judged_before_the_log_is_known_are_found() {
    find_planted("settled-too-early", Story { sends_many: true, ..Story::default() }, " is at ");
}

#[test]
fn sends_that_a_leader_takes_twice_are_found() {
    find_planted("sent-again-in-term", Story { sends_many: true, ..Story::default() }, " is at ");
}

#[test]
fn sends_that_are_judged_by_a_log_with_a_gap_are_found() {
    find_planted("settled-across-snapshot", skips(), " is at ");
}
