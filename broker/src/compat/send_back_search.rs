//! Resolves a send-back after a failover by searching the log for its retry copy, as `send_search.rs` does
//! for sends.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use protocol::command::send::SendBackRequest;
use protocol::message::{self, MessageView, properties};
use protocol::names;
use remoting::Reply;

use crate::compat::send_search;
use crate::lookup;
use crate::node::Node;
use crate::request::execute::wait_for_later_term;
use crate::request::{Attempt, Request, Resolution, success};
use crate::retry::send_back;

/// The fields that identify the retry copy of a message.
struct RetryIdentity {
    group: String,
    /// The message's id at its first delivery.
    origin_id: String,
    reconsume_times: i32,
}

/// Determines whether a send-back was applied.
pub fn resolve(node: Arc<Node>, request: Arc<Request>, attempt: Attempt) -> BoxFuture<'static, Resolution> {
    Box::pin(async move {
        let Ok(header) = SendBackRequest::read(&request) else {
            return Resolution::Unknown("the request header is malformed".to_owned());
        };
        let remaining = attempt.deadline.saturating_sub(node.monotonic());
        let Ok(next_term_index) =
            tokio::time::timeout(remaining, wait_for_later_term(&node.group, attempt.term)).await
        else {
            return Resolution::Unknown("no new leader was elected in time".to_owned());
        };
        let (reader, range) = (Arc::clone(&node), attempt.applied_index + 1..next_term_index);
        let searched = node.lookups.run(move || {
            let Some(identity) = RetryIdentity::of(&reader, &header) else { return Ok(None) };
            send_search::search(&reader.group.log, range, &|unit| identity.matches(unit), 1)
        });
        match searched.await {
            None => Resolution::Unknown("too many reads are waiting for the disk".to_owned()),
            Some(Err(error)) => Resolution::Unknown(error.to_string()),
            Some(Ok(None)) => Resolution::NotApplied,
            Some(Ok(Some(_))) => Resolution::Applied(Reply::from(success(&request))),
        }
    })
}

impl RetryIdentity {
    /// Returns `None` if the original message does not exist. The next leader reports that to the client.
    fn of(node: &Node, header: &SendBackRequest) -> Option<Self> {
        let record = lookup::unit_at(node, header.offset)?;
        let view = message::parse(&record).ok()?;
        Some(Self {
            group: header.group.clone(),
            origin_id: send_back::origin_message_id(&view),
            reconsume_times: view.reconsume_times.saturating_add(1),
        })
    }

    fn matches(&self, unit: &MessageView<'_>) -> bool {
        let real = unit.property(properties::REAL_TOPIC).filter(|_| unit.topic == names::SCHEDULE_TOPIC);
        let topic = real.unwrap_or(unit.topic);
        let group = names::group_of_retry_topic(topic).or_else(|| names::group_of_dlq_topic(topic));
        group == Some(&self.group)
            && unit.reconsume_times == self.reconsume_times
            && unit.property(properties::ORIGIN_MESSAGE_ID) == Some(&self.origin_id)
    }
}
