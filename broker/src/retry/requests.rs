//! The handler for `CONSUMER_SEND_MSG_BACK`.

use std::sync::Arc;

use protocol::command::send::SendBackRequest;

use crate::node::Node;
use crate::request::{HandlerResult, Request, success};
use crate::retry::send_back::store_retry;

/// Schedules a message for redelivery.
pub async fn send_back(node: Arc<Node>, request: Arc<Request>) -> HandlerResult {
    store_retry(&node, &request, &SendBackRequest::read(&request)?).await?;
    Ok(success(&request).into())
}
