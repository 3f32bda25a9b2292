//! The interface between the server and the application.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;

use crate::link::Link;
use crate::messages::{
    AckMessageRequest, AckMessageResponse, ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse,
    EndTransactionRequest, ForwardMessageToDeadLetterQueueRequest, HeartbeatRequest, Message,
    NotifyClientTerminationRequest, QueryAssignmentRequest, QueryAssignmentResponse, QueryRouteRequest,
    QueryRouteResponse, RecallMessageRequest, RecallMessageResponse, ReceiveMessageRequest,
    SendMessageRequest, SendMessageResponse, Status, SyncLiteSubscriptionRequest, TelemetryCommand,
    Timestamp,
};
use crate::metadata::Metadata;

/// The pending result of a call. The server turns an error into a response that has only that status. It drops
/// the future if the client cancels the call or the connection closes.
pub type Outcome<T> = BoxFuture<'static, Result<T, Status>>;

/// The commands that the server sends on a `Telemetry` stream. An error ends the stream.
pub type TelemetryStream = BoxStream<'static, Result<TelemetryCommand, StreamError>>;

/// Accepts connections.
pub trait Service: Send + Sync + 'static {
    /// Returns the handler for a new connection. With `None`, the server closes the connection before it has
    /// sent anything, so that the client tries its next address.
    fn accept(&self, link: Link) -> Option<Arc<dyn Messaging>>;
}

/// The calls of `MessagingService` on one connection.
pub trait Messaging: Send + Sync + 'static {
    /// Whether a call lacks the credentials that the service requires. It is still served, but from separate memory.
    fn is_stranger(&self, _metadata: &Metadata) -> bool {
        false
    }

    /// `QueryRoute`.
    fn query_route(
        self: Arc<Self>,
        metadata: Metadata,
        request: QueryRouteRequest,
    ) -> Outcome<QueryRouteResponse>;

    /// `QueryAssignment`.
    fn query_assignment(
        self: Arc<Self>,
        metadata: Metadata,
        request: QueryAssignmentRequest,
    ) -> Outcome<QueryAssignmentResponse>;

    /// `Heartbeat`.
    fn heartbeat(self: Arc<Self>, metadata: Metadata, request: HeartbeatRequest) -> Outcome<()>;

    /// `NotifyClientTermination`.
    fn notify_termination(
        self: Arc<Self>,
        metadata: Metadata,
        request: NotifyClientTerminationRequest,
    ) -> Outcome<()>;

    /// `SendMessage`.
    fn send(self: Arc<Self>, metadata: Metadata, request: SendMessageRequest)
    -> Outcome<SendMessageResponse>;

    /// `EndTransaction`.
    fn end_transaction(self: Arc<Self>, metadata: Metadata, request: EndTransactionRequest) -> Outcome<()>;

    /// `RecallMessage`.
    fn recall(
        self: Arc<Self>,
        metadata: Metadata,
        request: RecallMessageRequest,
    ) -> Outcome<RecallMessageResponse>;

    /// `ReceiveMessage`.
    fn receive(self: Arc<Self>, metadata: Metadata, request: ReceiveMessageRequest) -> Outcome<Delivery>;

    /// `AckMessage`.
    fn ack(self: Arc<Self>, metadata: Metadata, request: AckMessageRequest) -> Outcome<AckMessageResponse>;

    /// `ChangeInvisibleDuration`. The response to an error repeats the request's receipt handle, because clients
    /// adopt the handle whatever the status is.
    fn change_invisible(
        self: Arc<Self>,
        metadata: Metadata,
        request: ChangeInvisibleDurationRequest,
    ) -> Outcome<ChangeInvisibleDurationResponse>;

    /// `ForwardMessageToDeadLetterQueue`.
    fn dead_letter(
        self: Arc<Self>,
        metadata: Metadata,
        request: ForwardMessageToDeadLetterQueueRequest,
    ) -> Outcome<()>;

    /// `SyncLiteSubscription`.
    fn sync_lite(self: Arc<Self>, metadata: Metadata, request: SyncLiteSubscriptionRequest) -> Outcome<()>;

    /// `Telemetry`. `incoming` ends when the client closes its side or sends something malformed. The server
    /// drops the returned stream if the client cancels the call or the connection closes.
    fn telemetry(
        self: Arc<Self>,
        metadata: Metadata,
        incoming: BoxStream<'static, TelemetryCommand>,
    ) -> TelemetryStream;

    /// Called whenever the connection's calls have been polled. Until then, they may collect work that they can share.
    fn flush(&self) {}

    /// Called once, when the connection has closed.
    fn on_close(&self);
}

/// The messages that a `ReceiveMessage` call has leased.
pub struct Delivery {
    /// The messages. The server takes each one when the connection has room for it, and takes one more item
    /// after the last. If it drops the iterator before that, the call was canceled and the client has not
    /// received any of them.
    pub messages: Box<dyn Iterator<Item = Message> + Send>,
    /// The server's time, from which clients compute their latency.
    pub timestamp: Timestamp,
}

/// Ends a `Telemetry` stream with the gRPC status `INVALID_ARGUMENT` and this text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamError(pub String);
