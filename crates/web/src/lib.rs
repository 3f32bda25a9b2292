//! What the HTTP views of name server and broker have in common: serving over the network seam within bounds, JSON
//! answers that end with a line break, because people read them in a terminal, metrics, and a guard against foreign pages.
//! And the other end: one client that asks them, and what they say as types.

mod bounds;
pub mod client;
mod guard;
pub mod metrics;
pub mod views;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::connect_info::Connected;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::serve::IncomingStream;
use platform::watch;
use serde::Serialize;
use tokio::sync::Semaphore;

use bounds::Bounded;
pub use guard::{Names, own_pages_only};

/// How long to wait after an accept that failed: with all file descriptors in use, the next one fails too.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Connections at a time. Whoever looks at a node has a few; each costs a file descriptor that clients need.
const CONNECTIONS_MAX: usize = 256;

struct Adapter {
    listener: Box<dyn platform::Listener>,
    free: Arc<Semaphore>,
}

impl axum::serve::Listener for Adapter {
    type Io = Bounded;
    type Addr = Caller;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        loop {
            match self.listener.accept_marked().await {
                // One too many is closed: the others must not wait for it, nor it for them.
                Ok((socket, is_encrypted)) => match Arc::clone(&self.free).try_acquire_owned() {
                    Ok(permit) => {
                        let caller = Caller { addr: socket.peer, is_encrypted };
                        return (Bounded::new(socket, permit), caller);
                    }
                    Err(_) => {
                        tracing::debug!(peer = %socket.peer, CONNECTIONS_MAX, "too many HTTP connections");
                    }
                },
                Err(error) => {
                    tracing::debug!(%error, "accept failed");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        Ok(Caller { addr: self.listener.local_addr(), is_encrypted: false })
    }
}

/// Who sends a request, for `axum::extract::ConnectInfo`.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// The other end of the connection.
    pub addr: SocketAddr,
    /// Whether it speaks TLS.
    pub is_encrypted: bool,
}

impl Connected<IncomingStream<'_, Adapter>> for Caller {
    fn connect_info(stream: IncomingStream<'_, Adapter>) -> Self {
        *stream.remote_addr()
    }
}

/// Serves `views` on `listener` until `shutdown` says true; requests under way are finished. At most 256 connections at
/// a time, none of which stays silent for longer than a minute.
///
/// # Errors
/// If the socket fails for good.
pub async fn serve(
    listener: Box<dyn platform::Listener>,
    views: Router,
    mut shutdown: watch::Receiver<bool>,
) -> io::Result<()> {
    let stop = async move {
        // An error says that the sender is gone, which means the same.
        let _ = shutdown.wait_for(|stop| *stop).await;
    };
    let adapter = Adapter { listener, free: Arc::new(Semaphore::new(CONNECTIONS_MAX)) };
    let views = views.into_make_service_with_connect_info::<Caller>();
    axum::serve(adapter, views).with_graceful_shutdown(stop).await
}

/// `value` as JSON, with a line break behind it. One that has no form in JSON is answered with 500.
pub fn json(code: StatusCode, value: &impl Serialize) -> Response {
    let (code, mut text) = match serde_json::to_string(value) {
        Ok(text) => (code, text),
        Err(error) => {
            let refusal = serde_json::json!({"error": error.to_string()});
            (StatusCode::INTERNAL_SERVER_ERROR, refusal.to_string())
        }
    };
    text.push('\n');
    (code, [(header::CONTENT_TYPE, "application/json")], text).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;
    use platform::{Net, TokioNet};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// S22: connections without end took every file descriptor.
    #[tokio::test]
    async fn connections_have_a_bound_and_make_room_again() {
        let listener = TokioNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let addr = listener.local_addr().to_string();
        let (stop, stopped) = watch::channel(false);
        let views = Router::new().route("/", get(|| async { "here" }));
        let served = tokio::spawn(serve(listener, views, stopped));
        let mut idle = Vec::new();
        for _ in 0..CONNECTIONS_MAX {
            idle.push(TokioNet.connect(&addr).await.unwrap());
        }
        let ask = async || {
            let mut socket = TokioNet.connect(&addr).await?;
            socket.writer.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
            let mut answer = String::new();
            socket.reader.read_to_string(&mut answer).await?;
            io::Result::Ok(answer)
        };
        assert!(ask().await.unwrap_or_default().is_empty(), "one too many is closed");
        idle.clear();
        let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
        while !ask().await.unwrap_or_default().ends_with("here") {
            assert!(tokio::time::Instant::now() < deadline, "no room although all are gone");
        }
        stop.send_replace(true);
        served.await.unwrap().unwrap();
    }
}
