//! The calls in flight on a gRPC connection, and the frames that make the client repeat them elsewhere.
//!
//! Go's push consumer drops all its queues for 5 s if an assignment query fails, and it cancels that query if any
//! other unary call loses its connection. A gRPC library hides the failure, and repeats the call, if it ends with
//! `REFUSED_STREAM`. The node may have executed the call, so that code is used only where twice is as good as once.
//!
//! The traffic is only observed. Flow control and every limit remain between the client and the node.

use std::collections::BTreeSet;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt, StreamExt};
use h2::frame::{Frame, GoAway, HEADER_LEN, Head, Kind, Reset, StreamId};
use h2::{Codec, Reason};
use tokio::io::{AsyncRead, Join, ReadBuf, Sink};

pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const END_HEADERS: u8 = 0x4;
const SERVICE: &str = "/apache.rocketmq.v2.MessagingService/";
/// The last three end the lease that their receipt handle names, which can happen only once.
const REPEATABLE: [&str; 6] = [
    "QueryRoute",
    "QueryAssignment",
    "Heartbeat",
    "AckMessage",
    "ChangeInvisibleDuration",
    "ForwardMessageToDeadLetterQueue",
];
/// Further calls fail with the connection.
const UNANSWERED_MAX: usize = 1_024;
/// Above the nodes' limit.
const HEADER_BYTES_MAX: usize = 16 << 10;

/// An observer of both directions of one connection.
pub(crate) struct Calls {
    /// The part of the preface that the client has yet to send.
    preface: &'static [u8],
    /// `None` once the client has sent anything but valid HTTP/2, such as TLS.
    requests: Option<Box<Codec<Join<Input, Sink>, Bytes>>>,
    /// The newest call that the node may have seen.
    last_call: StreamId,
    /// The repeatable calls that the node has not begun to answer.
    unanswered: BTreeSet<StreamId>,
    responses: FrameHeads,
    /// Whether the node has sent its first frame, and is not within a header block.
    accepts_frames: bool,
    has_sent_goaway: bool,
}

impl Calls {
    pub fn new() -> Self {
        let mut requests = Codec::new(tokio::io::join(Input::default(), tokio::io::sink()));
        requests.set_max_recv_header_list_size(HEADER_BYTES_MAX);
        Self {
            preface: PREFACE,
            requests: Some(Box::new(requests)),
            last_call: StreamId::ZERO,
            unanswered: BTreeSet::new(),
            responses: FrameHeads::default(),
            accepts_frames: false,
            has_sent_goaway: false,
        }
    }

    /// Observes bytes from the client, before the node gets them.
    pub fn observe_requests(&mut self, bytes: &[u8]) {
        if self.decode_requests(bytes).is_none() {
            self.requests = None;
        }
    }

    fn decode_requests(&mut self, bytes: &[u8]) -> Option<()> {
        let requests = self.requests.as_mut()?;
        let (preface, frames) = bytes.split_at(self.preface.len().min(bytes.len()));
        self.preface = self.preface.strip_prefix(preface)?;
        requests.get_mut().reader_mut().0.extend_from_slice(frames);
        while let Some(frame) = requests.next().now_or_never() {
            match frame?.ok()? {
                Frame::Headers(headers) if headers.stream_id() > self.last_call => {
                    self.last_call = headers.stream_id();
                    let may_repeat = headers.into_parts().0.path.is_some_and(|path| is_repeatable(&path));
                    if may_repeat && self.unanswered.len() < UNANSWERED_MAX {
                        self.unanswered.insert(self.last_call);
                    }
                }
                Frame::Reset(reset) => drop(self.unanswered.remove(&reset.stream_id())),
                _ => {}
            }
        }
        Some(())
    }

    /// Observes bytes from the node.
    pub fn observe_responses(&mut self, mut bytes: &[u8]) {
        while let Some(head) = self.responses.next(&mut bytes) {
            let has_headers = matches!(head.kind(), Kind::Headers | Kind::Continuation);
            self.accepts_frames = !has_headers || head.flag() & END_HEADERS != 0;
            self.has_sent_goaway |= head.kind() == Kind::GoAway;
            if has_headers || head.kind() == Kind::Reset {
                self.unanswered.remove(&head.stream_id());
            }
        }
    }

    /// The frames to send after the node's last bytes. Empty if the client could not parse them there.
    pub fn closing_frames(&self) -> Vec<u8> {
        let mut frames = Vec::new();
        if self.requests.is_none() || !self.accepts_frames || !self.responses.is_between_frames() {
            return frames;
        }
        // This comes first, so that the client repeats the calls on a new connection.
        if !self.has_sent_goaway {
            GoAway::new(self.last_call, Reason::NO_ERROR).encode(&mut frames);
        }
        for &call in &self.unanswered {
            Reset::new(call, Reason::REFUSED_STREAM).encode(&mut frames);
        }
        frames
    }
}

fn is_repeatable(path: &str) -> bool {
    path.strip_prefix(SERVICE).is_some_and(|method| REPEATABLE.contains(&method))
}

/// Finds the frames in a byte stream without buffering their payloads, which can be megabytes long.
#[derive(Default)]
struct FrameHeads {
    partial_head: Vec<u8>,
    payload_left: usize,
}

impl FrameHeads {
    /// Consumes `bytes` up to the end of the next frame header.
    fn next(&mut self, bytes: &mut &[u8]) -> Option<Head> {
        self.payload_left -= take(bytes, self.payload_left).len();
        self.partial_head.extend_from_slice(take(bytes, HEADER_LEN - self.partial_head.len()));
        let head = <[u8; HEADER_LEN]>::try_from(self.partial_head.as_slice()).ok()?;
        self.partial_head.clear();
        self.payload_left = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        Some(Head::parse(&head))
    }

    fn is_between_frames(&self) -> bool {
        self.partial_head.is_empty() && self.payload_left == 0
    }
}

/// Removes up to `count` bytes from the front of `bytes`.
fn take<'a>(bytes: &mut &'a [u8], count: usize) -> &'a [u8] {
    let (taken, rest) = bytes.split_at(count.min(bytes.len()));
    *bytes = rest;
    taken
}

/// The decoder's input. It registers no waker, because the decoder is polled after every addition.
#[derive(Default)]
struct Input(BytesMut);

impl AsyncRead for Input {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.0.is_empty() {
            return Poll::Pending;
        }
        let count = self.0.len().min(buffer.remaining());
        buffer.put_slice(&self.0.split_to(count));
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    fn frame(kind: Kind, flags: u8, id: u32, payload: &[u8]) -> Vec<u8> {
        let mut frame = Vec::new();
        Head::new(kind, flags, id.into()).encode(payload.len(), &mut frame);
        [&frame, payload].concat()
    }

    /// A call whose path becomes the newest entry of the HPACK table.
    fn call(id: u32, method: &str) -> Vec<u8> {
        let path = format!("/apache.rocketmq.v2.MessagingService/{method}");
        frame(Kind::Headers, END_HEADERS, id, &[&[0x44, path.len() as u8], path.as_bytes()].concat())
    }

    fn goaway(last_call: u8) -> Vec<u8> {
        frame(Kind::GoAway, 0, 0, &[0, 0, 0, last_call, 0, 0, 0, 0])
    }

    fn refusal(id: u32) -> Vec<u8> {
        frame(Kind::Reset, 0, id, &[0, 0, 0, 7])
    }

    /// Call 1 is answered, 5 is canceled, 3 and 7 are open, and 9 is a send.
    fn traffic() -> [Vec<u8>; 2] {
        let requests = [
            PREFACE.to_vec(),
            call(1, "QueryAssignment"),
            frame(Kind::Headers, END_HEADERS, 3, &[0xbe]), // the same path, from the table
            call(5, "QueryRoute"),
            frame(Kind::Reset, 0, 5, &[0, 0, 0, 8]),
            call(7, "Heartbeat"),
            call(9, "SendMessage"),
            frame(Kind::Data, 0, 9, &call(11, "QueryRoute")),
        ];
        let responses = [
            frame(Kind::Settings, 0, 0, &[]),
            frame(Kind::WindowUpdate, 0, 3, &[0, 0, 0, 1]),
            frame(Kind::Headers, END_HEADERS, 1, &[0x88]),
            frame(Kind::Data, 0, 1, &refusal(7)),
        ];
        [requests.concat(), responses.concat()]
    }

    fn closing_frames(requests: &[u8], responses: &[u8], chunk_bytes: usize) -> Vec<u8> {
        let mut calls = Calls::new();
        requests.chunks(chunk_bytes).for_each(|chunk| calls.observe_requests(chunk));
        responses.chunks(chunk_bytes).for_each(|chunk| calls.observe_responses(chunk));
        calls.closing_frames()
    }

    #[test]
    fn only_open_repeatable_calls_are_refused_however_the_bytes_arrive() {
        let [requests, responses] = traffic();
        for chunk_bytes in 1..=requests.len() {
            assert_eq!(
                closing_frames(&requests, &responses, chunk_bytes),
                [goaway(9), refusal(3), refusal(7)].concat()
            );
        }
    }

    #[test]
    fn the_goaway_of_the_node_is_not_contradicted() {
        let [requests, responses] = traffic();
        assert_eq!(
            closing_frames(&requests, &[responses, goaway(7)].concat(), 64),
            [refusal(3), refusal(7)].concat()
        );
    }

    #[test]
    fn nothing_is_added_where_the_client_expects_other_bytes() {
        let [requests, responses] = traffic();
        let open_block = [responses.clone(), frame(Kind::Headers, 0, 9, &[0x88])].concat();
        for responses in [&[], &responses[..12], &responses[..responses.len() - 1], &open_block] {
            assert!(closing_frames(&requests, responses, 64).is_empty(), "{responses:?}");
        }
        let undecodable = [requests, frame(Kind::Headers, END_HEADERS, 11, &[0xfe])].concat();
        for requests in [vec![tls::FIRST_BYTE], undecodable] {
            assert!(closing_frames(&requests, &responses, 64).is_empty(), "{requests:?}");
        }
    }

    #[test]
    fn the_number_of_tracked_calls_is_limited() {
        let calls = (0..2 * UNANSWERED_MAX as u32).flat_map(|index| call(2 * index + 1, "QueryRoute"));
        let requests: Vec<_> = PREFACE.iter().copied().chain(calls).collect();
        let frames = closing_frames(&requests, &frame(Kind::Settings, 0, 0, &[]), 16 << 10);
        assert_eq!(frames.len(), goaway(0).len() + UNANSWERED_MAX * refusal(1).len());
    }

    #[test]
    fn damaged_traffic_has_the_same_result_in_any_chunks() {
        let mut rng = StdRng::seed_from_u64(54);
        for _ in 0..5_000 {
            let [requests, responses] = traffic().map(|mut bytes| {
                for _ in 0..rng.random_range(0..4) {
                    let index = rng.random_range(0..bytes.len());
                    bytes[index] = rng.random();
                }
                bytes
            });
            let whole = closing_frames(&requests, &responses, usize::MAX);
            assert_eq!(closing_frames(&requests, &responses, rng.random_range(1..40)), whole);
        }
    }
}
