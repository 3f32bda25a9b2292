//! The leader asks producers about half messages that nobody ended, and gives up those of which nobody ever says anything.
//!
//! The producer may be connected to any node. Below feature level 9 the leader knows only its own, which after a failover can take a
//! minute to appear. A check-back that reaches no producer does not count as an attempt.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use platform::watch;
use protocol::{names, perm};
use raft::{Proposal, ProposeError};
use store::codec;
use tracing::{debug, error, warn};

use super::end::{self, EndError};
use super::question::question;
use super::record::{self, RecordError};
use super::schedule::{Patience, Schedule};
use crate::access::push::may_check_back;
use crate::clients::push;
use crate::node::Node;
use crate::node::clients::wire::Push;
use crate::node::clients::{ClientInfo, Endpoint};
use crate::state::{End, HalfEnded, HalfState, HalvesAsked, Source, TopicConfig};
use crate::topics::create;
use crate::transaction::Claims;

/// How often it is looked who has to be asked.
const LOOK: Duration = Duration::from_millis(200);
/// Half messages taken in at a time: for so long nothing else is applied.
const LEARNT_AT_ONCE: usize = 4_096;
/// Half messages that are asked about in one go.
const ASKED_AT_ONCE: usize = 256;
/// Records read in one go.
const READ_BYTES: usize = 4 << 20;
/// Whoever is not there now, or could not be asked, is looked for again after this time.
const AGAIN: Duration = Duration::from_secs(2);
/// And later where so many wait that looking for their producers would keep the leader busy: a second has time for 20,000.
const LOOK_FOR_PRODUCER: Duration = Duration::from_micros(50);

/// Asks while this node leads, until shutdown.
pub async fn ask_back(node: Arc<Node>, mut shutdown: watch::Receiver<bool>) {
    let asking = async {
        let mut term: Option<Term> = None;
        loop {
            tokio::time::sleep(LOOK).await;
            let serving = node.group.serving_term();
            if serving != term.as_ref().map(|term| term.number) {
                term = serving.map(Term::new);
            }
            if let Some(term) = &mut term {
                term.look(&node).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = asking => {}
        _ = shutdown.wait_for(|stop| *stop) => {}
    }
}

/// What this node knows as the leader of one term.
struct Term {
    number: u64,
    schedule: Schedule,
    /// Nobody knows what came of a proposal: the next leader does.
    is_unsure: bool,
    /// Counts questions, so that the clients of a group have their turns.
    turn: usize,
}

/// What becomes of a half message whose producer has not ended it in time.
enum Next {
    /// Somebody of this group is to be asked.
    Ask { source: Source, checks: u32 },
    /// Nobody is there to be asked.
    Wait,
    /// It ends here.
    GiveUp { why: GivenUp, source: Source, checks: u32 },
}

/// Why a half message ends without its producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum GivenUp {
    #[error("its producer was asked {0} times and never said what became of it")]
    Asked(u32),
    #[error("nobody ended it for {0} h, more than fileReservedTime")]
    Old(u64),
    #[error("its topic was deleted")]
    TopicGone,
    #[error("its record is damaged on every node")]
    Lost,
}

/// What was read of one.
type Record = (i64, Result<Bytes, RecordError>);

impl Term {
    fn new(number: u64) -> Self {
        Self { number, schedule: Schedule::default(), is_unsure: false, turn: 0 }
    }

    async fn look(&mut self, node: &Arc<Node>) {
        self.learn(node);
        loop {
            if self.is_unsure || node.group.is_disk_full() || node.group.serving_term() != Some(self.number) {
                return;
            }
            let Some(due) = self.due(node) else { return };
            if due.is_empty() {
                tokio::task::yield_now().await;
            } else {
                self.take_up(node, due).await;
            }
        }
    }

    /// Takes in the half messages that came since the last look and are still open.
    fn learn(&mut self, node: &Node) {
        let patience = patience(node);
        loop {
            let (now, now_ms) = (node.monotonic(), node.now_ms());
            let tables = node.group.tables();
            let new = tables.halves().open_from(self.schedule.known()).take(LEARNT_AT_ONCE);
            let new: Vec<_> = new.map(|(half, row)| (half, patience.left(row, now_ms))).collect();
            drop(tables);
            for (half, left) in &new {
                self.schedule.learn(*half, now, *left);
            }
            if new.len() < LEARNT_AT_ONCE {
                return;
            }
        }
    }

    /// Some of those whose time is over, and what is to be done about each but waiting. `None` if there is no more.
    fn due(&mut self, node: &Node) -> Option<Vec<(i64, Next)>> {
        let now = node.monotonic();
        let again = AGAIN.max(LOOK_FOR_PRODUCER * self.schedule.len() as u32);
        let mut due = Vec::new();
        for at in 0..ASKED_AT_ONCE {
            let is_open = |half| matches!(node.group.tables().halves().state(half), HalfState::Open { .. });
            let Some(half) = self.schedule.next(now, is_open) else { return (at > 0).then_some(due) };
            match next(node, half) {
                Some(Next::Wait) => self.schedule.put(half, now, again),
                Some(next) => due.push((half, next)),
                None => {}
            }
        }
        Some(due)
    }

    /// Asks about these, and gives up those that are to be given up.
    async fn take_up(&mut self, node: &Arc<Node>, mut due: Vec<(i64, Next)>) {
        let halves: Vec<i64> = due.iter().map(|(half, _)| *half).collect();
        let reader = Arc::clone(node);
        let tasks = node.platform.tasks.clone();
        let read = tasks.off_thread(move || io::Result::Ok(read(&reader, &halves))).await;
        let records = read.unwrap_or_default();
        let now = node.monotonic();
        // What was not read has its turn at once, unless nothing could be.
        let left = if records.is_empty() { AGAIN } else { Duration::ZERO };
        for (half, _) in due.split_off(records.len()) {
            self.schedule.put(half, now, left);
        }
        let mut asked = Vec::new();
        for ((half, next), (_, record)) in due.into_iter().zip(records) {
            match (next, record) {
                (Next::Ask { source, checks }, Ok(record)) => {
                    let was_asked = self.ask(node, &source, &record, checks + 1).await;
                    let left = if was_asked { patience(node).again } else { AGAIN };
                    self.schedule.put(half, now, left);
                    if was_asked {
                        asked.push(half);
                    }
                }
                (Next::GiveUp { why: GivenUp::TopicGone, source, .. }, _) => {
                    self.give_up(node, half, GivenUp::TopicGone, &source, None).await;
                }
                (Next::GiveUp { why, source, checks }, Ok(record)) => {
                    self.give_up(node, half, why, &source, Some((record, checks))).await;
                }
                (next, Err(error)) => self.not_read(node, half, &next, &error).await,
                (Next::Wait, Ok(_)) => {}
            }
        }
        if !asked.is_empty() {
            self.count(node, asked).await;
        }
    }

    /// No record stands in the way of retention forever.
    async fn not_read(&mut self, node: &Arc<Node>, half: i64, next: &Next, error: &RecordError) {
        let is_lost = record::is_lost(&node.group, half);
        let lost = match node.group.tables().halves().state(half) {
            HalfState::Open { source, .. } if is_lost => Some(source.clone()),
            _ => None,
        };
        if let Some(source) = lost {
            return self.give_up(node, half, GivenUp::Lost, &source, None).await;
        }
        let is_question = matches!(next, Next::Ask { .. });
        warn!(half, is_question, %error, "a half message is not read; trying again");
        self.schedule.put(half, node.monotonic(), AGAIN);
    }

    /// Asks one client of the group, whose turn it is. Says whether one was reached.
    async fn ask(&mut self, node: &Node, source: &Source, record: &Bytes, checks: u32) -> bool {
        let group = &source.group;
        let question = match question(record, node.group.name(), checks) {
            Ok(question) => question,
            Err(error) => {
                error!(group, %error, "a half message cannot be asked about");
                return false;
            }
        };
        let clients = producers(node, source);
        let check_back = Push::CheckBack { group: group.clone(), topic: source.topic.clone() };
        self.turn = self.turn.wrapping_add(1);
        for at in 0..clients.len() {
            let client = &clients[(self.turn + at) % clients.len()];
            match push::send(node, client, &check_back, question.clone()).await {
                Ok(_) => return true,
                Err(error) => debug!(group, client = client.client_id, %error, "producer not asked"),
            }
        }
        false
    }

    /// Counts the questions that went out.
    async fn count(&mut self, node: &Node, halves: Vec<i64>) {
        let count = halves.len();
        let asked = match codec::encode(&HalvesAsked { halves, now_ms: node.now_ms() }) {
            Ok(asked) => asked,
            Err(error) => return error!(count, %error, "questions to producers are not counted"),
        };
        let proposal = Proposal::command(asked);
        let told = end::settled(node.group.raft.propose_in_term(self.number, proposal).await);
        self.is_unsure |= !end::is_known(&told);
        if let Err(error) = told {
            debug!(count, %error, "questions to producers are not counted");
        }
    }

    /// Ends a half message that nobody ended. Operators find a copy of it, if it can be read.
    async fn give_up(
        &mut self,
        node: &Arc<Node>,
        half: i64,
        why: GivenUp,
        source: &Source,
        record: Option<(Bytes, u32)>,
    ) {
        let Source { topic, group } = source;
        let ended = match record.map(|(record, checks)| end::given_up_unit(&record, checks)).transpose() {
            Ok(copy) => self.propose_end(node, half, copy).await,
            Err(error) => Err(error.into()),
        };
        match ended {
            Ok(true) => warn!(topic, group, half, %why, "a half message is given up"),
            Ok(false) => {}
            Err(error) => {
                debug!(topic, group, half, %error, "a half message is not given up yet");
                self.schedule.put(half, node.monotonic(), AGAIN);
            }
        }
    }

    /// Says whether it had to be ended: its producer may have been faster.
    async fn propose_end(
        &mut self,
        node: &Arc<Node>,
        half: i64,
        copy: Option<BytesMut>,
    ) -> Result<bool, EndError> {
        // Whoever has the claim ends it. If he does not, it has its turn again.
        let Ok(mut claim) = node.own::<Claims>().claim(self.number, half) else {
            return Err(EndError::NotLeader);
        };
        if !matches!(node.group.tables().halves().state(half), HalfState::Open { .. }) {
            return Ok(false);
        }
        let mut proposal = Proposal::default();
        if let Some(copy) = copy {
            proposal = Proposal::units(copy, 1);
            let topic = names::TRANS_CHECK_MAX_TIME_TOPIC;
            if node.group.tables().topic(topic).is_none() {
                let topics = vec![TopicConfig::new(topic, 1, perm::READ_WRITE)];
                for change in create::changes(node.now_ms(), topics, Vec::new()) {
                    proposal = proposal.with_effect(codec::encode(&change)?);
                }
            }
        }
        let proposal = proposal.with_effect(codec::encode(&HalfEnded { half, end: End::GivenUp })?);
        claim.proposed();
        let outcome = node.group.raft.propose_in_term(self.number, proposal).await;
        if matches!(outcome, Err(ProposeError::Unknown)) {
            self.is_unsure = true;
        } else {
            claim.settled();
        }
        end::settled(outcome).map(|()| true)
    }
}

fn patience(node: &Node) -> Patience {
    let live = node.live();
    Patience {
        first: Duration::from_millis(live.messages.transaction_timeout_ms),
        again: Duration::from_millis(live.messages.transaction_check_interval_ms).max(LOOK),
        longest: Duration::from_millis(kept_ms(node)),
    }
}

/// After so many milliseconds a half message ends, whoever could still be asked.
fn kept_ms(node: &Node) -> u64 {
    node.live().storage.file_reserved_hours.max(1) * 3_600_000
}

/// What is to be done about a half message whose time is over; `None` if it has ended.
fn next(node: &Node, half: i64) -> Option<Next> {
    let live = node.live();
    let tables = node.group.tables();
    let HalfState::Open { half: row, source, is_gone } = tables.halves().state(half) else { return None };
    let (checks, source) = (row.checks, source.clone());
    let give_up = |why| Some(Next::GiveUp { why, source: source.clone(), checks });
    if is_gone {
        return give_up(GivenUp::TopicGone);
    }
    if checks >= live.messages.transaction_checks_max {
        return give_up(GivenUp::Asked(checks));
    }
    // Nothing is old by a clock that jumped.
    let age_ms = node.now_ms().saturating_sub(row.stored_ms.max(0) as u64);
    if age_ms > kept_ms(node) && node.clock_jumped_ms.load(Ordering::Relaxed) == 0 {
        return give_up(GivenUp::Old(age_ms / 3_600_000));
    }
    drop(tables);
    Some(if producers(node, &source).is_empty() { Next::Wait } else { Next::Ask { source, checks } })
}

/// The producers of a half message's group that may be asked about it. For those at other nodes, that node decides.
fn producers(node: &Node, source: &Source) -> Vec<ClientInfo> {
    let mut clients: Vec<_> = node.clients().producers.clients(&source.group).cloned().collect();
    clients.retain(|client| {
        matches!(client.endpoint, Endpoint::Remote(..)) || may_check_back(node, client, &source.topic)
    });
    clients
}

/// The records of the first of these, as many as fit into one go; at least one.
fn read(node: &Node, halves: &[i64]) -> Vec<Record> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    for half in halves {
        let record = record::of(&node.group, *half);
        bytes += record.as_ref().map_or(0, Bytes::len);
        records.push((*half, record));
        if bytes >= READ_BYTES {
            break;
        }
    }
    records
}
