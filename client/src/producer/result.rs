//! The result of a send.

use protocol::command::send::{RECALL_HANDLE, SendResponse};
use protocol::{Command, ResponseCode};

use crate::error::ClientError;
use crate::queue::MessageQueue;
use crate::transport::invalid_response;

/// The durability of a message that the broker accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendStatus {
    /// Stored with the broker's configured durability.
    Ok,
    /// Stored, but the flush timed out.
    FlushDiskTimeout,
    /// Stored, but replication timed out. Raft groups never return this.
    FlushSlaveTimeout,
    /// Stored, but no replica was available. Raft groups never return this.
    SlaveNotAvailable,
}

/// Where a message was stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendResult {
    /// With any status other than [`SendStatus::Ok`], the message may still be lost.
    pub status: SendStatus,
    /// The client-assigned unique key. For a batch, the keys of all messages, separated by commas.
    pub msg_id: String,
    /// The broker-assigned id, which encodes its address and the commitlog offset. For a batch, the ids of
    /// all messages, separated by commas.
    pub offset_msg_id: String,
    /// The queue that stores the message.
    pub queue: MessageQueue,
    /// The queue offset. For a batch, that of the first message; the rest follow consecutively.
    pub queue_offset: i64,
    /// The transaction id, if any.
    pub transaction_id: Option<String>,
    /// For a delayed message, the handle to [recall](crate::Producer::recall) it with.
    pub recall_handle: Option<String>,
    /// The Raft term in which it was committed, if the broker reports it.
    pub term: Option<u64>,
    /// The Raft log index of its entry, if the broker reports it.
    pub log_index: Option<u64>,
    /// The node that responded.
    pub node: String,
    /// The number of attempts made.
    pub attempts: u32,
}

impl SendResult {
    /// The commitlog offset of the message, or of the first message of a batch.
    pub fn commitlog_offset(&self) -> Option<u64> {
        let first = self.offset_msg_id.split(',').next()?;
        protocol::message::id::parse_offset_message_id(first)
            .ok()
            .and_then(|(_, offset)| u64::try_from(offset).ok())
    }
}

/// Maps a response code to a status, or to `None` if the message was rejected.
fn status_of(code: i32) -> Option<SendStatus> {
    match code {
        ResponseCode::SUCCESS => Some(SendStatus::Ok),
        ResponseCode::FLUSH_DISK_TIMEOUT => Some(SendStatus::FlushDiskTimeout),
        ResponseCode::FLUSH_SLAVE_TIMEOUT => Some(SendStatus::FlushSlaveTimeout),
        ResponseCode::SLAVE_NOT_AVAILABLE => Some(SendStatus::SlaveNotAvailable),
        _ => None,
    }
}

/// Parses the response to a send.
pub(super) fn parse_response(
    response: &Command,
    request: i32,
    node: &str,
    queue: &MessageQueue,
    msg_id: &str,
    attempts: u32,
) -> Result<SendResult, ClientError> {
    let Some(status) = status_of(response.code) else {
        return Err(crate::transport::rejection_error(node, request, response));
    };
    let header =
        SendResponse::read(response).map_err(|error| invalid_response(node, request, "header", error))?;
    let number = |name: &str| response.ext.get(name).and_then(|text| text.parse().ok());
    Ok(SendResult {
        status,
        msg_id: msg_id.to_owned(),
        offset_msg_id: header.msg_id,
        queue: MessageQueue { queue_id: header.queue_id, ..queue.clone() },
        queue_offset: header.queue_offset,
        transaction_id: header.transaction_id,
        recall_handle: response.ext.get(RECALL_HANDLE).map(str::to_owned),
        term: number("term"),
        log_index: number("index"),
        node: node.to_owned(),
        attempts,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_gives_the_position_of_the_message() {
        let response = Command::request(0)
            .with("msgId", "0A00000100002A9F0000000000000030")
            .with("queueId", 3)
            .with("queueOffset", 12)
            .with("term", 4);
        let queue = MessageQueue::new("T", "a", -1);
        let result = parse_response(&response, 310, "a:1", &queue, "key", 2).unwrap();
        assert_eq!(
            (result.queue.queue_id, result.queue_offset, result.commitlog_offset()),
            (3, 12, Some(48))
        );
        assert_eq!((result.term, result.log_index, result.attempts), (Some(4), None, 2));
    }

    #[test]
    fn a_success_without_its_fields_is_an_unknown_outcome() {
        let queue = MessageQueue::new("T", "a", 0);
        let error = parse_response(&Command::request(0), 310, "a:1", &queue, "key", 1).unwrap_err();
        assert_eq!(error.outcome(), crate::Outcome::Unknown);
    }
}
