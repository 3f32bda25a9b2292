//! How busy this machine was.

use platform::Platform;

use crate::stats::Phases;

/// The share of all processors that worked, and their number.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CpuUsage {
    /// 0 to 1.
    pub utilization: f64,
    pub cpus: f64,
}

/// What the system had counted when a run began to count; `None` where it does not tell.
pub(crate) async fn sample_at_start(platform: Platform, phases: Phases) -> Option<(u64, u64)> {
    tokio::time::sleep(phases.measure_from.saturating_sub(platform.clock.monotonic())).await;
    jiffies()
}

impl CpuUsage {
    /// From then until now.
    pub fn since((busy_before, all): (u64, u64)) -> Option<Self> {
        let now = jiffies()?;
        // The time that the system counts as waited for disks may shrink.
        let [busy, all] = [now.0.saturating_sub(busy_before), now.1.saturating_sub(all)];
        let cpus = std::thread::available_parallelism().map_or(1.0, |number| number.get() as f64);
        (all > 0).then(|| Self { utilization: busy as f64 / all as f64, cpus })
    }
}

/// Units of time in which the processors worked, and all of them.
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
