//! Producers of transactions: each begins one after the other, commits it, rolls it back or says nothing, and
//! answers what brokers ask by what it decided. In the end each committed message is there once, and none of
//! the others ever was.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use platform::sim::Trace;
use platform::{Platform, watch};
use protocol::command::send::{CheckTransactionState, EndTransaction};
use protocol::message::{self, id, properties};
use protocol::{Command, RequestCode as request, ResponseCode as code};
use rand::Rng;
use rand::rngs::StdRng;
use remoting::{Client as Remoting, Connection, Handler, Responder};
use tokio::time::{Instant, sleep};

use super::clients::{QUEUES, TOPIC, make_topic};
use super::ledger::{CLOCKS_MS, Ledger, Stored};

/// A producer gives up an answer after so long, and does not know then what became of its request.
const PATIENCE: Duration = Duration::from_secs(4);
/// Between two transactions of a producer, in milliseconds.
const PAUSE_MS_MAX: u64 = 60;
/// Brokers hear of it so often.
const HEARTBEAT: Duration = Duration::from_secs(1);
const GROUP: &str = "TXG";

/// What a producer knows of one of its transactions.
#[derive(Clone, Copy, Debug, Default)]
struct Known {
    /// The half message was acknowledged.
    is_begun: bool,
    /// Whether it is committed, and when that was decided by the wall clock.
    decision: Option<(bool, u64)>,
}

/// What all producers decided. The first decision on a transaction is the only one.
#[derive(Clone, Default)]
pub struct Decisions(Arc<Mutex<BTreeMap<String, Known>>>);

impl Decisions {
    fn books(&self) -> MutexGuard<'_, BTreeMap<String, Known>> {
        self.0.lock()
    }

    fn decide(&self, value: &str, commits: bool, now_ms: u64) -> bool {
        self.books().entry(value.to_owned()).or_default().decision.get_or_insert((commits, now_ms)).0
    }

    fn begun(&self, value: &str) {
        self.books().entry(value.to_owned()).or_default().is_begun = true;
    }

    /// How many were committed by their producers.
    pub fn committed(&self) -> usize {
        self.books().values().filter(|known| known.decision.is_some_and(|(commits, _)| commits)).count()
    }

    /// Holds what consumers can see in the end against what was decided.
    pub fn check_end(&self, stored: &[Stored], ledger: &Ledger) {
        let mut places: BTreeMap<&str, Vec<&Stored>> = BTreeMap::new();
        for message in stored {
            places.entry(&message.value).or_default().push(message);
        }
        for (value, known) in &*self.books() {
            let there = places.remove(&**value).unwrap_or_default();
            let wanted = usize::from(known.decision.is_some_and(|(commits, _)| commits));
            if there.len() != wanted {
                let places: Vec<_> = there.iter().map(|message| message.place).collect();
                ledger.violation(format!("{value}, {known:?}, is at {places:?}"));
            }
            for (message, (_, decided_ms)) in there.iter().zip(known.decision) {
                if message.store_timestamp_ms + CLOCKS_MS < decided_ms {
                    ledger.violation(format!("{value} was there before it was committed"));
                }
            }
        }
        for value in places.keys().filter(|value| value.strip_suffix(".tx").is_some()) {
            ledger.violation(format!("nobody sent {value}"));
        }
    }
}

/// One producer.
pub struct Transactor {
    pub name: String,
    pub remoting: Arc<Remoting>,
    pub platform: Platform,
    pub brokers: Vec<String>,
    pub ledger: Ledger,
    pub decisions: Decisions,
    pub trace: Trace,
    pub rng: StdRng,
    pub stop: watch::Receiver<bool>,
}

/// Where a half message is.
#[derive(Clone, Copy)]
struct Half {
    queue_offset: i64,
    commitlog_offset: i64,
}

impl Transactor {
    /// Begins and ends transactions until it is told to stop, and then answers questions until its task is
    /// ended.
    pub async fn run(mut self) {
        make_topic(&self.remoting, &self.brokers, &self.stop, "").await;
        let (mut at, mut count, mut beaten) = (0, 0, None);
        loop {
            if beaten.is_none_or(|beaten: Instant| beaten.elapsed() >= HEARTBEAT) {
                beaten = Some(Instant::now());
                self.beat().await;
            }
            if *self.stop.borrow() {
                sleep(HEARTBEAT).await;
                continue;
            }
            count += 1;
            if !self.transact(at, count).await || self.rng.random_ratio(1, 12) {
                at = self.rng.random_range(0..self.brokers.len());
            }
            sleep(Duration::from_millis(self.rng.random_range(0..=PAUSE_MS_MAX))).await;
        }
    }

    /// Tells every broker that it can be asked. Those that are gone would hold it up: nobody is waited for.
    async fn beat(&self) {
        let body = format!(
            r#"{{"clientID":"{}","consumerDataSet":[],"producerDataSet":[{{"groupName":"{GROUP}"}}]}}"#,
            self.name
        );
        for broker in &self.brokers {
            let beat = Command::request(request::HEART_BEAT).with_body(body.clone().into_bytes());
            let _ = tokio::time::timeout(HEARTBEAT / 10, self.remoting.oneway(broker, beat.oneway())).await;
        }
    }

    async fn transact(&mut self, at: usize, count: u64) -> bool {
        let value = format!("{}.{count}.tx", self.name);
        let queue = self.rng.random_range(0..QUEUES);
        let half = Command::request(request::SEND_MESSAGE_V2)
            .with("a", GROUP)
            .with("b", TOPIC)
            .with("c", "TBW102")
            .with("d", QUEUES)
            .with("e", queue)
            .with("f", 4)
            .with("g", self.platform.clock.wall_ms())
            .with("h", 0)
            .with(
                "i",
                format!(
                    "{}\u{1}{value}\u{2}TRAN_MSG\u{1}true\u{2}PGROUP\u{1}{GROUP}\u{2}",
                    properties::UNIQ_KEY
                ),
            )
            .with("j", 0)
            .with("k", false)
            .with("m", false)
            .with_body(format!("{value} ").into_bytes());
        let answer = self.remoting.call(&self.brokers[at], half, PATIENCE).await;
        self.note(&value, answer.as_ref().map_or(-1, |answer| answer.code));
        let Some(half) =
            answer.ok().filter(|answer| answer.code == code::SUCCESS).and_then(|answer| half_of(&answer))
        else {
            // If it is stored all the same, its producer knows nothing of it.
            self.decisions.decide(&value, false, self.platform.clock.wall_ms());
            return false;
        };
        self.decisions.begun(&value);
        let wish = self.rng.random_range(0..4);
        if wish == 3 {
            return true; // it says nothing, and decides when it is asked
        }
        let commits = self.decisions.decide(&value, wish != 0, self.platform.clock.wall_ms());
        let mut end = end(half, commits, false);
        if self.rng.random_ratio(1, 3) {
            end = end.oneway();
            let sent = tokio::time::timeout(PATIENCE, self.remoting.oneway(&self.brokers[at], end)).await;
            return matches!(sent, Ok(Ok(())));
        }
        let answer = self.remoting.call(&self.brokers[at], end, PATIENCE).await;
        self.note(&value, answer.as_ref().map_or(-1, |answer| answer.code));
        match answer {
            Ok(answer) if answer.code == code::SUCCESS => true,
            Ok(answer) if answer.ext.get("outcome") == Some("unknown") => false,
            // The broker has no room or no time, or does not lead.
            Ok(answer) if [code::SYSTEM_BUSY, code::SERVICE_NOT_AVAILABLE].contains(&answer.code) => {
                if answer.ext.get("outcome") != Some("none") {
                    self.ledger
                        .violation(format!("{value} is refused, and who sent it not told that it is open"));
                }
                false
            }
            Ok(answer) => {
                let remark = answer.remark.unwrap_or_default();
                self.ledger.violation(format!("{value}, commit {commits}, is refused: {remark}"));
                false
            }
            Err(_) => false,
        }
    }

    fn note(&self, value: &str, code: i32) {
        self.trace.record(&self.name, format!("{value} {code}").as_bytes());
    }
}

fn half_of(answer: &Command) -> Option<Half> {
    let (_, commitlog_offset) = id::parse_offset_message_id(answer.ext.get("msgId")?).ok()?;
    Some(Half { queue_offset: answer.ext.required_i64("queueOffset").ok()?, commitlog_offset })
}

fn end(half: Half, commits: bool, was_asked: bool) -> Command {
    let header = EndTransaction {
        producer_group: GROUP.to_owned(),
        tran_state_table_offset: half.queue_offset,
        commit_log_offset: half.commitlog_offset,
        commit_or_rollback: if commits { 8 } else { 12 },
        from_transaction_check: was_asked,
        ..EndTransaction::default()
    };
    Command::request(request::END_TRANSACTION).with_header(&header)
}

/// Answers what brokers ask: by the decision if there is one; of the others every second is committed, if its
/// producer knows that it was begun.
pub struct Answers {
    pub decisions: Decisions,
    pub platform: Platform,
}

impl Handler for Answers {
    fn on_request(&self, connection: &Arc<Connection>, question: Command, _: Responder) {
        let Ok(header) = CheckTransactionState::read(&question) else { return };
        let half =
            Half { queue_offset: header.tran_state_table_offset, commitlog_offset: header.commit_log_offset };
        let Ok(view) = message::parse(&question.body) else { return };
        let value = String::from_utf8_lossy(view.body).trim().to_owned();
        let known = self.decisions.books().get(&value).copied().unwrap_or_default();
        if !known.is_begun && known.decision.is_none() {
            return; // its producer still waits for the answer to the half message
        }
        let commits =
            self.decisions.decide(&value, half.queue_offset % 2 == 0, self.platform.clock.wall_ms());
        let _ = connection.oneway(end(half, commits, true)); // asked again, if it does not arrive
    }
}
