//! gRPC clients in the registry, their permissions, and how a node moves them to its peers.

use grpc::messages::{
    Backoff, ClientType, Code, Command as Pushed, HeartbeatRequest, HeartbeatResponse,
    NotifyClientTerminationRequest, NotifyClientTerminationResponse, PubSub, Resource, Settings, Status,
    TelemetryCommand, ThreadStackTrace,
};
use harness::raw_client::RawClient;
use harness::{Cluster, WAIT_TIMEOUT, eventually};
use platform::{Net, TokioNet};
use protocol::signature::Credentials;
use protocol::{Command, RequestCode, ResponseCode};
use serde_json::{Value, json};

use super::support::{
    GrpcClient, Telemetry, assert_code, consumer_settings, message, producer_settings, receive_request,
    resource,
};
use crate::fixture::{REQUEST_TIMEOUT, TOPIC, TestGroup};

async fn call(group: &TestGroup, node: usize, request: Command) -> Command {
    group.client.call(&group.cluster.broker_addr(node), request, REQUEST_TIMEOUT).await.unwrap()
}

async fn query(group: &TestGroup, node: usize, request: Command) -> Value {
    serde_json::from_slice(&call(group, node, request).await.body).unwrap_or_default()
}

/// Waits until `node` lists exactly these client ids for a consumer group, and returns its response.
async fn wait_for_members(group: &TestGroup, node: usize, name: &str, expected: &[&str]) -> Value {
    eventually(&format!("the members {expected:?}"), WAIT_TIMEOUT, async || {
        let request = Command::request(RequestCode::GET_CONSUMER_CONNECTION_LIST).with("consumerGroup", name);
        let response = query(group, node, request).await;
        let mut ids: Vec<_> = response["connectionSet"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|client| client["clientId"].as_str().unwrap())
            .collect();
        ids.sort_unstable();
        (ids == expected).then(|| response.clone())
    })
    .await
}

/// Opens a stream, and returns it with the node's settings.
async fn register(client: &GrpcClient, settings: Settings) -> (Telemetry, Settings) {
    let mut stream = client.telemetry(settings).await;
    match stream.next().await.unwrap().unwrap() {
        TelemetryCommand { command: Some(Pushed::Settings(settings)), .. } => (stream, settings),
        other => panic!("expected settings, not {other:?}"),
    }
}

async fn heartbeat(client: &GrpcClient, group: &str) -> Option<Status> {
    let request = HeartbeatRequest { group: resource(group), client_type: ClientType::SimpleConsumer.into() };
    client.call::<HeartbeatResponse>("Heartbeat", &request).await.status
}

#[tokio::test]
async fn clients_of_a_follower_are_registered_and_checked() {
    let group = TestGroup::start("grpc-clients").await;
    let leader = group.wait_for_convergence().await;
    let [follower, other] = group.followers(leader);
    let client = GrpcClient::connect(&group.cluster, follower, "one").await;
    check_registration(&group, &client, follower, other).await;
    check_client_without_stream(&group, &client, other).await;
    check_invalid_settings(&client).await;
    check_permissions(&group, &client, leader).await;
    let report = web::views::Access::fetch(&TokioNet, &group.cluster.http_addr(follower), REQUEST_TIMEOUT)
        .await
        .unwrap();
    assert!(!report.denials.is_empty() && report.denials.iter().all(|denial| denial.client_id == "one"));
    group.cluster.finish().await.unwrap();
}

async fn check_registration(group: &TestGroup, one: &GrpcClient, follower: usize, other: usize) {
    let (mut stream, settings) =
        register(one, consumer_settings(ClientType::PushConsumer, TOPIC, "billing")).await;
    let (billing, leader) = (RawClient::new("billing"), group.leader_addr().await);
    for queue in TestGroup::queues() {
        let start = billing.stored_offset(&leader, &queue, REQUEST_TIMEOUT).await.unwrap();
        assert_eq!(start, Some(0), "a new group's start is stored before its consumer gets its settings");
    }
    let Some(PubSub::Subscription(subscription)) = settings.pub_sub else {
        panic!("expected a subscription")
    };
    assert_eq!((subscription.fifo, subscription.receive_batch_size), (Some(false), Some(32)));
    let policy = settings.backoff_policy.unwrap();
    assert!(policy.max_attempts == 17 && matches!(policy.strategy, Some(Backoff::Customized(_))));

    // Both clients share the connection.
    let two = one.clone().with_header("x-mq-client-id", "two").with_language("PYTHON");
    let (second_stream, _) =
        register(&two, consumer_settings(ClientType::PushConsumer, TOPIC, "billing")).await;
    let members = wait_for_members(group, other, "billing", &["one", "two"]).await;
    assert_eq!(members["subscriptionTable"][TOPIC]["subString"], "*");
    // A receive shows a new filter before the next settings do.
    let mut request = receive_request(TOPIC, "billing");
    request.long_polling_timeout = Some(grpc::messages::Duration::from_ms(100));
    "refund".clone_into(&mut request.filter_expression.as_mut().unwrap().expression);
    two.receive(&request).await;
    eventually("the new filter", WAIT_TIMEOUT, async || {
        (wait_for_members(group, other, "billing", &["one", "two"]).await["subscriptionTable"][TOPIC]["subString"] == "refund").then_some(())
    })
    .await;
    let metrics =
        web::client::get(&TokioNet, &group.cluster.http_addr(follower), "/metrics", REQUEST_TIMEOUT)
            .await
            .unwrap();
    let is_counted = |line: &str| {
        ["consumer_connections{", "\"python\"", "\"grpc_v2\""].iter().all(|part| line.contains(part))
    };
    assert!(String::from_utf8_lossy(&metrics.body).lines().any(is_counted));

    let info = Command::request(RequestCode::GET_CONSUMER_RUNNING_INFO)
        .with("consumerGroup", "billing")
        .with("clientId", "one");
    let response = query(group, other, info.clone().with("jstackEnable", false)).await;
    assert_eq!(response["properties"]["PROP_CLIENT_VERSION"], "5.2.2");
    let (response, ()) = tokio::join!(query(group, other, info.with("jstackEnable", true)), async {
        let Some(Pushed::PrintThreadStackTrace(print)) = stream.next().await.unwrap().unwrap().command else {
            panic!("expected a request for the stack traces");
        };
        let trace = ThreadStackTrace { nonce: print.nonce, thread_stack_trace: Some("main".to_owned()) };
        stream
            .sender
            .send(&TelemetryCommand {
                status: Some(Status::ok()),
                command: Some(Pushed::ThreadStackTrace(trace)),
            })
            .await
            .unwrap();
    });
    assert_eq!(response["jstack"], "main");

    drop(second_stream);
    wait_for_members(group, other, "billing", &["one"]).await;
    let request = NotifyClientTerminationRequest { group: resource("billing") };
    assert_code(
        one.call::<NotifyClientTerminationResponse>("NotifyClientTermination", &request)
            .await
            .status
            .as_ref(),
        Code::Ok,
    );
    wait_for_members(group, other, "billing", &[]).await;
    assert_eq!(stream.next().await.unwrap(), None);

    let (_stream, settings) = register(one, producer_settings(TOPIC)).await;
    assert!(
        matches!(settings.pub_sub, Some(PubSub::Publishing(publishing)) if publishing.max_body_size == 4 << 20)
    );
    eventually("the producer", WAIT_TIMEOUT, async || {
        let request =
            Command::request(RequestCode::GET_PRODUCER_CONNECTION_LIST).with("producerGroup", TOPIC);
        (query(group, other, request).await["connectionSet"][0]["clientId"] == "one").then_some(())
    })
    .await;
}

/// Go and Python do not reopen their stream for minutes after its node has died.
async fn check_client_without_stream(group: &TestGroup, client: &GrpcClient, other: usize) {
    let go = client.clone().with_header("x-mq-client-id", "go").with_language("GO");
    assert_code(heartbeat(&go, "audit").await.as_ref(), Code::Ok);
    wait_for_members(group, other, "audit", &["go"]).await;
    // A receive is enough, because the Rust SDK may send its heartbeats to other nodes.
    let rust = client.clone().with_header("x-mq-client-id", "rust").with_language("RUST");
    let mut request = receive_request(TOPIC, "audit");
    request.long_polling_timeout = Some(grpc::messages::Duration::from_ms(100));
    "paid".clone_into(&mut request.filter_expression.as_mut().unwrap().expression);
    rust.receive(&request).await;
    eventually("the subscription", WAIT_TIMEOUT, async || {
        (wait_for_members(group, other, "audit", &["go", "rust"]).await["subscriptionTable"][TOPIC]["subString"]
            == "paid")
            .then_some(())
    })
    .await;
}

async fn check_invalid_settings(client: &GrpcClient) {
    for (settings, text) in [
        (Settings::default(), "no publishing or subscription"),
        (producer_settings("TBW102"), "system topic"),
        (consumer_settings(ClientType::LitePushConsumer, TOPIC, "lite"), "lite.bind.topic"),
    ] {
        let error = client.telemetry(settings).await.next().await.unwrap_err();
        assert!(error.message().contains(text), "{error}");
    }
    assert_code(heartbeat(client, "a group").await.as_ref(), Code::IllegalConsumerGroup);
}

async fn check_permissions(group: &TestGroup, anonymous: &GrpcClient, leader: usize) {
    let root = Credentials::new("root", "secret");
    let user = |name: &str, kind: &str| json!({"username": name, "password": "secret", "userType": kind});
    let rule = json!({"resource": format!("Topic:{TOPIC}"), "actions": ["Pub"], "decision": "Allow"});
    let acl = json!({"subject": "User:app", "policies": [{"entries": [rule]}]});
    for (request, body) in [
        (
            Command::request(RequestCode::AUTH_CREATE_USER).with("username", "root"),
            user("root", "Super").to_string(),
        ),
        (
            Command::request(RequestCode::AUTH_CREATE_USER).with("username", "app"),
            user("app", "Normal").to_string(),
        ),
        (Command::request(RequestCode::AUTH_CREATE_ACL).with("subject", "User:app"), acl.to_string()),
        (Command::request(RequestCode::UPDATE_BROKER_CONFIG), "accessMode=enforce\n".to_owned()),
    ] {
        let response = call(group, leader, root.sign(request.with_body(body.into_bytes()))).await;
        assert_eq!(response.code, ResponseCode::SUCCESS, "{response:?}");
    }
    eventually("the follower to enforce", WAIT_TIMEOUT, async || {
        (anonymous.send([message(TOPIC, "body")]).await.status?.code() == Code::Unauthorized).then_some(())
    })
    .await;

    let app = anonymous.clone().with_user("app", "secret");
    assert_code(app.send([message(TOPIC, "body")]).await.status.as_ref(), Code::Ok);
    register(&app, producer_settings(TOPIC)).await;
    for (client, topic, text) in [
        (app.clone(), "other", "no permission"),
        (anonymous.clone().with_user("root", "wrong"), TOPIC, "check signature failed"),
        (anonymous.clone().with_user("nobody", "secret"), TOPIC, "is not found"),
        (anonymous.clone().with_header("x-mq-authorization-ak", "root"), TOPIC, "username cannot be null"),
    ] {
        let status = client.send([message(topic, "body")]).await.status;
        assert!(assert_code(status.as_ref(), Code::Unauthorized).contains(text), "{status:?}");
        let mut stream = client.telemetry(producer_settings(topic)).await;
        assert_code(stream.next().await.unwrap().unwrap().status.as_ref(), Code::Unauthorized);
        assert_eq!(stream.next().await.unwrap(), None);
    }
    // Go would not reopen a stream that ended because of a denial.
    let (mut stream, _) = register(&app.clone().with_language("GO"), producer_settings(TOPIC)).await;
    for topic in ["other", TOPIC] {
        let command = Some(Pushed::Settings(producer_settings(topic)));
        stream.sender.send(&TelemetryCommand { status: None, command }).await.unwrap();
    }
    assert_code(stream.next().await.unwrap().unwrap().status.as_ref(), Code::Ok);
    let mut stream = app.telemetry(consumer_settings(ClientType::SimpleConsumer, TOPIC, "billing")).await;
    assert_code(stream.next().await.unwrap().unwrap().status.as_ref(), Code::Unauthorized);
    assert_code(heartbeat(&app, "billing").await.as_ref(), Code::Unauthorized);
    // Go's producers name an empty group.
    let request = NotifyClientTerminationRequest { group: Some(Resource::default()) };
    assert_code(
        app.call::<NotifyClientTerminationResponse>("NotifyClientTermination", &request)
            .await
            .status
            .as_ref(),
        Code::Ok,
    );
}

/// Whether a new connection to `node` gets a response.
async fn accepts(cluster: &Cluster, node: usize) -> bool {
    let Ok(socket) = TokioNet.connect(&cluster.grpc_addr(node)).await else { return false };
    let Ok(client) = grpc::Client::handshake(socket).await else { return false };
    client.unary::<HeartbeatResponse>("Heartbeat", &HeartbeatRequest::default()).await.is_ok()
}

async fn wait_until_accepts(cluster: &Cluster, node: usize, expected: bool) {
    let what = if expected { "the node to accept connections" } else { "the node to refuse connections" };
    eventually(what, WAIT_TIMEOUT, async || (accepts(cluster, node).await == expected).then_some(())).await;
}

/// Asserts that the node tells a Java 5.2.2 client to reconnect, and closes its connection.
async fn assert_moved(client: &GrpcClient, mut stream: Telemetry) {
    assert!(matches!(stream.next().await.unwrap().unwrap().command, Some(Pushed::ReconnectEndpoints(_))));
    assert_eq!(stream.next().await.unwrap(), None);
    drop(stream);
    tokio::time::timeout(WAIT_TIMEOUT, client.raw.closed()).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_node_that_is_cut_off_draining_or_stopping_moves_its_clients() {
    let group = TestGroup::start("grpc-move").await;
    let (cluster, [node, _]) = (&group.cluster, group.followers(group.wait_for_convergence().await));
    let producer = async |language| {
        let client = GrpcClient::connect(cluster, node, "producer").await.with_language(language);
        let (stream, _) = register(&client, producer_settings(TOPIC)).await;
        (client, stream)
    };

    let (java, stream) = producer("JAVA").await;
    cluster.links().isolate(node);
    assert_moved(&java, stream).await;
    assert!(!accepts(cluster, node).await);
    cluster.links().heal();
    group.wait_for_convergence().await;
    wait_until_accepts(cluster, node, true).await;

    let ((java, stream), (single_address, _stream)) = (producer("JAVA").await, producer("DOTNET").await);
    cluster.drain(node, true).await.unwrap();
    assert_moved(&java, stream).await;
    assert_code(single_address.send([message(TOPIC, "body")]).await.status.as_ref(), Code::Ok);
    wait_until_accepts(cluster, node, true).await;

    let (java, stream) = producer("JAVA").await;
    let (stopped, ()) = tokio::join!(cluster.stop(node), assert_moved(&java, stream));
    stopped.unwrap();
    group.cluster.finish().await.unwrap();
}
