//! The caller of a gRPC call, on whose behalf requests enter the pipeline.
//!
//! The call's headers accompany each request, and the pipeline authenticates them once it has admitted the request.

use std::sync::Arc;
use std::time::Duration;

use broker_core::access::authorize::authenticate_call;
use broker_core::node::Node;
use grpc::Metadata;
use grpc::messages::{Code, Status};
use platform::watch;
use protocol::signature::{ACCESS_KEY, Credentials};
use protocol::{Command, ResponseCode};
use remoting::{CallError, Handover, LocalConnection, Reply};

use super::sdk::Sdk;
use super::status;
use crate::frontend::grpc::route::cache::RouteCache;

/// The same limit as for a remoting client.
const CLIENT_ID_BYTES_MAX: usize = 1_024;

/// A client, as identified by the headers of one call.
#[derive(Clone)]
pub struct Caller {
    pub node: Arc<Node>,
    pub routes: Arc<RouteCache>,
    /// The connection that the pipeline sees. It closes with the client's HTTP/2 connection.
    pub connection: Arc<LocalConnection>,
    pub metadata: Arc<Metadata>,
    leaving: watch::Receiver<bool>,
}

impl Caller {
    /// # Errors
    /// Fails unless the headers have a client id.
    pub fn new(
        node: &Arc<Node>,
        routes: &Arc<RouteCache>,
        connection: &Arc<LocalConnection>,
        leaving: watch::Receiver<bool>,
        metadata: Metadata,
    ) -> Result<Self, Status> {
        match metadata.client_id.len() {
            0 => Err(Status::new(Code::ClientIdRequired, "client id cannot be empty")),
            1..=CLIENT_ID_BYTES_MAX => Ok(Self {
                node: Arc::clone(node),
                routes: Arc::clone(routes),
                connection: Arc::clone(connection),
                metadata: Arc::new(metadata),
                leaving,
            }),
            bytes => Err(Status::new(
                Code::BadRequest,
                format!("client id of {bytes} bytes exceeds the limit of {CLIENT_ID_BYTES_MAX} bytes"),
            )),
        }
    }

    pub fn sdk(&self) -> Sdk {
        Sdk::of(&self.metadata)
    }

    /// The same client, on another connection to the pipeline.
    pub fn on(&self, connection: &Arc<LocalConnection>) -> Self {
        Self { connection: Arc::clone(connection), ..self.clone() }
    }

    /// Whether this node has sent GOAWAY to the client. Calls that wait should end.
    pub fn is_leaving(&self) -> bool {
        *self.leaving.borrow()
    }

    /// Waits until [`is_leaving`](Self::is_leaving), or until the connection is gone.
    pub async fn leaving(&self) {
        let _ = self.leaving.clone().wait_for(|is_leaving| *is_leaving).await;
    }

    /// Passes `request` through admission, authorization and forwarding, and returns the reply whatever its code.
    /// The request starts before this returns, and runs to its end even if the future is dropped.
    ///
    /// # Errors
    /// Fails if there is no reply.
    pub fn call(&self, request: Command) -> impl Future<Output = Result<Reply, Status>> + use<> {
        self.start(request, Handover::Now)
    }

    fn start(
        &self,
        mut request: Command,
        handover: Handover,
    ) -> impl Future<Output = Result<Reply, Status>> + use<> {
        request.language = self.metadata.language;
        // The leader checks this user's access to the stored messages that a request names.
        if let Some(signature) = &self.metadata.signature {
            request.ext.insert(ACCESS_KEY, signature.user());
        }
        let reply = self.connection.call(request, self.metadata.clone(), handover);
        async { reply.await.map_err(status::of_local_error) }
    }

    /// Like [`call`](Self::call), for a request whose reply is either a success or an error.
    ///
    /// # Errors
    /// Fails unless the reply is a success.
    pub fn request(&self, request: Command) -> impl Future<Output = Result<Command, Status>> + use<> {
        expect_success(self.call(request))
    }

    /// Like [`request`](Self::request), but starts together with those of the other calls that the connection's task is
    /// polling. No other task may use it.
    pub fn request_with_others(
        &self,
        request: Command,
    ) -> impl Future<Output = Result<Command, Status>> + use<> {
        expect_success(self.start(request, Handover::AtFlush))
    }

    /// Sends `request` to a node of another broker group, as the caller's user. It must have been authorized here.
    ///
    /// # Errors
    /// Fails if there is no response.
    pub async fn call_other_group(&self, addr: &str, mut request: Command) -> Result<Command, CallError> {
        const TIMEOUT: Duration = Duration::from_secs(3);
        if let Ok(user) = authenticate_call(&self.node, &self.metadata) {
            request = Credentials::new(user.name.as_str(), user.password.0.as_str()).sign(request);
        }
        self.node.client.call(addr, request, TIMEOUT).await
    }

    /// Waits until this node is caught up, and checks the permissions of `code`, which is one of the
    /// `CHECK_*_ACCESS` requests. A call needs this before it reveals anything from the tables.
    ///
    /// # Errors
    /// Fails if the node is behind or the caller is denied.
    pub async fn authorize(&self, code: i32, topic: &str, group: Option<&str>) -> Result<(), Status> {
        let mut request = Command::request(code).with("topic", topic);
        if let Some(group) = group {
            request = request.with("consumerGroup", group);
        }
        self.request(request).await.map(drop)
    }

    /// The name of the user that has signed the call, if the signature is valid.
    pub fn user(&self) -> Option<String> {
        authenticate_call(&self.node, &self.metadata).ok().map(|user| user.name.clone())
    }
}

async fn expect_success(reply: impl Future<Output = Result<Reply, Status>>) -> Result<Command, Status> {
    let response = reply.await?.head;
    if response.code == ResponseCode::SUCCESS { Ok(response) } else { Err(status::of_response(&response)) }
}
