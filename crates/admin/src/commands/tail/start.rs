//! Where `tail` starts in each queue.

use std::collections::{BTreeMap, VecDeque};

use client::{
    Admin, BrowseOrder, Browser, ClientError, MessageQueue, PullConsumer, QueueRange, Selector, TimeRange,
};

use super::follow::{Event, Follower};

/// How far the brokers' clocks may be behind ours without losing the first messages of a new queue.
const CLOCK_SKEW_MS: i64 = 60_000;
/// How many of the newest messages are searched for the last ones that match a filter.
const SEARCHED_MAX: usize = 10_000;

/// Where to start.
pub(super) struct Position {
    /// Each readable queue, with the offsets from the start to its current end.
    pub(super) ranges: Vec<QueueRange>,
    /// Sentences about messages that are left out.
    pub(super) notices: Vec<String>,
}

/// The first message to print.
#[derive(Clone, Copy)]
pub(super) enum Start {
    Beginning,
    /// A store time, in milliseconds since the epoch.
    Time(i64),
    /// This many messages before the end, counted over all queues.
    Last(usize),
}

impl Start {
    /// The store time from which to read a queue that appears later. It may be an old queue that was offline.
    pub(super) fn new_queues_from_ms(self, now_ms: i64) -> i64 {
        match self {
            Self::Beginning => 0,
            Self::Time(ms) => ms,
            Self::Last(_) => now_ms - CLOCK_SKEW_MS,
        }
    }

    /// Finds the start in each queue. The last messages are the last ones that match `filter`.
    pub(super) async fn resolve(
        self,
        admin: &Admin,
        consumer: &PullConsumer,
        topic: &str,
        filter: Option<&Selector>,
    ) -> Result<Position, ClientError> {
        let (Self::Last(count @ 1..), Some(filter)) = (self, filter) else {
            return self.resolve_unfiltered(admin, consumer, topic).await;
        };
        let mut window = count;
        loop {
            let mut position = Self::Last(window).resolve_unfiltered(admin, consumer, topic).await?;
            let is_all = position.ranges.iter().map(QueueRange::count).sum::<u64>() < window as u64;
            let follower = Follower::new(consumer, topic, filter.clone(), position.ranges.clone(), true, 0);
            let matches = last_places(follower, count).await?;
            if matches.len() < count && !is_all {
                if window < SEARCHED_MAX {
                    window = (window * 10).min(SEARCHED_MAX);
                    continue;
                }
                position
                    .notices
                    .push(format!("searched only the last {window} messages; --since goes further"));
            }
            // The first match of each queue is inserted last.
            start_at(&mut position.ranges, &matches.into_iter().rev().collect());
            return Ok(position);
        }
    }

    async fn resolve_unfiltered(
        self,
        admin: &Admin,
        consumer: &PullConsumer,
        topic: &str,
    ) -> Result<Position, ClientError> {
        let from_ms = if let Self::Time(ms) = self { ms } else { 0 };
        let readable = consumer.queues(topic).await?;
        let (mut groups, mut notices) = (Vec::new(), Vec::new());
        for (_, addr) in admin.leaders_of_topic(topic).await? {
            let ranges = admin.queue_ranges_at(&addr, topic, TimeRange { from_ms, ..TimeRange::ALL }).await?;
            let (ranges, closed): (Vec<_>, Vec<_>) =
                ranges.into_iter().partition(|range| readable.binary_search(&range.queue).is_ok());
            notices.extend(closed.iter().filter(|range| range.count() > 0).map(|range| {
                format!("skipping {}, which has messages but is not readable; see topicRoute", range.queue)
            }));
            groups.push((addr, ranges));
        }
        let mut all: Vec<_> = groups.iter().flat_map(|(_, ranges)| ranges.clone()).collect();
        if all.is_empty() {
            return Err(ClientError::NoQueue { topic: topic.to_owned(), what: "read from" });
        }
        if let Self::Last(count) = self {
            let browse = groups
                .iter()
                .map(|(addr, ranges)| admin.browse_at(addr, ranges.clone(), BrowseOrder::NewestFirst));
            start_at(&mut all, &starts_of_last(browse.collect(), count).await?);
        }
        Ok(Position { ranges: all, notices })
    }
}

/// Moves the start of each range to its queue's entry in `starts`, or else to its end.
fn start_at(ranges: &mut [QueueRange], starts: &BTreeMap<MessageQueue, i64>) {
    for QueueRange { queue, offsets } in ranges {
        offsets.start = starts.get(queue).copied().unwrap_or(offsets.end);
    }
}

/// The queues and offsets of the last `count` messages that `follower` returns, oldest first.
async fn last_places(
    mut follower: Follower<'_>,
    count: usize,
) -> Result<VecDeque<(MessageQueue, i64)>, ClientError> {
    let mut places = VecDeque::new();
    while let Some(event) = follower.next().await? {
        if let Event::Message(message) = event {
            places.push_back((message.head.queue, message.head.queue_offset));
            if places.len() > count {
                places.pop_front();
            }
        }
    }
    Ok(places)
}

/// Finds the newest `count` messages, and returns the offset of the first one in each queue that has any.
async fn starts_of_last(
    mut browsers: Vec<Browser<'_>>,
    count: usize,
) -> Result<BTreeMap<MessageQueue, i64>, ClientError> {
    let mut starts = BTreeMap::new();
    // One log orders its own messages. Only store times can order those of several.
    if let [browser] = browsers.as_mut_slice() {
        for _ in 0..count {
            let Some(place) = browser.next_place().await? else { break };
            starts.insert(place.queue, place.queue_offset);
        }
        return Ok(starts);
    }
    let mut heads = Vec::new();
    for browser in &mut browsers {
        heads.push(next_with_time(browser).await?);
    }
    for _ in 0..count {
        let Some((head, browser)) = heads.iter_mut().zip(&mut browsers).max_by(|a, b| a.0.cmp(&b.0)) else {
            break;
        };
        let Some((_, queue, offset)) = std::mem::replace(head, next_with_time(browser).await?) else { break };
        starts.insert(queue, offset);
    }
    Ok(starts)
}

/// The store time, queue and offset of the next message. An unreadable message counts as the newest.
async fn next_with_time(browser: &mut Browser<'_>) -> Result<Option<(i64, MessageQueue, i64)>, ClientError> {
    Ok(browser.next_batch(1).await?.pop().map(|browsed| {
        let store_ms = browsed.message.map_or(i64::MAX, |message| message.head.store_timestamp_ms);
        (store_ms, browsed.place.queue, browsed.place.queue_offset)
    }))
}
