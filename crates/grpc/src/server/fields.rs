//! Counting a request's fields before it is decoded.
//!
//! An empty nested message takes two bytes on the wire and up to several hundred in memory, so a limit on the
//! request's size does not bound the decoded form.

use prost::encoding::decode_varint;

/// The memory set aside for each decoded field, beyond its own bytes.
const FIELD_BYTES: usize = 64;
/// The same for each message to send.
const MESSAGE_BYTES: usize = 1_024;

/// The paths from a message to the lists in it: the numbers of the nested messages that have a repeated field or
/// lead to one. A list of numbers is left out, since it grows by a small factor at most.
struct Schema(&'static [(u64, Schema)]);

/// A message whose own fields are the only ones that can repeat.
const FLAT: Schema = Schema(&[]);
/// `system_properties`, which has the keys.
const MESSAGE: Schema = Schema(&[(3, FLAT)]);
/// `broker`, and its `endpoints`.
const QUEUE: Schema = Schema(&[(4, Schema(&[(3, FLAT)]))]);
/// `access_point`, a customized `backoff_policy`, `publishing`, `subscription`, and the `metric` endpoints.
const SETTINGS: Schema =
    Schema(&[(2, FLAT), (3, Schema(&[(3, FLAT)])), (5, FLAT), (6, FLAT), (8, Schema(&[(2, FLAT)]))]);
/// `settings`, and the two commands that carry a message.
const COMMAND: Schema = Schema(&[(2, SETTINGS), (5, Schema(&[(1, MESSAGE)])), (7, Schema(&[(2, MESSAGE)]))]);

/// The type of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Send,
    Receive,
    Route,
    Assignment,
    Telemetry,
    /// Any request without lists in its nested messages.
    Flat,
}

impl Kind {
    fn schema(self) -> Schema {
        match self {
            Self::Send => Schema(&[(1, MESSAGE)]),
            Self::Receive => Schema(&[(2, QUEUE)]),
            Self::Route => Schema(&[(2, FLAT)]),
            Self::Assignment => Schema(&[(3, FLAT)]),
            Self::Telemetry => COMMAND,
            Self::Flat => FLAT,
        }
    }
}

/// Upper bounds on what decoding a request creates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    /// The messages to send.
    pub messages: usize,
    /// The strings and nested messages along the paths to the lists, and in them.
    pub fields: usize,
}

impl Counts {
    /// Returns `None` if the request is not valid protobuf. It must not be decoded then, because the decoder
    /// would allocate for all that precedes the error.
    pub fn of(kind: Kind, request: &[u8]) -> Option<Self> {
        let messages = if kind == Kind::Send { count(request, &FLAT)? } else { 0 };
        Some(Self { messages, fields: count(request, &kind.schema())? })
    }

    /// The memory that the decoded request needs on top of its own bytes.
    pub fn decoded_bytes(self) -> usize {
        self.messages * MESSAGE_BYTES + self.fields * FIELD_BYTES
    }
}

/// Counts the length-delimited fields of `message`, and of those nested messages that `schema` lists.
fn count(mut message: &[u8], schema: &Schema) -> Option<usize> {
    let mut fields = 0;
    while !message.is_empty() {
        let key = decode_varint(&mut message).ok()?;
        match key & 7 {
            0 => _ = decode_varint(&mut message).ok()?,
            1 => message = message.get(8..)?,
            2 => {
                let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                let field;
                (field, message) = message.split_at_checked(length)?;
                let nested = schema.0.iter().find(|(number, _)| *number == key >> 3);
                fields += 1 + nested.map_or(Some(0), |(_, nested)| count(field, nested))?;
            }
            5 => message = message.get(4..)?,
            _ => return None, // proto3 has no groups
        }
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use prost::Message;
    use prost::encoding::{bytes, encode_varint};

    use super::*;
    use crate::messages::{
        AckMessageRequest, QueryAssignmentRequest, QueryRouteRequest, ReceiveMessageRequest,
        SendMessageRequest, TelemetryCommand,
    };

    /// Re-encodes what the decoder keeps of `request`.
    type RoundTrip = fn(&[u8]) -> Option<Vec<u8>>;

    fn round_trip<M: Message + Default>(request: &[u8]) -> Option<Vec<u8>> {
        M::decode(request).ok().map(|decoded| decoded.encode_to_vec())
    }

    const REQUESTS: [(Kind, RoundTrip); 6] = [
        (Kind::Send, round_trip::<SendMessageRequest>),
        (Kind::Receive, round_trip::<ReceiveMessageRequest>),
        (Kind::Route, round_trip::<QueryRouteRequest>),
        (Kind::Assignment, round_trip::<QueryAssignmentRequest>),
        (Kind::Telemetry, round_trip::<TelemetryCommand>),
        (Kind::Flat, round_trip::<AckMessageRequest>),
    ];

    /// `copies` empty fields at the end of `path`.
    fn nested(path: &[u32], copies: usize) -> Vec<u8> {
        let wrap = |number: u32, inner: Vec<u8>| {
            let mut outer = Vec::new();
            bytes::encode(number, &inner, &mut outer);
            outer
        };
        let (last, parents) = path.split_last().unwrap();
        parents
            .iter()
            .rev()
            .fold(wrap(*last, Vec::new()).repeat(copies), |inner, number| wrap(*number, inner))
    }

    /// Explores the types through the decoder, so that a list that a schema lacks fails this test.
    #[test]
    fn every_list_of_every_request_is_counted() {
        for (kind, round_trip) in REQUESTS {
            let size = |path: &[u32], copies| round_trip(&nested(path, copies)).map_or(0, |kept| kept.len());
            let (mut paths, mut lists) = (vec![Vec::new()], 0);
            while let Some(parent) = paths.pop() {
                for number in 1..32 {
                    let path = [&parent[..], &[number]].concat();
                    if size(&path, 50) > size(&path, 1) {
                        lists += 1;
                        assert!(
                            Counts::of(kind, &nested(&path, 50)).unwrap().fields >= 50,
                            "{kind:?} {path:?}"
                        );
                    }
                    // A message rejects this byte, and a string or an unknown field takes it.
                    let mut probe = nested(&[&path[..], &[1]].concat(), 1);
                    *probe.last_mut().unwrap() = 7;
                    if round_trip(&nested(&path, 1)).is_some() && round_trip(&probe).is_none() {
                        paths.push(path);
                    }
                }
            }
            assert!(lists > 0, "{kind:?}");
        }
    }

    #[test]
    fn a_field_that_overruns_its_parent_is_rejected() {
        let keys = nested(&[2], 1_000);
        let mut request = vec![0x0A, 3, 0x1A];
        encode_varint(keys.len() as u64, &mut request);
        request.extend(keys);
        assert_eq!(Counts::of(Kind::Send, &request), None);
    }

    #[test]
    fn a_body_is_opaque() {
        let request = nested(&[1, 4, 1], 1_000);
        assert_eq!(Counts::of(Kind::Send, &request), Some(Counts { messages: 1, fields: 2 }));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            cases: 4_096,
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_count_agrees_with_the_decoder_on_damaged_requests(
            parts in vec((vec(1..9_u32, 1..5), 1..4_usize), 1..5),
            damage in vec((any::<prop::sample::Index>(), any::<u8>()), 0..3),
        ) {
            let mut request: Vec<u8> = parts.iter().flat_map(|(path, copies)| nested(path, *copies)).collect();
            for (index, byte) in damage {
                *index.get_mut(&mut request) = byte;
            }
            let may_have_group = request.iter().any(|byte| byte & 7 == 3);
            for (kind, round_trip) in REQUESTS {
                match (Counts::of(kind, &request), round_trip(&request)) {
                    (Some(counts), Some(kept)) => prop_assert!(Counts::of(kind, &kept).unwrap().fields <= counts.fields),
                    (None, Some(_)) => prop_assert!(may_have_group, "a valid request was rejected"),
                    (_, None) => {}
                }
            }
        }
    }
}
