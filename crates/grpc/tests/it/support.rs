//! A server with a service that records what it is asked, and the means to connect to it.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{self, BoxFuture};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use grpc::messages::{
    AckMessageRequest, AckMessageResponse, ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse,
    Code, EndTransactionRequest, ForwardMessageToDeadLetterQueueRequest, HeartbeatRequest, HeartbeatResponse,
    Message, NotifyClientTerminationRequest, QueryAssignmentRequest, QueryAssignmentResponse,
    QueryRouteRequest, QueryRouteResponse, RecallMessageRequest, RecallMessageResponse,
    ReceiveMessageRequest, SendMessageRequest, SendMessageResponse, Status, TelemetryCommand, Timestamp,
};
use grpc::{
    Client, Delivery, Link, Messaging, Metadata, Outcome, Server, Service, StreamError, TelemetryStream,
};
use platform::{Connection, Listener, Net, TokioNet};
use remoting::SharedLimits;
use tokio::io::AsyncWrite;
use tokio::sync::{mpsc, watch};

/// The memory for requests. Three quarters of it are open to large ones.
pub const MEMORY_BYTES: usize = 64 << 20;
/// The number of connections that the server takes.
pub const CONNECTIONS: usize = 4;
/// The size of each delivered body.
pub const BODY_BYTES: usize = 4 << 20;

/// What the service has seen.
#[derive(Default)]
pub struct Record {
    pub links: Vec<Link>,
    pub closed: usize,
    pub metadata: Metadata,
    pub sent: Vec<Message>,
    /// The calls that are waiting for [`Recorder::release`].
    pub waiting: usize,
    /// How often an item was taken from a delivery, including the end.
    pub taken: usize,
    pub dropped_deliveries: usize,
}

/// Heartbeats with a group and receives with a batch size of 0 wait to be released. Sends and other receives
/// succeed, and `Telemetry` echoes. Every other call fails with its name.
#[derive(Clone, Default)]
pub struct Recorder {
    pub record: watch::Sender<Record>,
    pub is_refusing: Arc<AtomicBool>,
    is_released: watch::Sender<bool>,
}

/// Changes the record when it is dropped.
struct OnDrop(watch::Sender<Record>, fn(&mut Record));

impl Drop for OnDrop {
    fn drop(&mut self) {
        self.0.send_modify(self.1);
    }
}

impl Recorder {
    pub fn release(&self) {
        self.is_released.send_replace(true);
    }

    pub async fn wait_for(&self, condition: impl FnMut(&Record) -> bool) {
        in_time(self.record.subscribe().wait_for(condition)).await.unwrap();
    }

    async fn hold(&self) {
        self.record.send_modify(|record| record.waiting += 1);
        let _waiting = OnDrop(self.record.clone(), |record| record.waiting -= 1);
        self.is_released.subscribe().wait_for(|is_released| *is_released).await.unwrap();
    }
}

fn fail<T: Send + 'static>(method: &str) -> Outcome<T> {
    future::err(Status::new(Code::Forbidden, method)).boxed()
}

impl Service for Recorder {
    fn accept(&self, link: Link) -> Option<Arc<dyn Messaging>> {
        if self.is_refusing.load(Ordering::Relaxed) {
            return None;
        }
        self.record.send_modify(|record| record.links.push(link));
        Some(Arc::new(self.clone()))
    }
}

impl Messaging for Recorder {
    fn query_route(self: Arc<Self>, _: Metadata, _: QueryRouteRequest) -> Outcome<QueryRouteResponse> {
        fail("QueryRoute")
    }

    fn query_assignment(
        self: Arc<Self>,
        _: Metadata,
        _: QueryAssignmentRequest,
    ) -> Outcome<QueryAssignmentResponse> {
        fail("QueryAssignment")
    }

    fn heartbeat(self: Arc<Self>, metadata: Metadata, request: HeartbeatRequest) -> Outcome<()> {
        self.record.send_modify(|record| record.metadata = metadata);
        Box::pin(async move {
            if request.group.is_some() {
                self.hold().await;
            }
            Ok(())
        })
    }

    fn notify_termination(self: Arc<Self>, _: Metadata, _: NotifyClientTerminationRequest) -> Outcome<()> {
        fail("NotifyClientTermination")
    }

    fn send(self: Arc<Self>, _: Metadata, request: SendMessageRequest) -> Outcome<SendMessageResponse> {
        self.record.send_modify(|record| record.sent.extend(request.messages));
        future::ok(SendMessageResponse { status: Some(Status::ok()), entries: Vec::new() }).boxed()
    }

    fn end_transaction(self: Arc<Self>, _: Metadata, _: EndTransactionRequest) -> Outcome<()> {
        fail("EndTransaction")
    }

    fn recall(self: Arc<Self>, _: Metadata, _: RecallMessageRequest) -> Outcome<RecallMessageResponse> {
        fail("RecallMessage")
    }

    fn receive(self: Arc<Self>, _: Metadata, request: ReceiveMessageRequest) -> Outcome<Delivery> {
        Box::pin(async move {
            if request.batch_size == 0 {
                self.hold().await;
                return fail("ReceiveMessage").await;
            }
            let guard = OnDrop(self.record.clone(), |record| record.dropped_deliveries += 1);
            let mut messages = std::iter::repeat_n(message(BODY_BYTES), request.batch_size as usize);
            let messages = std::iter::from_fn(move || {
                guard.0.send_modify(|record| record.taken += 1);
                messages.next()
            });
            Ok(Delivery { messages: Box::new(messages), timestamp: Timestamp::from_ms(7) })
        })
    }

    fn ack(self: Arc<Self>, _: Metadata, _: AckMessageRequest) -> Outcome<AckMessageResponse> {
        fail("AckMessage")
    }

    fn change_invisible(
        self: Arc<Self>,
        _: Metadata,
        _: ChangeInvisibleDurationRequest,
    ) -> Outcome<ChangeInvisibleDurationResponse> {
        fail("ChangeInvisibleDuration")
    }

    fn dead_letter(self: Arc<Self>, _: Metadata, _: ForwardMessageToDeadLetterQueueRequest) -> Outcome<()> {
        fail("ForwardMessageToDeadLetterQueue")
    }

    fn sync_lite(
        self: Arc<Self>,
        _: Metadata,
        _: grpc::messages::SyncLiteSubscriptionRequest,
    ) -> Outcome<()> {
        fail("SyncLiteSubscription")
    }

    fn telemetry(
        self: Arc<Self>,
        metadata: Metadata,
        incoming: BoxStream<'static, TelemetryCommand>,
    ) -> TelemetryStream {
        match metadata.client_id.as_str() {
            "unwelcome" => stream::iter([Err(StreamError("bad settings".to_owned()))]).boxed(),
            _ => incoming.map(Ok).boxed(),
        }
    }

    fn on_close(&self) {
        self.record.send_modify(|record| record.closed += 1);
    }
}

/// A running server.
pub struct Fixture {
    pub server: Server,
    pub service: Recorder,
    pub limits: Arc<SharedLimits>,
    /// Hands connections to a server that has no socket.
    pipes: Option<mpsc::Sender<Connection>>,
    /// How many writes the server has made to its pipes.
    pub writes: Arc<AtomicUsize>,
}

impl Fixture {
    /// Starts a server on a TCP port.
    pub async fn start() -> Self {
        Self::serve(TokioNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap(), None)
    }

    /// Starts a server whose connections are in memory, so that a test can pause the clock.
    pub fn with_pipes() -> Self {
        let (pipes, accepted) = mpsc::channel(1);
        Self::serve(Box::new(PipeListener(accepted.into())), Some(pipes))
    }

    fn serve(listener: Box<dyn Listener>, pipes: Option<mpsc::Sender<Connection>>) -> Self {
        let (service, limits) = (Recorder::default(), Arc::new(SharedLimits::new(CONNECTIONS, MEMORY_BYTES)));
        let server = Server::with_listener(listener, Arc::new(service.clone()), Arc::clone(&limits));
        Self { server, service, limits, pipes, writes: Arc::default() }
    }

    pub async fn socket(&self) -> Connection {
        let addr = self.server.local_addr();
        let Some(pipes) = &self.pipes else { return TokioNet.connect(&addr.to_string()).await.unwrap() };
        let connection = |pipe, writes| {
            let (reader, writer) = tokio::io::split(pipe);
            let writer = Box::new(Counted(Box::new(writer), writes));
            Connection { reader: Box::new(reader), writer, peer: addr, local: addr }
        };
        let (client, server) = tokio::io::duplex(64 << 10);
        pipes.send(connection(server, Arc::clone(&self.writes))).await.unwrap();
        connection(client, Arc::default())
    }

    pub async fn client(&self) -> Client {
        Client::handshake(self.socket().await).await.unwrap()
    }

    /// Waits until the memory in use satisfies `condition`.
    pub async fn wait_for_memory(&self, condition: impl Fn(usize) -> bool) {
        let mut ticks = tokio::time::interval(Duration::from_millis(1));
        in_time(async {
            while !condition(self.limits.used_bytes()) {
                ticks.tick().await;
            }
        })
        .await;
    }
}

struct PipeListener(tokio::sync::Mutex<mpsc::Receiver<Connection>>);

impl Listener for PipeListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(async { self.0.lock().await.recv().await.ok_or(io::ErrorKind::NotConnected.into()) })
    }

    fn local_addr(&self) -> SocketAddr {
        "127.0.0.1:1".parse().unwrap()
    }
}

/// A writer that counts its writes.
struct Counted(Box<dyn AsyncWrite + Send + Unpin>, Arc<AtomicUsize>);

impl AsyncWrite for Counted {
    fn poll_write(mut self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        Pin::new(&mut self.0).poll_write(task, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(task)
    }
}

/// The deadline is above every timeout of the server, for the tests that pause the clock.
pub async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(150), future).await.expect("timed out")
}

pub fn message(body_bytes: usize) -> Message {
    Message { body: Bytes::from(vec![7; body_bytes]), ..Message::default() }
}

/// Makes a call, and returns the status of its first response.
pub async fn status_of(client: &Client, method: &str, request: &impl prost::Message) -> Status {
    status_of_bytes(client, method, grpc::client::frame(&request.encode_to_vec())).await
}

/// Like [`status_of`], for a request that is exactly `bytes`.
pub async fn status_of_bytes(client: &Client, method: &str, bytes: Bytes) -> Status {
    first_status(client, method, stream::iter([bytes]).boxed()).await
}

/// Like [`status_of_bytes`], for a request that stalls after `bytes`.
pub async fn status_of_stalled(client: &Client, method: &str, bytes: Bytes) -> Status {
    first_status(client, method, stream::iter([bytes]).chain(stream::pending()).boxed()).await
}

pub async fn first_status(client: &Client, method: &str, body: BoxStream<'static, Bytes>) -> Status {
    let mut responses = in_time(client.call::<HeartbeatResponse>(method, body)).await.unwrap();
    in_time(responses.message()).await.unwrap().unwrap().status.unwrap()
}

/// The prefix of a message of `length` bytes.
pub fn prefix(length: usize) -> Bytes {
    [&[0][..], &(length as u32).to_be_bytes()].concat().into()
}

pub async fn assert_serves(client: &Client) {
    assert_eq!(status_of(client, "Heartbeat", &()).await, Status::ok());
}
