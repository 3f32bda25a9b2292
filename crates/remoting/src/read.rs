//! The read task of a connection. It decodes frames, and passes requests to the handler and responses to
//! their callers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use protocol::{Command, FrameError, frame};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::budget::Permit;
use crate::connection::Connection;
use crate::log_limit::LogLimit;
use crate::pool::Holding;
use crate::read_buffer::{Sizer, reserve_exact};
use crate::reply::{Handler, Responder};
use crate::shared::{Reservation, SharedLimits};

/// A connection on probation may hold this much without being counted.
const FREE_BYTES: usize = 16 << 10;
/// First byte of a TLS handshake record. A frame cannot start with it: its length would be over 16 MiB.
const TLS_HANDSHAKE: u8 = 0x16;

type Reader = Box<dyn AsyncRead + Send + Unpin>;

/// The reason the read loop ended.
enum ReadEnd {
    /// The peer closed the connection.
    Eof,
    /// This side closed the connection, or is finishing.
    Stopped,
    Idle(Duration),
    /// A frame did not arrive completely in time.
    FrameTimeout(Duration),
    Io(io::Error),
    Malformed(FrameError),
    Tls,
}

/// Runs until the connection ends, then closes it and notifies the handler.
pub(crate) async fn run(
    mut reader: Reader,
    connection: &Arc<Connection>,
    handler: Arc<dyn Handler>,
    log_limit: &LogLimit,
) {
    let guard = CloseGuard { connection, handler: &*handler };
    handler.on_open(connection);
    let end = read_all(&mut reader, connection, &*handler).await;
    log(&end, log_limit);
    if matches!(end, ReadEnd::Stopped) {
        // Finishing: replies are still to be written, and the write task closes the connection.
        while !connection.is_closed() {
            connection.lifecycle.reader_woken().await;
        }
    }
    drop(guard);
}

/// Closes the connection and calls `on_close`, even if the handler panicked.
struct CloseGuard<'a> {
    connection: &'a Arc<Connection>,
    handler: &'a dyn Handler,
}

impl Drop for CloseGuard<'_> {
    fn drop(&mut self) {
        self.connection.close();
        if !std::thread::panicking() {
            self.handler.on_close(self.connection);
            return;
        }
        // A second panic during unwinding would abort the process.
        let on_close = std::panic::AssertUnwindSafe(|| self.handler.on_close(self.connection));
        if std::panic::catch_unwind(on_close).is_err() {
            tracing::error!("handler panicked again on close");
        }
    }
}

async fn read_all(reader: &mut Reader, connection: &Arc<Connection>, handler: &dyn Handler) -> ReadEnd {
    let mut buf = BytesMut::new();
    let mut batch = ReadBatch { connection, handler, requests: Vec::new(), responses: Vec::new() };
    let mut idle = IdleTimer::new(connection);
    let (mut is_first, mut sizer) = (true, Sizer::new(&connection.limits.shared));
    let mut reservation = LargeFrameReservation { shared: &connection.limits.shared, bytes: 0 };
    let mut holding = None;
    loop {
        loop {
            let may_wait = !connection.is_open() || !has_capacity(connection, &reservation);
            if may_wait {
                // Dispatch before waiting, since these requests only release capacity once they are answered.
                batch.dispatch();
            }
            if let Err(end) = wait_for_capacity(connection, &reservation, &mut idle).await {
                return end;
            }
            let before = buf.len();
            match frame::decode(&mut buf) {
                Ok(Some(mut command)) => {
                    idle.frame_started = None;
                    let was_reserved = reservation.bytes > 0;
                    if was_reserved && command.is_response() && handler.relays_to().is_some() {
                        let bytes = std::mem::take(&mut reservation.bytes);
                        command.body = Reservation::attach(&connection.limits.shared, bytes, command.body);
                    }
                    let frame_bytes = before - buf.len();
                    batch.push(command, frame_bytes);
                    reservation.release();
                    if was_reserved || frame_bytes > sizer.frame_bytes_max() {
                        // Otherwise the rest of the buffer would keep the frame's memory alive, even while idle.
                        buf = BytesMut::from(&buf[..]);
                    }
                }
                Ok(None) => break,
                Err(error) => {
                    batch.dispatch();
                    return ReadEnd::Malformed(error);
                }
            }
        }
        batch.dispatch();
        charge_probation(connection, &mut holding, &mut buf);
        if let Some(target) = handler.relays_to() {
            tokio::select! {
                biased;
                () = target.outbox.wait_for_capacity() => {}
                () = connection.lifecycle.reader_woken() => continue,
            }
        }
        if !buf.is_empty() {
            // The decoder has already validated the length fields, if they have arrived.
            let frame_bytes = frame::frame_bytes(&buf).ok().flatten().unwrap_or(0);
            if frame_bytes > sizer.frame_bytes_max()
                && let Err(end) = reservation.reserve(frame_bytes, connection, &mut idle).await
            {
                return end;
            }
            let last_read = idle.last_read;
            idle.frame_started.get_or_insert(last_read);
        }
        if reservation.bytes > 0 {
            let missing = reservation.bytes.saturating_sub(buf.len());
            reserve_exact(&mut buf, missing);
        } else {
            sizer.reserve(&mut buf);
        }
        let read = tokio::select! {
           biased;
            () = connection.lifecycle.reader_woken() => continue, // the inner loop rechecks the state
            read = reader.read_buf(&mut buf) => read,
            () = sizer.shrunk() => {
                buf = BytesMut::from(&buf[..]);
                continue;
            }
            end = idle.expired() => return end,
        };
        match read {
            Ok(0) => return ReadEnd::Eof,
            Ok(bytes) => {
                idle.last_read = Instant::now();
                sizer.record_read(bytes);
            }
            Err(error) => return ReadEnd::Io(error),
        }
        if std::mem::take(&mut is_first) && buf[0] == TLS_HANDSHAKE {
            return ReadEnd::Tls;
        }
    }
}

/// Records how much a connection on probation holds.
fn charge_probation(connection: &Arc<Connection>, holding: &mut Option<Holding>, buf: &mut BytesMut) {
    let bytes = if connection.is_on_probation() { buf.len() + connection.budget.bytes() } else { 0 };
    if bytes <= FREE_BYTES {
        if holding.take().is_some() {
            *buf = BytesMut::from(&buf[..]); // frees the allocation of a large frame
        }
        return;
    }
    let shared = &connection.limits.shared;
    let enter = || {
        let connection = Arc::clone(connection);
        shared.probation.enter(Box::new(move || {
            if connection.is_on_probation() {
                tracing::debug!(peer = %connection.peer(), "closing a connection without credentials to free memory");
                connection.close();
            }
        }))
    };
    holding.get_or_insert_with(enter).resize(bytes, shared.share_bytes());
}

/// Whether the next request may be read. A reader that has reserved memory for a frame always finishes it,
/// because others are waiting for that memory.
fn has_capacity(connection: &Connection, reservation: &LargeFrameReservation<'_>) -> bool {
    !connection.budget.is_full() && (reservation.bytes > 0 || !reservation.shared.is_full())
}

/// Waits until the next request may be read, or returns the reason why reading must end.
async fn wait_for_capacity(
    connection: &Connection,
    reservation: &LargeFrameReservation<'_>,
    idle: &mut IdleTimer<'_>,
) -> Result<(), ReadEnd> {
    loop {
        if !connection.is_open() {
            return Err(ReadEnd::Stopped);
        }
        if has_capacity(connection, reservation) {
            return Ok(());
        }
        // This wait is not the peer's fault, so it does not count against the frame timeout.
        let was_mid_frame = idle.frame_started.take().is_some();
        wait_for_change(connection, || has_capacity(connection, reservation), idle).await?;
        idle.frame_started = was_mid_frame.then(Instant::now);
    }
}

/// Returns at once if `condition` holds, and otherwise waits until it may have changed.
async fn wait_for_change(
    connection: &Connection,
    condition: impl FnOnce() -> bool,
    idle: &mut IdleTimer<'_>,
) -> Result<(), ReadEnd> {
    let freed = connection.limits.shared.freed();
    tokio::pin!(freed);
    freed.as_mut().enable(); // register before checking, so that no wakeup is missed
    if condition() {
        return Ok(());
    }
    tokio::select! {
        biased;
        () = connection.lifecycle.reader_woken() => Ok(()),
        () = freed => Ok(()),
        end = idle.expired() => Err(end),
    }
}

/// The shared memory reserved for a frame that is larger than the usual buffer.
struct LargeFrameReservation<'a> {
    shared: &'a SharedLimits,
    bytes: usize,
}

impl LargeFrameReservation<'_> {
    /// Reserves the full length of a large frame, waiting if necessary. Reserves at most once per frame.
    async fn reserve(
        &mut self,
        frame_bytes: usize,
        connection: &Connection,
        idle: &mut IdleTimer<'_>,
    ) -> Result<(), ReadEnd> {
        while self.bytes == 0 && !connection.is_on_probation() {
            if self.shared.try_acquire(frame_bytes) {
                self.bytes = frame_bytes;
                return Ok(());
            }
            if !connection.is_open() {
                return Err(ReadEnd::Stopped);
            }
            let mut is_taken = false;
            let take = || {
                is_taken = self.shared.try_acquire(frame_bytes);
                is_taken
            };
            wait_for_change(connection, take, idle).await?;
            if is_taken {
                self.bytes = frame_bytes;
            }
        }
        Ok(())
    }

    fn release(&mut self) {
        if self.bytes > 0 {
            self.shared.release(std::mem::take(&mut self.bytes));
        }
    }
}

impl Drop for LargeFrameReservation<'_> {
    fn drop(&mut self) {
        self.release();
    }
}

/// The frames decoded from one socket read.
struct ReadBatch<'a> {
    connection: &'a Arc<Connection>,
    handler: &'a dyn Handler,
    requests: Vec<(Command, Responder)>,
    /// Responses that no call is waiting for.
    responses: Vec<Command>,
}

impl ReadBatch<'_> {
    /// Adds a request to the batch, or delivers a response to its caller.
    fn push(&mut self, command: Command, frame_bytes: usize) {
        if command.is_response() {
            self.responses.extend(self.connection.pending.complete(command));
            return;
        }
        let permit = Permit::acquire(&self.connection.budget, frame_bytes);
        let responder = Responder::new(self.connection, permit, &command);
        self.requests.push((command, responder));
    }

    fn dispatch(&mut self) {
        if !self.responses.is_empty() {
            self.handler.on_responses(self.connection, std::mem::take(&mut self.responses));
        }
        if !self.requests.is_empty() {
            self.handler.on_requests(self.connection, std::mem::take(&mut self.requests));
        }
    }
}

/// Enforces the idle timeout and the frame timeout with a single timer, which is only reset when it fires.
struct IdleTimer<'a> {
    connection: &'a Connection,
    last_read: Instant,
    /// When the partially read frame started.
    frame_started: Option<Instant>,
    timer: std::pin::Pin<Box<Sleep>>,
}

impl<'a> IdleTimer<'a> {
    fn new(connection: &'a Connection) -> Self {
        let now = Instant::now();
        let limits = &connection.limits;
        let first = if limits.idle_timeout.is_zero() { limits.frame_timeout } else { limits.idle_timeout };
        let timer = Box::pin(sleep_until(now + first.min(limits.frame_timeout)));
        Self { connection, last_read: now, frame_started: None, timer }
    }

    /// Waits until the connection has been idle for too long, or a frame has timed out. A frame timeout is
    /// detected within twice its limit.
    async fn expired(&mut self) -> ReadEnd {
        let (idle_timeout, frame_timeout) =
            (self.connection.limits.idle_timeout, self.connection.limits.frame_timeout);
        loop {
            self.timer.as_mut().await;
            if self.frame_started.is_some_and(|since| since.elapsed() >= frame_timeout) {
                return ReadEnd::FrameTimeout(frame_timeout);
            }
            let mut next = Instant::now() + frame_timeout;
            if !idle_timeout.is_zero() {
                let last = self.last_read.max(self.connection.last_write());
                if last.elapsed() >= idle_timeout {
                    return ReadEnd::Idle(idle_timeout);
                }
                // The write time is rounded down to milliseconds, so the deadline is never in the past.
                next = next.min(last + idle_timeout);
            }
            self.timer.as_mut().reset(next);
        }
    }
}

fn log(end: &ReadEnd, log_limit: &LogLimit) {
    match end {
        ReadEnd::Eof => tracing::debug!("peer closed"),
        ReadEnd::Stopped => {}
        ReadEnd::Idle(after) => {
            tracing::info!(idle_ms = after.as_millis() as u64, "closing an idle connection");
        }
        ReadEnd::FrameTimeout(timeout) => {
            if let Some(suppressed) = log_limit.admit() {
                tracing::warn!(
                    within_ms = timeout.as_millis() as u64,
                    suppressed,
                    "timed out in the middle of a frame; closing the connection"
                );
            }
        }
        ReadEnd::Io(error) => tracing::debug!(%error, "read failed"),
        ReadEnd::Malformed(error) => {
            if let Some(suppressed) = log_limit.admit() {
                tracing::warn!(%error, suppressed, "malformed frame; closing the connection");
            }
        }
        ReadEnd::Tls => {
            if let Some(suppressed) = log_limit.admit() {
                tracing::warn!(
                    suppressed,
                    "the peer started a TLS handshake on a port without TLS; closing the connection"
                );
            }
        }
    }
}
