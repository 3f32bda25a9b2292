//! How a process divides its file descriptors.

/// The most descriptors that each use may hold. At least 3/16 of the limit remain for the log, checkpoints, listeners and
/// outgoing connections, however many callers connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileBudget {
    /// Remoting and gRPC connections.
    pub clients: usize,
    /// Consume queue files. If more queues are active, each flush has to reopen some.
    pub queues: usize,
    /// HTTP connections.
    pub http: usize,
    /// Incoming connections on the Raft port.
    pub peers: usize,
}

impl FileBudget {
    /// Divides [`open_files_max`].
    pub fn of_this_process() -> Self {
        Self::divide(usize::try_from(open_files_max()).unwrap_or(usize::MAX))
    }

    fn divide(limit: usize) -> Self {
        let part = |divisor: usize, max: usize| (limit / divisor).clamp(1, max);
        Self {
            clients: part(2, usize::MAX),
            queues: part(8, 16_384),
            http: part(16, 256),
            peers: part(8, 1_024),
        }
    }
}

/// The process's limit on open file descriptors.
pub fn open_files_max() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_limit_leaves_files_for_the_log() {
        for limit in [256, 1_024, 4_096, 65_536, 1 << 20, usize::MAX] {
            let FileBudget { clients, queues, http, peers } = FileBudget::divide(limit);
            assert!(limit - (clients + queues + http + peers) >= limit / 16 * 3, "{limit}");
        }
    }
}
