//! How a process divides its file descriptors.

use std::sync::atomic::{AtomicUsize, Ordering};

static ACCEPTED_SOCKETS: AtomicUsize = AtomicUsize::new(0);

/// The most descriptors that each use may hold. At least 1/8 of the limit remain for the log, checkpoints, listeners and
/// outgoing connections, however many callers connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileBudget {
    /// Remoting and gRPC connections.
    pub clients: usize,
    /// Connections that have not finished their handshake. They may also use what the clients leave.
    pub handshakes: usize,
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

    /// Whether the accepted connections, of all kinds, leave no descriptor for another handshake.
    pub fn is_short_of_sockets(&self) -> bool {
        ACCEPTED_SOCKETS.load(Ordering::Relaxed) > self.clients + self.handshakes
    }

    fn divide(limit: usize) -> Self {
        let part = |divisor: usize, max: usize| (limit / divisor).clamp(1, max);
        Self {
            clients: part(2, usize::MAX),
            handshakes: part(16, usize::MAX),
            queues: part(8, 16_384),
            http: part(16, 256),
            peers: part(8, 1_024),
        }
    }
}

/// Counts an accepted connection until it is dropped.
pub(crate) struct AcceptedSocket(());

impl AcceptedSocket {
    pub(crate) fn count() -> Self {
        ACCEPTED_SOCKETS.fetch_add(1, Ordering::Relaxed);
        Self(())
    }
}

impl Drop for AcceptedSocket {
    fn drop(&mut self) {
        ACCEPTED_SOCKETS.fetch_sub(1, Ordering::Relaxed);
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
            let FileBudget { clients, handshakes, queues, http, peers } = FileBudget::divide(limit);
            assert!(limit - (clients + handshakes + queues + http + peers) >= limit / 8, "{limit}");
        }
    }
}
