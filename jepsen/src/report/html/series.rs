//! Time series for the charts: throughput and latency per bucket, and the tenure of each leader.

use crate::history::{FaultSpan, History, Outcome};

/// Keeps each bucket at least two points wide in the chart.
const BUCKETS_MAX: u64 = 500;
/// The shortest bucket is 100 ms.
const BUCKET_NS_MIN: u64 = 100_000_000;

/// The statistics of one time bucket.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Bucket {
    /// The number of sends invoked.
    pub invoked: u64,
    /// Acknowledgements per second.
    pub acked_per_s: f64,
    /// Ack latency in milliseconds: p50, p99 and max.
    pub latency_ms: Option<[f64; 3]>,
}

/// All buckets of a run.
#[derive(Clone, Debug)]
pub struct Series {
    /// The length of each bucket, in nanoseconds.
    pub bucket_ns: u64,
    /// The buckets, in chronological order.
    pub buckets: Vec<Bucket>,
}

impl Series {
    /// Computes the series of a history.
    pub fn of(history: &History) -> Self {
        let bucket_ns = (history.end_ns / BUCKETS_MAX).max(BUCKET_NS_MIN);
        let at = |time: u64| (time / bucket_ns) as usize;
        let mut buckets = vec![Bucket::default(); at(history.end_ns) + 1];
        let mut latencies = vec![Vec::new(); buckets.len()];
        for send in &history.sends {
            buckets[at(send.invoked.ns)].invoked += 1;
            if let (Outcome::Acked, Some(acked)) = (send.outcome, send.completed) {
                latencies[at(acked.ns)].push(acked.ns - send.invoked.ns);
            }
        }
        for (bucket, mut latencies) in buckets.iter_mut().zip(latencies) {
            latencies.sort_unstable();
            bucket.acked_per_s = latencies.len() as f64 * 1e9 / bucket_ns as f64;
            bucket.latency_ms = latencies.last().map(|max| {
                let percentile =
                    |percentile: usize| latencies[(latencies.len() - 1) * percentile / 100] as f64 / 1e6;
                [percentile(50), percentile(99), *max as f64 / 1e6]
            });
        }
        Self { bucket_ns, buckets }
    }
}

/// A period in which one node was the leader. Times are in nanoseconds.
#[derive(Clone, Debug, PartialEq)]
pub struct Tenure<'a> {
    /// The leader's name.
    pub node: &'a str,
    /// The term, if the nodes report terms.
    pub term: Option<u64>,
    /// When it was first observed as the leader.
    pub from: u64,
    /// When it stepped down, was killed or was replaced.
    pub to: u64,
}

/// The tenures of all leaders, according to the status samples. Killing a leader ends its tenure.
pub fn tenures<'a>(history: &'a History, faults: &[FaultSpan<'_>]) -> Vec<Tenure<'a>> {
    let mut tenures: Vec<Tenure<'a>> = Vec::new();
    let with_term =
        history.samples.iter().map(|seen| (seen.at.ns, &*seen.node, Some(seen.term), seen.is_leader));
    let without_term = history.termless_leaders.iter().map(|(at, node)| (at.ns, &**node, None, true));
    for (at, node, term, is_leader) in with_term.chain(without_term) {
        if let Some(last) = tenures.last_mut().filter(|last| last.to == u64::MAX) {
            let is_over = if is_leader { last.node != node || last.term != term } else { last.node == node };
            if !is_over {
                continue;
            }
            last.to = at;
        }
        if is_leader {
            tenures.push(Tenure { node, term, from: at, to: u64::MAX });
        }
    }
    for tenure in &mut tenures {
        tenure.to = tenure.to.min(history.end_ns);
        let ends = faults.iter().filter(|span| {
            span.fault.kind.kills_process() && span.fault.nodes.iter().any(|node| **node == *tenure.node)
        });
        let ended = ends.map(|span| span.from).filter(|end| (tenure.from + 1..tenure.to).contains(end)).min();
        tenure.to = ended.unwrap_or(tenure.to);
    }
    tenures
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::script::Script;
    use crate::fault::FaultKind;

    #[test]
    fn a_leader_leads_until_another_does_or_until_it_was_killed() {
        let mut script = Script::new();
        script.status("n0", 1, "leader").status("n1", 1, "follower").fault(
            FaultKind::Kill,
            "n0",
            "installed",
        );
        script.status("n1", 2, "leader").status("n1", 3, "follower").status("n2", 3, "leader");
        let history = script.history();
        let tenures = tenures(&history, &history.fault_spans());
        let nodes: Vec<_> = tenures.iter().map(|tenure| (tenure.node, tenure.term)).collect();
        let killed = history.faults[0].at.ns;
        assert!(nodes.ends_with(&[("n0", Some(1)), ("n1", Some(2)), ("n2", Some(3))]), "{nodes:?}");
        let first = tenures.iter().find(|tenure| tenure.node == "n0" && tenure.to == killed);
        assert!(first.is_some(), "{tenures:?}");
        assert_eq!(tenures.last().unwrap().to, history.end_ns);
    }

    #[test]
    fn each_acknowledgement_counts_in_its_bucket() {
        let mut script = Script::new();
        script.acked(1, "a", 0).acked(1, "b", 1).drain_all(&["a", "b"]);
        let series = Series::of(&script.history());
        let acked: f64 = series.buckets.iter().map(|bucket| bucket.acked_per_s).sum();
        assert_eq!((acked * series.bucket_ns as f64 / 1e9).round() as u64, 3, "two and the sentinel");
        assert_eq!(series.buckets.iter().map(|bucket| bucket.invoked).sum::<u64>(), 3);
    }
}
