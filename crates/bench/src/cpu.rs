//! CPU utilization of the whole machine, from `/proc/stat`.

use platform::Platform;

use crate::stats::Phases;

/// The fraction of CPU time that was busy, and the number of CPUs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CpuUsage {
    /// From 0 to 1.
    pub utilization: f64,
    pub cpus: f64,
}

/// Samples the CPU counters when the measurement starts. Returns `None` if they are unavailable.
pub(crate) async fn sample_at_start(platform: Platform, phases: Phases) -> Option<(u64, u64)> {
    tokio::time::sleep(phases.measure_from.saturating_sub(platform.clock.monotonic())).await;
    jiffies()
}

impl CpuUsage {
    /// The utilization since an earlier sample.
    pub fn since((busy_before, all): (u64, u64)) -> Option<Self> {
        let now = jiffies()?;
        // The kernel's iowait counter can decrease.
        let [busy, all] = [now.0.saturating_sub(busy_before), now.1.saturating_sub(all)];
        let cpus = std::thread::available_parallelism().map_or(1.0, |number| number.get() as f64);
        (all > 0).then(|| Self { utilization: busy as f64 / all as f64, cpus })
    }
}

/// Busy and total CPU time, in jiffies.
fn jiffies() -> Option<(u64, u64)> {
    let text = std::fs::read_to_string("/proc/stat").ok()?;
    parse(text.lines().next()?)
}

/// `cpu  user nice system idle iowait irq softirq steal …`
fn parse(line: &str) -> Option<(u64, u64)> {
    let numbers: Vec<u64> =
        line.strip_prefix("cpu")?.split_whitespace().take(8).filter_map(|word| word.parse().ok()).collect();
    let all: u64 = numbers.iter().sum();
    let idle = numbers.get(3)? + numbers.get(4)?;
    Some((all - idle, all))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_and_iowait_do_not_count_as_busy() {
        assert_eq!(parse("cpu  10 1 9 70 10 0 0 0 5 5"), Some((20, 100)));
        assert_eq!(parse("intr 5"), None);
    }
}
