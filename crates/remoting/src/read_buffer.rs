//! The size of a connection's read buffer.
//!
//! A busy connection reads 64 KiB at a time, but only so many may do so at once. The others read 8 KiB at a time, and
//! reserve memory for each frame that is larger.

use std::pin::Pin;
use std::time::Duration;

use bytes::BytesMut;
use protocol::frame;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, Sleep, sleep};

use crate::shared::{READ_BYTES, SharedLimits};

const SMALL_READ_BYTES: usize = 8 << 10;
/// The buffer is replaced when its spare capacity falls below this.
const SPARE_BYTES_MIN: usize = 2 << 10;
/// A large buffer is given up if it has not been needed for this long.
const LINGER: Duration = Duration::from_secs(1);

/// Decides how much a connection reads at a time.
pub(crate) struct Sizer<'a> {
    shared: &'a SharedLimits,
    /// The size of recent reads, so that a similar burst fits in one read.
    read_bytes: usize,
    large: Option<Large<'a>>,
}

/// The right to a large buffer.
struct Large<'a> {
    _permit: SemaphorePermit<'a>,
    /// Whether it was needed since `review` was last set.
    was_needed: bool,
    review: Pin<Box<Sleep>>,
}

impl<'a> Sizer<'a> {
    pub fn new(shared: &'a SharedLimits) -> Self {
        Self { shared, read_bytes: 0, large: None }
    }

    /// A frame above this size needs a reservation.
    pub fn frame_bytes_max(&self) -> usize {
        if self.large.is_some() { READ_BYTES } else { SMALL_READ_BYTES }
    }

    pub fn record_read(&mut self, bytes: usize) {
        self.read_bytes = bytes.max(self.read_bytes / 2);
        if bytes < SMALL_READ_BYTES / 2 {
            return;
        }
        match &mut self.large {
            Some(large) => large.was_needed = true,
            None => {
                let large =
                    |permit| Large { _permit: permit, was_needed: false, review: Box::pin(sleep(LINGER)) };
                self.large = self.shared.large_buffers.try_acquire().ok().map(large);
            }
        }
    }

    /// Completes when a large buffer has been given up, which the caller must then free. It is cancel safe.
    pub async fn shrunk(&mut self) {
        let Some(large) = &mut self.large else { return std::future::pending().await };
        large.review.as_mut().await;
        while std::mem::take(&mut large.was_needed) {
            large.review.as_mut().reset(Instant::now() + LINGER);
            large.review.as_mut().await;
        }
        (self.large, self.read_bytes) = (None, 0);
    }

    /// Makes room for the next read. A long frame without a reservation grows the buffer in proportion to what has
    /// arrived, not to its claimed length. Short frames share one allocation until it is used up.
    pub fn reserve(&self, buf: &mut BytesMut) {
        let (frame_bytes, max) =
            (frame::frame_bytes(buf).ok().flatten().unwrap_or(0), self.frame_bytes_max());
        let expected = frame_bytes.saturating_sub(buf.len()).max(self.read_bytes.min(max));
        let wanted = expected.clamp(SPARE_BYTES_MIN, max.max(buf.len()));
        if buf.capacity() - buf.len() < wanted {
            reserve_exact(buf, wanted.max((4 * wanted).min(max)));
        }
    }
}

/// Unlike `BytesMut::reserve`, this neither doubles the buffer nor repeats an earlier capacity.
pub(crate) fn reserve_exact(buf: &mut BytesMut, spare_bytes: usize) {
    if !buf.try_reclaim(spare_bytes) {
        let mut larger = BytesMut::with_capacity(buf.len() + spare_bytes);
        larger.extend_from_slice(buf);
        *buf = larger;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_so_many_connections_have_a_large_buffer_and_a_quiet_one_gives_it_up() {
        let shared = SharedLimits::new(1_000, 64 << 20);
        let mut sizers: Vec<_> = (0..1_000).map(|_| Sizer::new(&shared)).collect();
        let burst = |sizer: &mut Sizer<'_>| {
            let mut buf = BytesMut::new();
            sizer.record_read(READ_BYTES);
            sizer.reserve(&mut buf);
            buf.capacity()
        };
        let total: usize = sizers.iter_mut().map(burst).sum();
        assert!(total <= 16 << 20, "{total}");
        assert_eq!([burst(&mut sizers[0]), burst(&mut sizers[999])], [READ_BYTES, SMALL_READ_BYTES]);
        sizers[0].shrunk().await;
        assert_eq!([burst(&mut sizers[999]), burst(&mut sizers[0])], [READ_BYTES, SMALL_READ_BYTES]);
    }
}
