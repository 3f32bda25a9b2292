//! Asynchronous sends: the future for their result, and the limit on how many are in flight.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::result::SendResult;
use crate::error::{ClientError, Outcome, SendError};

/// The pending result of [`Producer::send_async`](super::Producer::send_async). Dropping it does not cancel
/// the send.
#[derive(Debug)]
#[must_use = "await it to learn whether the message was stored"]
pub struct Sending {
    msg_id: String,
    result: oneshot::Receiver<Result<SendResult, SendError>>,
}

impl Sending {
    pub(super) fn new(msg_id: String, result: oneshot::Receiver<Result<SendResult, SendError>>) -> Self {
        Self { msg_id, result }
    }

    /// The message's unique key.
    pub fn msg_id(&self) -> &str {
        &self.msg_id
    }
}

impl Future for Sending {
    type Output = Result<SendResult, SendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.result).poll(context).map(|result| {
            // The runtime dropped the send's task.
            result.unwrap_or_else(|_| {
                Err(SendError {
                    attempts: 0,
                    outcome: Outcome::Unknown,
                    msg_id: std::mem::take(&mut self.msg_id),
                    source: Box::new(ClientError::Stopped),
                })
            })
        })
    }
}

/// Limits the sends in flight by count and by body size. Waiters are served in order.
#[derive(Debug)]
pub(super) struct SendWindow {
    sends: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    sends_max: u32,
    bytes_max: u32,
}

/// A slot in a [`SendWindow`], released when dropped.
#[derive(Debug)]
pub(super) struct WindowPermit {
    _send: OwnedSemaphorePermit,
    _bytes: OwnedSemaphorePermit,
}

impl SendWindow {
    pub(super) fn new(sends_max: u32, bytes_max: u32) -> Self {
        assert!(sends_max > 0 && bytes_max > 0, "a window must not be empty");
        Self {
            sends: Arc::new(Semaphore::new(sends_max as usize)),
            bytes: Arc::new(Semaphore::new(bytes_max as usize)),
            sends_max,
            bytes_max,
        }
    }

    /// Waits for a slot for a body of `bytes`. A body larger than the window is sent alone. Returns `None`
    /// once the window is closed.
    pub(super) async fn acquire(&self, bytes: usize) -> Option<WindowPermit> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.bytes_max);
        let send = self.sends.clone().acquire_owned().await.ok()?;
        let bytes = self.bytes.clone().acquire_many_owned(bytes).await.ok()?;
        Some(WindowPermit { _send: send, _bytes: bytes })
    }

    /// Waits until all earlier permits have been released.
    pub(super) async fn drained(&self) {
        // An error means that the window was already drained and closed.
        drop(self.sends.acquire_many(self.sends_max).await);
    }

    /// Rejects all further sends.
    pub(super) fn close(&self) {
        self.sends.close();
        self.bytes.close();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn it_is_full_by_number_and_by_bytes() {
        let window = SendWindow::new(2, 10);
        let first = window.acquire(4).now_or_never().unwrap().unwrap();
        assert!(window.acquire(7).now_or_never().is_none(), "11 bytes of 10");
        let second = window.acquire(6).now_or_never().unwrap().unwrap();
        assert!(window.acquire(0).now_or_never().is_none(), "3 sends of 2");
        assert!(window.drained().now_or_never().is_none());
        drop((first, second));
        assert!(window.drained().now_or_never().is_some());
    }

    #[test]
    fn a_body_bigger_than_the_window_goes_alone() {
        let window = SendWindow::new(2, 10);
        let big = window.acquire(1_000).now_or_never().unwrap().unwrap();
        assert!(window.acquire(1).now_or_never().is_none());
        drop(big);
        assert!(window.acquire(1).now_or_never().is_some());
    }

    #[test]
    fn a_closed_window_rejects_sends() {
        let window = SendWindow::new(2, 10);
        window.close();
        assert!(window.acquire(1).now_or_never().unwrap().is_none());
        assert!(window.drained().now_or_never().is_some());
    }
}
