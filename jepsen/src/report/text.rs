//! The plain-text report.

use std::fmt::Write as _;

use super::stats::percent;
use super::{Quantiles, Results, Stats};
use crate::checker::{Validity, Verdict};

/// Renders the report. Its last line is the overall verdict.
pub fn render(results: &Results) -> String {
    let mut text = String::new();
    statistics(&mut text, &results.stats);
    text.push('\n');
    for verdict in &results.verdicts {
        write_verdict(&mut text, verdict);
    }
    if let Some(failure) = &results.harness_failure {
        let _ = writeln!(text, "\nthe run did not finish: {failure}");
    }
    let all_passed = format!("valid: all {} checks passed", results.passed_checks());
    let summary = match results.validity {
        Validity::Unjudged => "not checked",
        Validity::Valid => all_passed.as_str(),
        Validity::Unknown => "unknown: no check failed, but coverage was insufficient",
        Validity::Invalid => "INVALID: a check failed",
    };
    let _ = writeln!(text, "\n{} (seed {}): {summary}", results.scenario, results.seed);
    text
}

fn statistics(text: &mut String, stats: &Stats) {
    let mut line = |label: &str, value: String| {
        let _ = writeln!(text, "{label:<24} {value}");
    };
    let sends = stats.ops.get("send").copied().unwrap_or_default();
    line(
        "sends",
        format!(
            "{} in {:.0} s: {} acknowledged, {} failed, {} unknown ({} of those were stored)",
            sends.invoked, stats.seconds, sends.ok, sends.fail, sends.info, stats.unknown_but_read
        ),
    );
    line("messages read", stats.read.to_string());
    line("latency without faults", quantiles(&stats.latency_quiet_ms));
    line("latency under faults", quantiles(&stats.latency_faulty_ms));
    line(
        "unavailable",
        format!(
            "{} times, {:.0} ms in total; availability {}, {} of sends acknowledged",
            stats.unavailable.len(),
            stats.unavailable_total_ms,
            percent(stats.availability_percent),
            percent(stats.acked_percent())
        ),
    );
    line("longest time without ack", format!("{:.0} ms", stats.unavailable_longest_ms));
    line("leaders", format!("{} over {} terms", stats.leaders_seen, stats.terms_led));
    for (kind, fault) in &stats.faults {
        let mut value = format!("{} injected", fault.installed);
        if fault.skipped + fault.indeterminate > 0 {
            let _ = write!(value, ", {} skipped, {} indeterminate", fault.skipped, fault.indeterminate);
        }
        if fault.next_ack_ms.count > 0 {
            let Quantiles { p50, max, .. } = &fault.next_ack_ms;
            let _ = write!(value, "; time to next ack: p50 {p50:.0} ms, max {max:.0} ms");
        }
        line(&format!("fault {kind}"), value);
    }
    for (cause, count) in &stats.causes {
        line(&format!("  {count} ×"), cause.clone());
    }
}

fn quantiles(quantiles: &Quantiles) -> String {
    if quantiles.count == 0 {
        return "none".to_owned();
    }
    let Quantiles { count, p50, p99, p999, max } = quantiles;
    format!("p50 {p50:.1} ms, p99 {p99:.1} ms, p99.9 {p999:.1} ms, max {max:.1} ms ({count} sends)")
}

fn write_verdict(text: &mut String, verdict: &Verdict) {
    let Verdict { id, name, validity, anomalies, witnesses, notes } = verdict;
    let _ = write!(text, "{id:<4} {name:<20} {validity}");
    let _ = if *anomalies > 0 { writeln!(text, ", {anomalies} found") } else { writeln!(text) };
    for witness in witnesses {
        let _ = writeln!(text, "       {}", witness.what);
        if !witness.events.is_empty() {
            let events: Vec<_> = witness.events.iter().map(ToString::to_string).collect();
            let _ = writeln!(text, "         events {}", events.join(", "));
        }
    }
    for note in notes {
        let _ = writeln!(text, "       {note}");
    }
}
