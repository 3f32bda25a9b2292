//! The HTTP/2 server, which accepts connections on one address.
//!
//! | file | contents |
//! |---|---|
//! | `connection.rs` | the task that runs a connection and all of its calls |
//! | `preface.rs` | the first bytes, which tell an HTTP/2 client from any other |
//! | `input.rs`, `authority.rs` | what is counted and changed in the input before the HTTP/2 library sees it |
//! | `output.rs` | batched writes |
//! | `activity.rs` | unsent bytes, and the checks for stalls, floods and idleness |
//! | `unsent.rs` | the limit on the unsent bytes of all connections |
//! | `calls.rs` | the dispatch table |
//! | `request.rs` | reading requests within the size, time and memory limits |
//! | `fields.rs` | the memory that a request will need once it is decoded |
//! | `response.rs` | encoding responses |

mod activity;
mod authority;
mod calls;
mod connection;
mod fields;
mod input;
mod output;
mod preface;
mod request;
mod response;
mod unsent;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use platform::{Listener, watch};
use remoting::{LogLimit, SharedLimits};
use tokio::task::{JoinHandle, JoinSet};

use self::connection::Shared;
use self::unsent::UnsentTotal;
use crate::limits::SHUTDOWN_GRACE;
use crate::service::Service;

/// Delay after a failed accept, which usually means that file descriptors ran out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A listener and its connections. Dropping it without [`shutdown`](Self::shutdown) closes them all at once.
pub struct Server {
    local: SocketAddr,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Server {
    /// Starts serving the connections of `listener`. They and their requests count against `limits`.
    pub fn with_listener(
        listener: Box<dyn Listener>,
        service: Arc<dyn Service>,
        limits: Arc<SharedLimits>,
    ) -> Self {
        let local = listener.local_addr();
        let (stop, stopped) = watch::channel(false);
        let stranger_limits = Arc::new(SharedLimits::new(1, limits.share_bytes()));
        let unsent = Arc::new(UnsentTotal::new(limits.share_bytes()));
        let shared = Arc::new(Shared {
            service,
            limits,
            stranger_limits,
            unsent,
            stopped,
            log_limit: LogLimit::default(),
        });
        Self { local, stop, task: platform::spawn(run(listener, shared)) }
    }

    /// The bound address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Stops accepting, sends GOAWAY, gives calls in progress [`SHUTDOWN_GRACE`] to finish, and closes the
    /// rest. On return, all tasks have ended and the address is free.
    pub async fn shutdown(mut self) {
        self.stop.send_replace(true);
        let _ = (&mut self.task).await; // fails only if the runtime is shutting down
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Accepts connections until the server stops, and then closes them.
async fn run(listener: Box<dyn Listener>, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    let mut stopped = shared.stopped.clone();
    loop {
        let accepted = tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => break,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok(socket) => start(socket, &shared, &mut connections),
            Err(error) => {
                if let Some(suppressed) = shared.log_limit.admit() {
                    tracing::warn!(%error, suppressed, "failed to accept a gRPC connection");
                }
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
    drop(listener);
    let all_closed = async { while connections.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(SHUTDOWN_GRACE, all_closed).await;
    connections.shutdown().await;
}

fn start(socket: platform::Connection, shared: &Arc<Shared>, connections: &mut JoinSet<()>) {
    let Some(slot) = shared.limits.try_acquire_socket() else {
        if let Some(suppressed) = shared.log_limit.admit() {
            tracing::warn!(peer = %socket.peer, suppressed, "too many connections; closing the newest");
        }
        return;
    };
    let shared = Arc::clone(shared);
    connections.spawn(platform::in_current_group(async move {
        connection::serve(socket, &shared).await;
        drop(slot);
    }));
}
