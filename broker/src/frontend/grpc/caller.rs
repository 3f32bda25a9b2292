//! The caller of a gRPC call, on whose behalf requests enter the pipeline.
//!
//! A gRPC signature covers only a date, while the pipeline expects one over the request. If the first is valid,
//! the request is signed with the same user's password. Otherwise it names the user but has no signature. The
//! pipeline then makes every decision, and writes every report, as it does for a remoting client.

use std::sync::Arc;

use grpc::Metadata;
use grpc::messages::{Code, Status};
use platform::watch;
use protocol::signature::{ACCESS_KEY, Credentials};
use protocol::{Command, ResponseCode};
use remoting::{LocalConnection, Reply};

use super::sdk::Sdk;
use super::status;
use crate::access::authorize::enabled_user;
use crate::access::report::CLIENT_ID_FIELD;
use crate::config::AccessMode;
use crate::node::Node;

/// The same limit as for a remoting client.
const CLIENT_ID_BYTES_MAX: usize = 1_024;

/// A client, as identified by the headers of one call.
#[derive(Clone)]
pub struct Caller {
    pub node: Arc<Node>,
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
        connection: &Arc<LocalConnection>,
        leaving: watch::Receiver<bool>,
        metadata: Metadata,
    ) -> Result<Self, Status> {
        match metadata.client_id.len() {
            0 => Err(Status::new(Code::ClientIdRequired, "client id cannot be empty")),
            1..=CLIENT_ID_BYTES_MAX => Ok(Self {
                node: Arc::clone(node),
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
        let reply = self.connection.call(self.sign(Command { language: self.metadata.language, ..request }));
        async { reply.await.map_err(status::of_local_error) }
    }

    /// Like [`call`](Self::call), for a request whose reply is either a success or an error.
    ///
    /// # Errors
    /// Fails unless the reply is a success.
    pub fn request(&self, request: Command) -> impl Future<Output = Result<Command, Status>> + use<> {
        let reply = self.call(request);
        async {
            let response = reply.await?.head;
            if response.code == ResponseCode::SUCCESS {
                Ok(response)
            } else {
                Err(status::of_response(&response))
            }
        }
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

    fn sign(&self, mut request: Command) -> Command {
        if self.node.live().access.mode != AccessMode::Off {
            request.ext.insert(CLIENT_ID_FIELD, &self.metadata.client_id);
        }
        let Some(signature) = &self.metadata.signature else { return request };
        match enabled_user(&self.node, signature.user()) {
            Ok(user) if signature.is_made_with(&user.password.0) => {
                Credentials::new(&user.name, &user.password.0).sign(request)
            }
            _ => request.with(ACCESS_KEY, signature.user()),
        }
    }
}
