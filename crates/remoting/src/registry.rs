//! The connections of one server or client, tracked until both of their tasks have ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tracing::Instrument;

use crate::config::Limits;
use crate::connection::Connection;
use crate::log_limit::LogLimit;
use crate::reply::Handler;
use crate::{read, write};

/// Owns the connections' tasks. When it is empty, none of them is running.
#[derive(Default)]
pub(crate) struct Registry {
    connections: Mutex<BTreeMap<u64, Arc<Connection>>>,
    /// Notified when the last connection has ended.
    emptied: Notify,
    /// Shared by all log lines about misbehaving peers.
    pub log_limit: LogLimit,
}

impl Registry {
    pub fn len(&self) -> usize {
        self.lock().len()
    }

    pub fn all(&self) -> Vec<Arc<Connection>> {
        self.lock().values().cloned().collect()
    }

    /// Waits until every connection's tasks have ended.
    pub async fn wait_until_empty(&self) {
        loop {
            let emptied = self.emptied.notified();
            tokio::pin!(emptied);
            emptied.as_mut().enable(); // register before checking, so that no wakeup is missed
            if self.len() == 0 {
                return;
            }
            emptied.await;
        }
    }

    /// Starts both tasks of a connection. `permit` is released when both have ended.
    pub fn start(
        self: &Arc<Self>,
        socket: platform::Connection,
        handler: Arc<dyn Handler>,
        limits: Limits,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Arc<Connection> {
        let connection = Arc::new(Connection::new(socket.peer, socket.local, limits));
        self.lock().insert(connection.id(), connection.clone());
        let span = tracing::info_span!("connection", id = connection.id(), peer = %connection.peer());
        let registration =
            Registration { registry: self.clone(), connection: connection.clone(), _permit: permit };
        let write_task =
            platform::spawn(write::run(socket.writer, connection.clone()).instrument(span.clone()));
        platform::spawn(
            async move {
                let registration = registration; // dropped last, even if the handler panics
                read::run(socket.reader, &registration.connection, handler, &registration.registry.log_limit)
                    .await;
                // This only fails if the runtime is shutting down.
                let _ = write_task.await;
            }
            .instrument(span),
        );
        connection
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Connection>>> {
        self.connections.lock()
    }
}

struct Registration {
    registry: Arc<Registry>,
    connection: Arc<Connection>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let is_empty = {
            let mut connections = self.registry.lock();
            connections.remove(&self.connection.id());
            connections.is_empty()
        };
        if is_empty {
            self.registry.emptied.notify_waiters();
        }
    }
}
