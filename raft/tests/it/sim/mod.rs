//! Three whole nodes in one thread, in simulated time, on disks and links that fail: every step follows from
//! a seed.
//!
//! `cluster-tests/simfuzz --seeds 1000..2000` runs more seeds. One that found something stays in
//! `cluster-tests/regressions`.

mod clients;
mod decay;
mod leads;
mod ledger;
mod loss;
mod machine;
mod power;
mod world;

use std::ops::Range;

use world::{Outcome, Plot, Story, run};

/// Runs with every test.
const SEEDS: Range<u64> = 0..40;

/// Of so many seeds one runs twice, and both runs have to be the same.
const TWICE_EVERY: u64 = 5;
/// Writes, syncs and changes of names at which the power goes off.
const STEPS: u64 = 160;

/// Those asked for, or `usual`.
fn seeds(usual: Range<u64>) -> Range<u64> {
    let Ok(range) = std::env::var("TRIREME_SIM_SEEDS") else { return usual };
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
fn a_group_keeps_its_promises_whatever_fails() {
    begin();
    let mut failed = Vec::new();
    let (mut acknowledged, mut starts) = (0, 0);
    for seed in seeds(SEEDS) {
        let outcome = tell(seed, Story::default());
        acknowledged += outcome.acknowledged;
        starts += outcome.starts;
        if !outcome.violations.is_empty() {
            println!("seed {seed}: {:#?}", outcome.violations);
            failed.push(seed);
        }
    }
    println!("{acknowledged} proposals acknowledged, {starts} starts");
    assert!(failed.is_empty(), "seeds that broke a promise: {failed:?}");
}

/// From the first write of a new node on: its directory is made, the group is founded, entries come.
#[test]
fn the_power_goes_off_at_each_of_the_first_writes_and_syncs() {
    begin();
    for steps in 1..=STEPS {
        let outcome = tell(steps, Plot::Cut(steps % 3 + 1, steps).into());
        assert!(outcome.violations.is_empty(), "step {steps}: {:#?}", outcome.violations);
    }
}

/// A group of three forgets nothing if one disk at a time does.
#[test]
fn disks_are_replaced_and_put_back() {
    begin();
    for seed in seeds(0..10) {
        let outcome = tell(seed, Plot::AndLostDisks.into());
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

#[test]
fn a_leader_whose_disk_is_put_back_takes_nothing_with_it() {
    begin();
    for seed in seeds(0..10) {
        let outcome = tell(seed, Plot::LeadersDisks.into());
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

#[test]
fn a_leader_whose_log_decays_takes_nothing_with_it() {
    begin();
    for seed in seeds(0..5) {
        let outcome = tell(seed, Plot::LeadersDecay.into());
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

#[test]
fn who_may_have_forgotten_a_term_says_so() {
    begin();
    for seed in seeds(0..5) {
        let outcome = tell(seed, Plot::ForgottenTerms.into());
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

#[test]
fn a_new_disk_acknowledges_nothing_to_a_deposed_leader() {
    begin();
    for seed in seeds(0..5) {
        let outcome = tell(seed, Plot::DeposedLeaders.into());
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

/// Single bytes of one disk change, in any of its files: no entry is lost, and none is another one.
#[test]
fn what_decays_on_one_disk_is_seen_and_mended() {
    begin();
    for seed in seeds(0..20) {
        let outcome = tell(seed, Plot::AndDecay.into());
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

/// Nodes that do not wait for their disks lose nothing while the power goes off at one machine at a time.
#[test]
fn a_group_in_async_mode_survives_the_power_loss_of_one_machine() {
    begin();
    for seed in seeds(0..20) {
        let outcome = tell(seed, Plot::OnePower.into());
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

/// The old leader answered questions for as long as its lease, though the next one had been elected and
/// served.
#[test]
fn who_hands_over_the_lead_serves_no_longer() {
    begin();
    for seed in seeds(0..5) {
        let outcome = tell(seed, Plot::Handovers.into());
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

/// A leader that was stopped took answers from before for answers of now, and told what had been true. And a
/// node whose greeting was late was taken for one whose disk had been put back.
#[test]
fn who_hears_old_answers_serves_no_longer() {
    begin();
    for seed in seeds(0..5) {
        let outcome = tell(seed, Plot::LateAnswers.into());
        assert!(outcome.violations.is_empty(), "seed {seed}: {:#?}", outcome.violations);
    }
}

#[test]
fn what_seeds_have_found_stays_mended() {
    begin();
    let found = include_str!("../../../../cluster-tests/regressions/seeds.txt");
    let mut told = 0;
    for line in found.lines().filter_map(|line| line.strip_prefix("raft ")) {
        let mut words = line.split_whitespace();
        let plot = match words.next() {
            Some("raft") => Plot::Anything,
            Some("handovers") => Plot::Handovers,
            Some("late-answers") => Plot::LateAnswers,
            Some("lost-disks") => Plot::AndLostDisks,
            Some("leaders-disks") => Plot::LeadersDisks,
            Some("leaders-decay") => Plot::LeadersDecay,
            Some("forgotten-terms") => Plot::ForgottenTerms,
            Some("deposed-leaders") => Plot::DeposedLeaders,
            Some("decay") => Plot::AndDecay,
            Some("one-power") => Plot::OnePower,
            _ => panic!("no story is called so: {line}"),
        };
        let outcome = tell(words.next().unwrap().parse().unwrap(), plot.into());
        assert!(outcome.violations.is_empty(), "{line}: {:#?}", outcome.violations);
        told += 1;
    }
    assert!(told >= 4, "only {told}");
}

/// The seeds that break a promise in this story, with the first one that each breaks.
fn found_in(story: Story, seeds: Range<u64>) -> Vec<(u64, String)> {
    let mut found = Vec::new();
    for seed in seeds {
        if let Some(first) = tell(seed, story).violations.into_iter().next() {
            println!("seed {seed}: {first:.200}");
            found.push((seed, first));
        }
    }
    found
}

/// The harness is alive: what disks lose that say they have synced is found.
#[test]
fn disks_that_lie_about_their_syncs_are_found() {
    begin();
    let found = found_in(Story { lying_disks: true, ..Story::default() }, 0..12);
    assert!(found.len() >= 4, "only {found:#?}");
}

/// The harness is alive: so is what nodes lose that acknowledge before they sync.
#[test]
fn acknowledgements_before_the_sync_are_found() {
    begin();
    let found = found_in(Story { early_acknowledgements: true, ..Story::default() }, 0..24);
    let changed = found.iter().filter(|(_, first)| first.contains("applies another entry"));
    assert!(changed.count() >= 4, "only {found:#?}");
}

/// The harness is alive: a fault that is planted in the nodes is found by one of these seeds, and by what
/// watches for its kind.
fn find_planted(mutant: &'static str, seeds: Range<u64>, finding: &str) {
    find_planted_in(Story { mutant: Some(mutant), ..Story::default() }, seeds, finding);
}

fn find_planted_in(story: Story, seeds: Range<u64>, finding: &str) {
    begin();
    let mutant = story.mutant.expect("the story has a planted fault");
    for seed in seeds {
        let violations = run(seed, story).violations;
        println!("{mutant}, seed {seed}: {violations:.200?}");
        if violations.iter().any(|text| text.contains(finding)) {
            return;
        }
    }
    panic!("{mutant} was not found");
}

/// openraft's own assertions see it first: a follower lacks what it is said to have.
#[test]
fn a_leader_that_counts_what_it_has_sent_is_found() {
    find_planted("ack-before-quorum", 2..12, "gave up");
}

#[test]
fn votes_that_are_not_synced_are_found() {
    find_planted("vote-not-synced", 0..100, "both lead term");
}

#[test]
fn leaders_that_go_on_after_a_restart_without_an_election_are_found() {
    find_planted("leader-restore", 0..100, "applies another entry");
}

#[test]
fn a_conflicting_end_of_a_log_that_stays_is_found() {
    find_planted("skip-truncation", 0..100, "gave up");
}

#[test]
#[should_panic(expected = " applied after ")]
fn entries_that_are_applied_twice_are_found() {
    find_planted("apply-twice", 0..20, "applied twice");
}

#[test]
fn leaders_without_a_majority_are_found() {
    find_planted("quorum-off-by-one", 0..20, "both lead term");
}

#[test]
fn segments_whose_names_are_not_synced_are_found() {
    find_planted("lost-fsync-dir", 0..100, "applies another entry");
}

#[test]
fn nodes_that_sync_again_after_a_failed_sync_are_found() {
    find_planted("fsync-retry", 0..40, "of which a sync has failed");
}

#[test]
fn what_is_proposed_in_a_later_term_than_it_was_decided_in_is_found() {
    let story = Story { mutant: Some("any-term"), ..Plot::Handovers.into() };
    find_planted_in(story, 0..20, "is decided in term");
}

#[test]
fn logs_that_are_purged_above_their_checkpoint_are_found() {
    find_planted("purge-too-far", 0..40, "gave up");
}

#[test]
fn votes_of_nodes_that_may_have_forgotten_are_found() {
    let lost_disks = Story { mutant: Some("no-fence"), ..Plot::LeadersDisks.into() };
    find_planted_in(lost_disks, 0..40, "applies another entry");
    let lost_memory = Story { mutant: Some("no-fence"), ..Plot::OnePower.into() };
    find_planted_in(lost_memory, 0..100, "applies another entry");
}

#[test]
fn disks_that_are_put_back_and_trusted_are_found() {
    let story = Story { mutant: Some("step-back-unseen"), ..Plot::LeadersDisks.into() };
    find_planted_in(story, 0..10, "was put back");
}

#[test]
fn new_disks_that_acknowledge_at_once_are_found() {
    let story = Story { mutant: Some("newborn-acknowledges"), ..Plot::DeposedLeaders.into() };
    find_planted_in(story, 0..20, "founded twice");
}

#[test]
fn holes_that_are_taken_for_torn_tails_are_found() {
    let story = Story { mutant: Some("hole-is-torn"), ..Plot::LeadersDecay.into() };
    find_planted_in(story, 0..200, "applies another entry");
}

/// Such a node ended with the first message that it was to number.
#[test]
fn leaders_that_cannot_count_queue_offsets_are_found() {
    let story = Story { mutant: Some("uncounted-leads"), ..Plot::AndDecay.into() };
    find_planted_in(story, 0..100, "cannot assign queue offsets");
}

#[test]
fn old_terms_that_are_trusted_when_the_newest_has_decayed_are_found() {
    let story = Story { mutant: Some("rotten-vote-trusted"), ..Plot::ForgottenTerms.into() };
    find_planted_in(story, 0..20, " forgot term ");
}

#[test]
fn leaders_that_count_an_old_answer_for_a_new_question_are_found() {
    let story = Story { mutant: Some("answers-mixed-up"), ..Plot::LateAnswers.into() };
    find_planted_in(story, 0..20, "answers from the past");
}
