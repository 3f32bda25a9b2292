//! Send responses.

use protocol::command::send as send_header;
use protocol::{Command, ExtFields, ResponseCode as code, message};

use crate::node::Node;
use crate::send::SendAck;

/// Initial capacity for the response's header fields, excluding the message ids. This is usually enough.
const FIELDS_BYTES: usize = 224;

/// Builds the response to a send that has been stored.
pub fn ack_response(node: &Node, request: &Command, ack: &SendAck) -> Command {
    with_region(node, encode_ack(request, ack))
}

fn encode_ack(request: &Command, ack: &SendAck) -> Command {
    let offsets = &ack.receipt.reply.units;
    let mut message_ids = String::with_capacity(offsets.len() * 33);
    for (n, (_, commitlog_offset)) in offsets.iter().enumerate() {
        if n > 0 {
            message_ids.push(',');
        }
        message::id::push_offset_message_id(&mut message_ids, ack.store_host, *commitlog_offset as i64);
    }
    let queue_offset = offsets.first().map_or(0, |(queue_offset, _)| *queue_offset);
    let mut reply = Command::response_to(request, code::SUCCESS);
    let mut ext = ExtFields::with_capacity(FIELDS_BYTES + message_ids.len());
    ext.insert("msgId", message_ids);
    ext.insert_number("queueId", ack.queue_id);
    ext.insert_number("queueOffset", queue_offset);
    ext.insert_number("term", ack.receipt.term);
    ext.insert_number("index", ack.receipt.log_index);
    if let Some(unique_key) = &ack.unique_key {
        ext.insert("transactionId", unique_key);
    }
    if let Some(recall_handle) = &ack.recall_handle {
        ext.insert(send_header::RECALL_HANDLE, recall_handle);
    }
    reply.ext = ext;
    reply
}

/// Adds the region and the trace switch, which every send response carries.
pub fn with_region(node: &Node, mut reply: Command) -> Command {
    reply.ext.insert(send_header::MSG_REGION, &node.config.identity.region);
    reply.ext.insert(send_header::TRACE_ON, if node.live().messages.trace_on { "true" } else { "false" });
    reply
}
