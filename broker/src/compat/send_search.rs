//! Resolves a send after a failover by searching the log for its message.
//!
//! The leader may have failed before proposing the message, before a quorum stored it, or afterward. Once an
//! entry from a later term is committed, the outcome is final: the message is either in the log before that
//! entry, or it never will be. A node that has applied such an entry therefore searches its own log, starting
//! from its applied index at the time it forwarded the send.
//!
//! The unique key is not enough to identify the message, because an application can send one message object
//! to two topics. The topic, born timestamp and client address must match too.
//!
//! If the message is absent, it is safe to resend, because the old leader can only store it in the term it
//! was forwarded for ([`PeerRequest::ForwardInTerm`](crate::node::peer_call::PeerRequest::ForwardInTerm)).

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use protocol::command::send::SendRequest;
use protocol::message::{self, MessageView, batch, properties};
use protocol::names;
use raft::Receipt;
use remoting::Reply;
use store::{LogReader, ReadError, StoredEntry};

use crate::node::Node;
use crate::request::execute::wait_for_later_term;
use crate::request::{Attempt, Request, Resolution};
use crate::send::stored::{read_ack, real_topic};
use crate::send::{SendPayload, response};

/// Bytes to read from the log at a time.
const READ_BYTES: u64 = 4 << 20;
/// The search gives up after this many bytes, since the client is waiting.
const SEARCHED_BYTES_MAX: u64 = 256 << 20;

/// The fields that identify a send in the log.
struct SendIdentity {
    /// The unique key of the send's first message.
    unique_key: String,
    /// The topic that the client sent it to.
    topic: String,
    /// The send time according to the client's clock.
    born_timestamp_ms: i64,
    client: SocketAddr,
    /// Number of messages in the send.
    count: usize,
}

/// The reason a search was inconclusive.
#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    #[error("failed to search the log")]
    Read(#[from] ReadError),
    #[error("more than {SEARCHED_BYTES_MAX} bytes were written in the meantime")]
    LimitExceeded,
    #[error("a log entry is unreadable")]
    DamagedEntry,
}

/// Determines whether a send was stored.
pub fn resolve(node: Arc<Node>, request: Arc<Request>, attempt: Attempt) -> BoxFuture<'static, Resolution> {
    Box::pin(async move {
        let Ok(header) = SendRequest::read(&request) else {
            return Resolution::Unknown("the request header is malformed".to_owned());
        };
        let send = SendPayload {
            header,
            body: request.body.clone(),
            client: request.origin.client(),
            is_probe: false,
            user: None,
        };
        let Some(identity) = SendIdentity::of(&send) else {
            return Resolution::Unknown("the message has no unique key to search for".to_owned());
        };
        let remaining = attempt.deadline.saturating_sub(node.monotonic());
        let Ok(next_term_index) =
            tokio::time::timeout(remaining, wait_for_later_term(&node.group, attempt.term)).await
        else {
            return Resolution::Unknown("no new leader was elected in time".to_owned());
        };
        let (reader, range) = (Arc::clone(&node), attempt.applied_index + 1..next_term_index);
        let searched = node.lookups.run(move || {
            let found = search(&reader.group.log, range, &|unit| identity.matches(unit), identity.count)?;
            Ok::<_, SearchError>(found.map(|receipt| read_ack(&reader, &send, receipt)))
        });
        match searched.await {
            None => Resolution::Unknown("too many reads are waiting for the disk".to_owned()),
            Some(Err(error)) => Resolution::Unknown(error.to_string()),
            Some(Ok(None)) => Resolution::NotApplied,
            Some(Ok(Some(None))) => Resolution::Unknown("the message is stored, but unreadable".to_owned()),
            Some(Ok(Some(Some(ack)))) => {
                Resolution::Applied(Reply::from(response::ack_response(&node, &request, &ack)))
            }
        }
    })
}

impl SendIdentity {
    /// Returns `None` if the client did not set a unique key.
    fn of(send: &SendPayload) -> Option<Self> {
        let SendPayload { header, body, client, .. } = send;
        let (unique_key, count) = if header.batch {
            let items: Vec<_> = batch::decode(body).collect::<Result<_, _>>().ok()?;
            (properties::get(&items.first()?.properties, properties::UNIQ_KEY)?.to_owned(), items.len())
        } else {
            (properties::get(&header.properties, properties::UNIQ_KEY)?.to_owned(), 1)
        };
        let (topic, born_timestamp_ms) = (header.topic.clone(), header.born_timestamp_ms);
        Some(Self { unique_key, topic, born_timestamp_ms, client: *client, count })
    }

    /// Whether `unit` is the first message of this send.
    fn matches(&self, unit: &MessageView<'_>) -> bool {
        let is_same_client =
            unit.born_host.ip() == self.client.ip() && unit.born_host.port() == self.client.port();
        unit.property(properties::UNIQ_KEY) == Some(&self.unique_key)
            && unit.born_timestamp_ms == self.born_timestamp_ms
            && is_same_client
            && self.is_destination(real_topic(unit))
    }

    /// A message sent to a retry topic may have been redirected to the group's dead-letter topic.
    fn is_destination(&self, topic: &str) -> bool {
        let group = names::group_of_retry_topic(&self.topic);
        topic == self.topic || (group.is_some() && names::group_of_dlq_topic(topic) == group)
    }
}

/// Searches the entries in `range` for the first unit that satisfies `is_match`, and returns the offsets of
/// `count` units from there.
pub fn search(
    log: &LogReader,
    range: Range<u64>,
    is_match: &dyn Fn(&MessageView<'_>) -> bool,
    count: usize,
) -> Result<Option<Receipt>, SearchError> {
    let (mut next, mut searched) = (range.start, 0);
    while next < range.end {
        let entries = log.entries(next..range.end, READ_BYTES)?;
        let Some(last) = entries.last() else { break };
        next = last.header.log_index + 1;
        for entry in &entries {
            searched += u64::from(entry.header.entry_bytes);
            if let Some(found) = search_entry(entry, is_match, count)? {
                return Ok(Some(found));
            }
        }
        if searched > SEARCHED_BYTES_MAX {
            return Err(SearchError::LimitExceeded);
        }
    }
    Ok(None)
}

fn search_entry(
    entry: &StoredEntry,
    is_match: &dyn Fn(&MessageView<'_>) -> bool,
    count: usize,
) -> Result<Option<Receipt>, SearchError> {
    // A damaged entry cannot be skipped, since it might hold the message.
    entry.verify().map_err(|_| SearchError::DamagedEntry)?;
    let units = entry.units().map_err(|_| SearchError::DamagedEntry)?;
    let parsed = message::walk(&units).map(|unit| unit.and_then(message::parse));
    let units: Vec<MessageView<'_>> =
        parsed.collect::<Result<_, _>>().map_err(|_| SearchError::DamagedEntry)?;
    let Some(first) = units.iter().position(is_match) else { return Ok(None) };
    let batch_units = &units[first..units.len().min(first + count)];
    let offsets = batch_units.iter().map(|unit| (unit.queue_offset as u64, unit.physical_offset as u64));
    let reply = raft::Reply { units: offsets.collect(), ..raft::Reply::default() };
    let point = entry.header.point();
    Ok(Some(Receipt { term: point.term, log_index: point.log_index, reply }))
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use protocol::message::UnitFields;
    use protocol::{Command, RequestCode};

    use super::*;

    fn request(properties: &str) -> Command {
        Command::request(RequestCode::SEND_MESSAGE_V2)
            .with("a", "PG")
            .with("b", "T")
            .with("c", "TBW102")
            .with("d", 4)
            .with("e", 1)
            .with("f", 0)
            .with("g", 1)
            .with("h", 0)
            .with("i", properties)
            .with("j", 0)
            .with("k", false)
            .with("m", false)
    }

    fn key(unique_key: &str) -> String {
        format!("{}\u{1}{unique_key}\u{2}", properties::UNIQ_KEY)
    }

    fn client() -> SocketAddr {
        "127.0.0.1:4321".parse().unwrap()
    }

    fn identity(request: &Command) -> Option<SendIdentity> {
        let header = SendRequest::read(request).unwrap();
        SendIdentity::of(&SendPayload {
            header,
            body: request.body.clone(),
            client: client(),
            is_probe: false,
            user: None,
        })
    }

    #[test]
    fn a_send_is_identified_by_its_first_message() {
        let single = identity(&request(&key("K1"))).unwrap();
        assert_eq!((single.unique_key.as_str(), single.count), ("K1", 1));
        assert!(identity(&request("")).is_none(), "a message without a key cannot be identified");
        let mut body = BytesMut::new();
        for unique_key in ["A", "B", "C"] {
            let item = batch::BatchItem { flag: 0, body: b"x", properties: key(unique_key).into() };
            batch::encode(&item, &mut body).unwrap();
        }
        let batch = request(&key("OWN")).with("m", true).with_body(body.clone());
        let batch = identity(&batch).unwrap();
        assert_eq!((batch.unique_key.as_str(), batch.count), ("A", 3));
    }

    /// Regression test: when one message object was sent to two topics, the second send was acknowledged with
    /// the offsets of the first and never stored.
    #[test]
    fn another_send_with_the_same_key_does_not_match() {
        let identity = identity(&request(&key("K1"))).unwrap();
        let matches_with = |change: &dyn Fn(&mut UnitFields<'_>)| {
            let properties = format!("{}{}\u{1}T\u{2}", key("K1"), properties::REAL_TOPIC);
            let mut fields = UnitFields {
                topic: "T",
                queue_id: 1,
                flag: 0,
                sys_flag: 0,
                born_timestamp_ms: 1,
                born_host: client(),
                store_host: client(),
                reconsume_times: 0,
                prepared_transaction_offset: 0,
                body: b"x",
                properties: &properties,
            };
            change(&mut fields);
            let mut unit = BytesMut::new();
            message::encode_unit(&fields, &mut unit).unwrap();
            identity.matches(&message::parse(&unit).unwrap())
        };
        assert!(matches_with(&|_| {}));
        assert!(
            matches_with(&|unit| unit.topic = names::TIMER_TOPIC),
            "a timer message matches by its real topic"
        );
        assert!(!matches_with(&|unit| unit.topic = "Another"));
        assert!(!matches_with(&|unit| unit.born_timestamp_ms = 2));
        assert!(!matches_with(&|unit| unit.born_host.set_port(4322)));
    }
}
