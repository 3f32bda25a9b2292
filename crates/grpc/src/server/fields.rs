//! Counting a request's fields before it is decoded.
//!
//! An empty nested message takes two bytes on the wire and up to several hundred in memory, so a limit on the
//! request's size does not bound the decoded form.

use prost::encoding::decode_varint;

/// The memory set aside for each decoded field, beyond its own bytes.
const FIELD_BYTES: usize = 64;
/// The same for each message to send.
const MESSAGE_BYTES: usize = 1_024;

/// The deepest level at which a request has a repeated field. In a `SendMessage` request it is the keys.
const DEPTH: u32 = 4;
const SEND_DEPTH: u32 = 3;
/// The field number of a message's body.
const BODY: u64 = 4;

/// Upper bounds on what decoding a request creates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    /// The messages to send.
    pub messages: usize,
    /// Strings, byte strings and nested messages.
    pub fields: usize,
}

impl Counts {
    /// Counts the fields of any request. Without a schema, a string that looks like a message counts as one.
    pub fn of_request(request: &[u8]) -> Self {
        Self { messages: 0, fields: count(request, DEPTH) }
    }

    /// Counts the fields of a `SendMessage` request, whatever the bodies and the properties' values look like.
    pub fn of_send(request: &[u8]) -> Self {
        let mut counts = Self::default();
        for (_, message) in Delimited(request) {
            let parts = Delimited(message).filter(|(number, _)| *number != BODY);
            counts.messages += 1;
            counts.fields += parts.map(|(_, part)| 1 + count(part, SEND_DEPTH - 2)).sum::<usize>();
        }
        counts
    }

    /// The memory that the decoded request needs on top of its own bytes.
    pub fn decoded_bytes(self) -> usize {
        self.messages * MESSAGE_BYTES + self.fields * FIELD_BYTES
    }
}

fn count(message: &[u8], depth: u32) -> usize {
    match depth {
        0 => 0,
        _ => Delimited(message).map(|(_, field)| 1 + count(field, depth - 1)).sum(),
    }
}

/// The length-delimited fields of a message, with their numbers. They are the only ones that allocate. It stops
/// at malformed input only where the decoder stops too.
struct Delimited<'a>(&'a [u8]);

impl<'a> Iterator for Delimited<'a> {
    type Item = (u64, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        while !self.0.is_empty() {
            let key = decode_varint(&mut self.0).ok()?;
            match key & 7 {
                0 => drop(decode_varint(&mut self.0).ok()?),
                1 => self.0 = self.0.get(8..)?,
                2 => {
                    let length = usize::try_from(decode_varint(&mut self.0).ok()?).ok()?;
                    // The decoder reads a field that overruns its parent, and fails only afterward.
                    let (field, rest) = self.0.split_at_checked(length).unwrap_or((self.0, &[]));
                    self.0 = rest;
                    return Some((key >> 3, field));
                }
                3 | 4 => {} // the start or the end of a group, which the decoder skips
                5 => self.0 = self.0.get(4..)?,
                _ => return None,
            }
        }
        None
    }
}
