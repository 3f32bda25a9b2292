//! A half message as it comes: whether it is one, whether it is taken, and what is noted in it.

use protocol::ResponseCode as code;
use protocol::message::properties;
use store::codec::MESSAGING_SINCE;

use crate::delay;
use crate::node::Node;
use crate::request::Rejection;

/// Open half messages that the group takes: each has a row in the replicated tables, which are held in memory.
const OPEN_MAX: usize = 1_000_000;
/// What the entry that commits a half message has beside the message, and the message beside what it has now, but for its topic.
const FINAL_BYTES: usize = 512;

/// What a half message is besides its body.
pub struct HalfMessage<'a> {
    /// Its properties, as sent and completed.
    pub properties: &'a mut String,
    /// Where it goes if it is committed.
    pub topic: &'a str,
    /// And its queue there.
    pub queue_id: i32,
    /// Who sends it.
    pub producer_group: &'a str,
    /// Its unique key.
    pub unique_key: &'a str,
}

/// Whether a message with these properties is a half message. What a consumer sends again later is none: it was committed.
pub fn is_half(sent: &str, reconsume_times: i32) -> bool {
    let is_prepared = properties::get(sent, properties::TRANSACTION_PREPARED)
        .is_some_and(|value| value.eq_ignore_ascii_case("true"));
    is_prepared && !(reconsume_times > 0 && delay::level(sent) > 0)
}

/// Whether a message that is sent is a half message, which this group would take.
///
/// # Errors
/// If it is one, and the group does not take it.
pub fn check_half(node: &Node, sent: &str, reconsume_times: i32) -> Result<bool, Rejection> {
    if !is_half(sent, reconsume_times) {
        return Ok(false);
    }
    if node.live().messages.reject_transactions {
        let host = &node.config.network.advertised_host;
        let remark = format!("the broker[{host}] sending transaction message is forbidden");
        return Err(Rejection::new(code::NO_PERMISSION, remark));
    }
    let level = node.group.views.borrow().group_feature_level;
    if level < MESSAGING_SINCE {
        let remark = format!(
            "transaction messages need feature level {MESSAGING_SINCE}, the group has {level}: some of its nodes run an older build"
        );
        return Err(Rejection::new(code::SERVICE_NOT_AVAILABLE, remark));
    }
    let open = node.group.tables().half_messages().count();
    if open >= OPEN_MAX {
        let remark = format!("{open} half messages wait for a commit or a rollback, the limit is {OPEN_MAX}");
        return Err(Rejection::new(code::SYSTEM_BUSY, remark));
    }
    Ok(true)
}

impl HalfMessage<'_> {
    /// Notes in the properties what it takes to commit the message later.
    pub fn stamp(self) {
        let queue_id = self.queue_id.to_string();
        if properties::get(self.properties, properties::PRODUCER_GROUP).is_none() {
            properties::append(self.properties, properties::PRODUCER_GROUP, self.producer_group);
        }
        for (name, value) in [
            (properties::TRANSACTION_ID, self.unique_key),
            (properties::REAL_TOPIC, self.topic),
            (properties::REAL_QUEUE_ID, &queue_id),
        ] {
            properties::set(self.properties, name, value);
        }
        // Counted by the broker, whatever was sent.
        if properties::get(self.properties, properties::TRANSACTION_CHECK_TIMES).is_some() {
            properties::remove(self.properties, properties::TRANSACTION_CHECK_TIMES);
        }
    }
}

/// Whether a half message of so many bytes can be committed: the entry for that has a little more.
///
/// # Errors
/// With both numbers.
pub fn check_final_size(node: &Node, unit_bytes: usize, topic: &str) -> Result<(), Rejection> {
    let (bytes, limit) = (unit_bytes + topic.len() + FINAL_BYTES, node.group.raft.entry_bytes_max());
    if bytes > limit {
        let remark = format!("committed the message has up to {bytes} bytes, the limit is {limit} bytes");
        return Err(Rejection::new(code::MESSAGE_ILLEGAL, remark));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_messages_are_recognized_but_their_retries_are_not() {
        for (sent, times, expected) in [
            ("TRAN_MSG\u{1}true\u{2}", 0, true),
            ("TRAN_MSG\u{1}TRUE\u{2}DELAY\u{1}3\u{2}", 0, true),
            ("TRAN_MSG\u{1}true\u{2}", 1, true),
            ("TRAN_MSG\u{1}true\u{2}DELAY\u{1}3\u{2}", 1, false),
            ("TRAN_MSG\u{1}false\u{2}", 0, false),
            ("DELAY\u{1}3\u{2}", 0, false),
        ] {
            assert_eq!(is_half(sent, times), expected, "{sent:?} {times}");
        }
    }

    #[test]
    fn stamping_records_what_a_commit_needs() {
        let mut properties =
            String::from("TRAN_MSG\u{1}true\u{2}TRANSACTION_CHECK_TIMES\u{1}14\u{2}REAL_TOPIC\u{1}X\u{2}");
        let half = HalfMessage {
            properties: &mut properties,
            topic: "T",
            queue_id: 3,
            producer_group: "PG",
            unique_key: "K",
        };
        half.stamp();
        let get = |name| properties::get(&properties, name);
        assert_eq!((get("REAL_TOPIC"), get("REAL_QID"), get("PGROUP")), (Some("T"), Some("3"), Some("PG")));
        assert_eq!((get("__transactionId__"), get("TRANSACTION_CHECK_TIMES")), (Some("K"), None));
    }
}
