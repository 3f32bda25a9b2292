//! A generator of random valid histories, for the checkers' property tests.

use std::sync::Arc;

use platform::{RngSource, SeededRng};
use rand::Rng;
use rand::rngs::StdRng;

use crate::history::{Actor, Event, Fields, Function, Kind, Process, Record, Start};

pub(super) const NODES: [&str; 3] = ["n0", "n1", "n2"];
const QUEUES: [&str; 2] = ["t/0", "t/1"];
const SENTINEL: &str = "end-";

/// A model of a correct broker and its clients, advanced one random step at a time.
struct World {
    rng: StdRng,
    events: Vec<Event>,
    /// The log of each queue: attempt and commitlog offset.
    queues: [Vec<(Arc<str>, u64)>; QUEUES.len()],
    commitlog_end: u64,
    senders: Vec<Sender>,
    /// Sends that timed out but may still take effect.
    orphans: Vec<(usize, Arc<str>)>,
    readers: [usize; QUEUES.len()],
    processes: u64,
    term: u64,
    /// The most recent term that had a leader.
    leader_term: u64,
    /// Committed consumer offsets, by queue. No value is committed twice.
    offsets: [u64; QUEUES.len()],
    /// Pending delayed messages: attempt ID and due time.
    delayed: Vec<(Arc<str>, u64)>,
    delivered: Vec<Arc<str>>,
    now_ns: u64,
}

struct Sender {
    process: u64,
    sent: u64,
    pending: Option<(usize, Arc<str>, Option<usize>)>,
}

impl World {
    fn new(rng: StdRng) -> Self {
        let senders = (0..3).map(|process| Sender { process, sent: 0, pending: None }).collect();
        let mut world = Self {
            rng,
            events: Vec::new(),
            queues: [Vec::new(), Vec::new()],
            commitlog_end: 0,
            senders,
            orphans: Vec::new(),
            readers: [0; QUEUES.len()],
            processes: 100,
            term: 1,
            leader_term: 1,
            offsets: [0; QUEUES.len()],
            delayed: Vec::new(),
            delivered: Vec::new(),
            now_ns: 0,
        };
        let start = Start {
            nodes: NODES.map(Arc::from).to_vec(),
            queues: QUEUES.map(Arc::from).to_vec(),
            retries: false,
            retention: false,
            expiry: false,
            proxy: false,
            scenario: "random".to_owned(),
            started_ms: 0,
            seed: 0,
        };
        let value = Some(serde_json::to_value(start).unwrap());
        let process = Process::Named(Actor::Harness);
        world.push(process, Kind::Info, Function::Start, Fields { value, ..Fields::default() });
        world.status();
        world
    }

    fn push(&mut self, process: Process, kind: Kind, function: Function, fields: Fields) {
        let index = self.events.len() as u64;
        self.now_ns += 1_000_000;
        self.events.push(Event { index, time_ns: self.now_ns, process, kind, function, fields });
    }

    /// Records an operation that succeeds immediately.
    fn op(&mut self, process: u64, function: Function, request: Fields, response: Fields) {
        self.push(Process::Worker(process), Kind::Invoke, function, request);
        self.push(Process::Worker(process), Kind::Ok, function, response);
    }

    fn query(&mut self) {
        let queue = self.rng.random_range(0..QUEUES.len());
        let of_queue = Fields { queue: Some(QUEUES[queue].into()), ..Fields::default() };
        let of_group = |number| Fields { group: Some("g".into()), number, ..of_queue.clone() };
        let number = |number| Fields { number, ..Fields::default() };
        let end = self.queues[queue].len() as u64;
        match self.rng.random_range(0..5) {
            0 => self.op(70, Function::Max, of_queue, number(Some(end))),
            1 if self.offsets[queue] < end => {
                self.offsets[queue] += 1;
                self.op(71, Function::Commit, of_group(Some(self.offsets[queue])), Fields::default());
            }
            2 => {
                let response = Some(self.offsets[queue]).filter(|offset| *offset > 0);
                self.op(72, Function::Query, of_group(None), number(response));
            }
            3 => {
                let response = Fields {
                    term: Some(self.leader_term),
                    leader: Some(NODES[(self.leader_term % 3) as usize].to_owned()),
                    ..number(Some(self.events.len() as u64))
                };
                self.op(73, Function::Leader, Fields::default(), response);
            }
            _ => self.delay(),
        }
    }

    fn delay(&mut self) {
        let value = format!("d-{}", self.events.len());
        let attempt: Arc<str> = format!("{value}.0").into();
        let request = Fields {
            queue: Some("d/0".into()),
            value: Some(value.into()),
            attempt: Some(attempt.clone()),
            delay_ms: Some(1_000),
            ..Fields::default()
        };
        self.op(74, Function::DelaySend, request, Fields::default());
        self.delayed.push((attempt, self.now_ns + 1_000_000_000));
    }

    /// Delivers and polls the delayed messages that are due.
    fn deliver(&mut self, done: bool) {
        let now_ns = self.now_ns;
        let due = self.delayed.iter().filter(|(_, due)| *due <= now_ns).map(|(attempt, _)| attempt.clone());
        self.delivered.extend(due);
        self.delayed.retain(|(_, due)| *due > now_ns);
        let records = self.delivered.iter().zip(0..).map(|(attempt, at)| Record {
            queue_offset: at,
            commitlog_offset: 1 + at,
            value: attempt.trim_end_matches(".0").into(),
            attempt: attempt.clone(),
            damage: None,
        });
        let response = Fields { records: Some(records.collect()), done, ..Fields::default() };
        let request = Fields { queue: Some("d/0".into()), from: Some(0), ..Fields::default() };
        self.op(75, Function::DelayPoll, request, response);
    }

    /// Starts a term with a new leader, and records the status of every node.
    fn status(&mut self) {
        self.leader_term = self.term;
        let leader = (self.term % 3) as usize;
        for (at, node) in NODES.into_iter().enumerate() {
            let fields = Fields {
                node: Some(node.into()),
                term: Some(self.term),
                role: Some(if at == leader { "leader" } else { "follower" }.to_owned()),
                ..Fields::default()
            };
            self.push(Process::Named(Actor::Watch), Kind::Info, Function::Status, fields);
        }
        self.term += self.rng.random_range(1..3);
    }

    fn append(&mut self, queue: usize, attempt: Arc<str>) -> usize {
        self.commitlog_end += self.rng.random_range(100..200);
        self.queues[queue].push((attempt, self.commitlog_end));
        self.queues[queue].len() - 1
    }

    fn invoke(&mut self, process: u64, queue: usize, value: &str) -> Arc<str> {
        let attempt: Arc<str> = format!("{value}.0").into();
        let fields = Fields {
            queue: Some(QUEUES[queue].into()),
            value: Some(value.into()),
            attempt: Some(attempt.clone()),
            sentinel: value.starts_with(SENTINEL),
            ..Fields::default()
        };
        self.push(Process::Worker(process), Kind::Invoke, Function::Send, fields);
        attempt
    }

    fn ack(&mut self, process: u64, queue: usize, at: usize) {
        let fields = Fields {
            queue_offset: Some(at as u64),
            commitlog_offset: Some(self.queues[queue][at].1),
            term: Some(self.leader_term),
            log_index: Some(self.events.len() as u64),
            ..Fields::default()
        };
        self.push(Process::Worker(process), Kind::Ok, Function::Send, fields);
    }

    fn step(&mut self) {
        match self.rng.random_range(0..100) {
            0..60 => self.step_sender(),
            60..77 => self.poll(),
            77..90 => self.query(),
            90..94 => self.seek(),
            94..98 => self.orphan(),
            _ => self.status(),
        }
    }

    fn step_sender(&mut self) {
        let at = self.rng.random_range(0..self.senders.len());
        let (process, sent) = (self.senders[at].process, self.senders[at].sent);
        match self.senders[at].pending.take() {
            None => {
                let queue = self.rng.random_range(0..QUEUES.len());
                let attempt = self.invoke(process, queue, &format!("{process}-{sent}"));
                self.senders[at].sent += 1;
                self.senders[at].pending = Some((queue, attempt, None));
            }
            Some((queue, attempt, None)) => match self.rng.random_range(0..10) {
                0 => self.push(Process::Worker(process), Kind::Fail, Function::Send, Fields::default()),
                1 => {
                    self.orphans.push((queue, attempt));
                    self.time_out(at);
                }
                _ => {
                    let place = self.append(queue, attempt.clone());
                    self.senders[at].pending = Some((queue, attempt, Some(place)));
                }
            },
            Some((queue, _, Some(place))) => match self.rng.random_range(0..10) {
                0 => self.time_out(at),
                _ => self.ack(process, queue, place),
            },
        }
    }

    fn time_out(&mut self, at: usize) {
        let process = Process::Worker(self.senders[at].process);
        self.push(process, Kind::Info, Function::Send, Fields::default());
        self.processes += 1;
        self.senders[at].process = self.processes;
    }

    fn orphan(&mut self) {
        if let Some((queue, attempt)) = self.orphans.pop()
            && self.rng.random()
        {
            self.append(queue, attempt);
        }
    }

    fn records(&self, queue: usize, from: usize, to: usize) -> Vec<Record> {
        let record = |at: usize| {
            let (attempt, commitlog_offset) = &self.queues[queue][at];
            Record {
                queue_offset: at as u64,
                commitlog_offset: *commitlog_offset,
                value: attempt.trim_end_matches(".0").into(),
                attempt: attempt.clone(),
                damage: None,
            }
        };
        (from..to).map(record).collect()
    }

    fn read(&mut self, function: Function, process: u64, node: &str, queue: usize, from: usize, to: usize) {
        let max = self.queues[queue].len();
        let fields = Fields {
            queue: Some(QUEUES[queue].into()),
            node: Some(node.into()),
            from: Some(from as u64),
            ..Fields::default()
        };
        self.push(Process::Worker(process), Kind::Invoke, function, fields);
        let fields = Fields {
            records: Some(self.records(queue, from, to)),
            next: Some(to as u64),
            min: Some(0),
            max: Some(max as u64),
            term: (function == Function::Poll).then_some(self.leader_term),
            done: function == Function::Drain && to == max,
            ..Fields::default()
        };
        self.push(Process::Worker(process), Kind::Ok, function, fields);
    }

    fn poll(&mut self) {
        let queue = self.rng.random_range(0..QUEUES.len());
        let from = self.readers[queue];
        let to = (from + self.rng.random_range(0..6)).min(self.queues[queue].len());
        self.readers[queue] = to;
        self.read(Function::Poll, 50 + queue as u64, "n0", queue, from, to);
    }

    fn seek(&mut self) {
        let queue = self.rng.random_range(0..QUEUES.len());
        let to = self.rng.random_range(0..=self.readers[queue]);
        self.readers[queue] = to;
        let fields = Fields { queue: Some(QUEUES[queue].into()), from: Some(to as u64), ..Fields::default() };
        self.push(Process::Worker(50 + queue as u64), Kind::Info, Function::Seek, fields);
    }

    fn finish(mut self) -> Vec<Event> {
        for queue in 0..QUEUES.len() {
            let attempt = self.invoke(90, queue, &format!("{SENTINEL}{queue}"));
            let at = self.append(queue, attempt);
            self.ack(90, queue, at);
        }
        self.now_ns += 1_200_000_000;
        self.deliver(false);
        self.now_ns += 4_000_000_000;
        self.deliver(true);
        for (node, process) in NODES.into_iter().zip(60..) {
            for queue in 0..QUEUES.len() {
                let (mut from, end) = (0, self.queues[queue].len());
                while from < end {
                    let to = (from + self.rng.random_range(1..20)).min(end);
                    self.read(Function::Drain, process, node, queue, from, to);
                    from = to;
                }
            }
        }
        self.events
    }
}

/// A valid history, and a generator for the caller's own random choices.
pub(super) fn valid_history(seed: u64) -> (Vec<Event>, StdRng) {
    let source = SeededRng(seed);
    let mut world = World::new(source.rng("history"));
    for _ in 0..world.rng.random_range(40..160) {
        world.step();
    }
    (world.finish(), source.rng("mutation"))
}
