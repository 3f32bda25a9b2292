//! The task of one connection.
//!
//! It polls the connection's calls itself rather than spawning them. Their responses are then written together,
//! and none of them outlives the connection.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Fuse, FusedFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use platform::watch;
use remoting::{LogLimit, SharedLimits};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::activity::{Activity, Health};
use super::calls::Calls;
use super::input::Input;
use super::output::Output;
use super::preface::{self, PrefaceError};
use super::unsent::UnsentTotal;
use crate::limits::{
    CALLS_MAX, CHECK_INTERVAL, GO_AWAY_GRACE, HEADER_BYTES_MAX, PING_INTERVAL, STALL_TIMEOUT,
};
use crate::link::Link;
use crate::service::{Messaging, Service};

/// The flow control windows. A call reads its request as it arrives, so they fill only while it waits for
/// memory.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 2 << 20;

/// What the connections of a server share.
pub(super) struct Shared {
    pub service: Arc<dyn Service>,
    pub limits: Arc<SharedLimits>,
    /// The memory for calls without valid credentials.
    pub stranger_limits: Arc<SharedLimits>,
    pub unsent: Arc<UnsentTotal>,
    pub stopped: watch::Receiver<bool>,
    pub log_limit: LogLimit,
}

/// Why a connection was closed, other than by agreement.
#[derive(Debug, thiserror::Error)]
enum CloseError {
    #[error(transparent)]
    Preface(#[from] PrefaceError),
    #[error("the client sent nothing for {STALL_TIMEOUT:?}")]
    Silent,
    #[error("the client accepted no response for {STALL_TIMEOUT:?}")]
    NotReading,
    #[error("its unread responses held memory that other clients needed")]
    Evicted,
    #[error("{}", std::error::Error::source(.0).unwrap_or(.0))]
    Http2(#[from] hyper::Error),
    #[error(transparent)]
    Write(#[from] io::Error),
}

impl CloseError {
    /// Whether the client merely went away, as health checks and killed processes do.
    fn is_disconnect(&self) -> bool {
        match self {
            Self::Preface(PrefaceError::Io(_)) | Self::Write(_) => true,
            Self::Http2(error) => {
                let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref());
                cause.is_some_and(|cause: &io::Error| cause.kind() != io::ErrorKind::Other)
            }
            _ => false,
        }
    }
}

/// Serves a connection until it closes.
pub(super) async fn serve(socket: platform::Connection, shared: &Shared) {
    let peer = socket.peer;
    let Err(error) = accept(socket, shared).await else { return };
    if error.is_disconnect() {
        tracing::debug!(%peer, %error, "a gRPC client disconnected");
    } else if let Some(suppressed) = shared.log_limit.admit() {
        tracing::info!(%peer, %error, suppressed, "closed a gRPC connection");
    }
}

async fn accept(mut socket: platform::Connection, shared: &Shared) -> Result<(), CloseError> {
    preface::read(&mut socket).await?;
    let link = Link::new(socket.peer, socket.local);
    let Some(messaging) = shared.service.accept(link.clone()) else { return Ok(()) };
    let _notify = NotifyOnClose(Arc::clone(&messaging));
    run(socket, &link, messaging, shared).await
}

/// Calls [`Messaging::on_close`] when dropped, which covers a task that is aborted.
struct NotifyOnClose(Arc<dyn Messaging>);

impl Drop for NotifyOnClose {
    fn drop(&mut self) {
        self.0.on_close();
    }
}

async fn run(
    socket: platform::Connection,
    link: &Link,
    messaging: Arc<dyn Messaging>,
    shared: &Shared,
) -> Result<(), CloseError> {
    let activity = Arc::new(Activity::new(Arc::clone(&shared.unsent)));
    let output = Output::new(socket.writer);
    let socket = tokio::io::join(Input::new(socket.reader, Arc::clone(&activity)), output.clone());
    let calls = Calls::new(
        Arc::clone(&messaging),
        Arc::clone(&shared.limits),
        Arc::clone(&shared.stranger_limits),
        Arc::clone(&activity),
    );
    let service = service_fn(move |request| Arc::clone(&calls).respond(request).map(Ok::<_, Infallible>));
    let mut work = Work { started: Started::default(), calls: FuturesUnordered::new(), messaging, output };
    let mut http2 = pin!(builder(work.started.clone()).serve_connection(TokioIo::new(socket), service));

    let mut checks = interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
    // After a pause of this process, the client is not to blame for the silence.
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leaving = pin!(wait_for_go_away(link, shared).fuse());
    let mut grace = pin!(Fuse::terminated());
    let (mut evicted, mut hogging) = (pin!(link.evicted()), pin!(activity.hogging()));
    loop {
        tokio::select! {
            biased;
            () = &mut leaving, if !leaving.is_terminated() => {
                http2.as_mut().graceful_shutdown();
                grace.set(sleep(GO_AWAY_GRACE).fuse());
            }
            () = &mut grace, if !grace.is_terminated() => return Ok(()),
            () = &mut evicted => return Err(CloseError::Evicted),
            () = &mut hogging => return Err(CloseError::Evicted),
            _ = checks.tick() => match activity.check(!work.calls.is_empty()) {
                Health::Active => {}
                Health::Idle => link.go_away(),
                Health::Silent => return Err(CloseError::Silent),
                Health::NotReading => return Err(CloseError::NotReading),
            },
            outcome = poll_fn(|task| work.poll(http2.as_mut(), task)) => return outcome,
        }
    }
}

async fn wait_for_go_away(link: &Link, shared: &Shared) {
    let mut stopped = shared.stopped.clone();
    tokio::select! {
        biased;
        () = link.going_away() => {}
        _ = stopped.wait_for(|stopped| *stopped) => {}
    }
}

fn builder(executor: Started) -> http2::Builder<Started> {
    let mut builder = http2::Builder::new(executor);
    builder
        .timer(TokioTimer::new())
        .auto_date_header(false)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_concurrent_streams(CALLS_MAX)
        // After a pause, a client may well have canceled every call before the server has seen it.
        .max_pending_accept_reset_streams(CALLS_MAX as usize)
        .keep_alive_interval(PING_INTERVAL)
        // `Activity` gives up sooner, and unlike the library it does not need to write to the socket for that.
        .keep_alive_timeout(STALL_TIMEOUT);
    builder
}

/// The calls that the library has started and that have not been polled yet.
#[derive(Clone, Default)]
struct Started(Arc<Mutex<Vec<BoxFuture<'static, ()>>>>);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Started {
    fn execute(&self, call: F) {
        self.0.lock().push(Box::pin(call));
    }
}

/// Everything that the task drives besides the protocol's state machine.
struct Work {
    started: Started,
    calls: FuturesUnordered<BoxFuture<'static, ()>>,
    messaging: Arc<dyn Messaging>,
    output: Output,
}

impl Work {
    /// Runs the calls and `http2` as far as they go, and writes out what they produced.
    fn poll(
        &mut self,
        mut http2: Pin<&mut impl Future<Output = hyper::Result<()>>>,
        task: &mut Context<'_>,
    ) -> Poll<Result<(), CloseError>> {
        loop {
            while let Poll::Ready(Some(())) = self.calls.poll_next_unpin(task) {}
            self.messaging.flush();
            if let Poll::Ready(outcome) = http2.as_mut().poll(task) {
                // A call that was never polled refers to this list, which would keep both alive.
                self.started.0.lock().clear();
                return Poll::Ready(Ok(outcome?));
            }
            let started = std::mem::take(&mut *self.started.0.lock());
            if started.is_empty() {
                break;
            }
            self.calls.extend(started);
        }
        match self.output.poll_write_out(task) {
            Poll::Ready(Err(error)) => Poll::Ready(Err(error.into())),
            _ => Poll::Pending,
        }
    }
}
