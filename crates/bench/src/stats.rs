//! Benchmark statistics: the measurement window, counters and latency histograms.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use platform::{Platform, Sink};
use tokio::task::JoinSet;

use crate::cli::Load;

/// Higher latencies are recorded as this value.
const LATENCY_MAX_US: u64 = 3_600_000_000;

/// The start of a run, the end of its warm-up, and its end, on the monotonic clock.
#[derive(Clone, Debug)]
pub(crate) struct Phases {
    pub start: Duration,
    pub measure_from: Duration,
    pub end: Duration,
}

impl Phases {
    pub fn from_now(platform: &Platform, load: &Load) -> Self {
        let [warmup, duration] = [load.warmup, load.duration].map(Duration::from_secs_f64);
        let start = platform.clock.monotonic();
        Self { start, measure_from: start + warmup, end: start + warmup + duration }
    }

    pub fn is_measured(&self, time: Duration) -> bool {
        (self.measure_from..self.end).contains(&time)
    }
}

/// Counters for the live progress output.
#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<Counters>);

#[derive(Default)]
struct Counters {
    sent: AtomicU64,
    read: AtomicU64,
    abandoned: AtomicU64,
    failed: AtomicU64,
}

impl Progress {
    pub fn sent(&self, messages: u64) {
        self.0.sent.fetch_add(messages, Ordering::Relaxed);
    }

    pub fn read(&self, messages: u64) {
        self.0.read.fetch_add(messages, Ordering::Relaxed);
    }

    /// Counts messages whose acknowledgment has failed, so that they leave the backlog.
    pub fn abandoned(&self, messages: u64) {
        self.0.abandoned.fetch_add(messages, Ordering::Relaxed);
    }

    /// How many of the sent messages the average consumer group has yet to read.
    pub fn backlog(&self, groups: u32) -> u64 {
        let [sent, read, abandoned] =
            [&self.0.sent, &self.0.read, &self.0.abandoned].map(|counter| counter.load(Ordering::Relaxed));
        sent.saturating_sub((read + abandoned) / u64::from(groups))
    }

    pub fn failed(&self, messages: u64) {
        self.0.failed.fetch_add(messages, Ordering::Relaxed);
    }
}

/// The statistics of one connection, or of several merged.
#[derive(Debug)]
pub(crate) struct Stats {
    /// Microseconds from sending a request, or from its scheduled time, to its response.
    pub latencies: Histogram<u64>,
    pub messages: u64,
    /// The total size of the message bodies.
    pub bytes: u64,
    /// Failed messages, by error.
    pub errors: BTreeMap<String, u64>,
    /// The longest time without a response.
    pub longest_gap: Duration,
    /// The longest time for which `--backlog` has held sends back.
    pub longest_backlog_wait: Duration,
    /// With a fixed rate, the messages that were due but had no response when the run ended.
    pub unfinished: u64,
    /// The length of the measurement.
    pub elapsed: Duration,
}

impl Stats {
    pub fn new() -> Self {
        let latencies = Histogram::new_with_bounds(1, LATENCY_MAX_US, 3).expect("these bounds are valid");
        let (errors, zero) = (BTreeMap::new(), Duration::ZERO);
        Self {
            latencies,
            messages: 0,
            bytes: 0,
            errors,
            longest_gap: zero,
            longest_backlog_wait: zero,
            unfinished: 0,
            elapsed: zero,
        }
    }

    /// Records a successful request that covered `messages` messages.
    pub fn record_success(&mut self, latency: Duration, messages: u64, bytes: u64) {
        self.latencies.saturating_record((latency.as_micros() as u64).max(1));
        self.messages += messages;
        self.bytes += bytes;
    }

    /// Records a request that was still in flight when the run ended, with its latency so far.
    pub fn record_unfinished(&mut self, latency: Duration, messages: u64) {
        self.record_success(latency, 0, 0);
        self.unfinished += messages;
    }

    /// Groups errors by response code, under the first remark seen, because RocketMQ puts varying numbers
    /// into its remarks.
    pub fn record_failure(&mut self, reason: &str, messages: u64) {
        let code = reason.split_inclusive(':').next().filter(|code| code.starts_with("code "));
        let known = code.and_then(|code| self.errors.keys().find(|known| known.starts_with(code)));
        let reason = known.map_or(reason, String::as_str).to_owned();
        *self.errors.entry(reason).or_default() += messages;
    }

    pub fn merge(&mut self, other: Self) {
        self.latencies.add(other.latencies).expect("all have the same bounds");
        self.messages += other.messages;
        self.bytes += other.bytes;
        for (reason, messages) in other.errors {
            self.record_failure(&reason, messages);
        }
        self.longest_gap = self.longest_gap.max(other.longest_gap);
        self.longest_backlog_wait = self.longest_backlog_wait.max(other.longest_backlog_wait);
        self.unfinished += other.unfinished;
        self.elapsed = self.elapsed.max(other.elapsed);
    }
}

/// Waits for all tasks and merges their statistics. Returns `None` if there were no tasks.
pub(crate) async fn join_all(mut tasks: JoinSet<Stats>) -> Option<Stats> {
    let mut total: Option<Stats> = None;
    while let Some(stats) = tasks.join_next().await {
        let Ok(stats) = stats else { continue };
        match &mut total {
            Some(total) => total.merge(stats),
            None => total = Some(stats),
        }
    }
    total
}

/// Prints one line per second to standard error.
pub(crate) async fn print_progress(platform: Platform, phases: Phases, progress: Progress) {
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
        let rate = |label: &str, delta: u64| match delta {
            0 => String::new(),
            delta => format!("  {:>8.0} {label}/s", delta as f64 / elapsed),
        };
        let line = format!(
            "{:4} s{}{}{}{}",
            now.saturating_sub(phases.start).as_secs(),
            rate("sent", sent - sent_before),
            rate("read", read - read_before),
            if failed > 0 { format!("  {failed} failed") } else { String::new() },
            if now < phases.measure_from { "  (warm-up)" } else { "" },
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
        let mut stats = Stats::new();
        for reason in ["code 2: 200ms in queue", "code 21: moved", "code 2: 201ms in queue"] {
            stats.record_failure(reason, 1);
        }
        assert_eq!((stats.errors.len(), stats.errors["code 2: 200ms in queue"]), (2, 2));
    }
}
