//! Clients of a simulated group: each does one thing after the other, in RocketMQ's frames, and tells the
//! ledger what it heard.

use std::sync::Arc;
use std::time::Duration;

use platform::sim::Trace;
use platform::{Platform, watch};
use protocol::message::{parse, properties, walk};
use protocol::{Command, RequestCode as request, ResponseCode as code, names};
use rand::Rng;
use rand::rngs::StdRng;
use remoting::{CallError, Client as Remoting};
use tokio::time::sleep;

use super::ledger::{DELAY_MS, Ledger, Place};

/// The topic that all use, and its queues.
pub const TOPIC: &str = "T";
pub const QUEUES: i32 = 2;
/// A client gives up an answer after so long, and does not know then what became of its request.
const PATIENCE: Duration = Duration::from_secs(4);
/// Between two requests of a client, in milliseconds.
const PAUSE_MS_MAX: u64 = 60;
/// Messages that are sent one right after the other.
const MANY_MAX: u64 = 40;
/// Between some of them, in milliseconds.
const BREATH_MS_MAX: u64 = 15;
/// Bytes that make some bodies large.
const FILL_BYTES_MAX: usize = 4_000;
/// For as long as a story lasts.
const WINDOW: &str = "+idempotent.window.seconds=600";
/// Messages with a time of delivery wait up to so long, in milliseconds.
const TIMER_MS_MAX: u64 = 4_000;
/// A pull waits so long for a message, in milliseconds.
const HOLD_MS: u64 = 300;

/// One client.
pub struct Client {
    pub name: String,
    pub remoting: Remoting,
    pub platform: Platform,
    pub brokers: Vec<String>,
    pub ledger: Ledger,
    pub trace: Trace,
    pub rng: StdRng,
    pub stop: watch::Receiver<bool>,
    /// Sends again what it got no answer for.
    pub sends_again: bool,
    /// Does not wait for each answer before it sends the next message.
    pub sends_many: bool,
    /// Does nothing else.
    pub only_sends: bool,
}

/// Makes the topic, whoever leads.
pub async fn make_topic(
    remoting: &Remoting,
    brokers: &[String],
    stop: &watch::Receiver<bool>,
    attributes: &str,
) {
    let mut turn = 0;
    while !*stop.borrow() {
        let create = Command::request(request::UPDATE_AND_CREATE_TOPIC)
            .with("topic", TOPIC)
            .with("defaultTopic", "TBW102")
            .with("readQueueNums", QUEUES)
            .with("writeQueueNums", QUEUES)
            .with("perm", 6)
            .with("topicFilterType", "SINGLE_TAG")
            .with("topicSysFlag", 0)
            .with("order", false)
            .with("attributes", attributes);
        let answer = remoting.call(&brokers[turn % brokers.len()], create, PATIENCE).await;
        if answer.is_ok_and(|answer| answer.code == code::SUCCESS) {
            return;
        }
        turn += 1;
        sleep(Duration::from_millis(100)).await;
    }
}

impl Client {
    /// Does this and that until it is told to stop.
    pub async fn run(mut self) {
        let attributes = if self.sends_again { WINDOW } else { "" };
        make_topic(&self.remoting, &self.brokers, &self.stop, attributes).await;
        let (mut at, mut next) = (0, [0_u64; QUEUES as usize]);
        let mut shown = Vec::new();
        let mut count = 0;
        while !*self.stop.borrow() {
            count += 1;
            let gives_back = self.sends_again && !shown.is_empty() && self.rng.random_ratio(1, 8);
            let is_well = match self.rng.random_range(0..16) {
                _ if self.only_sends => self.send_many(at, count).await,
                _ if gives_back => self.give_back(at, &mut shown).await,
                0..6 if self.sends_many => self.send_many(at, count).await,
                0..9 => self.send(at, count).await,
                9 if self.rng.random() => self.send_delayed(at, count).await,
                9 => self.send_timed(at, count).await,
                10..14 => self.pull(at, &mut next, &mut shown).await,
                _ => self.store_offset(at, &next).await,
            };
            if !is_well || self.only_sends || self.rng.random_ratio(1, 12) {
                at = self.rng.random_range(0..self.brokers.len());
            }
            sleep(Duration::from_millis(self.rng.random_range(0..=PAUSE_MS_MAX))).await;
        }
        self.remoting.shutdown().await;
    }

    async fn ask(&mut self, at: usize, what: &str, request: Command) -> Result<Command, CallError> {
        let answer = self.remoting.call(&self.brokers[at], request, PATIENCE).await;
        let told = match &answer {
            Ok(answer) => format!("{what} {} {:?} {:?}", answer.code, answer.remark, answer.ext),
            Err(error) => format!("{what} {error}"),
        };
        self.trace.record(&self.name, told.as_bytes());
        answer
    }

    fn message(&mut self, value: &str, more: &str, queue: i32) -> Command {
        let fill = if self.rng.random_ratio(1, 8) { self.rng.random_range(0..FILL_BYTES_MAX) } else { 0 };
        message(value, more, queue, fill, self.platform.clock.wall_ms())
    }

    async fn send(&mut self, at: usize, count: u64) -> bool {
        let value = format!("{}.{count}", self.name);
        let queue = self.rng.random_range(0..QUEUES);
        let send = self.message(&value, "", queue);
        let answer = if self.sends_again {
            match self.send_until_answered(at, &value, send).await {
                Some(answer) => Ok(answer),
                None => return false,
            }
        } else {
            self.ask(at, &value, send).await
        };
        match answer {
            Ok(answer) if answer.code == code::SUCCESS => {
                let number = |name| answer.ext.get(name).and_then(|text| text.parse::<u64>().ok());
                match (number("queueId"), number("queueOffset")) {
                    (Some(queue), Some(offset)) => self.ledger.acknowledged(&value, (queue as i32, offset)),
                    _ => self.ledger.violation(format!("{value}: an acknowledgement without a place")),
                }
                true
            }
            answer => self.not_sent(&value, &answer),
        }
    }

    /// Sends some messages to one queue over one connection, one right after the other: those that are stored
    /// lie there in this order.
    async fn send_many(&mut self, at: usize, count: u64) -> bool {
        let Ok(connection) = self.remoting.connection(&self.brokers[at]).await else { return false };
        let queue = self.rng.random_range(0..QUEUES);
        let mut sends = Vec::new();
        for number in 0..self.rng.random_range(2..=MANY_MAX) {
            let value = format!("{}.{count}.{number}", self.name);
            let (connection, send) = (Arc::clone(&connection), self.message(&value, "", queue));
            // Each is on its way before the next one begins.
            sends.push((value, tokio::spawn(async move { connection.call(send, PATIENCE).await })));
            if self.rng.random() {
                sleep(Duration::from_millis(self.rng.random_range(0..=BREATH_MS_MAX))).await;
            }
        }
        let (mut last, mut are_all_stored) = (None::<(String, u64)>, true);
        for (value, sent) in sends {
            let answer = sent.await.unwrap();
            self.trace.record(&self.name, format!("{value} {answer:?}").as_bytes());
            let place = answer.as_ref().ok().filter(|answer| answer.code == code::SUCCESS);
            let place = place.and_then(|answer| answer.ext.get("queueOffset")?.parse::<u64>().ok());
            let Some(offset) = place else {
                are_all_stored = self.not_sent(&value, &answer);
                continue;
            };
            self.ledger.acknowledged(&value, (queue, offset));
            if let Some((before, later)) = &last
                && *later >= offset
            {
                self.ledger.violation(format!(
                    "{value} is stored at {offset}, before {before}, which was sent earlier and is at {later}"
                ));
            }
            last = Some((value, offset));
        }
        are_all_stored
    }

    /// Sends a message again and again until it is stored, sometimes twice at a time; `None` if it is told to
    /// stop.
    async fn send_until_answered(&mut self, mut at: usize, value: &str, send: Command) -> Option<Command> {
        while !*self.stop.borrow() {
            let second = self.rng.random_ratio(1, 4).then(|| self.rng.random_range(0..self.brokers.len()));
            let twice = second.map(|second| {
                let (remoting, broker) = (self.remoting.clone(), self.brokers[second].clone());
                let send = send.clone();
                async move { remoting.call(&broker, send, PATIENCE).await.ok() }
            });
            let once = self.ask(at, value, send.clone());
            let (first, second) = match twice {
                Some(twice) => tokio::join!(once, twice),
                None => (once.await, None),
            };
            let is_stored = |answer: &Command| answer.code == code::SUCCESS;
            let first = first.ok().filter(is_stored);
            let second = second.filter(is_stored);
            if let (Some(first), Some(second)) = (&first, &second) {
                let place = |answer: &Command| {
                    ["queueId", "queueOffset"].map(|name| answer.ext.get(name).map(str::to_owned))
                };
                if place(first) != place(second) {
                    self.ledger.violation(format!(
                        "{value} is at {:?} and at {:?}",
                        place(first),
                        place(second)
                    ));
                }
            }
            if let Some(answer) = first.or(second) {
                return Some(answer);
            }
            at = self.rng.random_range(0..self.brokers.len());
            sleep(Duration::from_millis(self.rng.random_range(0..=PAUSE_MS_MAX))).await;
        }
        None
    }

    async fn send_delayed(&mut self, at: usize, count: u64) -> bool {
        let value = format!("{}.{count}.later", self.name);
        let queue = self.rng.random_range(0..QUEUES);
        let begun_ms = self.platform.clock.wall_ms();
        let send = self.message(&value, "DELAY\u{1}1\u{2}", queue);
        match self.ask(at, &value, send).await {
            Ok(answer) if answer.code == code::SUCCESS => {
                self.ledger.delayed(&value, begun_ms + DELAY_MS);
                true
            }
            answer => self.not_sent(&value, &answer),
        }
    }

    /// With a time of delivery; some are recalled, at once or about when they are due.
    async fn send_timed(&mut self, at: usize, count: u64) -> bool {
        let value = format!("{}.{count}.timed", self.name);
        let (queue, delay_ms) = (self.rng.random_range(0..QUEUES), self.rng.random_range(1..=TIMER_MS_MAX));
        let due_ms = self.platform.clock.wall_ms() + delay_ms;
        let asked = if self.rng.random() {
            format!("TIMER_DELAY_MS\u{1}{delay_ms}\u{2}")
        } else {
            format!("TIMER_DELIVER_MS\u{1}{due_ms}\u{2}")
        };
        let send = self.message(&value, &asked, queue);
        let told = self.ask(at, &value, send).await;
        let Some(answer) = told.as_ref().ok().filter(|answer| answer.code == code::SUCCESS) else {
            return self.not_sent(&value, &told);
        };
        self.ledger.delayed(&value, due_ms);
        let Some(handle) = answer.ext.get("recallHandle").map(str::to_owned) else {
            return true; // it was due when it came
        };
        if self.rng.random_ratio(1, 3) {
            let pause_ms = if self.rng.random() { 0 } else { delay_ms };
            sleep(Duration::from_millis(pause_ms)).await;
            return self.recall(at, &value, &handle).await;
        }
        true
    }

    async fn recall(&mut self, at: usize, value: &str, handle: &str) -> bool {
        let recall = Command::request(request::RECALL_MESSAGE)
            .with("producerGroup", "PG")
            .with("topic", TOPIC)
            .with("recallHandle", handle);
        let told = self.ask(at, "recall", recall).await;
        match &told {
            Ok(answer) if answer.code == code::SUCCESS => self.ledger.recalled(value, true),
            // It has come, or is still to come.
            Ok(answer) if answer.code == code::ILLEGAL_OPERATION => {}
            _ => self.ledger.recalled(value, false),
        }
        told.is_ok_and(|answer| matches!(answer.code, code::SUCCESS | code::ILLEGAL_OPERATION))
    }

    fn not_sent(&self, value: &str, answer: &Result<Command, CallError>) -> bool {
        if is_none(answer) {
            self.ledger.refused(value);
        }
        false
    }

    fn group(&self) -> String {
        format!("G-{}", self.name)
    }

    /// Gives a message back that was pulled, once: it comes again after a second, or goes to the dead
    /// letters.
    async fn give_back(&mut self, at: usize, shown: &mut Vec<(String, i64)>) -> bool {
        let (value, offset) = shown.swap_remove(self.rng.random_range(0..shown.len()));
        let (is_dead, group) = (self.rng.random_ratio(1, 4), self.group());
        let back = Command::request(request::CONSUMER_SEND_MSG_BACK)
            .with("offset", offset)
            .with("group", &*group)
            .with("delayLevel", if is_dead { -1 } else { 1 })
            .with("unitMode", false);
        let answer = self.ask(at, "back", back).await;
        let topic = if is_dead { names::dlq_topic(&group) } else { names::retry_topic(&group) };
        let came = match &answer {
            Ok(answer) if answer.code == code::SUCCESS => Some(true),
            Ok(answer) if answer.ext.get("outcome") == Some("none") => Some(false),
            Err(error) if error.is_not_sent() => Some(false),
            _ => None,
        };
        self.ledger.given_back(&topic, &value, came);
        came == Some(true)
    }

    async fn pull(&mut self, at: usize, next: &mut [u64], shown: &mut Vec<(String, i64)>) -> bool {
        let queue = self.rng.random_range(0..QUEUES);
        let again = self.rng.random_ratio(1, 6);
        let from = if again { self.rng.random_range(0..=next[queue as usize]) } else { next[queue as usize] };
        // Subscription in the request; may wait.
        let flags = 4 | if self.rng.random() { 2 } else { 0 };
        let pull = Command::request(request::PULL_MESSAGE)
            .with("consumerGroup", self.group())
            .with("topic", TOPIC)
            .with("queueId", queue)
            .with("queueOffset", from)
            .with("maxMsgNums", 32)
            .with("sysFlag", flags)
            .with("commitOffset", 0)
            .with("suspendTimeoutMillis", HOLD_MS)
            .with("subscription", "*")
            .with("subVersion", 0)
            .with("expressionType", "TAG");
        let Ok(answer) = self.ask(at, "pull", pull).await else { return false };
        if answer.code == code::PULL_OFFSET_MOVED {
            self.ledger
                .violation(format!("queue {queue}: a place that was served, {from}, is said to be wrong"));
        }
        let told = answer.ext.get("nextBeginOffset").and_then(|text| text.parse::<u64>().ok());
        if answer.code != code::SUCCESS {
            if told.is_some_and(|told| told != from) {
                self.ledger.violation(format!("queue {queue}: a consumer at {from} is sent to {told:?}"));
            }
            return answer.code == code::PULL_NOT_FOUND || answer.code == code::PULL_RETRY_IMMEDIATELY;
        }
        let mut at = from;
        for unit in walk(&answer.body) {
            let read = unit.map_err(drop).and_then(|unit| read_with_offset(unit).ok_or(()));
            let Ok(((place, value), offset)) = read else {
                self.ledger.violation(format!("queue {queue}: what a pull at {from} gave cannot be read"));
                return false;
            };
            if place != (queue, at) {
                self.ledger.violation(format!("a pull of queue {queue} gave {place:?} where {at} is next"));
            }
            self.ledger.shown(place, &value);
            if place.1 >= next[queue as usize] {
                shown.push((value, offset));
            }
            at = place.1 + 1;
        }
        if told != Some(at) {
            self.ledger
                .violation(format!("queue {queue}: a consumer is sent to {told:?} where {at} is next"));
        }
        next[queue as usize] = next[queue as usize].max(at);
        true
    }

    async fn store_offset(&mut self, at: usize, next: &[u64]) -> bool {
        let (queue, group) = (self.rng.random_range(0..QUEUES), self.group());
        let offset = next[queue as usize];
        let store = Command::request(request::UPDATE_CONSUMER_OFFSET)
            .with("consumerGroup", &*group)
            .with("topic", TOPIC)
            .with("queueId", queue)
            .with("commitOffset", offset);
        let answer = self.ask(at, "offset", store).await;
        match &answer {
            Ok(answer) if answer.code == code::SUCCESS => self.ledger.offset_stored(&group, queue, offset),
            answer if !is_none(answer) => self.ledger.offset_open(&group, queue, offset),
            _ => {}
        }
        answer.is_ok_and(|answer| answer.code == code::SUCCESS)
    }
}

/// A send of a message with this value, and with so many bytes besides.
pub fn message(value: &str, more: &str, queue: i32, fill_bytes: usize, born_ms: u64) -> Command {
    Command::request(request::SEND_MESSAGE_V2)
        .with("a", "PG")
        .with("b", TOPIC)
        .with("c", "TBW102")
        .with("d", QUEUES)
        .with("e", queue)
        .with("f", 0)
        .with("g", born_ms)
        .with("h", 0)
        .with("i", format!("{}\u{1}{value}\u{2}KEYS\u{1}{value}\u{2}{more}", properties::UNIQ_KEY))
        .with("j", 0)
        .with("k", false)
        .with("m", false)
        .with_body(format!("{value} {}", "x".repeat(fill_bytes)).into_bytes())
}

/// Whether nothing came of a request, and nothing will.
fn is_none(answer: &Result<Command, CallError>) -> bool {
    match answer {
        Ok(answer) => answer.ext.get("outcome") == Some("none"),
        Err(error) => error.is_not_sent(),
    }
}

fn read_with_offset(unit: &[u8]) -> Option<((Place, String), i64)> {
    Some((read(unit)?, parse(unit).ok()?.physical_offset))
}

/// The place and the value of a message.
pub fn read(unit: &[u8]) -> Option<(Place, String)> {
    let view = parse(unit).ok()?;
    view.verify_body().ok()?;
    let value = String::from_utf8_lossy(view.body).split(' ').next()?.to_owned();
    Some(((view.queue_id, view.queue_offset as u64), value))
}
