//! Queue selection for sends.

use protocol::message::java_hash_code;

use crate::queue::MessageQueue;
use crate::route::TopicRoute;

/// How a message's queue is chosen.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum QueueChoice {
    /// Round-robin. A retry moves to the next queue, in another broker group if possible.
    #[default]
    RoundRobin,
    /// By the hash of a key. Equal keys map to the same queue as long as the queue count is unchanged, so use
    /// one key for messages that must stay in order.
    Key(String),
    /// A specific queue.
    Queue(MessageQueue),
}

/// Picks a queue round-robin. If possible, skips broker groups that have no leader and the group that just
/// failed.
pub(crate) fn round_robin<'a>(
    queues: &'a [MessageQueue],
    route: &TopicRoute,
    turn: usize,
    failed_group: Option<&str>,
) -> Option<&'a MessageQueue> {
    let in_turn = || (0..queues.len()).map(|step| &queues[(turn.wrapping_add(step)) % queues.len()]);
    let has_leader = |queue: &&MessageQueue| route.leader(&queue.broker_name).is_some();
    in_turn()
        .find(|queue| has_leader(queue) && Some(queue.broker_name.as_str()) != failed_group)
        .or_else(|| in_turn().find(has_leader))
        .or_else(|| in_turn().next())
}

/// Picks by key. Source: Java's `SelectMessageQueueByHash`, `Math.abs(hash % size)`.
pub(crate) fn by_key<'a>(queues: &'a [MessageQueue], key: &str) -> Option<&'a MessageQueue> {
    let count = i32::try_from(queues.len()).ok().filter(|count| *count > 0)?;
    let index = (java_hash_code(key) % count).unsigned_abs();
    queues.get(index as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route::tests::data;

    fn route() -> TopicRoute {
        TopicRoute::new(&data(&[
            ("a", 6, 2, &[(0, "a:1")]),
            ("b", 6, 2, &[(0, "b:1")]),
            ("c", 6, 1, &[(1, "c:1")]),
        ]))
    }

    #[test]
    fn round_robin_skips_groups_without_a_leader() {
        let (route, queues) = (route(), route().write_queues("T"));
        let picked: Vec<_> =
            (0..6).map(|turn| round_robin(&queues, &route, turn, None).unwrap().to_string()).collect();
        assert_eq!(picked, ["T@a/0", "T@a/1", "T@b/0", "T@b/1", "T@a/0", "T@a/0"]);
    }

    #[test]
    fn a_retry_leaves_the_group_that_failed_if_it_can() {
        let (route, queues) = (route(), route().write_queues("T"));
        assert_eq!(round_robin(&queues, &route, 0, Some("a")).unwrap().broker_name, "b");
        let alone = TopicRoute::new(&data(&[("a", 6, 1, &[(0, "a:1")])]));
        let queues = alone.write_queues("T");
        assert_eq!(round_robin(&queues, &alone, 7, Some("a")).unwrap().broker_name, "a");
    }

    #[test]
    fn a_queue_is_picked_even_if_no_group_has_a_leader() {
        let route = TopicRoute::new(&data(&[("c", 6, 2, &[(1, "c:1")])]));
        assert!(round_robin(&route.write_queues("T"), &route, 0, None).is_some());
        assert!(round_robin(&[], &route, 0, None).is_none());
    }

    #[test]
    fn a_key_has_one_queue_whatever_its_hash() {
        let queues: Vec<_> = (0..7).map(|id| MessageQueue::new("T", "a", id)).collect();
        for key in ["", "order-1", "Bestellung 7", "polygenelubricants"] {
            assert_eq!(by_key(&queues, key), by_key(&queues, key));
            assert!(by_key(&queues, key).is_some());
        }
        // This string hashes to `i32::MIN`, whose absolute value overflows.
        assert_eq!(java_hash_code("polygenelubricants"), i32::MIN);
        assert!(by_key(&[], "x").is_none());
    }
}
