//! Follows all queues of a topic with one pull each, and merges their messages by store time.
//!
//! A queue's offset advances only with a response, and every node has the same messages at the same offsets. So
//! a pull can be repeated at any node, and a failover causes neither a gap nor a duplicate. Only a restore reuses
//! offsets, which the store times reveal.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use client::protocol::ResponseCode;
use client::protocol::reason::Reason;
use client::{
    ClientError, MessageQueue, PullConsumer, PullOptions, PullResult, PullStatus, QueueRange, Selector,
    StoredMessage,
};
use futures_util::StreamExt as _;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(200);
const OUTAGE_RETRY_DELAY: Duration = Duration::from_secs(1);
const NEW_QUEUES_INTERVAL: Duration = Duration::from_secs(2);
/// A queue that fails for longer than this is reported, and no longer holds back the others. Failovers are
/// shorter.
const OUTAGE_MIN: Duration = Duration::from_secs(3);
/// With a fixed end, a queue that fails for this long is an error.
const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// Something to print.
pub(super) enum Event {
    Message(Box<StoredMessage>),
    /// A sentence for standard error.
    Notice(String),
}

/// The result of a background request.
enum Completed {
    Pull(MessageQueue, Result<PullResult<StoredMessage>, ClientError>),
    /// The queue offset and the store time of the message before the first one to print.
    Preceding(MessageQueue, Option<(i64, i64)>),
    /// The queue may have other messages than before, from this offset on.
    Replaced(MessageQueue, i64),
    /// The queues that were not known before, each with its first offset.
    NewQueues(Vec<(MessageQueue, i64)>),
}

/// One queue. It has buffered messages or a pull in flight, but never both, which bounds the memory.
struct QueueState {
    next: i64,
    /// The offset to stop at, if any.
    end: Option<i64>,
    /// The bodies are still compressed.
    buffer: VecDeque<StoredMessage>,
    /// Whether the broker has more messages, which may be older than those that other queues have buffered.
    is_behind: bool,
    failing_since: Option<Instant>,
    /// The queue offset and the store time of the last message received.
    last: Option<(i64, i64)>,
}

impl QueueState {
    fn new(next: i64, end: Option<i64>) -> Self {
        Self { next, end, buffer: VecDeque::new(), is_behind: true, failing_since: None, last: None }
    }
}

/// The state of one `tail`.
pub(super) struct Follower<'a> {
    consumer: &'a PullConsumer,
    topic: &'a str,
    selector: Selector,
    new_queues_from_ms: i64,
    queues: BTreeMap<MessageQueue, QueueState>,
    pending: FuturesUnordered<LocalBoxFuture<'a, Completed>>,
    notices: VecDeque<String>,
    /// The broker groups whose outage has been reported.
    reported: BTreeSet<String>,
}

impl<'a> Follower<'a> {
    /// Starts at the beginning of each range. With `to_end` it stops at their ends.
    pub(super) fn new(
        consumer: &'a PullConsumer,
        topic: &'a str,
        selector: Selector,
        ranges: Vec<QueueRange>,
        to_end: bool,
        new_queues_from_ms: i64,
    ) -> Self {
        let mut follower = Self {
            consumer,
            topic,
            selector,
            new_queues_from_ms,
            queues: BTreeMap::new(),
            pending: FuturesUnordered::new(),
            notices: VecDeque::new(),
            reported: BTreeSet::new(),
        };
        // Even an empty range is pulled once, so that an invalid filter is always reported.
        for QueueRange { queue, offsets } in ranges {
            follower
                .queues
                .insert(queue.clone(), QueueState::new(offsets.start, to_end.then_some(offsets.end)));
            if !to_end && offsets.start > 0 {
                follower.read_preceding(queue.clone(), offsets.start - 1);
            }
            follower.pull(queue, Duration::ZERO);
        }
        if !to_end {
            follower.look_for_new_queues();
        }
        follower
    }

    /// Waits for the next event, or returns `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Event>, ClientError> {
        loop {
            if let Some(notice) = self.notices.pop_front() {
                return Ok(Some(Event::Notice(notice)));
            }
            if let Some(message) = self.take_oldest() {
                return Ok(Some(Event::Message(Box::new(message))));
            }
            match self.pending.next().await {
                Some(Completed::Pull(queue, Ok(pulled))) => self.accept(queue, pulled),
                Some(Completed::Pull(queue, Err(error))) => self.retry(queue, error)?,
                Some(Completed::Preceding(queue, last)) => {
                    self.queues.entry(queue).and_modify(|state| state.last = state.last.or(last));
                }
                Some(Completed::Replaced(queue, offset)) => self.rewind(queue, offset),
                Some(Completed::NewQueues(queues)) => self.add(queues),
                None => return Ok(None),
            }
        }
    }

    /// Takes the oldest buffered message, unless an older one may still be on its way.
    fn take_oldest(&mut self) -> Option<StoredMessage> {
        if self.queues.values().any(|state| state.is_behind && state.buffer.is_empty()) {
            return None;
        }
        let age =
            |StoredMessage { head, .. }: &StoredMessage| (head.store_timestamp_ms, head.commitlog_offset);
        let buffered = self.queues.iter_mut().filter(|(_, state)| !state.buffer.is_empty());
        let (queue, state) = buffered.min_by_key(|(_, state)| state.buffer.front().map(age))?;
        let message = state.buffer.pop_front();
        if state.buffer.is_empty() {
            let queue = queue.clone();
            self.advance(queue);
        }
        message
    }

    /// Pulls a queue whose buffer is empty, or forgets it if it has reached its end.
    fn advance(&mut self, queue: MessageQueue) {
        if self.queues.get(&queue).is_some_and(|state| state.end.is_some_and(|end| state.next >= end)) {
            self.queues.remove(&queue);
        } else {
            self.pull(queue, Duration::ZERO);
        }
    }

    fn pull(&mut self, queue: MessageQueue, delay: Duration) {
        let Some(state) = self.queues.get(&queue) else { return };
        let (consumer, offset) = (self.consumer, state.next);
        let before_failure = state.failing_since.and(state.last);
        let must_respond = state.is_behind || state.failing_since.is_some();
        let hold = if must_respond { Duration::ZERO } else { LONG_POLL_TIMEOUT };
        let options = PullOptions { wanted: self.selector.clone(), hold, ..PullOptions::default() };
        self.pending.push(Box::pin(async move {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if let Some((_, stored_ms)) = before_failure {
                match consumer.offset_at(&queue, stored_ms.saturating_add(1)).await {
                    Ok(newer) if newer < offset => return Completed::Replaced(queue, newer),
                    Ok(_) => {}
                    Err(error) => return Completed::Pull(queue, Err(error)),
                }
            }
            let pulled = consumer.pull_stored(&queue, offset, &options).await;
            Completed::Pull(queue, pulled)
        }));
    }

    fn read_preceding(&mut self, queue: MessageQueue, offset: i64) {
        let consumer = self.consumer;
        self.pending.push(Box::pin(async move {
            let options = PullOptions { messages_max: 1, hold: Duration::ZERO, ..PullOptions::default() };
            loop {
                match consumer.pull_stored(&queue, offset, &options).await {
                    Ok(pulled) => return Completed::Preceding(queue, last_of(&pulled)),
                    // The queue's own pull reports the error.
                    Err(_) => sleep(OUTAGE_RETRY_DELAY).await,
                }
            }
        }));
    }

    fn rewind(&mut self, queue: MessageQueue, offset: i64) {
        let Some(state) = self.queues.get_mut(&queue) else { return };
        state.next = offset;
        // Otherwise, only messages that the filter has skipped are scanned again.
        if state.last.take_if(|(last, _)| offset <= *last).is_some() {
            state.end = state.end.map(|_| offset);
            self.notices
                .push_back(format!("{queue} was restored or replaced; going back to offset {offset}"));
        }
        self.pull(queue, Duration::ZERO);
    }

    fn accept(&mut self, queue: MessageQueue, pulled: PullResult<StoredMessage>) {
        let Some(state) = self.queues.get_mut(&queue) else { return };
        let (from, to) = (state.next, pulled.next_offset);
        if pulled.status == PullStatus::OffsetMoved && to != from {
            self.notices.push_back(if to > from {
                let count = to.min(state.end.unwrap_or(to)) - from;
                format!(
                    "{count} messages of {queue} were deleted before they could be read, from offset {from}"
                )
            } else {
                format!("{queue} now ends at offset {to}, before offset {from}; continuing from there")
            });
        }
        state.next = if pulled.status == PullStatus::OffsetMoved { to } else { to.max(from) };
        state.end = state.end.map(|end| if state.next < from { state.next } else { end });
        state.is_behind = state.next < pulled.max_offset;
        state.failing_since = None;
        state.last = last_of(&pulled).or(state.last);
        let end = state.end.unwrap_or(i64::MAX);
        state.buffer.extend(pulled.messages.into_iter().filter(|message| message.head.queue_offset < end));
        let is_empty = state.buffer.is_empty();
        let is_failing = |(other, state): (&MessageQueue, &QueueState)| {
            other.broker_name == queue.broker_name && state.failing_since.is_some()
        };
        if !self.queues.iter().any(is_failing) && self.reported.remove(&queue.broker_name) {
            self.notices.push_back(format!("{} is available again", queue.broker_name));
        }
        if is_empty {
            self.advance(queue);
        }
    }

    fn retry(&mut self, queue: MessageQueue, error: ClientError) -> Result<(), ClientError> {
        let Some(state) = self.queues.get_mut(&queue) else { return Ok(()) };
        let outage = state.failing_since.get_or_insert_with(Instant::now).elapsed();
        if is_permanent(&error) || state.end.is_some() && outage > OUTAGE_MAX {
            return Err(explain(self.topic, &self.selector, error));
        }
        // A queue that was removed is retried too, so that it continues at the same offset if it returns.
        let is_down = outage > OUTAGE_MIN;
        state.is_behind &= !is_down;
        if is_down && self.reported.insert(queue.broker_name.clone()) {
            self.notices.push_back(format!("failed to read {queue}; retrying: {error}"));
        }
        self.pull(queue, if is_down { OUTAGE_RETRY_DELAY } else { RETRY_DELAY });
        Ok(())
    }

    fn add(&mut self, queues: Vec<(MessageQueue, i64)>) {
        for (queue, offset) in queues {
            self.notices.push_back(format!("following the new queue {queue}"));
            self.queues.insert(queue.clone(), QueueState::new(offset, None));
            self.pull(queue, Duration::ZERO);
        }
        self.look_for_new_queues();
    }

    /// Schedules the next route refresh. If anything fails, the one after it tries again.
    fn look_for_new_queues(&mut self) {
        let (consumer, topic, from_ms) = (self.consumer, self.topic, self.new_queues_from_ms);
        let known: BTreeSet<_> = self.queues.keys().cloned().collect();
        self.pending.push(Box::pin(async move {
            sleep(NEW_QUEUES_INTERVAL).await;
            let mut found = Vec::new();
            for queue in consumer.queues(topic).await.unwrap_or_default() {
                if !known.contains(&queue)
                    && let Ok(offset) = consumer.offset_at(&queue, from_ms).await
                {
                    found.push((queue, offset));
                }
            }
            Completed::NewQueues(found)
        }));
    }
}

fn last_of(pulled: &PullResult<StoredMessage>) -> Option<(i64, i64)> {
    pulled.messages.last().map(|last| (last.head.queue_offset, last.head.store_timestamp_ms))
}

fn is_sql_disabled(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { code, remark, .. }
        if Reason::from_remark(*code, remark) == Some(Reason::SqlDisabled))
}

/// Whether retrying cannot help.
fn is_permanent(error: &ClientError) -> bool {
    let codes = [
        ResponseCode::NO_PERMISSION,
        ResponseCode::SUBSCRIPTION_PARSE_FAILED,
        ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST,
    ];
    is_sql_disabled(error) || error.code().is_some_and(|code| codes.contains(&code))
}

/// Replaces the broker's message about SQL92, which does not name the property.
fn explain(topic: &str, selector: &Selector, error: ClientError) -> ClientError {
    match selector {
        Selector::Sql(expression) if is_sql_disabled(&error) => ClientError::Subscription {
            topic: topic.to_owned(),
            expression: expression.clone(),
            reason: "SQL92 filters need enablePropertyFilter=true on the broker".to_owned(),
        },
        _ => error,
    }
}
