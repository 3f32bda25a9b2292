//! Routing of requests that brokers send to a client.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use protocol::{Command, ResponseCode};
use remoting::{Connection, Handler, Responder};
use tokio::sync::Notify;

/// A part of the client that handles some requests from brokers.
pub(crate) trait RequestReceiver: Send + Sync + 'static {
    /// Whether it handles this request code.
    fn accepts(&self, code: i32) -> bool;

    /// Handles a request. Must not block.
    fn handle(self: Arc<Self>, request: Command, responder: Responder);
}

/// Routes the requests on a client's connections to their receivers.
#[derive(Default)]
pub(crate) struct InboundRouter {
    receivers: Mutex<Vec<Weak<dyn RequestReceiver>>>,
    /// Notified when a connection opens, since that broker may not know this client yet.
    pub(crate) opened: Notify,
}

impl InboundRouter {
    pub(crate) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Registers a receiver.
    pub(crate) fn register(&self, receiver: Weak<dyn RequestReceiver>) {
        self.receivers.lock().push(receiver);
    }

    fn receiver_for(&self, code: i32) -> Option<Arc<dyn RequestReceiver>> {
        let receivers = self.receivers.lock();
        receivers.iter().filter_map(Weak::upgrade).find(|receiver| receiver.accepts(code))
    }
}

impl Handler for InboundRouter {
    fn on_request(&self, _connection: &Arc<Connection>, request: Command, responder: Responder) {
        if let Some(receiver) = self.receiver_for(request.code) {
            return receiver.handle(request, responder);
        }
        tracing::debug!(code = request.code, "unsupported request from a broker");
        let remark = format!("request type {} not supported", request.code);
        let code = ResponseCode::REQUEST_CODE_NOT_SUPPORTED;
        responder.send(Command::response_to(&request, code).with_remark(remark));
    }

    fn on_open(&self, _connection: &Arc<Connection>) {
        self.opened.notify_one();
    }
}
