//! The line format of `history.jsonl`.
//!
//! An [`Event`] is a single line. [`super::History`] pairs invocations with their completions.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::error::HistoryError;
use crate::fault::FaultKind;

/// The source of an event. Workers are numbered, and a number is retired after an operation with an unknown
/// outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Process {
    /// A logical client process.
    Worker(u64),
    /// A part of the test run itself.
    Named(Actor),
}

/// The parts of a test run that record events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Actor {
    /// Installs and heals faults.
    Nemesis,
    /// Samples the status of the nodes.
    Watch,
    /// Starts the run and drives its phases.
    Harness,
}

/// The type of an event, as in Jepsen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// An operation starts.
    Invoke,
    /// The operation took effect.
    Ok,
    /// It definitely had no effect.
    Fail,
    /// Its outcome is unknown. Also used for events that are not operations.
    Info,
}

/// The operation, fault or notice that an event records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Function {
    /// The start of the run. `v` is a [`Start`].
    Start,
    /// One attempt to send one message to one queue.
    Send,
    /// A consumer's pull during the run.
    Poll,
    /// A pull of the final drain, on one node.
    Drain,
    /// A consumer deliberately moves to another offset.
    Seek,
    /// A query for a queue's maximum offset.
    Max,
    /// A synchronous commit of a consumer offset.
    Commit,
    /// A query for a consumer offset.
    Query,
    /// An operator resets a consumer offset to an arbitrary value.
    Reset,
    /// A send of a delayed message.
    DelaySend,
    /// A pull of delayed messages, during the run or at its end.
    DelayPoll,
    /// A send of a half message. `commit` is the outcome that its producer has chosen.
    TxnHalf,
    /// The producer ends a transaction.
    TxnEnd,
    /// The producer responds to a check-back.
    TxnCheck,
    /// A pull of transactional messages, during the run or at its end.
    TxnPoll,
    /// A send to a topic that is consumed with pop.
    PopSend,
    /// A pop. `n` is the invisible time in milliseconds.
    Pop,
    /// An acknowledgement of a popped message. `a` is its attempt ID.
    PopAck,
    /// A change of a popped message's invisible time to `n` milliseconds.
    PopLater,
    /// A send to a topic that consumer groups join during the run.
    JoinSend,
    /// One round of reads by such a `group`. Its first success is the moment at which the group has joined.
    JoinRead,
    /// An ordered consumer locks a queue. `n` is the lease in milliseconds.
    Lock,
    /// An ordered consumer unlocks a queue.
    Unlock,
    /// An ordered consumer queries its group's offset.
    OwnerQuery,
    /// An ordered consumer commits its group's offset.
    OwnerCommit,
    /// `GET /leader`, which a quorum confirms.
    Leader,
    /// `GET /leader?local=true`.
    LocalLeader,
    /// A route lookup at the name server, to find the leader.
    Route,
    /// A request without a signature: `ok` if it was served. Its `v` names the request, and `n` is the
    /// response code.
    Unsigned,
    /// All faults have ended. Sends and consumers must recover within its `n`, in milliseconds.
    Liveness,
    /// The group's members have changed. `v` lists their names.
    Members,
    /// A node's status.
    Status,
    /// A node exited unexpectedly.
    Exit,
    /// The start of a phase. `v` is its name.
    Phase,
    /// A change in the state of a fault. `f` is the fault's name.
    #[serde(untagged)]
    Fault(FaultKind),
}

impl Function {
    /// The function's name in the history.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Send => "send",
            Self::Poll => "poll",
            Self::Drain => "drain",
            Self::Seek => "seek",
            Self::Max => "max",
            Self::Commit => "commit",
            Self::Query => "query",
            Self::Reset => "reset",
            Self::DelaySend => "delay-send",
            Self::DelayPoll => "delay-poll",
            Self::TxnHalf => "txn-half",
            Self::TxnEnd => "txn-end",
            Self::TxnCheck => "txn-check",
            Self::TxnPoll => "txn-poll",
            Self::PopSend => "pop-send",
            Self::Pop => "pop",
            Self::PopAck => "pop-ack",
            Self::PopLater => "pop-later",
            Self::JoinSend => "join-send",
            Self::JoinRead => "join-read",
            Self::Lock => "lock",
            Self::Unlock => "unlock",
            Self::OwnerQuery => "owner-query",
            Self::OwnerCommit => "owner-commit",
            Self::Leader => "leader",
            Self::LocalLeader => "local-leader",
            Self::Route => "route",
            Self::Unsigned => "unsigned",
            Self::Liveness => "liveness",
            Self::Members => "members",
            Self::Status => "status",
            Self::Exit => "exit",
            Self::Phase => "phase",
            Self::Fault(kind) => kind.as_str(),
        }
    }
}

/// The state of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultState {
    /// The fault is active.
    Installed,
    /// The fault has ended.
    Healed,
    /// The fault was not injected; `error` gives the reason.
    Skipped,
    /// The fault may or may not be active; `error` gives the reason.
    Indeterminate,
}

/// One message, as returned to a reader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "RecordLine", into = "RecordLine")]
pub struct Record {
    /// The message's queue offset.
    pub queue_offset: u64,
    /// The message's commitlog offset.
    pub commitlog_offset: u64,
    /// The message's unique value.
    pub value: Arc<str>,
    /// The ID of the send attempt.
    pub attempt: Arc<str>,
    /// How the message is corrupt, if it is. `value` and `attempt` then hold whatever could be parsed.
    pub damage: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum RecordLine {
    Sound(u64, u64, Arc<str>, Arc<str>),
    Damaged(u64, u64, Arc<str>, Arc<str>, String),
}

impl From<RecordLine> for Record {
    fn from(line: RecordLine) -> Self {
        let (queue_offset, commitlog_offset, value, attempt, damage) = match line {
            RecordLine::Sound(q, p, v, a) => (q, p, v, a, None),
            RecordLine::Damaged(q, p, v, a, damage) => (q, p, v, a, Some(damage)),
        };
        Self { queue_offset, commitlog_offset, value, attempt, damage }
    }
}

impl From<Record> for RecordLine {
    fn from(record: Record) -> Self {
        let Record { queue_offset, commitlog_offset, value, attempt, damage } = record;
        match damage {
            None => Self::Sound(queue_offset, commitlog_offset, value, attempt),
            Some(damage) => Self::Damaged(queue_offset, commitlog_offset, value, attempt, damage),
        }
    }
}

/// The description of the run in its first event. Checkers use it to know which nodes and queues must be
/// covered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "each is a member of the history's first event")]
pub struct Start {
    /// The names of the group's nodes at the start.
    pub nodes: Vec<Arc<str>>,
    /// The queues written to, as `topic/queueId`.
    pub queues: Vec<Arc<str>>,
    /// Whether clients retry a send whose outcome is unknown.
    pub retries: bool,
    /// Whether the group may delete its oldest messages during the run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retention: bool,
    /// Whether those may be unread, because they expire.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub expiry: bool,
    /// Whether the workloads connect through `trireme proxy`. Their operations then have `proxy` as their
    /// `node`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub proxy: bool,
    /// The scenario's name.
    pub scenario: String,
    /// The seed of every random choice.
    pub seed: u64,
    /// The wall-clock time of the start in milliseconds, or 0 if unknown.
    #[serde(default)]
    pub started_ms: u64,
}

/// One line of a history. Fields that do not apply to its function are omitted, and unknown fields are
/// ignored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The event's index in the history, from 0.
    #[serde(rename = "i")]
    pub index: u64,
    /// Nanoseconds since the start, on the harness's monotonic clock.
    #[serde(rename = "t")]
    pub time_ns: u64,
    /// The event's source.
    #[serde(rename = "p")]
    pub process: Process,
    /// The event's type.
    #[serde(rename = "type")]
    pub kind: Kind,
    /// The operation, fault or notice.
    #[serde(rename = "f")]
    pub function: Function,
    /// The remaining fields.
    #[serde(flatten)]
    pub fields: Fields,
}

/// The optional fields of an event.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Fields {
    /// The queue, as `topic/queueId`.
    #[serde(rename = "k", skip_serializing_if = "Option::is_none")]
    pub queue: Option<Arc<str>>,
    /// A send's value, or a fault's parameters.
    #[serde(rename = "v", skip_serializing_if = "Option::is_none")]
    pub value: Option<serde_json::Value>,
    /// A numeric argument or result, such as a consumer offset or a read index.
    #[serde(rename = "n", skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// A message's delay, in milliseconds.
    #[serde(rename = "delay", skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// Whether the producer of a half message will commit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<bool>,
    /// Attempt id of a send.
    #[serde(rename = "a", skip_serializing_if = "Option::is_none")]
    pub attempt: Option<Arc<str>>,
    /// The node that the request was sent to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<Arc<str>>,
    /// The connection of a pipelined send. Sends are written to a connection in the order of their events.
    #[serde(rename = "conn", skip_serializing_if = "Option::is_none")]
    pub connection: Option<u64>,
    /// The unique key of a message (`UNIQ_KEY`), when several messages may share one.
    #[serde(rename = "uniqKey", skip_serializing_if = "Option::is_none")]
    pub unique_key: Option<Arc<str>>,
    /// Consumer group of a poll.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<Arc<str>>,
    /// Queue offset of an acknowledged message.
    #[serde(rename = "Q", skip_serializing_if = "Option::is_none")]
    pub queue_offset: Option<u64>,
    /// Commitlog offset of an acknowledged message.
    #[serde(rename = "P", skip_serializing_if = "Option::is_none")]
    pub commitlog_offset: Option<u64>,
    /// The term of the leader that responded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// Log index of an acknowledged message's entry.
    #[serde(rename = "idx", skip_serializing_if = "Option::is_none")]
    pub log_index: Option<u64>,
    /// Marks a send after healing, which every complete drain must return.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub sentinel: bool,
    /// The queue offset that a read starts at or a seek moves to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// The messages that a read returned.
    #[serde(rename = "r", skip_serializing_if = "Option::is_none")]
    pub records: Option<Vec<Record>>,
    /// The next offset that a read returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
    /// The queue's minimum offset, as returned by a read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<u64>,
    /// The queue's maximum offset (exclusive), as returned by a read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<u64>,
    /// Marks the last page of a drain: the queue was read up to a stable maximum.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub done: bool,
    /// A node's role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// The leader according to the node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// The state of a fault.
    #[serde(rename = "st", skip_serializing_if = "Option::is_none")]
    pub state: Option<FaultState>,
    /// Why the operation failed or is unknown, or why the fault was skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Serializes events, one per line.
///
/// # Errors
/// If a value cannot be represented in JSON, which never happens for recorded events.
pub fn to_jsonl(events: &[Event]) -> Result<String, serde_json::Error> {
    let mut text = String::new();
    for event in events {
        text.push_str(&serde_json::to_string(event)?);
        text.push('\n');
    }
    Ok(text)
}

/// Parses events, skipping empty lines.
///
/// # Errors
/// Reports the first line that is not an event.
pub fn from_jsonl(text: &str) -> Result<Vec<Event>, HistoryError> {
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    lines
        .map(|(at, line)| {
            serde_json::from_str(line).map_err(|source| HistoryError::Line { line: at + 1, source })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINES: &str = concat!(
        r#"{"i":41,"t":1203,"p":3,"type":"invoke","f":"send","k":"t0/2","v":"3-17","a":"3-17.0","node":"n1"}"#,
        "\n",
        r#"{"i":44,"t":4410,"p":3,"type":"ok","f":"send","Q":9,"P":88120,"term":4,"idx":912}"#,
        "\n",
        r#"{"i":45,"t":5000,"p":"nemesis","type":"info","f":"kill","v":{"nodes":["n1"]},"st":"installed"}"#,
        "\n",
        r#"{"i":46,"t":5001,"p":4,"type":"ok","f":"poll","r":[[9,88120,"3-17","3-17.0"],[10,9,"","","crc"]],"next":11,"min":0,"max":11}"#,
        "\n",
    );

    #[test]
    fn lines_round_trip() {
        let events = from_jsonl(LINES).unwrap();
        assert_eq!(events[0].process, Process::Worker(3));
        assert_eq!(events[2].process, Process::Named(Actor::Nemesis));
        assert_eq!(events[2].fields.state, Some(FaultState::Installed));
        let records = events[3].fields.records.as_ref().unwrap();
        assert_eq!(records[0].damage, None);
        assert_eq!(records[1].damage.as_deref(), Some("crc"));
        assert_eq!(to_jsonl(&events).unwrap(), LINES);
    }

    #[test]
    fn a_function_is_serialized_as_its_name() {
        for function in
            [Function::Start, Function::LocalLeader, Function::TxnHalf, Function::Fault(FaultKind::PowerCut)]
        {
            assert_eq!(serde_json::to_value(function).unwrap(), function.as_str());
        }
    }

    #[test]
    fn a_line_that_is_no_event_is_named_by_its_number() {
        let text = format!("{LINES}\n{{\"i\":1}}\n");
        let error = from_jsonl(&text).unwrap_err().to_string();
        assert!(error.starts_with("line 6 of the history"), "{error}");
    }
}
