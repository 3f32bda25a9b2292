//! The dispatch table: from a request's path to the method of [`Messaging`] that serves it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{self, BoxFuture};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, StatusCode};
use hyper::body::Incoming;
use prost::{DecodeError, Message};
use remoting::{Reservation, SharedLimits};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::activity::Activity;
use super::fields::Kind;
use super::request::{Reader, RequestError, reserve};
use super::response::{self, Body, Item, Items, failure, item, single, status_item};
use crate::limits::STREAMING_CALLS_MAX;
use crate::messages::{
    ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse, Code, Command, ReceiveContent,
    ReceiveMessageRequest, ReceiveMessageResponse, Status, TelemetryCommand,
};
use crate::metadata::Metadata;
use crate::service::{Delivery, Messaging, Outcome};

const MESSAGING_SERVICE: &str = "/apache.rocketmq.v2.MessagingService/";
const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";
/// The first field of a health check's response, if the server is serving.
const SERVING: u32 = 1;

/// The memory that a call counts for, besides its request.
const CALL_BYTES: usize = 4 << 10;
/// How much larger than their encoding the copies of a client's settings may be, with their filters parsed.
const SETTINGS_EXPANSION: usize = 16;

/// Decodes a request and starts its unary call.
type Start = fn(Arc<dyn Messaging>, Metadata, Bytes) -> Result<BoxFuture<'static, Item>, DecodeError>;

enum Route {
    Unary(Kind, Start),
    ChangeInvisible,
    Receive,
    Telemetry,
    Health,
    Unimplemented(String),
}

fn route(path: &str) -> Route {
    let unary = |start: Start| Route::Unary(Kind::Flat, start);
    match path.strip_prefix(MESSAGING_SERVICE).unwrap_or(path) {
        "SendMessage" => Route::Unary(Kind::Send, |s, m, r| Ok(reply(s.send(m, decode(r)?)))),
        "ReceiveMessage" => Route::Receive,
        "AckMessage" => unary(|s, m, r| Ok(reply(s.ack(m, decode(r)?)))),
        "ChangeInvisibleDuration" => Route::ChangeInvisible,
        "ForwardMessageToDeadLetterQueue" => unary(|s, m, r| Ok(confirm(s.dead_letter(m, decode(r)?)))),
        "EndTransaction" => unary(|s, m, r| Ok(confirm(s.end_transaction(m, decode(r)?)))),
        "RecallMessage" => unary(|s, m, r| Ok(reply(s.recall(m, decode(r)?)))),
        "QueryRoute" => Route::Unary(Kind::Route, |s, m, r| Ok(reply(s.query_route(m, decode(r)?)))),
        "QueryAssignment" => {
            Route::Unary(Kind::Assignment, |s, m, r| Ok(reply(s.query_assignment(m, decode(r)?))))
        }
        "Heartbeat" => unary(|s, m, r| Ok(confirm(s.heartbeat(m, decode(r)?)))),
        "NotifyClientTermination" => unary(|s, m, r| Ok(confirm(s.notify_termination(m, decode(r)?)))),
        "Telemetry" => Route::Telemetry,
        "SyncLiteSubscription" => unary(|s, m, r| Ok(confirm(s.sync_lite(m, decode(r)?)))),
        HEALTH_CHECK => Route::Health,
        _ => Route::Unimplemented(format!("Trireme does not implement {path}")),
    }
}

fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, DecodeError> {
    M::decode(bytes)
}

fn reply<M: Message + 'static>(outcome: Outcome<M>) -> BoxFuture<'static, Item> {
    outcome.map_ok_or_else(status_item, item).boxed()
}

/// Like [`reply`], for a call whose response has nothing but a status.
fn confirm(outcome: Outcome<()>) -> BoxFuture<'static, Item> {
    outcome.map(|outcome| status_item(outcome.err().unwrap_or_else(Status::ok))).boxed()
}

fn change_invisible(
    messaging: Arc<dyn Messaging>,
    metadata: Metadata,
    request: Bytes,
) -> Result<BoxFuture<'static, Item>, DecodeError> {
    let request: ChangeInvisibleDurationRequest = decode(request)?;
    let receipt_handle = request.receipt_handle.clone();
    let refuse = |status| ChangeInvisibleDurationResponse { status: Some(status), receipt_handle };
    Ok(messaging.change_invisible(metadata, request).unwrap_or_else(refuse).map(item).boxed())
}

/// What a streaming call holds until its response ends.
type StreamSlot = (OwnedSemaphorePermit, Reservation);

/// Serves the calls of one connection.
pub(super) struct Calls {
    messaging: Arc<dyn Messaging>,
    limits: Arc<SharedLimits>,
    activity: Arc<Activity>,
    streams: Arc<Semaphore>,
    /// The bytes that this connection's incomplete requests may still take.
    uploads: Arc<Semaphore>,
    /// Serves the calls without valid credentials, under limits of its own.
    for_strangers: Option<Arc<Self>>,
}

impl Calls {
    pub fn new(
        messaging: Arc<dyn Messaging>,
        limits: Arc<SharedLimits>,
        stranger_limits: Arc<SharedLimits>,
        activity: Arc<Activity>,
    ) -> Arc<Self> {
        let under = move |limits: Arc<SharedLimits>, for_strangers| {
            Arc::new(Self {
                messaging: Arc::clone(&messaging),
                activity: Arc::clone(&activity),
                streams: Arc::new(Semaphore::new(STREAMING_CALLS_MAX)),
                uploads: Arc::new(Semaphore::new(limits.share_bytes().min(Semaphore::MAX_PERMITS))),
                limits,
                for_strangers,
            })
        };
        under(limits, Some(under(stranger_limits, None)))
    }

    /// Starts a call. The headers are dropped before it waits for anything.
    pub fn respond(
        mut self: Arc<Self>,
        request: http::Request<Incoming>,
    ) -> BoxFuture<'static, http::Response<Body>> {
        self.activity.on_call();
        let activity = Arc::clone(&self.activity);
        let (head, body) = request.into_parts();
        if let Some(response) = refuse_non_grpc(&head, &activity) {
            return future::ready(response).boxed();
        }
        let metadata = Metadata::read(&head.headers);
        if self.messaging.is_stranger(&metadata) {
            self = self.for_strangers.clone().unwrap_or(self);
        }
        let items = match route(head.uri.path()) {
            Route::Unary(kind, start) => self.unary(kind, start, metadata, body).boxed(),
            // A status in the response would come without the receipt handle, and the client would lose it.
            Route::ChangeInvisible => {
                let call = self.unary(Kind::Flat, change_invisible, metadata, body);
                call.or_else(|error| future::ok(failure(refusal_status(error)))).boxed()
            }
            Route::Receive => self.receive(metadata, body).boxed(),
            Route::Telemetry => self.telemetry(metadata, body).boxed(),
            // A node that should not get calls does not accept the connection.
            Route::Health => future::ok(single(item(SERVING))).boxed(),
            Route::Unimplemented(text) => future::ok(failure(tonic::Status::unimplemented(text))).boxed(),
        };
        let items = items.unwrap_or_else(|error| single(status_item(error.into())));
        items.map(|items| response::build(items, activity)).boxed()
    }

    fn reader(&self, body: Incoming, kind: Kind) -> Reader {
        Reader::new(body, kind, Arc::clone(&self.limits), Arc::clone(&self.uploads))
    }

    async fn unary(
        self: Arc<Self>,
        kind: Kind,
        start: Start,
        metadata: Metadata,
        body: Incoming,
    ) -> Result<Items, RequestError> {
        let _memory = reserve(self.limits.reserve(CALL_BYTES)).await?;
        let request = self.reader(body, kind).only().await?;
        self.activity.room().await;
        let response = start(Arc::clone(&self.messaging), metadata, request.bytes)?.await;
        drop(request.memory);
        Ok(single(response))
    }

    async fn open_stream(&self) -> Result<StreamSlot, RequestError> {
        let permit =
            Arc::clone(&self.streams).try_acquire_owned().map_err(|_| RequestError::TooManyStreams)?;
        Ok((permit, reserve(self.limits.reserve_spare(CALL_BYTES)).await?))
    }

    async fn receive(self: Arc<Self>, metadata: Metadata, body: Incoming) -> Result<Items, RequestError> {
        let slot = self.open_stream().await?;
        let admitted = Box::pin(self.reader(body, Kind::Receive).only()).await?;
        let request: ReceiveMessageRequest = decode(admitted.bytes)?;
        self.activity.room_for_messages().await;
        let outcome = Arc::clone(&self.messaging).receive(metadata, request).await;
        drop(admitted.memory);
        Ok(match outcome {
            Ok(delivery) => self.paced(deliver(delivery), slot, true),
            Err(status) => single(status_item(status)),
        })
    }

    async fn telemetry(self: Arc<Self>, metadata: Metadata, body: Incoming) -> Result<Items, RequestError> {
        let slot = self.open_stream().await?;
        let (report, mut reported) = oneshot::channel();
        let incoming = commands(self.reader(body, Kind::Telemetry), Arc::clone(&self.limits), report);
        let outgoing = Arc::clone(&self.messaging).telemetry(metadata, incoming);
        let outgoing = outgoing
            .map(|command| command.map(item).map_err(|error| tonic::Status::invalid_argument(error.0)));
        // The service sees only that the commands have ended. The client gets the reason.
        let refusal = stream::poll_fn(move |_| reported.try_recv().ok().map(Err).into());
        Ok(self.paced(outgoing.chain(refusal).boxed(), slot, false))
    }

    /// Takes each of `items` only when the connection has room for it.
    fn paced(&self, items: Items, slot: StreamSlot, are_messages: bool) -> Items {
        let next = move |(mut items, activity, slot): (Items, Arc<Activity>, _)| async move {
            if are_messages {
                activity.room_for_messages().await;
            } else {
                activity.room().await;
            }
            Some((items.next().await?, (items, activity, slot)))
        };
        stream::unfold((items, Arc::clone(&self.activity), slot), next).boxed()
    }
}

/// Returns the response to a request that is not a gRPC call, or that is compressed.
fn refuse_non_grpc(head: &http::request::Parts, activity: &Arc<Activity>) -> Option<http::Response<Body>> {
    let content_type = head.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    let (http_status, text) = if head.method != Method::POST {
        (StatusCode::METHOD_NOT_ALLOWED, "this port serves only gRPC")
    } else if !content_type.starts_with(b"application/grpc") {
        (StatusCode::UNSUPPORTED_MEDIA_TYPE, "this port serves only gRPC")
    } else if head.headers.get("grpc-encoding").is_some_and(|encoding| encoding != "identity") {
        (StatusCode::OK, "Trireme does not support compressed calls; compress the message body instead")
    } else {
        return None;
    };
    let mut response = response::build(failure(tonic::Status::unimplemented(text)), Arc::clone(activity));
    *response.status_mut() = http_status;
    response.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("identity"));
    Some(response)
}

fn deliver(Delivery { messages, timestamp }: Delivery) -> Items {
    let contents = std::iter::once(ReceiveContent::Status(Status::ok()))
        .chain(messages.map(ReceiveContent::Message))
        .chain([ReceiveContent::DeliveryTimestamp(timestamp)]);
    stream::iter(contents).map(|content| Ok(item(ReceiveMessageResponse { content: Some(content) }))).boxed()
}

/// The commands of a `Telemetry` stream. If one is refused, they end, and `report` gets the reason.
fn commands(
    reader: Reader,
    limits: Arc<SharedLimits>,
    report: oneshot::Sender<tonic::Status>,
) -> BoxStream<'static, TelemetryCommand> {
    let commands = Commands { reader, limits, settings_memory: None };
    let next = |(mut commands, report): (Commands, oneshot::Sender<_>)| async move {
        match commands.next().await.transpose()? {
            Ok(command) => Some((command, (commands, report))),
            Err(error) => {
                let _ = report.send(refusal_status(error)); // the call may have been canceled
                None
            }
        }
    };
    stream::unfold((commands, report), next).fuse().boxed()
}

struct Commands {
    reader: Reader,
    limits: Arc<SharedLimits>,
    /// The service keeps a client's latest settings for as long as the stream lasts.
    settings_memory: Option<Reservation>,
}

impl Commands {
    async fn next(&mut self) -> Result<Option<TelemetryCommand>, RequestError> {
        let Some(message) = self.reader.next().await? else { return Ok(None) };
        let excess_bytes = message.bytes.len().saturating_sub(CALL_BYTES);
        let command: TelemetryCommand = decode(message.bytes)?;
        if matches!(command.command, Some(Command::Settings(_))) {
            self.settings_memory = None;
            if excess_bytes > 0 {
                let memory = reserve(self.limits.reserve_spare(excess_bytes * SETTINGS_EXPANSION));
                self.settings_memory = Some(Box::pin(memory).await?);
            }
        }
        Ok(Some(command))
    }
}

fn refusal_status(error: RequestError) -> tonic::Status {
    let status = Status::from(error);
    let code = match status.code() {
        Code::PayloadTooLarge | Code::TooManyRequests => tonic::Code::ResourceExhausted,
        Code::RequestTimeout => tonic::Code::DeadlineExceeded,
        _ => tonic::Code::InvalidArgument,
    };
    tonic::Status::new(code, status.message)
}
