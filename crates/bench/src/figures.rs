//! What is counted, and when.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use platform::{Platform, Sink};
use tokio::task::JoinSet;

use crate::cli::Load;

/// Longer ones count as this long, in microseconds.
const LATENCY_MAX_US: u64 = 3_600_000_000;

/// When a run begins to count, and when it ends, on the monotonic clock.
#[derive(Clone, Debug)]
pub(crate) struct Phases {
    pub begins: Duration,
    pub counts_from: Duration,
    pub ends: Duration,
}

impl Phases {
    pub fn from_now(platform: &Platform, load: &Load) -> Self {
        let [warmup, duration] = [load.warmup, load.duration].map(Duration::from_secs_f64);
        let begins = platform.clock.monotonic();
        Self { begins, counts_from: begins + warmup, ends: begins + warmup + duration }
    }

    pub fn counts(&self, at: Duration) -> bool {
        (self.counts_from..self.ends).contains(&at)
    }
}

/// Counters that are shown while it runs.
#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<Counters>);

#[derive(Default)]
struct Counters {
    sent: AtomicU64,
    read: AtomicU64,
    failed: AtomicU64,
}

impl Progress {
    pub fn sent(&self, messages: u64) {
        self.0.sent.fetch_add(messages, Ordering::Relaxed);
    }

    pub fn read(&self, messages: u64) {
        self.0.read.fetch_add(messages, Ordering::Relaxed);
    }

    pub fn failed(&self, messages: u64) {
        self.0.failed.fetch_add(messages, Ordering::Relaxed);
    }
}

/// What one connection has seen, or many.
#[derive(Debug)]
pub(crate) struct Figures {
    /// Microseconds from a request, or from when it was due, to its answer.
    pub latencies: Histogram<u64>,
    pub messages: u64,
    /// Of bodies.
    pub bytes: u64,
    /// Messages by what went wrong.
    pub errors: BTreeMap<String, u64>,
    /// The longest time without an answer.
    pub silence: Duration,
    /// From the first counted moment to the last one.
    pub elapsed: Duration,
}

impl Figures {
    pub fn new() -> Self {
        let latencies = Histogram::new_with_bounds(1, LATENCY_MAX_US, 3).expect("these bounds are sound");
        let (errors, none) = (BTreeMap::new(), Duration::ZERO);
        Self { latencies, messages: 0, bytes: 0, errors, silence: none, elapsed: none }
    }

    /// An answer for so many messages.
    pub fn took(&mut self, latency: Duration, messages: u64, bytes: u64) {
        self.latencies.saturating_record((latency.as_micros() as u64).max(1));
        self.messages += messages;
        self.bytes += bytes;
    }

    /// Counts by response code, under the first remark: RocketMQ puts other numbers into each one.
    pub fn failed(&mut self, why: &str, messages: u64) {
        let code = why.split_inclusive(':').next().filter(|code| code.starts_with("code "));
        let known = code.and_then(|code| self.errors.keys().find(|known| known.starts_with(code)));
        let why = known.map_or(why, String::as_str).to_owned();
        *self.errors.entry(why).or_default() += messages;
    }

    pub fn add(&mut self, other: Self) {
        self.latencies.add(other.latencies).expect("all have the same bounds");
        self.messages += other.messages;
        self.bytes += other.bytes;
        for (why, messages) in other.errors {
            self.failed(&why, messages);
        }
        self.silence = self.silence.max(other.silence);
        self.elapsed = self.elapsed.max(other.elapsed);
    }
}

/// What all tasks of a kind have counted; `None` if there were none.
pub(crate) async fn merged(mut tasks: JoinSet<Figures>) -> Option<Figures> {
    let mut all: Option<Figures> = None;
    while let Some(one) = tasks.join_next().await {
        let Ok(one) = one else { continue };
        match &mut all {
            Some(all) => all.add(one),
            None => all = Some(one),
        }
    }
    all
}

/// Prints a line a second on the standard error.
pub(crate) async fn tell(platform: Platform, phases: Phases, progress: Progress) {
    let out = Sink::stderr();
    let mut tick = tokio::time::interval(Duration::from_secs(1));
    tick.tick().await;
    let (mut sent_before, mut read_before, mut before) = (0, 0, platform.clock.monotonic());
    loop {
        tick.tick().await;
        let now = platform.clock.monotonic();
        let counters = &progress.0;
        let [sent, read, failed] =
            [&counters.sent, &counters.read, &counters.failed].map(|counter| counter.load(Ordering::Relaxed));
        let elapsed = now.saturating_sub(before).as_secs_f64().max(0.001);
        let rate = |what: &str, more: u64| match more {
            0 => String::new(),
            more => format!("  {:>8.0} {what}/s", more as f64 / elapsed),
        };
        let line = format!(
            "{:4} s{}{}{}{}",
            now.saturating_sub(phases.begins).as_secs(),
            rate("sent", sent - sent_before),
            rate("read", read - read_before),
            if failed > 0 { format!("  {failed} failed") } else { String::new() },
            if now < phases.counts_from { "  (warm-up)" } else { "" },
        );
        out.line(&line);
        (sent_before, read_before, before) = (sent, read, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_counted_by_code() {
        let mut figures = Figures::new();
        for why in ["code 2: 200ms in queue", "code 21: moved", "code 2: 201ms in queue"] {
            figures.failed(why, 1);
        }
        assert_eq!((figures.errors.len(), figures.errors["code 2: 200ms in queue"]), (2, 2));
    }
}
