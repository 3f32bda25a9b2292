//! The statistics of a run, computed from its history alone.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::history::{EventTime, Fault, FaultSpan, FaultState, Function, History, Outcome, Send};

/// A shorter gap between acknowledgements counts as an outage only if sends fail within it during a failover.
const WINDOW_NS_MIN: u64 = 250_000_000;
/// A fault is assumed to affect latency for this long after it is healed.
const AFTERMATH_NS: u64 = 2_000_000_000;

/// Operations of one kind by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Operations that were invoked.
    pub invoked: u64,
    /// Operations that took effect.
    pub ok: u64,
    /// Operations that definitely had no effect.
    pub fail: u64,
    /// Operations with an unknown outcome.
    pub info: u64,
}

/// A distribution, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Quantiles {
    /// The number of samples.
    pub count: usize,
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    pub p999: f64,
    /// The maximum.
    pub max: f64,
}

impl Quantiles {
    /// Computes the quantiles of unsorted durations in nanoseconds.
    pub fn of(mut ns: Vec<u64>) -> Self {
        ns.sort_unstable();
        let at = |quantile: f64| {
            let rank = ((ns.len() as f64 * quantile).ceil() as usize).clamp(1, ns.len().max(1));
            ns.get(rank - 1).map_or(0.0, |ns| ms(*ns))
        };
        Self { count: ns.len(), p50: at(0.5), p99: at(0.99), p999: at(0.999), max: at(1.0) }
    }
}

/// An outage: a period in which sends were running but none was acknowledged.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Window {
    /// The start, in milliseconds since the start of the run.
    pub from_ms: f64,
    /// The duration.
    pub ms: f64,
    /// The faults that were active or recently healed.
    pub during: Vec<String>,
}

/// The statistics of one kind of fault.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct FaultStats {
    /// Faults that were injected.
    pub installed: u64,
    /// Faults that were skipped.
    pub skipped: u64,
    /// Faults that may or may not have been injected.
    pub indeterminate: u64,
    /// From the fault to the first acknowledgement of a send that began after it, in milliseconds.
    pub next_ack_ms: Quantiles,
    /// The individual samples of `next_ack_ms`.
    pub next_ack_ms_each: Vec<f64>,
}

/// All statistics of a run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Stats {
    /// Seconds from the first event to the last.
    pub seconds: f64,
    /// By function: `send`, `poll`, `drain`.
    pub ops: BTreeMap<&'static str, Counts>,
    /// Sends that were not acknowledged, by cause.
    pub causes: BTreeMap<String, u64>,
    /// Acknowledged messages.
    pub acked: u64,
    /// Messages read at least once, by a consumer or the drain.
    pub read: u64,
    /// Successful polls.
    pub polls_answered: u64,
    /// Successful polls that carry the leader's term.
    pub polls_with_term: u64,
    /// Sends with an unknown outcome whose message was later read.
    pub unknown_but_read: u64,
    /// Ack latency outside faults.
    pub latency_quiet_ms: Quantiles,
    /// Ack latency during and shortly after faults.
    pub latency_faulty_ms: Quantiles,
    /// The outages.
    pub unavailable: Vec<Window>,
    /// The longest time without an acknowledgement while sends were running, whether or not it counts as an
    /// outage.
    pub unavailable_longest_ms: f64,
    /// The total duration of the outages.
    pub unavailable_total_ms: f64,
    /// The share of sending time outside outages.
    pub availability_percent: f64,
    /// By kind of fault.
    pub faults: BTreeMap<&'static str, FaultStats>,
    /// The number of leader changes, counting the first leader.
    pub leaders_seen: u64,
    /// The number of terms that had a leader.
    pub terms_led: u64,
    /// The highest term any node was seen in.
    pub term_max: u64,
}

impl Stats {
    /// The share of sends that were acknowledged, in percent.
    pub fn acked_percent(&self) -> f64 {
        let sends = self.ops.get("send").copied().unwrap_or_default();
        100.0 * sends.ok as f64 / sends.invoked.max(1) as f64
    }
}

/// Formats a percentage, rounded down so that only a flawless run shows 100.00 %.
pub(super) fn percent(value: f64) -> String {
    format!("{:.2} %", (value * 100.0).floor() / 100.0)
}

/// Computes the statistics.
pub fn stats(history: &History) -> Stats {
    let read: BTreeSet<&str> =
        history.successful_reads().flat_map(|read| &read.records).map(|record| &*record.value).collect();
    let spans = spans(history);
    let faulty = |send: &Send, end: EventTime| {
        spans.iter().any(|span| span.from <= end.ns && send.invoked.ns <= span.to)
    };
    let (mut quiet_ns, mut faulty_ns) = (Vec::new(), Vec::new());
    for (send, acked, _) in history.acked_sends() {
        let latency = acked.ns - send.invoked.ns;
        if faulty(send, acked) { faulty_ns.push(latency) } else { quiet_ns.push(latency) }
    }
    let Gaps { outages: unavailable, longest_ns, sending_ns } = gaps(history, &spans);
    let unavailable_total_ms = unavailable.iter().fold(0.0, |sum, window| sum + window.ms);
    let availability = if sending_ns == 0 { 0.0 } else { 1.0 - unavailable_total_ms / ms(sending_ns) };
    let polls = || history.successful_reads().filter(|read| !read.drain);
    let unknown = history.sends.iter().filter(|send| send.outcome == Outcome::Unknown);
    let leaders: Vec<_> = history.samples.iter().filter(|sample| sample.is_leader).collect();
    let mut changes: Vec<(u64, &str)> = leaders.iter().map(|sample| (sample.term, &*sample.node)).collect();
    changes.sort_unstable();
    changes.dedup_by_key(|(_, node)| *node);
    let mut termless: Vec<&str> = history.termless_leaders.iter().map(|(_, node)| &**node).collect();
    termless.dedup();
    let terms: BTreeSet<u64> = leaders.iter().map(|sample| sample.term).collect();
    Stats {
        seconds: ms(history.end_ns) / 1_000.0,
        ops: ops(history),
        causes: causes(history),
        acked: history.acked_sends().count() as u64,
        read: read.len() as u64,
        polls_answered: polls().count() as u64,
        polls_with_term: polls().filter(|read| read.term.is_some()).count() as u64,
        unknown_but_read: unknown.filter(|send| read.contains(&*send.value)).count() as u64,
        latency_quiet_ms: Quantiles::of(quiet_ns),
        latency_faulty_ms: Quantiles::of(faulty_ns),
        unavailable_longest_ms: ms(longest_ns),
        unavailable,
        unavailable_total_ms,
        availability_percent: 100.0 * availability.max(0.0),
        faults: faults(history),
        leaders_seen: (changes.len() + termless.len()) as u64,
        terms_led: terms.len() as u64,
        term_max: history.samples.iter().map(|sample| sample.term).max().unwrap_or(0),
    }
}

fn ms(ns: u64) -> f64 {
    (ns / 1_000) as f64 / 1_000.0
}

fn ops(history: &History) -> BTreeMap<&'static str, Counts> {
    let sends = history.sends.iter().map(|send| ("send", send.outcome));
    let reads = history.reads.iter().map(|read| (if read.drain { "drain" } else { "poll" }, read.outcome));
    let other_workloads = [
        (&history.delayed, Function::DelaySend, Function::DelayPoll),
        (&history.txn, Function::TxnHalf, Function::TxnPoll),
        (&history.popped, Function::PopSend, Function::Pop),
        (&history.joined, Function::JoinSend, Function::JoinRead),
    ];
    let other_workloads = other_workloads.into_iter().flat_map(|(of, send, read)| {
        let sends = of.sends.iter().map(move |of| (send.as_str(), of.outcome));
        sends.chain(of.reads.iter().map(move |of| (read.as_str(), of.outcome)))
    });
    let others = history.ops.iter().map(|op| (op.function.as_str(), op.outcome));
    let mut ops: BTreeMap<_, Counts> = BTreeMap::new();
    for (name, outcome) in sends.chain(reads).chain(other_workloads).chain(others) {
        let counts = ops.entry(name).or_default();
        counts.invoked += 1;
        match outcome {
            Outcome::Acked => counts.ok += 1,
            Outcome::Failed => counts.fail += 1,
            Outcome::Unknown => counts.info += 1,
        }
    }
    ops
}

/// Counts unacknowledged sends by cause. Numbers, such as ports and durations, are masked so that similar
/// causes are merged.
fn causes(history: &History) -> BTreeMap<String, u64> {
    let mut causes = BTreeMap::new();
    for send in history.sends.iter().filter(|send| send.outcome != Outcome::Acked) {
        let kind = if send.outcome == Outcome::Failed { "fail" } else { "info" };
        let cause = send.cause.as_deref().unwrap_or("no response before the end of the run");
        let mut text = format!("{kind}: ");
        for c in cause.chars() {
            let c = if c.is_ascii_digit() { '#' } else { c };
            if c != '#' || !text.ends_with('#') {
                text.push(c);
            }
        }
        *causes.entry(text).or_default() += 1;
    }
    causes
}

/// The fault spans, each extended by [`AFTERMATH_NS`].
fn spans(history: &History) -> Vec<FaultSpan<'_>> {
    let spans = history.fault_spans().into_iter();
    spans.map(|span| FaultSpan { to: span.to.saturating_add(AFTERMATH_NS), ..span }).collect()
}

/// The gaps between acknowledgements.
struct Gaps {
    outages: Vec<Window>,
    longest_ns: u64,
    /// The total time during which sends were running.
    sending_ns: u64,
}

/// A gap starts with the first send after the last acknowledgement, so idle time does not count.
fn gaps(history: &History, spans: &[FaultSpan<'_>]) -> Gaps {
    // From each fault to the first acknowledgement of a send that began after it.
    let next_acks = NextAcks::new(history);
    let failovers: Vec<_> =
        spans.iter().map(|span| (span.from, next_acks.after(span.from).unwrap_or(u64::MAX))).collect();
    let mut acks: Vec<u64> = history.acked_sends().map(|(_, acked, _)| acked.ns).collect();
    acks.sort_unstable();
    let mut invoked = history.sends.iter().peekable();
    let mut windows = Vec::new();
    let (mut sending_ns, mut longest_ns, mut last_ack) = (0, 0, 0);
    let last_invoked = history.sends.last().map(|send| send.invoked.ns);
    for ack in acks.into_iter().chain(last_invoked) {
        let (mut first, mut has_failure) = (None, false);
        while let Some(send) = invoked.next_if(|send| send.invoked.ns < ack) {
            first = first.or(Some(send.invoked.ns).filter(|at| *at >= last_ack));
            has_failure |= send.outcome != Outcome::Acked;
        }
        if let Some(from) = first.map(|first| first.max(last_ack)) {
            sending_ns += if ack - last_ack < WINDOW_NS_MIN { ack - last_ack } else { ack - from };
            longest_ns = longest_ns.max(ack - from);
            let is_failover = || failovers.iter().any(|(fault, next_ack)| *fault <= ack && from < *next_ack);
            if ack - from >= WINDOW_NS_MIN || (has_failure && is_failover()) {
                let during = spans.iter().filter(|span| span.from <= ack && from <= span.to);
                let during = during.map(|span| describe(span.fault)).collect();
                windows.push(Window { from_ms: ms(from), ms: ms(ack - from), during });
            }
        }
        last_ack = last_ack.max(ack);
    }
    Gaps { outages: windows, longest_ns, sending_ns }
}

fn describe(fault: &Fault) -> String {
    format!("{} {}", fault.kind.as_str(), fault.nodes.join(" "))
}

/// For each acknowledged send, in order: when it began, and the earliest acknowledgement of it or of any
/// later send.
struct NextAcks(Vec<(u64, u64)>);

impl NextAcks {
    fn new(history: &History) -> Self {
        let mut acks: Vec<(u64, u64)> =
            history.acked_sends().map(|(send, acked, _)| (send.invoked.ns, acked.ns)).collect();
        acks.sort_unstable();
        let mut earliest = u64::MAX;
        for (_, acked) in acks.iter_mut().rev() {
            earliest = earliest.min(*acked);
            *acked = earliest;
        }
        Self(acks)
    }

    /// The time of the first acknowledgement of a send that began at `ns` or later.
    fn after(&self, ns: u64) -> Option<u64> {
        self.0.get(self.0.partition_point(|(invoked, _)| *invoked < ns)).map(|(_, acked)| *acked)
    }
}

fn faults(history: &History) -> BTreeMap<&'static str, FaultStats> {
    let next_acks = NextAcks::new(history);
    let mut faults: BTreeMap<_, (FaultStats, Vec<u64>)> = BTreeMap::new();
    for fault in &history.faults {
        let (stats, recoveries) = faults.entry(fault.kind.as_str()).or_default();
        match fault.state {
            FaultState::Installed => {
                stats.installed += 1;
                recoveries.extend(next_acks.after(fault.at.ns).map(|acked| acked - fault.at.ns));
            }
            FaultState::Skipped => stats.skipped += 1,
            FaultState::Indeterminate => stats.indeterminate += 1,
            FaultState::Healed => {}
        }
    }
    faults
        .into_iter()
        .map(|(name, (mut stats, recoveries))| {
            stats.next_ack_ms_each = recoveries.iter().map(|ns| ms(*ns)).collect();
            stats.next_ack_ms = Quantiles::of(recoveries);
            (name, stats)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::History;

    const SECOND: u64 = 1_000_000_000;

    /// Lines of (seconds, rest of the event).
    fn history(lines: &[(f64, &str)]) -> History {
        let start = r#""p":"harness","type":"info","f":"start","v":{"nodes":["n0"],"queues":["t/0"],"retries":false,"scenario":"x","seed":1}"#;
        let lines = [(0.0, start)].into_iter().chain(lines.iter().copied()).enumerate();
        let lines = lines.map(|(index, (seconds, rest))| {
            format!("{{\"i\":{index},\"t\":{},{rest}}}", (seconds * SECOND as f64) as u64)
        });
        History::from_text(&lines.collect::<Vec<_>>().join("\n")).unwrap()
    }

    const SEND: &str = r#""p":1,"type":"invoke","f":"send","k":"t/0","v":"1-0","a":"1-0.0""#;
    const ACK: &str = r#""p":1,"type":"ok","f":"send","Q":0,"P":0"#;
    const REFUSED: &str = r#""p":1,"type":"fail","f":"send","error":"no node at port 12345 after 30 ms""#;
    const KILL: &str = r#""p":"nemesis","type":"info","f":"kill","v":{"nodes":["n0"]},"st":"installed""#;
    const HEALED: &str = r#""p":"nemesis","type":"info","f":"kill","v":{"nodes":["n0"]},"st":"healed""#;
    const SKIPPED: &str =
        r#""p":"nemesis","type":"info","f":"kill","st":"skipped","error":"there is no leader""#;

    #[test]
    fn a_kill_shows_as_a_window_and_as_the_time_to_the_next_ack() {
        let stats = stats(&history(&[
            (1.0, SEND),
            (1.01, ACK),
            (2.0, KILL),
            (2.1, SEND),
            (2.2, REFUSED),
            (2.3, SEND),
            (2.8, ACK),
            (3.0, HEALED),
            (9.0, SEND),
            (9.02, ACK),
            (9.1, SKIPPED),
        ]));
        assert_eq!((stats.acked, stats.ops["send"]), (3, Counts { invoked: 4, ok: 3, fail: 1, info: 0 }));
        assert_eq!(stats.causes.keys().collect::<Vec<_>>(), ["fail: no node at port # after # ms"]);
        assert_eq!(stats.unavailable.len(), 1, "the quiet seconds are none: {:?}", stats.unavailable);
        let window = &stats.unavailable[0];
        assert_eq!(
            (window.from_ms, window.ms.round(), &window.during[..]),
            (2_100.0, 700.0, &["kill n0".to_owned()][..])
        );
        let kill = &stats.faults["kill"];
        assert_eq!((kill.installed, kill.skipped, kill.next_ack_ms.max.round()), (1, 1, 800.0));
        assert_eq!((stats.latency_quiet_ms.count, stats.latency_faulty_ms.count), (2, 1));
        let sending = 10.0 + 700.0 + 20.0;
        assert!((stats.availability_percent - 100.0 * (1.0 - 700.0 / sending)).abs() < 0.1, "{stats:?}");
    }

    #[test]
    fn a_short_failover_shows_in_the_headline_figures() {
        let stats = stats(&history(&[
            (1.0, SEND),
            (1.01, ACK),
            (1.02, KILL),
            (1.02, SEND),
            (1.03, REFUSED),
            (1.04, SEND),
            (1.098, ACK),
        ]));
        assert_eq!(stats.unavailable_longest_ms.round() as u64, 78);
        assert_eq!(stats.unavailable.len(), 1);
        assert!(stats.availability_percent < 50.0, "{stats:?}");
        assert_eq!(percent(stats.acked_percent()), "66.66 %");
        assert_eq!(percent(99.999), "99.99 %");
    }

    #[test]
    fn the_longest_gap_is_measured_even_without_an_outage() {
        let stats = stats(&history(&[(1.0, SEND), (1.03, ACK)]));
        assert_eq!((stats.unavailable.len(), stats.unavailable_longest_ms.round() as u64), (0, 30));
    }

    #[test]
    fn sends_that_are_never_acknowledged_again_are_a_window_too() {
        let stats = stats(&history(&[(1.0, SEND), (1.01, ACK), (2.0, SEND), (2.1, REFUSED), (5.0, SEND)]));
        assert_eq!(stats.unavailable_longest_ms.round() as u64, 3_000);
    }

    #[test]
    fn quantiles_are_those_of_the_ranks() {
        let quantiles = Quantiles::of((1..=1_000).rev().map(|ms| ms * 1_000_000).collect());
        assert_eq!(quantiles, Quantiles { count: 1_000, p50: 500.0, p99: 990.0, p999: 999.0, max: 1_000.0 });
        assert_eq!(Quantiles::of(Vec::new()), Quantiles::default());
    }
}
