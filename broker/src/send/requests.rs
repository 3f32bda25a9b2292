//! The request with which a consumer gives a message back: code 36.

use std::sync::Arc;

use protocol::command::send::SendBackRequest;

use crate::node::Node;
use crate::request::{Answered, Request, done};
use crate::send::back;

/// Takes one message back.
pub async fn send_back(node: Arc<Node>, request: Arc<Request>) -> Answered {
    back::take_back(&node, &request, &SendBackRequest::read(&request)?).await?;
    Ok(done(&request).into())
}
