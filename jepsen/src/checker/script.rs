//! A builder of small histories for the checkers' tests: three nodes, the queue `t/0` by default, and one
//! step per call.
//!
//! The message with value `a` has the attempt ID `a.0`. Queue offset `Q` is at commitlog offset
//! `1000 + 100 Q`, unless a step overrides it.

use std::sync::Arc;

use super::{Validity, Verdict, check_all};
use crate::fault::FaultKind;
use crate::history::{Actor, Event, Fields, Function, History, Kind, Process, Record, Start};

pub(crate) const QUEUE: &str = "t/0";
const NODES: [&str; 3] = ["n0", "n1", "n2"];
const DELAY_QUEUE: &str = "d/0";
const TXN_QUEUE: &str = "x/0";
const POP_TOPIC: &str = "p";
const POP_LEASE_MS: u64 = 1_000;
const SENTINEL: &str = "end";

/// A history under construction.
pub(crate) struct Script {
    events: Vec<Event>,
    sentinel_at: Option<u64>,
    readers: u64,
    waited_ns: u64,
    queue: Arc<str>,
    connection: Option<u64>,
    unique_key: Option<Arc<str>>,
}

impl Script {
    /// Starts a history in which `n0` is the leader of term 1.
    pub(crate) fn new() -> Self {
        let start = Start {
            nodes: NODES.map(Arc::from).to_vec(),
            queues: vec![QUEUE.into()],
            retries: false,
            retention: false,
            expiry: false,
            proxy: false,
            scenario: "hand-made".to_owned(),
            seed: 0,
            started_ms: 0,
        };
        let value = Some(serde_json::to_value(start).unwrap());
        let mut script = Self {
            events: Vec::new(),
            sentinel_at: None,
            readers: 1_000,
            waited_ns: 0,
            queue: QUEUE.into(),
            connection: None,
            unique_key: None,
        };
        let process = Process::Named(Actor::Harness);
        script.push(process, Kind::Info, Function::Start, Fields { value, ..Fields::default() });
        script.status("n0", 1, "leader");
        script
    }

    pub(crate) fn history(&self) -> History {
        History::new(&self.events).unwrap()
    }

    fn push(&mut self, process: Process, kind: Kind, function: Function, fields: Fields) -> &mut Self {
        let index = self.events.len() as u64;
        let time_ns = index * 1_000_000 + self.waited_ns;
        self.events.push(Event { index, time_ns, process, kind, function, fields });
        self
    }

    /// Advances the clock.
    pub(crate) fn later(&mut self, ms: u64) -> &mut Self {
        self.waited_ns += ms * 1_000_000;
        self
    }

    /// Sets the queue for the following steps.
    pub(crate) fn to(&mut self, queue: &str) -> &mut Self {
        self.queue = queue.into();
        self
    }

    /// Sets the connection for the following sends.
    pub(crate) fn over(&mut self, connection: u64) -> &mut Self {
        self.connection = Some(connection);
        self
    }

    /// Sets the unique key for the following sends.
    pub(crate) fn keyed(&mut self, unique_key: &str) -> &mut Self {
        self.unique_key = Some(unique_key.into());
        self
    }

    /// The events so far.
    pub(crate) fn events(&self) -> &[Event] {
        &self.events
    }

    pub(crate) fn fault(&mut self, kind: FaultKind, node: &str, state: &str) -> &mut Self {
        let fields = Fields {
            value: Some(serde_json::json!({ "nodes": [node] })),
            state: Some(serde_json::from_value(state.into()).unwrap()),
            ..Fields::default()
        };
        self.push(Process::Named(Actor::Nemesis), Kind::Info, Function::Fault(kind), fields)
    }

    fn op(&mut self, process: u64, function: Function, request: Fields, response: Fields) -> &mut Self {
        self.worker(process, Kind::Invoke, function, request).worker(process, Kind::Ok, function, response)
    }

    pub(crate) fn max(&mut self, process: u64, node: &str, end: u64) -> &mut Self {
        let request = Fields { queue: Some(QUEUE.into()), node: Some(node.into()), ..Fields::default() };
        self.op(process, Function::Max, request, number(Some(end)))
    }

    pub(crate) fn commit(&mut self, process: u64, offset: u64) -> &mut Self {
        self.op(process, Function::Commit, of_group(Some(offset)), Fields::default())
    }

    pub(crate) fn reset(&mut self, process: u64, offset: u64) -> &mut Self {
        self.op(process, Function::Reset, of_group(Some(offset)), Fields::default())
    }

    pub(crate) fn query(&mut self, process: u64, response: Option<u64>) -> &mut Self {
        self.op(process, Function::Query, of_group(None), number(response))
    }

    pub(crate) fn invoke_commit(&mut self, process: u64, offset: u64) -> &mut Self {
        self.worker(process, Kind::Invoke, Function::Commit, of_group(Some(offset)))
    }

    pub(crate) fn end_commit(&mut self, process: u64) -> &mut Self {
        self.worker(process, Kind::Ok, Function::Commit, Fields::default())
    }

    pub(crate) fn invoke_query(&mut self, process: u64) -> &mut Self {
        self.worker(process, Kind::Invoke, Function::Query, of_group(None))
    }

    pub(crate) fn end_query(&mut self, process: u64, response: Option<u64>) -> &mut Self {
        self.worker(process, Kind::Ok, Function::Query, number(response))
    }

    pub(crate) fn failed_commit(&mut self, process: u64, offset: u64) -> &mut Self {
        self.invoke_commit(process, offset).worker(process, Kind::Fail, Function::Commit, Fields::default())
    }

    pub(crate) fn unknown_commit(&mut self, process: u64, offset: u64) -> &mut Self {
        self.invoke_commit(process, offset).worker(process, Kind::Info, Function::Commit, Fields::default())
    }

    pub(crate) fn leader(&mut self, process: u64, term: u64, leader: &str, read_index: u64) -> &mut Self {
        let response =
            Fields { term: Some(term), leader: Some(leader.to_owned()), ..number(Some(read_index)) };
        self.op(process, Function::Leader, Fields::default(), response)
    }

    /// A local read of the leader on `n2`.
    pub(crate) fn local_leader(&mut self, process: u64, term: u64, leader: &str) -> &mut Self {
        let request = Fields { node: Some("n2".into()), ..Fields::default() };
        let response = Fields { term: Some(term), leader: Some(leader.to_owned()), ..Fields::default() };
        self.op(process, Function::LocalLeader, request, response)
    }

    /// The name server's final route.
    pub(crate) fn route(&mut self, process: u64, leader: Option<&str>) -> &mut Self {
        let request = Fields { done: true, ..Fields::default() };
        let response = Fields { leader: leader.map(str::to_owned), ..Fields::default() };
        self.op(process, Function::Route, request, response)
    }

    /// An acknowledged delayed send to `d/0`.
    pub(crate) fn delayed(&mut self, process: u64, value: &str, delay_ms: u64) -> &mut Self {
        let request = Fields {
            queue: Some(DELAY_QUEUE.into()),
            value: Some(value.into()),
            attempt: Some(format!("{value}.0").into()),
            delay_ms: Some(delay_ms),
            ..Fields::default()
        };
        self.op(process, Function::DelaySend, request, Fields::default())
    }

    pub(crate) fn delay_poll(&mut self, process: u64, records: &[(&str, u64)], done: bool) -> &mut Self {
        let request = Fields { queue: Some(DELAY_QUEUE.into()), from: Some(0), ..Fields::default() };
        let response = Fields { records: Some(records_at(records)), done, ..Fields::default() };
        self.op(process, Function::DelayPoll, request, response)
    }

    /// An acknowledged half message for `x/0`.
    pub(crate) fn half(&mut self, process: u64, value: &str, commits: bool) -> &mut Self {
        let request = Fields {
            queue: Some(TXN_QUEUE.into()),
            value: Some(value.into()),
            commit: Some(commits),
            ..attempt_of(value)
        };
        self.op(process, Function::TxnHalf, request, Fields::default())
    }

    /// The producer ends the transaction, on its own or in response to a check-back.
    pub(crate) fn txn_end(&mut self, process: u64, value: &str, function: Function) -> &mut Self {
        self.op(process, function, attempt_of(value), Fields::default())
    }

    pub(crate) fn txn_poll(&mut self, process: u64, records: &[(&str, u64)], done: bool) -> &mut Self {
        let request = Fields { queue: Some(TXN_QUEUE.into()), from: Some(0), ..Fields::default() };
        let response = Fields { records: Some(records_at(records)), done, ..Fields::default() };
        self.op(process, Function::TxnPoll, request, response)
    }

    /// An acknowledged send to the pop topic.
    pub(crate) fn send_to_pop(&mut self, process: u64, value: &str) -> &mut Self {
        let queue = Some(format!("{POP_TOPIC}/0").into());
        let request = Fields { queue, value: Some(value.into()), ..attempt_of(value) };
        self.op(process, Function::PopSend, request, Fields::default())
    }

    /// An acknowledged send to the topic of `join`.
    pub(crate) fn join_send(&mut self, value: &str) -> &mut Self {
        let request = Fields { queue: Some("j/0".into()), value: Some(value.into()), ..attempt_of(value) };
        self.op(1, Function::JoinSend, request, Fields::default())
    }

    pub(crate) fn join_read(&mut self, values: &[&str], done: bool) -> &mut Self {
        let request =
            Fields { queue: Some("j".into()), group: Some("g".into()), from: Some(0), ..Fields::default() };
        let records: Vec<_> = values.iter().copied().zip(0..).collect();
        self.op(
            2,
            Function::JoinRead,
            request,
            Fields { records: Some(records_at(&records)), done, ..Fields::default() },
        )
    }

    /// A pop with a lease of one second.
    pub(crate) fn pop(&mut self, process: u64, values: &[&str]) -> &mut Self {
        self.pop_until(process, values, false)
    }

    /// The final pop, which finds the topic empty.
    pub(crate) fn last_pop(&mut self, process: u64) -> &mut Self {
        self.pop_until(process, &[], true)
    }

    fn pop_until(&mut self, process: u64, values: &[&str], done: bool) -> &mut Self {
        let request = Fields { queue: Some(POP_TOPIC.into()), from: Some(0), ..number(Some(POP_LEASE_MS)) };
        let records: Vec<_> = values.iter().copied().zip(0..).collect();
        let response = Fields { records: Some(records_at(&records)), done, ..Fields::default() };
        self.op(process, Function::Pop, request, response)
    }

    /// An acknowledgement of a popped message, or a change of its invisible time.
    pub(crate) fn pop_op(&mut self, process: u64, value: &str, function: Function, ms: u64) -> &mut Self {
        self.op(process, function, Fields { number: Some(ms), ..attempt_of(value) }, Fields::default())
    }

    /// An operation of an ordered consumer on `t/0`.
    pub(crate) fn member(
        &mut self,
        process: u64,
        client: &str,
        function: Function,
        number: u64,
        succeeds: bool,
    ) -> &mut Self {
        self.invoke_member(process, client, function, number).end_member(process, function, succeeds)
    }

    pub(crate) fn unknown_member(
        &mut self,
        process: u64,
        client: &str,
        function: Function,
        number: u64,
    ) -> &mut Self {
        self.invoke_member(process, client, function, number);
        self.worker(process, Kind::Info, function, Fields::default())
    }

    pub(crate) fn invoke_member(
        &mut self,
        process: u64,
        client: &str,
        function: Function,
        number: u64,
    ) -> &mut Self {
        let request = Fields { value: Some(client.into()), number: Some(number), ..of_group(None) };
        self.worker(process, Kind::Invoke, function, request)
    }

    pub(crate) fn end_member(&mut self, process: u64, function: Function, succeeds: bool) -> &mut Self {
        self.worker(process, if succeeds { Kind::Ok } else { Kind::Fail }, function, Fields::default())
    }

    fn worker(&mut self, process: u64, kind: Kind, function: Function, fields: Fields) -> &mut Self {
        self.push(Process::Worker(process), kind, function, fields)
    }

    fn invoke_attempt(&mut self, process: u64, value: &str, attempt: &str) -> &mut Self {
        let fields = Fields {
            queue: Some(self.queue.clone()),
            value: Some(value.into()),
            attempt: Some(attempt.into()),
            connection: self.connection,
            unique_key: self.unique_key.clone(),
            sentinel: value == SENTINEL,
            ..Fields::default()
        };
        self.worker(process, Kind::Invoke, Function::Send, fields)
    }

    pub(crate) fn invoke(&mut self, process: u64, value: &str) -> &mut Self {
        self.invoke_attempt(process, value, &format!("{value}.0"))
    }

    pub(crate) fn ack(&mut self, process: u64, _value: &str, at: u64) -> &mut Self {
        let fields = Fields {
            queue_offset: Some(at),
            commitlog_offset: Some(commitlog_offset(at)),
            ..Fields::default()
        };
        self.worker(process, Kind::Ok, Function::Send, fields)
    }

    /// An acknowledgement that carries the term and the log index.
    pub(crate) fn ack_in(&mut self, process: u64, at: u64, term: u64, log_index: u64) -> &mut Self {
        let fields = Fields {
            queue_offset: Some(at),
            commitlog_offset: Some(commitlog_offset(at)),
            term: Some(term),
            log_index: Some(log_index),
            ..Fields::default()
        };
        self.worker(process, Kind::Ok, Function::Send, fields)
    }

    pub(crate) fn acked(&mut self, process: u64, value: &str, at: u64) -> &mut Self {
        self.invoke(process, value).ack(process, value, at)
    }

    pub(crate) fn acked_attempt(&mut self, process: u64, value: &str, attempt: &str, at: u64) -> &mut Self {
        self.invoke_attempt(process, value, attempt).ack(process, value, at)
    }

    /// A send with an unknown outcome. That retires its process, so each one gets a fresh process.
    pub(crate) fn unknown(&mut self, process: u64, value: &str) -> &mut Self {
        self.unknown_attempt(process, value, &format!("{value}.0"))
    }

    pub(crate) fn unknown_attempt(&mut self, process: u64, value: &str, attempt: &str) -> &mut Self {
        let own = process * 100 + self.events.len() as u64 + 10_000;
        self.invoke_attempt(own, value, attempt);
        let fields = Fields { error: Some("timeout".to_owned()), ..Fields::default() };
        self.worker(own, Kind::Info, Function::Send, fields)
    }

    pub(crate) fn failed(&mut self, process: u64, value: &str) -> &mut Self {
        let fields = Fields { error: Some("refused".to_owned()), ..Fields::default() };
        self.invoke(process, value).worker(process, Kind::Fail, Function::Send, fields)
    }

    pub(crate) fn sentinel(&mut self, at: u64) -> &mut Self {
        self.sentinel_at = Some(at);
        self.acked(900, SENTINEL, at)
    }

    pub(crate) fn seek(&mut self, process: u64, to: u64) -> &mut Self {
        let fields = Fields { queue: Some(QUEUE.into()), from: Some(to), ..Fields::default() };
        self.worker(process, Kind::Info, Function::Seek, fields)
    }

    pub(crate) fn status(&mut self, node: &str, term: u64, role: &str) -> &mut Self {
        let fields = Fields {
            node: Some(node.into()),
            term: Some(term),
            role: Some(role.to_owned()),
            ..Fields::default()
        };
        self.push(Process::Named(Actor::Watch), Kind::Info, Function::Status, fields)
    }

    /// All faults have ended, and the group has `limit_ms` to recover.
    pub(crate) fn liveness(&mut self, limit_ms: u64) -> &mut Self {
        self.push(Process::Named(Actor::Harness), Kind::Info, Function::Liveness, number(Some(limit_ms)))
    }

    pub(crate) fn members(&mut self, names: &[&str]) -> &mut Self {
        let fields = Fields { value: Some(serde_json::json!(names)), ..Fields::default() };
        self.push(Process::Named(Actor::Harness), Kind::Info, Function::Members, fields)
    }

    /// An unsigned send, and its response code if there was a response.
    pub(crate) fn unsigned(&mut self, node: &str, code: Option<u64>) -> &mut Self {
        let request = Fields { node: Some(node.into()), value: Some("send".into()), ..Fields::default() };
        let kind = if code == Some(0) { Kind::Ok } else { Kind::Fail };
        self.worker(800, Kind::Invoke, Function::Unsigned, request).worker(
            800,
            kind,
            Function::Unsigned,
            number(code),
        )
    }

    pub(crate) fn exit(&mut self, node: &str, status: &str) -> &mut Self {
        let fields = Fields { node: Some(node.into()), error: Some(status.to_owned()), ..Fields::default() };
        self.push(Process::Named(Actor::Harness), Kind::Info, Function::Exit, fields)
    }

    pub(crate) fn poll(&mut self, process: u64, records: &[(&str, u64)]) -> &mut Self {
        let from = records.first().map_or(0, |record| record.1);
        self.poll_from(process, from, records)
    }

    pub(crate) fn poll_from(&mut self, process: u64, from: u64, records: &[(&str, u64)]) -> &mut Self {
        self.read(Function::Poll, process, "n0", from, records_at(records), Fields::default())
    }

    pub(crate) fn poll_at(&mut self, process: u64, value: &str, at: u64, commitlog: u64) -> &mut Self {
        let mut records = records_at(&[(value, at)]);
        records[0].commitlog_offset = commitlog;
        self.read(Function::Poll, process, "n0", at, records, Fields::default())
    }

    pub(crate) fn poll_damaged(&mut self, process: u64, value: &str, at: u64, damage: &str) -> &mut Self {
        let mut records = records_at(&[(value, at)]);
        records[0].damage = Some(damage.to_owned());
        self.read(Function::Poll, process, "n0", at, records, Fields::default())
    }

    /// A poll of a queue of four messages, with an explicit next offset.
    pub(crate) fn poll_with_next(
        &mut self,
        process: u64,
        from: u64,
        records: &[(&str, u64)],
        next: u64,
    ) -> &mut Self {
        let fields = Fields { next: Some(next), min: Some(0), max: Some(4), ..Fields::default() };
        self.read(Function::Poll, process, "n0", from, records_at(records), fields)
    }

    pub(crate) fn poll_of_leader(
        &mut self,
        process: u64,
        node: &str,
        term: u64,
        records: &[(&str, u64)],
        max: u64,
    ) -> &mut Self {
        let fields = Fields { term: Some(term), min: Some(0), max: Some(max), ..Fields::default() };
        let from = records.first().map_or(0, |record| record.1);
        self.read(Function::Poll, process, node, from, records_at(records), fields)
    }

    /// Appends the sentinel after `values`, and drains every node.
    pub(crate) fn drain_all(&mut self, values: &[&str]) -> &mut Self {
        for node in NODES {
            self.drain(node, values);
        }
        self
    }

    /// Drains one node, which returns `values` and, if it directly follows them, the sentinel.
    pub(crate) fn drain(&mut self, node: &str, values: &[&str]) -> &mut Self {
        let attempts: Vec<_> = values.iter().map(|value| (*value, format!("{value}.0"))).collect();
        let attempts: Vec<_> = attempts.iter().map(|(value, attempt)| (*value, attempt.as_str())).collect();
        self.drain_node(node, &attempts)
    }

    pub(crate) fn drain_attempts(&mut self, attempts: &[(&str, &str)]) -> &mut Self {
        for node in NODES {
            self.drain_node(node, attempts);
        }
        self
    }

    fn drain_node(&mut self, node: &str, attempts: &[(&str, &str)]) -> &mut Self {
        let end = attempts.len() as u64;
        if self.sentinel_at.is_none() {
            self.sentinel(end);
        }
        let mut records: Vec<Record> =
            attempts.iter().zip(0..).map(|((value, attempt), at)| record(value, attempt, at)).collect();
        if self.sentinel_at == Some(end) {
            records.push(record(SENTINEL, "end.0", end));
        }
        let max = records.len() as u64;
        self.readers += 1;
        let fields = Fields { min: Some(0), max: Some(max), done: true, ..Fields::default() };
        self.read(Function::Drain, self.readers, node, 0, records, fields)
    }

    /// One page of a drain, with explicit offsets.
    pub(crate) fn drain_page(&mut self, node: &str, records: &[(&str, u64)], done: bool) -> &mut Self {
        self.readers += 1;
        let max = records.last().map(|record| record.1 + 1);
        let fields = Fields { min: Some(0), max, done, ..Fields::default() };
        self.read(Function::Drain, self.readers, node, 0, records_at(records), fields)
    }

    fn read(
        &mut self,
        function: Function,
        process: u64,
        node: &str,
        from: u64,
        records: Vec<Record>,
        response: Fields,
    ) -> &mut Self {
        let fields = Fields {
            queue: Some(self.queue.clone()),
            node: Some(node.into()),
            from: Some(from),
            ..Fields::default()
        };
        self.worker(process, Kind::Invoke, function, fields);
        self.worker(process, Kind::Ok, function, Fields { records: Some(records), ..response })
    }
}

fn number(number: Option<u64>) -> Fields {
    Fields { number, ..Fields::default() }
}

fn attempt_of(value: &str) -> Fields {
    Fields { attempt: Some(format!("{value}.0").into()), ..Fields::default() }
}

fn of_group(offset: Option<u64>) -> Fields {
    Fields { queue: Some(QUEUE.into()), group: Some("g".into()), ..number(offset) }
}

fn commitlog_offset(queue_offset: u64) -> u64 {
    1_000 + 100 * queue_offset
}

fn record(value: &str, attempt: &str, at: u64) -> Record {
    Record {
        queue_offset: at,
        commitlog_offset: commitlog_offset(at),
        value: value.into(),
        attempt: attempt.into(),
        damage: None,
    }
}

fn records_at(records: &[(&str, u64)]) -> Vec<Record> {
    records.iter().map(|(value, at)| record(value, &format!("{value}.0"), *at)).collect()
}

/// Asserts that every checker accepts the history.
#[track_caller]
pub(crate) fn assert_valid(history: &History) {
    let failed: Vec<_> =
        check_all(history).into_iter().filter(|verdict| verdict.validity > Validity::Valid).collect();
    assert!(failed.is_empty(), "{failed:#?}");
}

/// Asserts that exactly the checkers `ids` reject the history, and returns the verdict of the first.
#[track_caller]
pub(crate) fn assert_only(history: &History, ids: &[&str]) -> Verdict {
    let verdicts = check_all(history);
    let invalid: Vec<_> =
        verdicts.iter().filter(|verdict| verdict.validity == Validity::Invalid).map(|v| v.id).collect();
    assert_eq!(invalid, ids, "{verdicts:#?}");
    verdicts.into_iter().find(|verdict| verdict.id == ids[0]).unwrap()
}
