//! What a run found, for people and for programs.

use serde_json::{Value, json};

use crate::cli::Load;
use crate::figures::Figures;
use crate::machine::Busy;

/// Processors that work this share of the time are the limit.
const BUSY: f64 = 0.9;

/// The outcome of a run.
pub(crate) struct Report {
    pub sends: Option<Figures>,
    pub reads: Option<Figures>,
    pub busy: Option<Busy>,
    pub share: Option<Share>,
    shape: String,
}

/// How much of what the machine allows a run has reached.
pub(crate) struct Share {
    /// Messages a second without a broker.
    pub floor: f64,
    /// 0 to 1.
    pub reached: f64,
    /// What kept the run from more.
    pub limit: &'static str,
}

impl Share {
    pub fn of(report: &Report, floor: &Report) -> Self {
        let rate = |report: &Report| report.sends.as_ref().map_or(0.0, a_second);
        let limit = match report.busy {
            Some(busy) if busy.share >= BUSY => "the processors",
            Some(_) => "waiting: for disks, the network or the sender (more in flight?)",
            None => "unknown",
        };
        Self { floor: rate(floor), reached: rate(report) / rate(floor).max(1.0), limit }
    }
}

/// Messages a second.
fn a_second(figures: &Figures) -> f64 {
    figures.messages as f64 / figures.elapsed.as_secs_f64().max(0.001)
}

fn megabytes_a_second(figures: &Figures) -> f64 {
    figures.bytes as f64 / 1e6 / figures.elapsed.as_secs_f64().max(0.001)
}

const QUANTILES: [(&str, f64); 4] = [("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];

impl Report {
    pub fn new(load: &Load, sends: Option<Figures>, reads: Option<Figures>, busy: Option<Busy>) -> Self {
        let shape =
            format!("{} connections × {} in flight, {} bytes", load.connections, load.in_flight, load.size);
        Self { sends, reads, busy, share: None, shape }
    }

    /// Whether nothing was sent and nothing read.
    pub fn is_empty(&self) -> bool {
        [&self.sends, &self.reads].into_iter().flatten().all(|figures| figures.messages == 0)
    }

    /// Processor time a message took on this machine, in microseconds, whoever spent it.
    fn processor_us(&self) -> Option<f64> {
        let busy = self.busy?;
        let sends = self.sends.as_ref().filter(|sends| sends.messages > 0)?;
        Some(busy.share * busy.processors * 1e6 / a_second(sends))
    }

    pub fn to_text(&self) -> String {
        let mut lines = vec![self.shape.clone()];
        for (what, figures) in [("sent", &self.sends), ("read", &self.reads)] {
            let Some(figures) = figures else { continue };
            lines.push(format!(
                "{what:<11}{:>12.0} messages/s  {:.1} MB/s  ({} in {:.1} s)",
                a_second(figures),
                megabytes_a_second(figures),
                figures.messages,
                figures.elapsed.as_secs_f64(),
            ));
            let quantile = |(name, at): &(&str, f64)| {
                format!("{name} {:.2}", figures.latencies.value_at_quantile(*at) as f64 / 1e3)
            };
            lines.push(format!(
                "  latency  {} ms, longest silence {:.0} ms",
                QUANTILES.iter().map(quantile).collect::<Vec<_>>().join("  "),
                figures.silence.as_secs_f64() * 1e3
            ));
            lines.extend(figures.errors.iter().map(|(why, number)| format!("  failed   {number}: {why}")));
        }
        if let Some(busy) = self.busy {
            let each = self.processor_us().map(|us| format!(", {us:.1} µs a message"));
            lines.push(format!("processors {:>11.0} % busy{}", busy.share * 100.0, each.unwrap_or_default()));
        }
        if let Some(share) = &self.share {
            lines.push(format!(
                "machine    {:>11.0} % of the {:.0} messages/s that it allows; the limit was {}",
                share.reached * 100.0,
                share.floor,
                share.limit
            ));
        }
        lines.join("\n")
    }

    pub fn to_json(&self) -> Value {
        let figures = |figures: &Figures| {
            let ms = |at: f64| figures.latencies.value_at_quantile(at) as f64 / 1e3;
            json!({
                "messages": figures.messages, "seconds": figures.elapsed.as_secs_f64(),
                "messagesPerSecond": a_second(figures), "megabytesPerSecond": megabytes_a_second(figures),
                "p50Ms": ms(0.5), "p99Ms": ms(0.99), "p999Ms": ms(0.999), "maxMs": ms(1.0),
                "silenceMs": figures.silence.as_secs_f64() * 1e3, "errors": figures.errors,
            })
        };
        json!({
            "load": self.shape,
            "sends": self.sends.as_ref().map(figures),
            "reads": self.reads.as_ref().map(figures),
            "processorsBusy": self.busy.map(|busy| busy.share),
            "processorUsPerMessage": self.processor_us(),
            "floor": self.share.as_ref().map(|share| json!({
                "messagesPerSecond": share.floor, "share": share.reached, "limit": share.limit,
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
    fn figures_are_those_of_the_counted_time() {
        let load = Cli::try_parse_from(["bench"]).unwrap().options.load;
        let mut sends = Figures::new();
        for ms in 1..=100 {
            sends.took(Duration::from_millis(ms), 10, 10_000);
        }
        sends.failed("code 14: no leader", 3);
        sends.elapsed = Duration::from_secs(2);
        let busy = Some(Busy { share: 0.5, processors: 2.0 });
        let mut report = Report::new(&load, Some(sends), None, busy);
        let json = report.to_json();
        assert_eq!((&json["sends"]["messagesPerSecond"], &json["reads"]), (&json!(500.0), &Value::Null));
        assert_eq!(json["sends"]["errors"]["code 14: no leader"], 3);
        assert!((json["sends"]["p99Ms"].as_f64().unwrap() - 99.0).abs() < 0.1, "{json}");
        assert!((report.processor_us().unwrap() - 2_000.0).abs() < 1.0);
        report.share = Some(Share { floor: 1_000.0, reached: 0.5, limit: "the processors" });
        let text = report.to_text();
        assert!(text.contains("500 messages/s") && text.contains("50 % of the 1000 messages/s"), "{text}");
    }
}
