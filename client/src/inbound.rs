//! What brokers ask of a client: told to whoever it concerns.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use protocol::{Command, ResponseCode};
use remoting::{Connection, Handler, Responder};
use tokio::sync::Notify;

/// A consumer that brokers talk to.
pub(crate) trait RequestReceiver: Send + Sync + 'static {
    /// Whether requests with this code are its concern.
    fn accepts(&self, code: i32) -> bool;

    /// Takes a request that it wants. Must not block.
    fn handle(self: Arc<Self>, request: Command, responder: Responder);
}

/// The handler of one client's connections.
#[derive(Default)]
pub(crate) struct InboundRouter {
    receivers: Mutex<Vec<Weak<dyn RequestReceiver>>>,
    /// Told when a connection has come up: the broker behind it may not know this client.
    pub(crate) opened: Notify,
}

impl InboundRouter {
    pub(crate) fn new() -> Arc<Self> {
        Arc::default()
    }

    /// From now on the requests that it wants go to `receiver`.
    pub(crate) fn register(&self, receiver: Weak<dyn RequestReceiver>) {
        self.receivers.lock().unwrap_or_else(PoisonError::into_inner).push(receiver);
    }

    fn receiver_for(&self, code: i32) -> Option<Arc<dyn RequestReceiver>> {
        let receivers = self.receivers.lock().unwrap_or_else(PoisonError::into_inner);
        receivers.iter().filter_map(Weak::upgrade).find(|receiver| receiver.accepts(code))
    }
}

impl Handler for InboundRouter {
    fn on_request(&self, _connection: &Arc<Connection>, request: Command, responder: Responder) {
        if let Some(receiver) = self.receiver_for(request.code) {
            return receiver.handle(request, responder);
        }
        tracing::debug!(code = request.code, "a broker asked what this client does not do");
        let remark = format!("request type {} not supported", request.code);
        let code = ResponseCode::REQUEST_CODE_NOT_SUPPORTED;
        responder.send(Command::response_to(&request, code).with_remark(remark));
    }

    fn on_open(&self, _connection: &Arc<Connection>) {
        self.opened.notify_one();
    }
}
