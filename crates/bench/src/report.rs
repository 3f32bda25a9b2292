//! The benchmark report, as text and as JSON.

use serde_json::{Value, json};

use crate::cli::Load;
use crate::cpu::CpuUsage;
use crate::stats::Stats;

/// Above this CPU utilization, the run counts as CPU-bound.
const CPU_BOUND_UTILIZATION: f64 = 0.9;

/// The result of a run.
pub(crate) struct Report {
    pub sends: Option<Stats>,
    pub reads: Option<Stats>,
    pub cpu: Option<CpuUsage>,
    pub comparison: Option<BaselineComparison>,
    shape: String,
}

/// A run's throughput, compared with the machine's baseline.
pub(crate) struct BaselineComparison {
    /// The baseline's messages per second.
    pub baseline_rate: f64,
    /// The run's rate divided by the baseline's.
    pub ratio: f64,
    /// The likely bottleneck.
    pub limit: &'static str,
}

impl BaselineComparison {
    pub fn new(report: &Report, baseline: &Report) -> Self {
        let rate = |report: &Report| report.sends.as_ref().map_or(0.0, messages_per_second);
        let limit = match report.cpu {
            Some(cpu) if cpu.utilization >= CPU_BOUND_UTILIZATION => "the processors",
            Some(_) => "waiting: for disks, the network or the sender (more in flight?)",
            None => "unknown",
        };
        Self { baseline_rate: rate(baseline), ratio: rate(report) / rate(baseline).max(1.0), limit }
    }
}

fn messages_per_second(stats: &Stats) -> f64 {
    stats.messages as f64 / stats.elapsed.as_secs_f64().max(0.001)
}

fn megabytes_per_second(stats: &Stats) -> f64 {
    stats.bytes as f64 / 1e6 / stats.elapsed.as_secs_f64().max(0.001)
}

const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];

impl Report {
    pub fn new(load: &Load, sends: Option<Stats>, reads: Option<Stats>, cpu: Option<CpuUsage>) -> Self {
        let shape =
            format!("{} connections × {} in flight, {} bytes", load.connections, load.in_flight, load.size);
        Self { sends, reads, cpu, comparison: None, shape }
    }

    /// Whether no message was sent or read.
    pub fn is_empty(&self) -> bool {
        [&self.sends, &self.reads].into_iter().flatten().all(|stats| stats.messages == 0)
    }

    /// The CPU time per message in microseconds, across all processes on this machine.
    fn cpu_us_per_message(&self) -> Option<f64> {
        let cpu = self.cpu?;
        let sends = self.sends.as_ref().filter(|sends| sends.messages > 0)?;
        Some(cpu.utilization * cpu.cpus * 1e6 / messages_per_second(sends))
    }

    pub fn to_text(&self) -> String {
        let mut lines = vec![self.shape.clone()];
        for (label, stats) in [("sent", &self.sends), ("read", &self.reads)] {
            let Some(stats) = stats else { continue };
            lines.push(format!(
                "{label:<11}{:>12.0} messages/s  {:.1} MB/s  ({} in {:.1} s)",
                messages_per_second(stats),
                megabytes_per_second(stats),
                stats.messages,
                stats.elapsed.as_secs_f64(),
            ));
            let quantile = |(name, fraction): &(&str, f64)| {
                format!("{name} {:.2}", stats.latencies.value_at_quantile(*fraction) as f64 / 1e3)
            };
            lines.push(format!(
                "  latency  {} ms, longest gap {:.0} ms",
                QUANTILES.iter().map(quantile).collect::<Vec<_>>().join("  "),
                stats.longest_gap.as_secs_f64() * 1e3
            ));
            lines
                .extend(stats.errors.iter().map(|(reason, number)| format!("  failed   {number}: {reason}")));
            if stats.unfinished > 0 {
                lines
                    .push(format!("  pending  {} were due but had no response at the end", stats.unfinished));
            }
            let waited = stats.longest_backlog_wait.as_secs_f64();
            if waited >= 1.0 {
                lines.push(format!("  paused   {waited:.1} s by --backlog; messages of a lost pop response stay in it for a minute"));
            }
        }
        if let Some(cpu) = self.cpu {
            let per_message = self.cpu_us_per_message().map(|us| format!(", {us:.1} µs per message"));
            lines.push(format!(
                "CPU        {:>12.0} % busy{}",
                cpu.utilization * 100.0,
                per_message.unwrap_or_default()
            ));
        }
        if let Some(comparison) = &self.comparison {
            lines.push(format!(
                "baseline   {:>12.0} % of {:.0} messages/s; bottleneck: {}",
                comparison.ratio * 100.0,
                comparison.baseline_rate,
                comparison.limit
            ));
        }
        lines.join("\n")
    }

    pub fn to_json(&self) -> Value {
        let stats = |stats: &Stats| {
            let ms = |fraction: f64| stats.latencies.value_at_quantile(fraction) as f64 / 1e3;
            json!({
                "messages": stats.messages, "seconds": stats.elapsed.as_secs_f64(),
                "messagesPerSecond": messages_per_second(stats), "megabytesPerSecond": megabytes_per_second(stats),
                "p50Ms": ms(0.5), "p99Ms": ms(0.99), "p999Ms": ms(0.999), "maxMs": ms(1.0),
                "silenceMs": stats.longest_gap.as_secs_f64() * 1e3, "errors": stats.errors,
                "unfinished": stats.unfinished, "backlogWaitMs": stats.longest_backlog_wait.as_secs_f64() * 1e3,
            })
        };
        json!({
            "load": self.shape,
            "sends": self.sends.as_ref().map(stats),
            "reads": self.reads.as_ref().map(stats),
            "processorsBusy": self.cpu.map(|cpu| cpu.utilization),
            "processorUsPerMessage": self.cpu_us_per_message(),
            "floor": self.comparison.as_ref().map(|comparison| json!({
                "messagesPerSecond": comparison.baseline_rate, "share": comparison.ratio, "limit": comparison.limit,
            })),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::Parser as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn rates_cover_the_measurement_window() {
        let load = Cli::try_parse_from(["bench"]).unwrap().options.load;
        let mut sends = Stats::new();
        for ms in 1..=100 {
            sends.record_success(Duration::from_millis(ms), 10, 10_000);
        }
        sends.record_failure("code 14: no leader", 3);
        sends.elapsed = Duration::from_secs(2);
        let cpu = Some(CpuUsage { utilization: 0.5, cpus: 2.0 });
        let mut report = Report::new(&load, Some(sends), None, cpu);
        let json = report.to_json();
        assert_eq!((&json["sends"]["messagesPerSecond"], &json["reads"]), (&json!(500.0), &Value::Null));
        assert_eq!(json["sends"]["errors"]["code 14: no leader"], 3);
        assert!((json["sends"]["p99Ms"].as_f64().unwrap() - 99.0).abs() < 0.1, "{json}");
        assert!((report.cpu_us_per_message().unwrap() - 2_000.0).abs() < 1.0);
        report.comparison =
            Some(BaselineComparison { baseline_rate: 1_000.0, ratio: 0.5, limit: "the processors" });
        let text = report.to_text();
        assert!(text.contains("500 messages/s") && text.contains("50 % of 1000 messages/s"), "{text}");
    }
}
