//! The frontend for RocketMQ clients. It tracks connections and dispatches each request through the handler
//! table.

use std::sync::Arc;

use protocol::{Command, ResponseCode};
use remoting::{Connection, Handler, Responder};
use tracing::debug;

use crate::access;
use crate::clients;
use crate::housekeeping::pause_detector;
use crate::node::Node;
use crate::reply;
use crate::request::execute::execute;
use crate::request::{HandlerTable, Origin, Rejection, Request, ResponseSink, error_response};
use crate::send::submit;
use crate::send::unsequenced;
use crate::send::{PendingSend, is_send};

/// Size limit for a bundle of sends. It leaves room in the log entry for other connections.
pub(super) const BUNDLE_BYTES_MAX: usize = 128 << 10;
/// Maximum number of sends in a bundle.
pub(super) const BUNDLE_SENDS_MAX: usize = 1_024;

/// Dispatches the requests of a remoting server.
pub struct RemotingService {
    pub node: Arc<Node>,
    pub table: HandlerTable,
}

impl RemotingService {
    /// Closes `connection` if its requests are stale, because it is already closing or the process has just
    /// resumed from a long pause. Returns whether it did.
    pub fn close_if_stale(&self, connection: &Connection) -> bool {
        // The order matters: the pause is cleared only after the connections have been closed.
        let is_stale =
            pause_detector::was_paused(&self.node, self.node.monotonic()) || connection.is_closed();
        if is_stale {
            connection.close();
        }
        is_stale
    }

    /// Whether the client may have this done, for what is answered without going through the table.
    ///
    /// # Errors
    /// If not.
    pub fn permit(&self, connection: &Arc<Connection>, command: &Command) -> Result<(), Rejection> {
        let Some(spec) = (self.table)(command.code) else { return Ok(()) };
        let origin = Origin::Client(Arc::clone(connection));
        let request = Request::new(command.clone(), origin, self.node.monotonic());
        access::permit(&self.node, spec.permissions, &request).map(drop)
    }
}

impl Handler for RemotingService {
    fn on_request(&self, connection: &Arc<Connection>, request: Command, responder: Responder) {
        self.on_requests(connection, vec![(request, responder)]);
    }

    fn on_requests(&self, connection: &Arc<Connection>, requests: Vec<(Command, Responder)>) {
        let node = &self.node;
        if self.close_if_stale(connection) {
            return;
        }
        let (received_at, has_numbers) = (node.monotonic(), node.group.supports_sequences());
        let mut sends =
            Bundle { node, sends: Vec::new(), bytes: 0, access: access::SendAuthCache::default() };
        for (command, responder) in requests {
            let timer = node.rpc_times.start(command.code, command.is_oneway());
            let sink = ResponseSink::to_client(responder, timer);
            let request = Request::new(command, Origin::Client(Arc::clone(connection)), received_at);
            if !is_send(request.code) {
                // The request may depend on the sends before it.
                sends.flush();
                dispatch(node, self.table, request, sink);
                continue;
            }
            if let Err(rejection) = sends.access.permit(node, unsequenced::SPEC.permissions, &request) {
                sink.send(error_response(&request, rejection.code, rejection.remark));
                continue;
            }
            reply::register_requester(node, connection.id(), &request);
            if has_numbers {
                sends.add(request, sink);
            } else {
                submit::accept_one(node, request, sink);
            }
        }
        sends.flush();
    }

    fn on_open(&self, connection: &Arc<Connection>) {
        self.node.lock_connections().insert(connection.id(), Arc::clone(connection));
    }

    fn on_close(&self, connection: &Arc<Connection>) {
        self.node.lock_connections().remove(&connection.id());
        clients::heartbeat::on_disconnect(&self.node, connection);
    }
}

/// Consecutive sends of one read, which go into one entry of the log.
struct Bundle<'a> {
    node: &'a Arc<Node>,
    sends: Vec<PendingSend>,
    bytes: usize,
    access: access::SendAuthCache,
}

impl Bundle<'_> {
    fn add(&mut self, request: Request, sink: ResponseSink) {
        let Some(send) = PendingSend::decode(request, sink) else { return };
        if self.bytes + send.payload.estimated_bytes() > BUNDLE_BYTES_MAX
            || self.sends.len() >= BUNDLE_SENDS_MAX
        {
            self.flush();
        }
        self.bytes += send.payload.estimated_bytes();
        self.sends.push(send);
    }

    fn flush(&mut self) {
        self.bytes = 0;
        submit::accept(self.node, std::mem::take(&mut self.sends));
    }
}

/// Authorizes and executes one request. Returns whether it was authorized.
pub fn dispatch(node: &Arc<Node>, table: HandlerTable, request: Request, sink: ResponseSink) -> bool {
    let Some(spec) = table(request.code) else {
        debug!(code = request.code, client = %request.origin.client(), "request code not supported");
        let remark = format!(" request type {} not supported", request.code);
        sink.send(error_response(&request, ResponseCode::REQUEST_CODE_NOT_SUPPORTED, remark));
        return false;
    };
    match access::permit(node, spec.permissions, &request) {
        Ok(guard) => {
            access::log_change(node, spec.permissions, &request);
            if let Some(connection) = request.origin.connection() {
                clients::heartbeat::record_activity(node, connection, &request);
            }
            execute(node, spec, request, sink.with_guard(guard));
            true
        }
        Err(rejection) => {
            sink.send(error_response(&request, rejection.code, rejection.remark));
            false
        }
    }
}
