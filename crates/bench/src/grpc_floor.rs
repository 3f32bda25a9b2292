//! The baseline for gRPC: the broker's HTTP/2 server, with nothing behind it but a queue in memory.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;

use futures_util::future;
use futures_util::stream::{self, BoxStream};
use grpc::messages::{
    self as api, AckMessageEntry, AckMessageResultEntry, Code, Message, SendResultEntry, Status, Timestamp,
};
use grpc::{Delivery, Link, Messaging, Metadata, Outcome, Service, TelemetryStream};
use parking_lot::Mutex;
use platform::{Platform, StopSignals};
use remoting::SharedLimits;
use tokio::sync::Notify;

/// Later messages are dropped, so that a load without consumers needs no more memory.
const MESSAGES_MAX: usize = 4_096;
/// As long as a real one.
const RECEIPT_HANDLE: &str = "100000 1800000000000 60000 0 0 broker-a 0 100000";

/// Serves on `addr` until a signal arrives.
pub(crate) async fn serve(addr: SocketAddr) -> anyhow::Result<ExitCode> {
    let (listener, mut signals) = (Platform::os().net.listen(addr).await?, StopSignals::new()?);
    let limits = Arc::new(SharedLimits::for_this_process());
    let _server = grpc::Server::with_listener(listener, Arc::new(Acceptor::default()), limits);
    signals.recv().await;
    Ok(ExitCode::SUCCESS)
}

#[derive(Default)]
struct Acceptor(Arc<Queue>);

impl Service for Acceptor {
    fn accept(&self, _: Link) -> Option<Arc<dyn Messaging>> {
        Some(self.0.clone())
    }
}

#[derive(Default)]
struct Queue {
    messages: Mutex<VecDeque<Message>>,
    arrived: Notify,
}

fn unsupported<T: Send + 'static>() -> Outcome<T> {
    Box::pin(future::err(Status::new(Code::NotImplemented, "this is only a baseline")))
}

impl Messaging for Queue {
    fn send(
        self: Arc<Self>,
        _: Metadata,
        request: api::SendMessageRequest,
    ) -> Outcome<api::SendMessageResponse> {
        let (mut messages, mut entries) = (self.messages.lock(), Vec::new());
        for mut message in request.messages {
            let system = message.system_properties.get_or_insert_default();
            system.receipt_handle = Some(RECEIPT_HANDLE.to_owned());
            let message_id = system.message_id.clone();
            entries.push(SendResultEntry {
                status: Some(Status::ok()),
                message_id,
                ..SendResultEntry::default()
            });
            if messages.len() < MESSAGES_MAX {
                messages.push_back(message);
            }
        }
        Box::pin(future::ok(api::SendMessageResponse { status: Some(Status::ok()), entries }))
    }

    fn receive(self: Arc<Self>, _: Metadata, request: api::ReceiveMessageRequest) -> Outcome<Delivery> {
        Box::pin(async move {
            while self.messages.lock().is_empty() {
                self.arrived.notified().await;
            }
            let mut messages = self.messages.lock();
            let count = messages.len().min(request.batch_size.max(1) as usize);
            let taken: Vec<_> = messages.drain(..count).collect();
            Ok(Delivery { messages: Box::new(taken.into_iter()), timestamp: Timestamp::from_ms(0) })
        })
    }

    fn ack(
        self: Arc<Self>,
        _: Metadata,
        request: api::AckMessageRequest,
    ) -> Outcome<api::AckMessageResponse> {
        let entries =
            request.entries.into_iter().map(|AckMessageEntry { message_id, receipt_handle, .. }| {
                AckMessageResultEntry { message_id, receipt_handle, status: Some(Status::ok()) }
            });
        Box::pin(future::ok(api::AckMessageResponse {
            status: Some(Status::ok()),
            entries: entries.collect(),
        }))
    }

    fn flush(&self) {
        if !self.messages.lock().is_empty() {
            self.arrived.notify_one();
        }
    }

    fn on_close(&self) {}

    fn telemetry(
        self: Arc<Self>,
        _: Metadata,
        _: BoxStream<'static, api::TelemetryCommand>,
    ) -> TelemetryStream {
        Box::pin(stream::empty())
    }

    fn query_route(
        self: Arc<Self>,
        _: Metadata,
        _: api::QueryRouteRequest,
    ) -> Outcome<api::QueryRouteResponse> {
        unsupported()
    }

    fn query_assignment(
        self: Arc<Self>,
        _: Metadata,
        _: api::QueryAssignmentRequest,
    ) -> Outcome<api::QueryAssignmentResponse> {
        unsupported()
    }

    fn heartbeat(self: Arc<Self>, _: Metadata, _: api::HeartbeatRequest) -> Outcome<()> {
        unsupported()
    }

    fn notify_termination(
        self: Arc<Self>,
        _: Metadata,
        _: api::NotifyClientTerminationRequest,
    ) -> Outcome<()> {
        unsupported()
    }

    fn end_transaction(self: Arc<Self>, _: Metadata, _: api::EndTransactionRequest) -> Outcome<()> {
        unsupported()
    }

    fn recall(
        self: Arc<Self>,
        _: Metadata,
        _: api::RecallMessageRequest,
    ) -> Outcome<api::RecallMessageResponse> {
        unsupported()
    }

    fn change_invisible(
        self: Arc<Self>,
        _: Metadata,
        _: api::ChangeInvisibleDurationRequest,
    ) -> Outcome<api::ChangeInvisibleDurationResponse> {
        unsupported()
    }

    fn dead_letter(
        self: Arc<Self>,
        _: Metadata,
        _: api::ForwardMessageToDeadLetterQueueRequest,
    ) -> Outcome<()> {
        unsupported()
    }

    fn sync_lite(self: Arc<Self>, _: Metadata, _: api::SyncLiteSubscriptionRequest) -> Outcome<()> {
        unsupported()
    }
}
