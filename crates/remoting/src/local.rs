//! A server connection without a socket, for a frontend that translates another protocol into requests.
//!
//! The handler sees an ordinary [`Connection`]. Requests and replies are passed as values, without being encoded.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::Mutex;
use protocol::Command;
use tokio::sync::oneshot;

use crate::budget::Permit;
use crate::config::ServerConfig;
use crate::connection::Connection;
use crate::reply::{Context, Handler, Reply, Responder};

/// The client's end of an in-process connection. Dropping it closes the connection.
pub struct LocalConnection {
    connection: Arc<Connection>,
    handler: Arc<dyn Handler>,
    queued: Mutex<Vec<(Command, Responder)>>,
}

/// When the handler gets a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handover {
    Now,
    /// At the next [`LocalConnection::flush`], together with others, like the requests of one socket read.
    AtFlush,
}

/// The reason why a request on a [`LocalConnection`] got no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LocalError {
    /// The request was not passed to the handler.
    #[error("the connection has too many requests in flight")]
    Overloaded,
    /// The request was not passed to the handler.
    #[error("the connection is closed")]
    Closed,
    /// The handler dropped the request, which may have taken effect.
    #[error("the request got no response")]
    NoResponse,
}

impl LocalConnection {
    /// Opens a connection to `handler` for the client at `peer`.
    pub fn open(
        peer: SocketAddr,
        local: SocketAddr,
        handler: Arc<dyn Handler>,
        config: &ServerConfig,
    ) -> Self {
        let connection = Arc::new(Connection::new(peer, local, config.limits()));
        handler.on_open(&connection);
        Self { connection, handler, queued: Mutex::default() }
    }

    /// Sets what to do if the connection is closed for its unread replies. `close` must make the frontend drop them.
    #[must_use]
    pub fn on_eviction(self, close: impl Fn() + Send + Sync + 'static) -> Self {
        self.connection.on_eviction.get_or_init(|| Box::new(close));
        self
    }

    /// The server's end.
    pub fn connection(&self) -> &Arc<Connection> {
        &self.connection
    }

    /// Passes `request` to the handler, and returns the future reply. The request counts against the
    /// connection's limits until the handler has replied, even if the future is dropped.
    pub fn call(
        &self,
        mut request: Command,
        context: Context,
        handover: Handover,
    ) -> impl Future<Output = Result<Reply, LocalError>> + use<> {
        let connection = &self.connection;
        let reply = if !connection.is_open() {
            Err(LocalError::Closed)
        } else if connection.budget.is_full() {
            Err(LocalError::Overloaded)
        } else {
            request.opaque = connection.next_opaque();
            let (sender, receiver) = oneshot::channel();
            let permit = Permit::acquire(&connection.budget, request.body.len());
            let responder = Responder::local(connection, permit, &request, sender, context);
            match handover {
                Handover::Now => self.handler.on_request(connection, request, responder),
                Handover::AtFlush => self.queued.lock().push((request, responder)),
            }
            Ok(receiver)
        };
        async { reply?.await.map_err(|_| LocalError::NoResponse) }
    }

    /// Passes on the requests that wait for it.
    pub fn flush(&self) {
        let requests = std::mem::take(&mut *self.queued.lock());
        if !requests.is_empty() {
            self.handler.on_requests(&self.connection, requests);
        }
    }

    /// Waits for the next request that the server sends to its client. Returns `None` once the connection is
    /// closed. Supports a single waiter, and is cancel safe.
    pub async fn next_request(&self) -> Option<Command> {
        let mut frames = Vec::new();
        while !self.connection.is_closed() {
            self.connection.outbox.take_batch(&mut frames, usize::MAX, 1);
            let Some(frame) = frames.pop() else {
                self.connection.lifecycle.writer_woken().await;
                continue;
            };
            let mut bytes = BytesMut::with_capacity(frame.bytes());
            frame.buffers().for_each(|buffer| bytes.extend_from_slice(buffer));
            if let Ok(Some(request)) = protocol::frame::decode(&mut bytes) {
                return Some(request);
            }
        }
        None
    }

    /// Responds to a request from [`next_request`](Self::next_request), which `response` identifies by its
    /// opaque.
    pub fn respond(&self, response: Command) {
        self.connection.pending.complete(response);
    }
}

impl Drop for LocalConnection {
    fn drop(&mut self) {
        self.connection.close();
        self.handler.on_close(&self.connection);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Keeps its requests for the test to answer, and counts open connections.
    #[derive(Default)]
    struct Keeper {
        requests: Mutex<Vec<(Command, Responder)>>,
        open: Mutex<i32>,
    }

    impl Handler for Keeper {
        fn on_request(&self, _: &Arc<Connection>, request: Command, responder: Responder) {
            self.requests.lock().push((request, responder));
        }

        fn on_open(&self, _: &Arc<Connection>) {
            *self.open.lock() += 1;
        }

        fn on_close(&self, _: &Arc<Connection>) {
            *self.open.lock() -= 1;
        }
    }

    fn open(keeper: &Arc<Keeper>) -> LocalConnection {
        let addr = SocketAddr::from(([127, 0, 0, 1], 1));
        let config = ServerConfig { in_flight_requests_max: 2, ..ServerConfig::default() };
        LocalConnection::open(addr, addr, keeper.clone(), &config)
    }

    #[tokio::test]
    async fn abandoned_requests_count_until_they_are_answered() {
        let keeper = Arc::new(Keeper::default());
        let local = open(&keeper);
        drop(local.call(Command::request(1), Arc::new(()), Handover::Now));
        let second = local.call(Command::request(2), Arc::new(()), Handover::Now);
        assert_eq!(
            local.call(Command::request(3), Arc::new(()), Handover::Now).await.unwrap_err(),
            LocalError::Overloaded
        );
        let requests = std::mem::take(&mut *keeper.requests.lock()).into_iter();
        Responder::send_all(
            requests.map(|(request, responder)| (responder, Command::response_to(&request, request.code))),
        );
        assert_eq!(second.await.unwrap().head.code, 2);

        let dropped = local.call(Command::request(4), Arc::new(()), Handover::Now);
        keeper.requests.lock().clear();
        assert_eq!(dropped.await.unwrap_err(), LocalError::NoResponse);
        assert_eq!(*keeper.open.lock(), 1);
        drop(local);
        assert_eq!(*keeper.open.lock(), 0);
    }

    #[test]
    fn queued_requests_wait_for_a_flush_and_keep_their_order() {
        let keeper = Arc::new(Keeper::default());
        let local = open(&keeper);
        let codes = || keeper.requests.lock().iter().map(|(request, _)| request.code).collect::<Vec<_>>();
        for code in [1, 2] {
            drop(local.call(Command::request(code), Arc::new(()), Handover::AtFlush));
        }
        assert_eq!(codes(), [0; 0]);
        local.flush();
        local.flush();
        assert_eq!(codes(), [1, 2]);
    }

    #[tokio::test]
    async fn the_server_can_call_its_client_until_it_closes() {
        let local = open(&Arc::default());
        let call =
            local.connection().call(Command::request(7).with_body(vec![1, 2]), Duration::from_secs(60));
        let (response, ()) = tokio::join!(call, async {
            let request = local.next_request().await.unwrap();
            assert_eq!((request.code, &request.body[..]), (7, &[1, 2][..]));
            local.respond(Command::response_to(&request, 9));
        });
        assert_eq!(response.unwrap().code, 9);
        let (next, ()) = tokio::join!(local.next_request(), async { local.connection().displace() });
        assert!(next.is_none());
        assert_eq!(
            local.call(Command::request(1), Arc::new(()), Handover::Now).await.unwrap_err(),
            LocalError::Closed
        );
    }
}
