//! Queue allocation, which every member of a group computes independently.

use std::collections::BTreeSet;

use protocol::allocate::Strategy;

use crate::queue::MessageQueue;

/// Returns the queues allocated to `client_id`, or `None` if it is missing from `members`. In that case the
/// caller keeps its current queues.
pub(crate) fn allocate(
    strategy: Strategy,
    client_id: &str,
    members: &[String],
    queues: &[MessageQueue],
) -> Option<BTreeSet<MessageQueue>> {
    let members: Vec<String> = members.iter().cloned().collect::<BTreeSet<_>>().into_iter().collect();
    let queues: Vec<&MessageQueue> = queues.iter().collect::<BTreeSet<_>>().into_iter().collect();
    if !members.iter().any(|member| member == client_id) {
        return None;
    }
    Some(strategy.allocate(client_id, &queues, &members).into_iter().cloned().collect())
}

/// Returns the queues to acquire and the queues to release.
pub(crate) fn difference(
    current: &BTreeSet<MessageQueue>,
    wanted: &BTreeSet<MessageQueue>,
) -> (Vec<MessageQueue>, Vec<MessageQueue>) {
    (wanted.difference(current).cloned().collect(), current.difference(wanted).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queues(count: i32) -> Vec<MessageQueue> {
        (0..count).rev().map(|id| MessageQueue::new("T", "b", id)).collect()
    }

    fn members(names: &[&str]) -> Vec<String> {
        names.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn all_members_together_take_each_queue_once() {
        for strategy in [Strategy::Average, Strategy::AverageByCircle] {
            for count in 0..10 {
                let members = members(&["c", "a", "b"]);
                let mut taken = Vec::new();
                for member in &members {
                    taken.extend(allocate(strategy, member, &members, &queues(count)).unwrap());
                }
                taken.sort();
                let mut all = queues(count);
                all.sort();
                assert_eq!(taken, all, "{strategy:?}, {count} queues");
            }
        }
    }

    #[test]
    fn a_member_listed_twice_counts_once() {
        let mine = allocate(Strategy::Average, "a", &members(&["a", "a"]), &queues(4)).unwrap();
        assert_eq!(mine.len(), 4);
    }

    #[test]
    fn an_unlisted_member_gets_no_allocation() {
        assert_eq!(allocate(Strategy::Average, "x", &members(&["a"]), &queues(4)), None);
    }

    #[test]
    fn a_difference_lists_added_and_removed_queues() {
        let set =
            |ids: &[i32]| ids.iter().map(|id| MessageQueue::new("T", "b", *id)).collect::<BTreeSet<_>>();
        let (added, dropped) = difference(&set(&[0, 1]), &set(&[1, 2]));
        assert_eq!(
            (added, dropped),
            (vec![MessageQueue::new("T", "b", 2)], vec![MessageQueue::new("T", "b", 0)])
        );
    }
}
