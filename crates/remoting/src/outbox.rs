//! The write queue of a connection.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes};
use parking_lot::{Mutex, MutexGuard};
use protocol::{Command, FrameError};
use tokio::io::AsyncWrite;
use tokio::sync::Notify;

use crate::budget::Permit;
use crate::lifecycle::Lifecycle;

/// The sending half of a socket.
pub(crate) type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// One or more encoded frames, as a sequence of buffers that are written back to back.
pub(crate) struct Frame {
    pub head: Bytes,
    pub body: Bytes,
    pub chunks: Vec<Bytes>,
    /// The opaque, if this is an outgoing call that expects a response.
    pub call: Option<i32>,
    /// Released when the frame is written or dropped.
    pub permit: Option<Permit>,
    bytes: usize,
    /// Number of wire frames it contains.
    count: usize,
}

impl Frame {
    pub fn encode(command: &Command, chunks: Vec<Bytes>) -> Result<Self, FrameError> {
        let body_bytes = command.body.len() + chunks.iter().map(Bytes::len).sum::<usize>();
        let head = command.encode_head(body_bytes)?;
        let bytes = head.len() + body_bytes;
        Ok(Self { head, body: command.body.clone(), chunks, call: None, permit: None, bytes, count: 1 })
    }

    /// Wraps `count` encoded replies in one buffer, with their merged permit.
    pub fn replies(frames: Vec<u8>, count: usize, permit: Permit) -> Self {
        let bytes = frames.len();
        let (head, permit) = (frames.into(), Some(permit));
        Self { head, body: Bytes::new(), chunks: Vec::new(), call: None, permit, bytes, count }
    }

    /// Wraps `count` encoded frames in one buffer; `None` if there are none.
    pub fn joined(frames: Vec<u8>, count: usize) -> Option<Self> {
        let (bytes, head) = (frames.len(), frames.into());
        (count > 0).then(|| Self {
            head,
            body: Bytes::new(),
            chunks: Vec::new(),
            call: None,
            permit: None,
            bytes,
            count,
        })
    }

    /// Writes as much of the head as `writer` accepts at once, and removes that part. Returns whether the whole
    /// frame is written and flushed.
    fn try_write(&mut self, writer: &mut Writer) -> bool {
        let (mut writer, mut context) = (Pin::new(writer), Context::from_waker(Waker::noop()));
        if let Poll::Ready(Ok(bytes)) = writer.as_mut().poll_write(&mut context, &self.head) {
            self.head.advance(bytes);
            self.bytes -= bytes;
        }
        self.bytes == 0 && matches!(writer.poll_flush(&mut context), Poll::Ready(Ok(())))
    }

    /// The bytes left to write. It is 0 only for the first frame of a queue, if that still needs a flush.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Its buffers in wire order. Some may be empty.
    pub fn buffers(&self) -> impl Iterator<Item = &Bytes> {
        [&self.head, &self.body].into_iter().chain(&self.chunks)
    }
}

/// The reason a frame was not queued.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PushError {
    Full { queued_bytes: usize },
    Closed,
}

/// The queue between senders and the write task.
///
/// Replies are always accepted, because the connection's in-flight limit already bounds them. Outgoing
/// requests are accepted while fewer than `bytes_max` bytes are queued.
pub(crate) struct Outbox {
    state: Mutex<State>,
    /// Used to wake the write task when the queue becomes non-empty.
    lifecycle: Arc<Lifecycle>,
    /// Wakes the callers that wait for capacity.
    capacity_freed: Notify,
    bytes_max: usize,
}

#[derive(Default)]
struct State {
    frames: VecDeque<Frame>,
    bytes: usize,
    /// Number of wire frames queued. One `Frame` can hold several.
    count: usize,
    closed: bool,
    /// The socket, while the write task has nothing to write.
    idle_writer: Option<Writer>,
}

impl Outbox {
    pub fn new(bytes_max: usize, lifecycle: Arc<Lifecycle>) -> Self {
        Self { state: Mutex::default(), lifecycle, capacity_freed: Notify::new(), bytes_max }
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Queues responses, or drops them if the connection is closed.
    pub fn push_replies(&self, frames: impl IntoIterator<Item = Frame>) {
        let mut state = self.lock();
        if state.closed {
            drop(state); // unlock before dropping the frames, whose permits wake other tasks
            return;
        }
        for frame in frames {
            self.push(&mut state, frame);
        }
    }

    /// Like [`Self::push_replies`], but writes from the calling thread as much as it can without waiting or
    /// overtaking another frame. Returns whether that completed the frame. Errors are left to the write task.
    pub fn write_or_push(&self, mut frame: Frame) -> bool {
        let mut state = self.lock();
        if state.closed {
            return false;
        }
        if state.frames.is_empty() && state.idle_writer.as_mut().is_some_and(|writer| frame.try_write(writer))
        {
            return true;
        }
        self.push(&mut state, frame);
        false
    }

    /// Lends the socket to [`Self::write_or_push`] until `idle` completes. If the future is dropped, so is the
    /// socket.
    pub async fn lend_writer(&self, writer: Writer, idle: impl Future<Output = ()>) -> Writer {
        struct Loan<'a>(&'a Outbox);
        impl Drop for Loan<'_> {
            fn drop(&mut self) {
                self.0.lock().idle_writer = None;
            }
        }
        self.lock().idle_writer = Some(writer);
        let _loan = Loan(self);
        idle.await;
        self.lock().idle_writer.take().expect("only the write task takes the socket back")
    }

    /// Queues an outgoing request if there is capacity, taking it out of `frame`.
    pub fn try_push(&self, frame: &mut Option<Frame>) -> Result<(), PushError> {
        let mut state = self.lock();
        if state.closed {
            return Err(PushError::Closed);
        }
        if state.bytes >= self.bytes_max {
            return Err(PushError::Full { queued_bytes: state.bytes });
        }
        if let Some(frame) = frame.take() {
            self.push(&mut state, frame);
        }
        Ok(())
    }

    /// Queues an outgoing request, waiting for capacity.
    pub async fn push_request(&self, frame: Frame) -> Result<(), PushError> {
        let mut frame = Some(frame);
        loop {
            let capacity_freed = self.capacity_freed.notified();
            tokio::pin!(capacity_freed);
            capacity_freed.as_mut().enable(); // register before checking, so that no wakeup is missed
            match self.try_push(&mut frame) {
                Err(PushError::Full { .. }) => capacity_freed.await,
                done => return done,
            }
        }
    }

    /// Waits until the queue is below its limit, or closed.
    pub async fn wait_for_capacity(&self) {
        let is_full = || self.lock().bytes >= self.bytes_max;
        while is_full() {
            let capacity_freed = self.capacity_freed.notified();
            tokio::pin!(capacity_freed);
            capacity_freed.as_mut().enable(); // register before checking again, so that no wakeup is missed
            if is_full() {
                capacity_freed.await;
            }
        }
    }

    fn push(&self, state: &mut State, frame: Frame) {
        let was_empty = state.frames.is_empty();
        state.bytes += frame.bytes;
        state.count += frame.count;
        state.frames.push_back(frame);
        if was_empty {
            self.lifecycle.wake_writer();
        }
    }

    /// Removes an outgoing request that is still queued. Returns `false` if the write task has already taken
    /// it.
    pub fn cancel(&self, call: i32) -> bool {
        let mut state = self.lock();
        let Some(index) = state.frames.iter().position(|frame| frame.call == Some(call)) else {
            return false;
        };
        let frame = state.frames.remove(index).expect("the index was just found");
        state.bytes -= frame.bytes;
        state.count -= frame.count;
        true
    }

    /// Moves frames to `batch` in order: at least one if any are queued, then up to `bytes_max` bytes.
    pub fn take_batch(&self, batch: &mut Vec<Frame>, bytes_max: usize, frames_max: usize) {
        let mut state = self.lock();
        let was_full = state.bytes >= self.bytes_max;
        let mut taken = 0;
        while taken < bytes_max
            && batch.len() < frames_max
            && let Some(frame) = state.frames.pop_front()
        {
            taken += frame.bytes;
            state.count -= frame.count;
            batch.push(frame);
        }
        state.bytes -= taken;
        if was_full && state.bytes < self.bytes_max {
            self.capacity_freed.notify_waiters();
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of queued frames.
    pub fn len(&self) -> usize {
        self.lock().count
    }

    /// Closes the queue and returns the unwritten frames.
    pub fn close(&self) -> VecDeque<Frame> {
        let queued = {
            let mut state = self.lock();
            state.closed = true;
            (state.bytes, state.count) = (0, 0);
            std::mem::take(&mut state.frames)
        };
        self.capacity_freed.notify_waiters();
        queued
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outbox(bytes_max: usize) -> Outbox {
        Outbox::new(bytes_max, Arc::new(Lifecycle::new()))
    }

    fn frame(call: i32, body_bytes: usize) -> Frame {
        let command = Command::request(10).with_body(vec![0; body_bytes]);
        Frame { call: Some(call), ..Frame::encode(&command, Vec::new()).unwrap() }
    }

    fn try_push(outbox: &Outbox, call: i32, body_bytes: usize) -> Result<(), PushError> {
        outbox.try_push(&mut Some(frame(call, body_bytes)))
    }

    fn calls(batch: &[Frame]) -> Vec<i32> {
        batch.iter().filter_map(|frame| frame.call).collect()
    }

    #[test]
    fn batch_preserves_order_and_respects_its_limits() {
        let outbox = outbox(usize::MAX);
        for call in 0..5 {
            assert!(try_push(&outbox, call, 1_000).is_ok());
        }
        let mut batch = Vec::new();
        outbox.take_batch(&mut batch, 2_000, 100);
        assert_eq!(calls(&batch), [0, 1]);
        batch.clear();
        outbox.take_batch(&mut batch, usize::MAX, 2);
        assert_eq!(calls(&batch), [2, 3]);
        batch.clear();
        outbox.take_batch(&mut batch, 1, 100);
        assert_eq!(calls(&batch), [4], "at least one, however large");
        assert!(outbox.is_empty());
    }

    #[test]
    fn only_queued_requests_can_be_canceled() {
        let outbox = outbox(usize::MAX);
        assert!(try_push(&outbox, 1, 10).is_ok());
        assert!(try_push(&outbox, 2, 10).is_ok());
        let mut batch = Vec::new();
        outbox.take_batch(&mut batch, 1, 1);
        assert!(!outbox.cancel(1));
        assert!(outbox.cancel(2));
        assert!(!outbox.cancel(2));
    }

    #[tokio::test]
    async fn request_waits_for_capacity_and_fails_after_close() {
        let outbox = Arc::new(outbox(100));
        assert!(try_push(&outbox, 1, 200).is_ok());
        assert!(matches!(try_push(&outbox, 2, 1), Err(PushError::Full { .. })));
        let waiting = tokio::spawn({
            let outbox = outbox.clone();
            async move { outbox.push_request(frame(3, 1)).await }
        });
        let mut batch = Vec::new();
        outbox.take_batch(&mut batch, usize::MAX, 1);
        waiting.await.unwrap().unwrap();
        assert_eq!(calls(outbox.close().make_contiguous()), [3]);
        assert_eq!(outbox.push_request(frame(4, 1)).await, Err(PushError::Closed));
    }
}
