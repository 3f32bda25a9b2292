//! Running scenarios over ranges of seeds.

use std::fmt;
use std::ops::Range;

/// Every seed that is a multiple of this runs twice, and both runs must be identical.
const REPEAT_EVERY: u64 = 5;

/// A combination of clients and faults.
pub trait Scenario: Copy + fmt::Debug {
    /// The bug to inject into the nodes, if any; see `platform::mutants`.
    fn mutant(self) -> Option<&'static str>;

    /// Builds a cluster and runs the scenario on it.
    async fn simulate(self, seed: u64) -> Outcome;
}

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The hash of all events.
    pub trace: u64,
    /// The number of events.
    pub events: u64,
    /// The number of acknowledged writes.
    pub acknowledged: usize,
    /// The number of process starts.
    pub starts: u64,
    /// The violated guarantees, oldest first.
    pub violations: Vec<String>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { trace, events, acknowledged, starts, violations } = self;
        write!(f, "trace {trace:016x} of {events} events, {acknowledged} acknowledged, {starts} starts, ")?;
        write!(f, "{} violations", violations.len())
    }
}

/// Sends log output to the test's output, filtered by `RUST_LOG`.
pub fn init_logging() {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
}

/// The scenario names and seeds that `list`, the contents of `seeds.txt`, has for `package`.
pub fn regression_seeds<'a>(list: &'a str, package: &str) -> Vec<(&'a str, u64)> {
    let parse = |line: &'a str| {
        let mut words = line.split_whitespace();
        words.next().filter(|first| *first == package)?;
        let entry = words.next().zip(words.next().and_then(|seed| seed.parse().ok()));
        Some(entry.expect("the package is followed by a scenario and a seed"))
    };
    let seeds: Vec<_> = list.lines().filter_map(parse).collect();
    assert!(!seeds.is_empty(), "no regression seeds for {package}");
    seeds
}

/// Runs one seed on a new runtime with paused time.
pub fn run(seed: u64, scenario: impl Scenario) -> Outcome {
    init_logging();
    println!("seed {seed}: {scenario:?}");
    let _mutant = scenario.mutant().map(platform::mutants::inject);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let outcome = runtime.expect("the runtime starts").block_on(scenario.simulate(seed));
    println!("seed {seed}: {outcome}");
    outcome
}

/// Runs each seed with its scenario, and asserts that there are no violations and that runs are repeatable.
pub fn check<S: Scenario>(runs: impl IntoIterator<Item = (u64, S)>) {
    let mut failed = Vec::new();
    for (seed, scenario) in runs {
        let outcome = run(seed, scenario);
        if seed.is_multiple_of(REPEAT_EVERY) {
            assert_eq!(run(seed, scenario), outcome, "seed {seed}: the second run differs from the first");
        }
        if !outcome.violations.is_empty() {
            println!("seed {seed}: {:#?}", outcome.violations);
            failed.push(seed);
        }
    }
    assert!(failed.is_empty(), "failing seeds: {failed:?}");
}

/// Asserts that one of `seeds` catches the scenario's mutant, with a violation that contains `symptom`.
///
/// The search starts at `first`, the seed that last caught it, and wraps around. A stale `first` only costs
/// time.
pub fn find_mutant(scenario: impl Scenario, seeds: Range<u64>, first: u64, symptom: &str) {
    let mutant = scenario.mutant().expect("the scenario has a mutant");
    let is_caught = (first..seeds.end).chain(seeds.start..first).any(|seed| {
        let violations = run(seed, scenario).violations;
        println!("{mutant}, seed {seed}: {violations:.200?}");
        violations.iter().any(|violation| violation.contains(symptom))
    });
    assert!(is_caught, "the mutant {mutant} was not caught");
}
