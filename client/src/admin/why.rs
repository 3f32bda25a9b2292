//! Asking what happened to a message. Requires Trireme.

use protocol::RequestCode;
use protocol::command::why::{WhyRequest, WhyResponse};

use super::Admin;
use crate::error::ClientError;
use crate::transport::invalid_response;

impl Admin {
    /// Finds a message in one broker group, and reports its state in each consumer group. Any node of the
    /// group can be asked. [`why`](crate::why) puts the answers into words.
    ///
    /// # Errors
    /// Fails with code 3 if the node or its leader does not support the request, and with code 29 if
    /// [`WhyRequest::subject`] fails. A message that is not found is not an error.
    pub async fn why_at(&self, addr: &str, request: &WhyRequest) -> Result<WhyResponse, ClientError> {
        let code = RequestCode::EXPLAIN_MESSAGE;
        let response = self.call_with(addr, code, request).await?;
        serde_json::from_slice(&response.body).map_err(|error| invalid_response(addr, code, "body", error))
    }
}
