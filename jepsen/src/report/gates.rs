//! The checks that come from the scenario: its coverage requirements (C21) and its limits (C19).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Stats;
use crate::checker::Verdict;
use crate::history::History;
use crate::scenario::{Scenario, Span};

/// At least one in this many successful polls must carry the leader's term.
const TERM_ONE_IN: u64 = 10;

/// C21, coverage: a run that misses a requirement is *unknown*.
pub fn coverage(scenario: &Scenario, history: &History, stats: &Stats) -> Verdict {
    let mut verdict = Verdict::new("C21", "coverage");
    require(&mut verdict, "messages acknowledged", scenario.require.acked, stats.acked);
    require(&mut verdict, "leaders seen", scenario.require.leaders_seen, stats.leaders_seen);
    require(&mut verdict, "messages deleted by retention", scenario.require.expired, expired(history));
    for (op, required) in &scenario.require.ops {
        require(
            &mut verdict,
            &format!("successful `{op}` operations"),
            *required,
            stats.ops.get(op.as_str()).map_or(0, |op| op.ok),
        );
    }
    // C5 and C8 can only use polls that carry a term. Pollers use any node, so only some of their polls do.
    if history.sends.iter().any(|send| send.term.is_some()) {
        require(
            &mut verdict,
            "polls with the leader's term",
            stats.polls_answered / TERM_ONE_IN,
            stats.polls_with_term,
        );
    } else if stats.acked > 0 {
        verdict.notes.push(
            "responses carry no term, so queue bounds were not compared across leaders (C5)".to_owned(),
        );
    }
    for (kind, required) in &scenario.require.faults {
        let installed = stats.faults.get(kind.as_str()).map_or(0, |fault| fault.installed);
        require(&mut verdict, &format!("fault `{}` injected", kind.as_str()), *required, installed);
        if installed < *required {
            let skipped = history.faults.iter().filter(|fault| fault.kind == *kind);
            let mut reasons: Vec<_> = skipped.filter_map(|fault| fault.reason.as_deref()).collect();
            reasons.sort_unstable();
            reasons.dedup();
            for reason in reasons {
                verdict.notes.push(format!("fault `{}`: {reason}", kind.as_str()));
            }
        }
    }
    if history.sends.is_empty() {
        verdict.mark_unknown("nothing was sent".to_owned());
    }
    verdict
}

/// The number of messages that retention has deleted: the sum of the queues' first offsets.
fn expired(history: &History) -> u64 {
    let first_offset = |queue: &Arc<str>| {
        history.successful_reads().filter(|read| read.queue == *queue).filter_map(|read| read.min).max()
    };
    history.start.queues.iter().filter_map(first_offset).sum()
}

/// The most delivered messages of one `delay` queue that a node's last read from offset 0 on has not returned.
fn delay_deleted(history: &History) -> u64 {
    let (mut delivered, mut served) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeMap::<_, BTreeSet<_>>::new());
    for read in &history.delayed.reads {
        let offsets = read.records.iter().map(|record| record.queue_offset);
        delivered.entry(&read.queue).or_default().extend(offsets.clone());
        if read.node.as_ref().is_none_or(|node| history.members.contains(node)) {
            let served = served.entry((&read.queue, &read.node)).or_default();
            if read.from == 0 {
                served.clear();
            }
            served.extend(offsets);
        }
    }
    served
        .iter()
        .map(|((queue, _), served)| (delivered[queue].len() - served.len()) as u64)
        .max()
        .unwrap_or(0)
}

fn require(verdict: &mut Verdict, what: &str, required: u64, seen: u64) {
    if seen < required {
        verdict.mark_unknown(format!("{what}: {seen} of the {required} required"));
    }
}

/// C19, limits: a run that exceeds a limit is *invalid*.
pub fn limits(scenario: &Scenario, history: &History, verdicts: &[Verdict], stats: &Stats) -> Verdict {
    let mut verdict = Verdict::new("C19", "limits");
    let anomalies =
        |id| verdicts.iter().find(|verdict| verdict.id == id).map_or(0, |verdict| verdict.anomalies);
    let limits = &scenario.limits;
    for (what, actual, limit) in [
        ("lost", anomalies("C1"), limits.lost),
        ("duplicated", anomalies("C4"), limits.duplicated),
        ("of `delay` deleted", delay_deleted(history), limits.delay_deleted.unwrap_or(u64::MAX)),
    ] {
        if actual > limit {
            verdict.reject(format!("{actual} messages {what}, the limit is {limit}"), []);
        }
    }
    let unacked = stats.ops.get("send").map_or(0, |sends| sends.invoked - sends.ok);
    if let Some(limit) = limits.unacked.filter(|limit| unacked > *limit) {
        verdict.reject(format!("{unacked} sends were not acknowledged, the limit is {limit}"), []);
    }
    let mut check_limit = |what: &str, actual: f64, limit: Option<Span>| {
        let Some(limit) = limit else { return };
        let limit = limit.mean.as_secs_f64() * 1_000.0;
        if actual > limit {
            verdict.reject(format!("{what}: {actual:.0} ms, the limit is {limit:.0} ms"), []);
        }
    };
    check_limit(
        "longest time without an acknowledgement",
        stats.unavailable_longest_ms,
        limits.unavailable_max,
    );
    for (kind, fault) in &stats.faults {
        check_limit(
            &format!("{kind} to the next acknowledgement"),
            fault.next_ack_ms.max,
            limits.recovery_max,
        );
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Validity;
    use crate::checker::script::Script;
    use crate::report::stats;

    const SCENARIO: &str = r#"
        name = "x"
        workload = [{ use = "log", rate = 10 }]
        phase = [{ name = "chaos", secs = 1, fault = [{ do = "kill-all", at = "0s" }] }]
    "#;

    fn gates(more: &str) -> (Verdict, Verdict) {
        let scenario = Scenario::parse(&format!("{SCENARIO}\n{more}"), "x.toml").unwrap();
        let mut script = Script::new();
        script.acked(1, "a", 0).drain_all(&["a"]);
        let history = script.history();
        let stats = stats(&history);
        (coverage(&scenario, &history, &stats), limits(&scenario, &history, &[], &stats))
    }

    #[test]
    fn too_little_coverage_is_unknown() {
        assert_eq!(gates("require = { acked = 2 }").0.validity, Validity::Valid);
        let (coverage, _) = gates("require = { acked = 3, leaders_seen = 1, faults = { kill-all = 1 } }");
        assert_eq!(coverage.validity, Validity::Unknown);
        assert_eq!(
            coverage.notes,
            [
                "messages acknowledged: 2 of the 3 required",
                "responses carry no term, so queue bounds were not compared across leaders (C5)",
                "fault `kill-all` injected: 0 of the 1 required"
            ]
        );
    }

    #[test]
    fn unacknowledged_sends_count_only_against_a_limit() {
        let mut script = Script::new();
        script.acked(1, "a", 0).failed(2, "b").unknown(3, "c").drain_all(&["a"]);
        let history = script.history();
        let stats = stats(&history);
        for (limit, validity) in
            [("", Validity::Valid), ("unacked = 2", Validity::Valid), ("unacked = 1", Validity::Invalid)]
        {
            let scenario = Scenario::parse(&format!("{SCENARIO}\nlimits = {{ {limit} }}"), "x.toml").unwrap();
            assert_eq!(limits(&scenario, &history, &[], &stats).validity, validity, "{limit}");
        }
    }

    #[test]
    fn a_delivered_message_that_is_gone_at_the_end_counts_as_deleted() {
        let mut script = Script::new();
        script.delay_poll(1, &[("x", 0), ("y", 1)], true);
        assert_eq!(delay_deleted(&script.history()), 0);
        script.delay_poll(2, &[("y", 1)], true);
        assert_eq!(delay_deleted(&script.history()), 1);
    }

    #[test]
    fn a_figure_above_its_limit_is_invalid() {
        let scenario =
            Scenario::parse(&format!("{SCENARIO}\nlimits = {{ unavailable_max = \"1s\" }}"), "x.toml")
                .unwrap();
        let history = Script::new().history();
        let mut stats = stats(&history);
        assert_eq!(limits(&scenario, &history, &[], &stats).validity, Validity::Valid);
        stats.unavailable_longest_ms = 1_001.0;
        let verdict = limits(&scenario, &history, &[], &stats);
        assert_eq!(verdict.validity, Validity::Invalid);
        assert_eq!(
            verdict.witnesses[0].what,
            "longest time without an acknowledgement: 1001 ms, the limit is 1000 ms"
        );
        let mut lost = Verdict::new("C1", "lost");
        lost.reject("x".to_owned(), []);
        assert_eq!(limits(&scenario, &history, &[lost], &stats).anomalies, 2);
    }
}
