//! Validates the light queues that a send names.

use std::collections::HashSet;

use protocol::message::properties::{self, INNER_MULTI_DISPATCH, INNER_MULTI_QUEUE_OFFSET};
use protocol::{ResponseCode as code, names};
use store::codec::LEVEL_ADVICE;
use store::light::{NameHash, format_offsets};

use crate::access::authorize::printable;
use crate::node::Node;
use crate::request::Rejection;
use crate::state::light_queues::{LIGHT_QUEUES_SINCE, NAMES_PER_BATCH_MAX, can_be_parent};

/// RocketMQ's response code `LMQ_QUOTA_EXCEEDED`.
pub const QUOTA_EXCEEDED: i32 = 2017;
const NAME_BYTES_MAX: usize = 512;
const NAMES_PER_MESSAGE_MAX: usize = 256;

/// The light queues in one proposal.
#[derive(Default)]
pub struct Admission {
    /// Whether any message needs [`super::assign::propose`].
    pub has_names: bool,
    /// The number of names in the current send.
    pub names_in_send: usize,
    new_names: HashSet<NameHash>,
}

impl Admission {
    /// Checks a message for `topic`, and makes room for its offsets in the properties `stored`.
    ///
    /// # Errors
    /// If it would not reach all of its light queues.
    pub fn admit(&mut self, node: &Node, topic: &str, stored: &mut String) -> Result<(), Rejection> {
        if !can_be_parent(topic) && !names::is_system_topic(topic) {
            return Ok(()); // a retry or a dead letter, whose original is in the queues
        }
        properties::remove(stored, INNER_MULTI_QUEUE_OFFSET);
        let list =
            properties::get(stored, INNER_MULTI_DISPATCH).filter(|_| node.config.messages.light_queues);
        let Some(list) = list else { return Ok(()) };
        let mut seen = HashSet::new();
        let names: Vec<_> = list.split(',').filter(|name| !name.is_empty() && seen.insert(*name)).collect();
        self.names_in_send += names.len();
        self.check(node, topic, &names)?;
        let (list, offsets) = (names.join(","), format_offsets(&vec![0; names.len()]));
        properties::set(stored, INNER_MULTI_DISPATCH, &list);
        properties::append(stored, INNER_MULTI_QUEUE_OFFSET, &offsets);
        self.has_names = true;
        Ok(())
    }

    fn check(&mut self, node: &Node, topic: &str, names: &[&str]) -> Result<(), Rejection> {
        let illegal = |remark: String| Err(Rejection::new(code::MESSAGE_ILLEGAL, remark));
        if node.group.views.borrow().group_feature_level < LIGHT_QUEUES_SINCE {
            let remark = format!("light queues require feature level {LIGHT_QUEUES_SINCE}; {LEVEL_ADVICE}");
            return Err(Rejection::new(code::SERVICE_NOT_AVAILABLE, remark));
        }
        if !can_be_parent(topic) {
            return illegal(format!("the system topic {topic} cannot have light queues"));
        }
        for (what, count, limit) in [
            ("message", names.len(), NAMES_PER_MESSAGE_MAX),
            ("batch", self.names_in_send, NAMES_PER_BATCH_MAX),
        ] {
            if count > limit {
                return illegal(format!(
                    "the {what} names {count} light queues, which exceeds the limit of {limit}"
                ));
            }
        }
        for name in names {
            if let Some(problem) = problem_with(node, name) {
                return illegal(format!(
                    "the light queue {:?} in {INNER_MULTI_DISPATCH} {problem}",
                    printable(name)
                ));
            }
        }
        self.reserve(node, names)
    }

    fn reserve(&mut self, node: &Node, names: &[&str]) -> Result<(), Rejection> {
        let (limit, mut assigned) =
            (node.live().messages.light_queues_max, node.services.light_offsets.lock());
        let tables = node.group.tables();
        let table = tables.light_queues();
        let is_known = |name: &NameHash| table.contains(*name) || assigned.ends.contains_key(name);
        let hashes = names.iter().map(|name| NameHash::of(name));
        let new: Vec<_> = hashes.filter(|name| !is_known(name) && !self.new_names.contains(name)).collect();
        let mut count = table.count() + self.new_names.len() + new.len();
        if !new.is_empty() && (count..count + assigned.ends.len()).contains(&limit) {
            assigned.prune(table);
            count += assigned.ends.keys().filter(|name| !table.contains(**name)).count();
        }
        if !new.is_empty() && count > limit {
            let remark = format!(
                "{count} light queues would exceed maxLmqConsumeQueueNum={limit}; the existing ones still work"
            );
            return Err(Rejection::new(QUOTA_EXCEEDED, remark));
        }
        self.new_names.extend(new);
        Ok(())
    }
}

fn problem_with(node: &Node, name: &str) -> Option<String> {
    Some(match name.strip_prefix(names::LMQ_PREFIX) {
        None => format!("does not start with {}", names::LMQ_PREFIX),
        Some(rest) if rest.starts_with('$') => "has the prefix of a lite topic".to_owned(),
        _ if name.len() > NAME_BYTES_MAX => format!("exceeds the limit of {NAME_BYTES_MAX} bytes"),
        _ if name.contains(char::is_control) => "contains a control character".to_owned(),
        _ if !node.group.tables().is_light_queue(name) => "has the name of a topic".to_owned(),
        _ => return None,
    })
}
