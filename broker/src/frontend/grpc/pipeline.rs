//! The gRPC frontend's entry to the request pipeline.

use std::sync::Arc;

use broker_core::access;
use broker_core::node::GrpcClient;
use broker_core::request::{Request, ResponseSink};
use grpc::Link;
use protocol::Command;
use remoting::{Connection, Handler, LocalConnection, Responder, ServerConfig};

use crate::frontend::admission::Admission;
use crate::frontend::dispatch::{Executor, dispatch};
use crate::frontend::remoting::RemotingService;
use crate::router::execute::Waiting;
use crate::router::{HandlerSpec, Router, execute};

/// Limit on the requests in flight for one HTTP/2 connection, including those of canceled calls.
const REQUESTS_MAX: usize = 16_384;
/// Check-backs and admin requests wait while this much is queued for a client that does not read its stream.
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// Opens in-process connections, which are admitted, authorized and forwarded like those on the client port.
pub struct Pipeline {
    handler: Arc<dyn Handler>,
    config: ServerConfig,
}

impl Pipeline {
    pub fn new(router: &Arc<Router>, config: &ServerConfig) -> Self {
        let service = TranslatedRequests(RemotingService::new(router));
        let config = ServerConfig {
            in_flight_requests_max: REQUESTS_MAX,
            outbound_bytes_max: QUEUED_BYTES_MAX,
            ..config.clone()
        };
        Self { handler: Arc::new(Admission::new(router, service)), config }
    }

    /// Opens the connection for the calls on `link`.
    pub fn open(&self, link: &Link) -> Arc<LocalConnection> {
        let local = LocalConnection::open(link.peer(), link.local(), Arc::clone(&self.handler), &self.config);
        let link = link.clone();
        Arc::new(local.on_eviction(move || link.evict()))
    }

    /// Opens the connection under which one client on `link` is registered.
    pub fn open_member(&self, link: &Link) -> Arc<LocalConnection> {
        let member = self.open(link);
        member.connection().attach(GrpcClient);
        member
    }
}

struct TranslatedRequests(RemotingService);

impl Handler for TranslatedRequests {
    fn on_request(&self, connection: &Arc<Connection>, request: Command, responder: Responder) {
        self.on_requests(connection, vec![(request, responder)]);
    }

    fn on_requests(&self, connection: &Arc<Connection>, requests: Vec<(Command, Responder)>) {
        if !self.0.close_if_stale(connection) {
            dispatch(&self.0.router, connection, requests, self);
        }
    }

    fn on_open(&self, connection: &Arc<Connection>) {
        self.0.on_open(connection);
    }

    fn on_close(&self, connection: &Arc<Connection>) {
        self.0.on_close(connection);
    }
}

impl Executor for TranslatedRequests {
    /// A pop does not make its connection a member of the group, because clients register on their own.
    fn execute(
        &self,
        router: &Arc<Router>,
        spec: HandlerSpec,
        request: Request,
        sink: ResponseSink,
    ) -> Option<Waiting> {
        access::log_change(&router.node, spec.permissions, &request);
        execute::start(router, spec, request, sink)
    }
}
