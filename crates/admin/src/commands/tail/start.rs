//! Where `tail` starts in each queue.

use std::collections::BTreeMap;

use client::{Admin, BrowseOrder, Browser, ClientError, MessageQueue, PullConsumer, QueueRange, TimeRange};

/// How far the brokers' clocks may be behind ours without losing the first messages of a new queue.
const CLOCK_SKEW_MS: i64 = 60_000;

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

    /// Returns each readable queue with the offsets from the start to its current end.
    pub(super) async fn resolve(
        self,
        admin: &Admin,
        consumer: &PullConsumer,
        topic: &str,
    ) -> Result<Vec<QueueRange>, ClientError> {
        let from_ms = if let Self::Time(ms) = self { ms } else { 0 };
        let readable = consumer.queues(topic).await?;
        let mut groups = Vec::new();
        for (_, addr) in admin.leaders_of_topic(topic).await? {
            let mut ranges =
                admin.queue_ranges_at(&addr, topic, TimeRange { from_ms, ..TimeRange::ALL }).await?;
            ranges.retain(|range| readable.binary_search(&range.queue).is_ok());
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
            let starts = starts_of_last(browse.collect(), count).await?;
            for QueueRange { queue, offsets } in &mut all {
                offsets.start = starts.get(queue).copied().unwrap_or(offsets.end);
            }
        }
        Ok(all)
    }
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
