//! The CPU time, memory and files that this process uses.

use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

/// One reading. A value is `None` if the operating system does not report it.
#[derive(Clone, Copy, Debug)]
pub struct ProcessUsage {
    /// User and system time since the start.
    pub cpu: Duration,
    /// Resident memory, including mapped files.
    pub resident_bytes: Option<u64>,
    /// Open file descriptors.
    pub open_files: Option<u64>,
    /// Their soft limit.
    pub open_files_max: Option<u64>,
}

impl ProcessUsage {
    /// Takes a reading, in time proportional to the number of open files.
    pub fn read() -> Self {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let resident_kib = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next()?.parse::<u64>().ok());
        Self {
            cpu: clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default(),
            resident_bytes: resident_kib.map(|kib| kib << 10),
            open_files: std::fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64),
            open_files_max: getrlimit(Resource::Nofile).current,
        }
    }
}
