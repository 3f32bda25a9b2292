//! A gRPC client for the calls that the SDKs make, and builders for their requests.
//!
//! Every call panics if the connection fails or no response arrives in time. To expect that, use `raw`.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use grpc::client::{CallError, Sender, Streaming};
use grpc::messages::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, Address, AddressScheme, Broker, ClientType, Code,
    Command, Duration, Encoding, Endpoints, FilterExpression, FilterType, Message, MessageQueue, MessageType,
    PubSub, Publishing, QueryRouteRequest, QueryRouteResponse, ReceiveContent, ReceiveMessageRequest,
    ReceiveMessageResponse, Resource, SendMessageRequest, SendMessageResponse, Settings, Status,
    Subscription, SubscriptionEntry, SystemProperties, TelemetryCommand, Timestamp,
};
use harness::{Cluster, GROUP_NAME, WAIT_TIMEOUT};
use platform::{Clock, Net, OsClock, TokioNet};

/// One connection to a node.
#[derive(Clone)]
pub struct GrpcClient {
    pub raw: grpc::Client,
    addr: String,
}

impl GrpcClient {
    /// Connects to `node` as a Java client without a user.
    pub async fn connect(cluster: &Cluster, node: usize, client_id: &str) -> Self {
        Self::connect_to(&TokioNet, &cluster.grpc_addr(node), client_id).await
    }

    /// Like [`Self::connect`], for any address and for TLS.
    pub async fn connect_to(net: &dyn Net, addr: &str, client_id: &str) -> Self {
        let raw = grpc::Client::handshake(net.connect(addr).await.unwrap()).await.unwrap();
        let client = Self { raw, addr: addr.to_owned() };
        client
            .with_header("x-mq-client-id", client_id)
            .with_header("x-mq-client-version", "5.2.2")
            .with_language("JAVA")
    }

    pub fn with_header(self, name: &'static str, value: &str) -> Self {
        Self { raw: self.raw.with_header(name, value), ..self }
    }

    /// `language` is `JAVA`, `GO`, `PYTHON`, `RUST`, or `HTTP` for Node.
    pub fn with_language(self, language: &str) -> Self {
        self.with_header("x-mq-language", language)
    }

    pub fn with_user(self, user: &str, password: &str) -> Self {
        Self { raw: self.raw.with_user(user, password), ..self }
    }

    /// Makes any unary call.
    pub async fn call<R>(&self, method: &str, request: &impl prost::Message) -> R
    where
        R: prost::Message + Default + 'static,
    {
        in_time(method, self.raw.unary(method, request)).await.unwrap()
    }

    /// Queries a route, with the address of this connection as the access point.
    pub async fn route(&self, topic: &str) -> QueryRouteResponse {
        let request = QueryRouteRequest { topic: resource(topic), endpoints: Some(endpoints(&[&self.addr])) };
        self.call("QueryRoute", &request).await
    }

    pub async fn send(&self, messages: impl Into<Vec<Message>>) -> SendMessageResponse {
        self.call("SendMessage", &SendMessageRequest { messages: messages.into() }).await
    }

    /// Makes one `ReceiveMessage` call, and reads its whole stream.
    pub async fn receive(&self, request: &ReceiveMessageRequest) -> Received {
        let read = async {
            let mut stream = self.raw.server_stream("ReceiveMessage", request).await.unwrap();
            let mut received = Received::default();
            while let Some(ReceiveMessageResponse { content }) = stream.message().await.unwrap() {
                match content.unwrap() {
                    ReceiveContent::Status(status) => received.status = Some(status),
                    ReceiveContent::Message(message) => received.messages.push(message),
                    ReceiveContent::DeliveryTimestamp(timestamp) => received.timestamp = Some(timestamp),
                }
            }
            received
        };
        in_time("ReceiveMessage", read).await
    }

    /// Acknowledges received messages of one topic.
    pub async fn ack(&self, group: &str, messages: &[Message]) -> AckMessageResponse {
        let entry = |message| AckMessageEntry {
            message_id: system(message).message_id.clone(),
            receipt_handle: system(message).receipt_handle().to_owned(),
            lite_topic: system(message).lite_topic.clone(),
        };
        let entries = messages.iter().map(entry).collect();
        let request = AckMessageRequest { group: resource(group), topic: messages[0].topic.clone(), entries };
        self.call("AckMessage", &request).await
    }

    /// Opens a `Telemetry` stream and sends `settings`. The node's response is the stream's first command.
    pub async fn telemetry(&self, settings: Settings) -> Telemetry {
        let (sender, commands) = in_time("Telemetry", self.raw.bidirectional("Telemetry")).await.unwrap();
        let command = TelemetryCommand { status: None, command: Some(Command::Settings(settings)) };
        // A refusal may end the call first.
        let _ = sender.send(&command).await;
        Telemetry { sender, commands }
    }
}

/// The response to a `ReceiveMessage` call.
#[derive(Debug, Default)]
pub struct Received {
    pub status: Option<Status>,
    pub messages: Vec<Message>,
    pub timestamp: Option<Timestamp>,
}

/// An open `Telemetry` stream. It ends when its client is dropped.
pub struct Telemetry {
    pub sender: Sender,
    pub commands: Streaming<TelemetryCommand>,
}

impl Telemetry {
    /// Waits for the node's next command. `None` is the regular end of the stream.
    pub async fn next(&mut self) -> Result<Option<TelemetryCommand>, CallError> {
        in_time("Telemetry", self.commands.message()).await
    }
}

async fn in_time<T>(method: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(WAIT_TIMEOUT, future).await.unwrap_or_else(|_| panic!("no response to {method}"))
}

/// Asserts the code of a response's status, and returns its text.
#[track_caller]
pub fn assert_code(status: Option<&Status>, expected: Code) -> &str {
    let status = status.expect("a status");
    assert_eq!(status.code(), expected, "{}", status.message);
    &status.message
}

#[expect(clippy::unnecessary_wraps, reason = "every field of this type is optional")]
pub fn resource(name: &str) -> Option<Resource> {
    Some(Resource::named(name))
}

/// The endpoints of IPv4 addresses in the form `host:port`.
pub fn endpoints(addrs: &[&str]) -> Endpoints {
    let addrs = addrs.iter().map(|addr| addr.parse::<SocketAddr>().unwrap());
    let addresses = addrs.map(|addr| Address { host: addr.ip().to_string(), port: addr.port().into() });
    Endpoints { scheme: AddressScheme::Ipv4.into(), addresses: addresses.collect() }
}

/// A normal message for queue 0, with a new id.
pub fn message(topic: &str, body: impl Into<Bytes>) -> Message {
    message_with(topic, body, |_| {})
}

/// Like [`message`], with changes to the system properties.
pub fn message_with(
    topic: &str,
    body: impl Into<Bytes>,
    change: impl FnOnce(&mut SystemProperties),
) -> Message {
    static SEQUENCE: AtomicU64 = AtomicU64::new(0);
    let mut properties = SystemProperties {
        message_id: format!("01{:032X}", SEQUENCE.fetch_add(1, Ordering::Relaxed)),
        message_type: MessageType::Normal.into(),
        body_encoding: Encoding::Identity.into(),
        born_timestamp: Some(Timestamp::from_ms(OsClock::new().wall_ms() as i64)),
        born_host: "test-host".to_owned(),
        ..SystemProperties::default()
    };
    change(&mut properties);
    Message {
        topic: resource(topic),
        system_properties: Some(properties),
        body: body.into(),
        ..Message::default()
    }
}

/// The system properties of `message`.
pub fn system(message: &Message) -> &SystemProperties {
    message.system_properties.as_ref().unwrap()
}

fn all_tags() -> FilterExpression {
    FilterExpression { r#type: FilterType::Tag.into(), expression: "*".to_owned() }
}

/// A simple consumer's request for up to 32 messages from any queue, with a lease of 30 s and a poll of 5 s.
pub fn receive_request(topic: &str, group: &str) -> ReceiveMessageRequest {
    let broker = Some(Broker { name: GROUP_NAME.to_owned(), ..Broker::default() });
    ReceiveMessageRequest {
        group: resource(group),
        message_queue: Some(MessageQueue {
            topic: resource(topic),
            id: -1,
            broker,
            ..MessageQueue::default()
        }),
        filter_expression: Some(all_tags()),
        batch_size: 32,
        invisible_duration: Some(Duration::from_ms(30_000)),
        long_polling_timeout: Some(Duration::from_ms(5_000)),
        ..ReceiveMessageRequest::default()
    }
}

/// The settings of a producer for `topic`.
pub fn producer_settings(topic: &str) -> Settings {
    let publishing = Publishing { topics: vec![Resource::named(topic)], ..Publishing::default() };
    settings(ClientType::Producer, PubSub::Publishing(publishing))
}

/// The settings of a consumer that subscribes to all of `topic`.
pub fn consumer_settings(client_type: ClientType, topic: &str, group: &str) -> Settings {
    let subscriptions = vec![SubscriptionEntry { topic: resource(topic), expression: Some(all_tags()) }];
    let subscription = Subscription { group: resource(group), subscriptions, ..Subscription::default() };
    settings(client_type, PubSub::Subscription(subscription))
}

fn settings(client_type: ClientType, pub_sub: PubSub) -> Settings {
    Settings {
        client_type: Some(client_type.into()),
        request_timeout: Some(Duration::from_ms(3_000)),
        pub_sub: Some(pub_sub),
        ..Settings::default()
    }
}
