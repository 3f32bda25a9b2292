//! Pulling: what lies in a queue, handed out now or when it comes.
//!
//! Any node serves pulls of what it has applied. Only a ready leader may say that an offset is wrong, because
//! that moves the consumer: where another node would have to say so, the leader is asked instead.
//!
//! A pull reads in two looks: what there is to read is decided from memory. What was written lately is read at once, and
//! everything else has its turn among few [`readers`], so that a consumer of old messages holds up nobody else.

pub mod check;
pub mod found;
pub mod held;
pub mod long_poll;
pub mod look;
pub mod pace;
pub mod relocated;
pub mod requests;
mod sieve;
pub mod stored;
mod subscription;
pub mod wake;

use std::sync::Arc;
use std::time::Duration;

use platform::mutants::is_planted;
use protocol::ResponseCode as code;
use protocol::command::pull::{PullRequest, sys_flag};
use tracing::warn;

use crate::node::Node;
use crate::node::confirm::confirm_here;
use crate::node::group::SUBMIT_WITHIN;
use crate::node::routes::Routes;
use crate::node::submit::{self, Ticket};
use crate::pull::held::HeldPulls;
use crate::state::{Change, OffsetRow};
use crate::stats::name as stat;
use crate::topics::unmade;
use check::check;
use found::{Found, Look, Status};
use held::{Filter, HeldPull, PullError, Pulled, Then, Unfit};
use look::{Limits, Plan, Reading, plan};
use stored::LookError;

/// A client that asks to wait longer is answered at this time all the same: below the idle time-out of
/// connections.
const SUSPEND_MAX: Duration = Duration::from_secs(60);

/// Takes one pull, and tells `then` what came of it: now, when there is a message, or when its time is over.
pub fn pull(node: &Arc<Node>, header: PullRequest, then: Then) {
    match check(node, &header) {
        Ok(filter) => begin(node, HeldPull::new(header, filter, then)),
        Err(Unfit::NewGroup) => {
            let node = Arc::clone(node);
            platform::spawn(async move {
                if let Err(error) = make_group(&node, &header.consumer_group).await {
                    return then(Err(error));
                }
                match check(&node, &header) {
                    Ok(filter) => begin(&node, HeldPull::new(header, filter, then)),
                    Err(Unfit::NewGroup) => then(Err(PullError::NotAppliedYet)),
                    Err(unfit) => then(Err(PullError::Unfit(unfit))),
                }
            });
        }
        Err(unfit) => then(Err(PullError::Unfit(unfit))),
    }
}

/// The group is made at its first use.
async fn make_group(node: &Node, name: &str) -> Result<(), PullError> {
    let group = unmade::new_group(name, &node.live());
    let group = group.map_err(|refusal| PullError::Unfit(Unfit::Refused(refusal)))?;
    let change = Change::PutGroups { groups: vec![group], only_new: true, now_ms: node.now_ms() };
    node.group.submit(change).await.map(drop).map_err(PullError::NotCreated)
}

/// Takes in what the consumer says of itself, then looks for messages.
fn begin(node: &Arc<Node>, pull: HeldPull) {
    let header = &pull.header;
    if pending_reset(node, header).is_some() {
        // On a follower it may have been taken or replaced already.
        let Some(term) = node.group.serving_term() else {
            return (pull.then)(Err(PullError::LeaderMustJudge));
        };
        platform::spawn(hand_over_reset(Arc::clone(node), pull, term));
        return;
    }
    store_offset(node, header);
    let place = (header.consumer_group.as_str(), header.topic.as_str(), header.queue_id);
    node.clients().pulled.put(place, header.queue_offset);
    look(node, pull, Pass::First);
}

/// Why a pull looks at its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pass {
    /// It has just come.
    First,
    /// A message has come that may be for it.
    Woken,
    /// It is not held any longer: whatever there is now is its answer.
    Last,
}

/// A message has come that may be for the pull. If it is not, the pull waits on.
pub fn wake(node: &Arc<Node>, pull: HeldPull) {
    look(node, pull, Pass::Woken);
}

/// Answers a pull with whatever there is now.
pub fn end(node: &Arc<Node>, pull: HeldPull) {
    look(node, pull, Pass::Last);
}

/// Answers all held pulls. Each response names the node to pull from next.
pub fn end_all(node: &Arc<Node>) {
    for pull in node.own::<Arc<HeldPulls>>().drain() {
        end(node, pull);
    }
}

fn look(node: &Arc<Node>, pull: HeldPull, pass: Pass) {
    let header = &pull.header;
    // Asked before the look: what is read afterwards is at least as new.
    let term = node.group.serving_term();
    match plan(&node.group, &header.topic, header.queue_id, pull.next) {
        Plan::Nothing(look) => {
            node.stats.looked(false, Duration::ZERO);
            settle(node, pull, look, term, pass);
        }
        Plan::Read(reading) if reading.is_fresh => read(node, pull, &reading, term, pass),
        Plan::Read(reading) => {
            let Some(place) = node.readers.place() else {
                return (pull.then)(Err(PullError::TooManyReads));
            };
            let node = Arc::clone(node);
            place.read(move || read(&node, pull, &reading, term, pass));
        }
    }
}

fn read(node: &Arc<Node>, pull: HeldPull, reading: &Reading, term: Option<u64>, pass: Pass) {
    let header = &pull.header;
    let limits = Limits::of(node, header.max_msg_nums);
    let began = node.monotonic();
    match reading.read(&node.group, &pull.filter, &limits) {
        Ok(look) => {
            node.stats.looked(look.found.count > 0, node.monotonic().saturating_sub(began));
            settle(node, pull, look, term, pass);
        }
        Err(error) => failed(pull, &error),
    }
}

fn failed(pull: HeldPull, error: &LookError) {
    let HeldPull { header, then, .. } = pull;
    warn!(topic = header.topic, queue = header.queue_id, offset = header.queue_offset, %error, "pull failed");
    then(Err(PullError::Failed(error.to_string())));
}

/// Answers with what was seen, or holds the pull.
fn settle(node: &Arc<Node>, mut pull: HeldPull, mut look: Look, term: Option<u64>, pass: Pass) {
    let may_judge =
        term.is_some() && !(look.status == Status::OffsetTooSmall && node.group.lacks_retained_messages());
    if look.code() == code::PULL_OFFSET_MOVED && !may_judge && !is_planted("stale-leader-read") {
        return (pull.then)(Err(PullError::LeaderMustJudge));
    }
    if may_judge && look.asked > look.max && !pull.has_caught_up {
        return catch_up(node, pull, pass);
    }
    let may_wait = match pass {
        Pass::First => {
            look.code() == code::PULL_NOT_FOUND
                && pull.header.sys_flag & sys_flag::SUSPEND != 0
                && !sends_away(node)
        }
        // What has come is for others. It is passed by for good: nobody looks at it again for this pull.
        Pass::Woken => {
            [code::PULL_NOT_FOUND, code::PULL_RETRY_IMMEDIATELY].contains(&look.code())
                && pull.deadline.is_some_and(|deadline| node.monotonic() < deadline)
        }
        Pass::Last => false,
    };
    pull.next = look.next;
    if may_wait {
        return hold(node, pull);
    }
    if look.status == Status::OffsetOverflowOne && look.next > pull.header.queue_offset {
        look.status = Status::NoMatchedMessage; // there were some, before this look
    }
    answer(node, pull, look, term);
}

/// Looks again once all that is committed is applied. A follower may have handed out a message before the leader has applied it:
/// that consumer's offset is right.
fn catch_up(node: &Arc<Node>, pull: HeldPull, pass: Pass) {
    let node = Arc::clone(node);
    platform::spawn(async move {
        match confirm_here(&node).await {
            Ok(_) => look(&node, HeldPull { has_caught_up: true, ..pull }, pass),
            Err(error) => (pull.then)(Err(PullError::EndUnknown(error))),
        }
    });
}

/// Whether consumers are to pull elsewhere from now on, since this node is about to be stopped.
fn sends_away(node: &Node) -> bool {
    node.pulls_from_followers() && node.own::<Routes>().drains()
}

fn hold(node: &Arc<Node>, mut pull: HeldPull) {
    let deadline = pull.deadline.unwrap_or_else(|| node.monotonic() + longest_wait(node, &pull.header));
    pull.deadline = Some(deadline);
    let (topic, queue_id, offset) = (pull.header.topic.clone(), pull.header.queue_id, pull.next);
    if let Err(pull) = node.own::<Arc<HeldPulls>>().park(&topic, queue_id, offset, deadline, pull) {
        return end(node, pull); // too many wait: the client asks again
    }
    // A message may have come between the look and the parking.
    let Some(end) = node.group.queues.get(&topic, queue_id as u32).map(|queue| queue.max().0 as i64) else {
        return;
    };
    if end > offset {
        for pull in node.own::<Arc<HeldPulls>>().passed(&topic, queue_id, end) {
            // Not from here: it may come back here, as often as there are messages that it does not want.
            let node = Arc::clone(node);
            platform::spawn(async move { wake(&node, pull) });
        }
    }
}

fn longest_wait(node: &Node, header: &PullRequest) -> Duration {
    let live = node.live();
    if live.messages.long_polling {
        Duration::from_millis(header.suspend_timeout_ms.max(0) as u64).min(SUSPEND_MAX)
    } else {
        Duration::from_millis(live.messages.short_polling_ms)
    }
}

fn pending_reset(node: &Node, header: &PullRequest) -> Option<i64> {
    node.group.tables().pending_reset(&header.consumer_group, &header.topic, header.queue_id)
}

/// The operator set an offset: the leader of `term` moves the consumer to it, once.
async fn hand_over_reset(node: Arc<Node>, pull: HeldPull, term: u64) {
    let header = &pull.header;
    let _no_newer_reset = node.group.resets.read().await;
    let Some(next) = pending_reset(&node, header) else { return look(&node, pull, Pass::First) };
    let taken = [Change::TakeReset {
        group: header.consumer_group.clone(),
        topic: header.topic.clone(),
        queue_id: header.queue_id,
    }];
    if let Err(error) =
        submit::submit_with(&node.group.raft, Ticket::in_term(term), &taken, SUBMIT_WITHIN).await
    {
        return (pull.then)(Err(PullError::NotReset(error)));
    }
    let (min, max) = node.group.queue_ends(&header.topic, header.queue_id);
    let (status, asked) = (Status::OffsetReset, header.queue_offset);
    let look = Look { status, asked, next, min, max, found: Found::default() };
    answer(&node, pull, look, node.group.serving_term());
}

/// The consumer told how far it is: only the leader takes that in. Others leave it to the consumer's next word.
fn store_offset(node: &Node, header: &PullRequest) {
    if header.sys_flag & sys_flag::COMMIT_OFFSET == 0 || header.commit_offset < 0 {
        return;
    }
    let group = &node.group;
    let Some(term) = group.serving_term() else { return };
    let known = group
        .offsets
        .get(term, &header.consumer_group, &header.topic, header.queue_id)
        .or_else(|| group.tables().consumer_offset(&header.consumer_group, &header.topic, header.queue_id));
    if known == Some(header.commit_offset) {
        return; // most pulls repeat what is stored: nothing for the log
    }
    let row = OffsetRow {
        group: header.consumer_group.clone(),
        topic: header.topic.clone(),
        queue_id: header.queue_id,
        queue_offset: header.commit_offset,
    };
    if group.check_room_for_offset(&row).is_ok() {
        group.offsets.store(term, row);
    }
}

/// The broker id to pull from next: what an operator set for the group counts. Java clients send no SQL expression to a node before their
/// next heartbeat to it, half a minute later: they stay with the leader.
fn next_node(node: &Node, header: &PullRequest, filter: &Filter, of_group: i64) -> i64 {
    let (routes, me) = (node.own::<Routes>(), node.group.node_id());
    if !node.group.is_caught_up() {
        return routes.fallback(me, node.monotonic()).unwrap_or(me as i64);
    }
    if of_group != 0 && of_group != me as i64 && node.group.is_unavailable(of_group as u64) {
        return 0;
    }
    if of_group != 0 || !node.pulls_from_followers() || matches!(filter, Filter::Sql(_)) {
        return of_group;
    }
    routes.next_for(me, (header.consumer_group.as_str(), header.queue_id), node.monotonic())
}

fn answer(node: &Node, pull: HeldPull, look: Look, term: Option<u64>) {
    let HeldPull { header, filter, then, deadline, .. } = pull;
    if look.found.count > 0 {
        let key = format!("{}@{}", header.topic, header.consumer_group);
        node.stats.counter(stat::GROUP_GET_NUMS, &key).add(look.found.count);
        node.stats.counter(stat::GROUP_GET_SIZE, &key).add(look.found.bytes);
        node.stats.counter(stat::BROKER_GET_NUMS, &node.config.identity.cluster).add(look.found.count);
    }
    let tables = node.group.tables();
    let (group, topic) = (tables.group(&header.consumer_group), tables.topic(&header.topic));
    let pulled = Pulled {
        look,
        term,
        was_held: deadline.is_some(),
        suggest_broker_id: next_node(node, &header, &filter, group.map_or(0, |group| group.broker_id)),
        group_sys_flag: group.map(|group| group.sys_flag),
        topic_sys_flag: topic.map(|topic| topic.sys_flag),
    };
    drop(tables);
    then(Ok(pulled));
}
