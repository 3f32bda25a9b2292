//! Access by address: every request code, gRPC call and HTTP route, as a stranger, a client and an admin.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use client::{Admin, ClientConfig, Credentials};
use grpc::messages::{self as v2, ClientType};
use harness::{ClientProxyOptions, ClusterOptions, WAIT_TIMEOUT, eventually};
use platform::{Disk, OsDisk, Platform};
use protocol::code::{dry_run, request_name};
use protocol::proof::RegisterSecret;
use protocol::{Command, RequestCode, ResponseCode};
use requests::create_topic;

use super::{allowed, user};
use crate::console::browser::{Browser, SourceNet};
use crate::fixture::{GROUP, REQUEST_TIMEOUT, TOPIC, TestGroup};
use crate::grpc::support::{self as calls, GrpcClient};

const SECRET: &str = "three banks of oars";

/// Who calls, or the least that a call needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Who {
    Stranger,
    Client,
    Admin,
}

impl Who {
    const ALL: [Self; 3] = [Self::Stranger, Self::Client, Self::Admin];

    fn ip(self) -> IpAddr {
        Ipv4Addr::new(127, 0, 0, 2 + self as u8).into()
    }

    fn platform(self) -> Platform {
        Platform { net: Arc::new(SourceNet(self.ip())), ..Platform::os() }
    }

    fn admin(self, namesrv: &str, user: Option<&str>) -> Admin {
        let config = ClientConfig { platform: self.platform(), ..ClientConfig::new(namesrv) };
        Admin::new(config, user.map(|name| Credentials::new(name, "password")))
    }
}

/// The servers themselves use 127.0.0.1.
const LISTS: [(&str, &str); 2] = [("clientNetworks", "127.0.0.3"), ("adminNetworks", "127.0.0.1;127.0.0.4")];

async fn start(name: &str) -> TestGroup {
    let options =
        LISTS.into_iter().fold(ClusterOptions::new(name), |options, (key, list)| options.with(key, list));
    TestGroup::start_with(options.with("trustedProxies", "127.0.0.1")).await
}

/// The least that each request to a node needs. A dry run needs as much as its change.
const NODE: [(Who, &str); 3] = [
    (Who::Stranger, "7101 7102"),
    (
        Who::Client,
        "SEND_MESSAGE SEND_MESSAGE_V2 SEND_BATCH_MESSAGE CONSUMER_SEND_MSG_BACK PLAN_DEAD_LETTERS SEND_REPLY_MESSAGE
         SEND_REPLY_MESSAGE_V2 PUSH_REPLY_MESSAGE_TO_CLIENT RECALL_MESSAGE END_TRANSACTION PULL_MESSAGE
         LITE_PULL_MESSAGE POP_MESSAGE ACK_MESSAGE BATCH_ACK_MESSAGE CHANGE_MESSAGE_INVISIBLETIME RENEW_LEASES
         ACK_LEASES DEAD_LETTER_POPPED NOTIFICATION PEEK_MESSAGE POLLING_INFO SYNC_LITE_SUBSCRIPTIONS LEASE_LITE_MESSAGES
         SETTLE_LITE_LEASES GET_BROKER_LITE_INFO GET_PARENT_TOPIC_INFO GET_LITE_TOPIC_INFO GET_LITE_CLIENT_INFO
         GET_LITE_GROUP_INFO TRIGGER_LITE_DISPATCH HEART_BEAT UNREGISTER_CLIENT CHECK_CLIENT_CONFIG
         GET_CONSUMER_LIST_BY_GROUP QUERY_CONSUMER_OFFSET UPDATE_CONSUMER_OFFSET GET_MAX_OFFSET GET_MIN_OFFSET
         SEARCH_OFFSET_BY_TIMESTAMP GET_EARLIEST_MSG_STORETIME GET_ALL_DELAY_OFFSET GET_ALL_CONSUMER_OFFSET
         VIEW_MESSAGE_BY_ID QUERY_MESSAGE QUERY_CONSUME_QUEUE EXPLAIN_MESSAGE LOCK_BATCH_MQ UNLOCK_BATCH_MQ
         UPDATE_AND_CREATE_TOPIC UPDATE_AND_CREATE_TOPIC_LIST GET_ALL_TOPIC_CONFIG GET_TOPIC_CONFIG
         GET_TOPIC_STATS_INFO GET_SYSTEM_TOPIC_LIST_FROM_BROKER QUERY_TOPIC_CONSUME_BY_WHO
         UPDATE_AND_CREATE_SUBSCRIPTIONGROUP UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST GET_ALL_SUBSCRIPTIONGROUP_CONFIG
         GET_SUBSCRIPTIONGROUP_CONFIG GET_CONSUMER_CONNECTION_LIST GET_PRODUCER_CONNECTION_LIST GET_ALL_PRODUCER_INFO
         QUERY_SUBSCRIPTION_BY_CONSUMER GET_CONSUME_STATS GET_BROKER_CONSUME_STATS QUERY_CONSUME_TIME_SPAN
         QUERY_TOPICS_BY_CONSUMER QUERY_CORRECTION_OFFSET GET_CONSUMER_RUNNING_INFO
         INVOKE_BROKER_TO_GET_CONSUMER_STATUS QUERY_ASSIGNMENT GET_ALL_MESSAGE_REQUEST_MODE GET_BROKER_RUNTIME_INFO
         GET_BROKER_CONFIG VIEW_BROKER_STATS_DATA GET_BROKER_HA_STATUS GET_USAGE LIST_TOPICS LIST_GROUPS LIST_CLIENTS
         DESCRIBE_TOPIC DESCRIBE_GROUP PREVIEW_RESET CREATE_NEW_TOPIC ORDER_TOPIC CHECK_PRODUCE_ACCESS
         CHECK_CONSUME_ACCESS REPORT_FILTER CHECK_ROUTE_ACCESS RELAY_HTTP_GET GET_NODE_SHARE",
    ),
    (
        Who::Admin,
        "RESEND_DEAD_LETTERS CONSUME_MESSAGE_DIRECTLY AUTH_GET_USER AUTH_LIST_USER AUTH_GET_ACL AUTH_LIST_ACL
         RESUME_CHECK_HALF_MESSAGE INVOKE_BROKER_TO_RESET_OFFSET DELETE_TOPIC_IN_BROKER DELETE_TOPIC_IN_BROKER_LIST
         DELETE_SUBSCRIPTION_GROUP_LIST DELETE_SUBSCRIPTIONGROUP UPDATE_AND_GET_GROUP_FORBIDDEN CLONE_GROUP_OFFSET
         SET_MESSAGE_REQUEST_MODE UPDATE_BROKER_CONFIG DELETE_EXPIRED_COMMITLOG CLEAN_EXPIRED_CONSUMEQUEUE
         CLEAN_UNUSED_TOPIC AUTH_CREATE_USER AUTH_UPDATE_USER UPDATE_USER_ATTRIBUTES AUTH_DELETE_USER AUTH_CREATE_ACL
         AUTH_UPDATE_ACL AUTH_DELETE_ACL RESET_QUEUE_OFFSETS DELETE_OFFSETS GIVE_UP_LEASES",
    ),
];

const NAME_SERVER: [(Who, &str); 3] = [
    (
        Who::Stranger,
        "GET_ROUTEINFO_BY_TOPIC GET_BROKER_CLUSTER_INFO GET_BROKER_MEMBER_GROUP GET_ALL_TOPIC_LIST_FROM_NAMESERVER
         GET_TOPICS_BY_CLUSTER GET_SYSTEM_TOPIC_LIST_FROM_NS GET_UNIT_TOPIC_LIST GET_HAS_UNIT_SUB_TOPIC_LIST
         GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST",
    ),
    (Who::Client, "GET_KV_CONFIG GET_KVLIST_BY_NAMESPACE GET_NAMESRV_CONFIG"),
    (
        Who::Admin,
        "REGISTER_BROKER UNREGISTER_BROKER BROKER_HEARTBEAT QUERY_DATA_VERSION PUT_KV_CONFIG DELETE_KV_CONFIG
         WIPE_WRITE_PERM_OF_BROKER ADD_WRITE_PERM_OF_BROKER RETIRE_BROKER_GROUP DELETE_TOPIC_IN_NAMESRV
         REGISTER_TOPIC_IN_NAMESRV UPDATE_NAMESRV_CONFIG COMPARE_DEFINITIONS",
    ),
];

const NODE_ROUTES: [(Who, &str); 3] = [
    (Who::Stranger, "get:/healthz get:/readyz get:/leader get:/is-leader"),
    (Who::Client, "get:/ get:/status get:/members get:/events get:/rates get:/metrics get:/log/filter get:/ui/"),
    (
        Who::Admin,
        "get:/access get:/debug/digest get:/backup get:/backup/log get:/backup/checkpoint get:/backup/part
         post:/access/clear post:/archive/abandon post:/drain post:/group/found post:/leader/transfer post:/log/filter
         post:/members",
    ),
];

const OTHER_ROUTES: [(Who, &str); 3] = [
    (Who::Stranger, "get:/healthz get:/readyz get:/groups get:/groups/{name}/leader"),
    (Who::Client, "get:/metrics get:/log/filter"),
    (Who::Admin, "post:/log/filter"),
];

fn needed(table: &[(Who, &str)], name: &str) -> Option<Who> {
    table.iter().find(|(_, names)| names.split_whitespace().any(|listed| listed == name)).map(|(who, _)| *who)
}

fn is_refusal(text: &str, who: Who) -> bool {
    text.contains(&format!("{} is not in this", who.ip())) && text.contains("Networks")
}

/// Sends every code that `addr` supports, and returns those whose least caller is not the one in `table`.
async fn misclassified_codes(addr: &str, table: &[(Who, &str)]) -> Vec<(String, Who)> {
    let codes = (0..=210_000).filter(|code| request_name(*code).is_some() || (7_000..7_300).contains(code));
    let codes =
        codes.flat_map(|code| [Some(code), dry_run::change(dry_run::of(code)).map(dry_run::of)]).flatten();
    let mut wrong = Vec::new();
    for code in codes {
        let mut passed = Vec::new();
        for who in Who::ALL.into_iter().rev() {
            // A session's requests change what its connection may do.
            let response = who.admin(addr, None).ask_at(addr, Command::request(code)).await.unwrap();
            if response.code == ResponseCode::REQUEST_CODE_NOT_SUPPORTED {
                break;
            }
            passed.extend((!is_refusal(response.remark.as_deref().unwrap_or_default(), who)).then_some(who));
        }
        let change = dry_run::change(code).unwrap_or(code);
        let name = request_name(change).map_or_else(|| change.to_string(), str::to_owned);
        if let Some(least) = passed.last().copied().filter(|least| needed(table, &name) != Some(*least)) {
            wrong.push((name, least));
        }
        assert!(passed.iter().eq(Who::ALL.iter().rev().take(passed.len())), "{code}: {passed:?}");
    }
    wrong
}

/// The routes that a file registers, as `method:path`.
fn routes_in(source: &str) -> BTreeSet<String> {
    let source = source.replace("web::log_filter::PATH", "\"/log/filter\"");
    let mut routes = BTreeSet::from(["get:/log/filter".to_owned(), "post:/log/filter".to_owned()]);
    for call in source.split(".route(").skip(1) {
        let (path, handlers) =
            call.trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"')).unwrap();
        let handlers = handlers.lines().next().unwrap();
        let methods = ["get", "post", "put", "delete", "any"].into_iter();
        routes.extend(
            methods
                .filter(|method| handlers.contains(&format!("{method}(")))
                .map(|method| format!("{method}:{path}")),
        );
    }
    routes
}

async fn check_routes(addr: &str, routes: BTreeSet<String>, table: &[(Who, &str)]) {
    for route in routes {
        let needed = needed(table, &route).unwrap_or_else(|| panic!("{route} is not classified"));
        let (method, path) = route.split_once(':').unwrap();
        // Each parameter is invalid, so that no change is made.
        let (method, path) = (
            method.to_uppercase(),
            format!("{}?to=none&off=maybe&force=maybe", path.replace("{name}", GROUP)),
        );
        for who in Who::ALL {
            let browser = Browser::from_ip(who.ip(), addr);
            let page = browser.request(&method, &path, &[], b"").await.unwrap();
            assert_eq!(
                page.status == 403 && is_refusal(&page.body, who),
                who < needed,
                "{route} as {who:?}: {}",
                page.body
            );
            let rebound = browser.request(&method, &path, &[("Host", "rebound.example")], b"").await.unwrap();
            assert_eq!(rebound.status == 403, needed > Who::Stranger, "{route} as {who:?}: {}", rebound.body);
        }
    }
}

/// Makes a well-formed call, and returns the message of its status.
async fn call_grpc(client: &GrpcClient, method: &str, received: &v2::Message) -> String {
    let (topic, group, system) = (calls::resource(TOPIC), calls::resource("walk"), calls::system(received));
    let (receipt_handle, message_id) = (system.receipt_handle().to_owned(), system.message_id.clone());
    macro_rules! send {
        ($kind:ident { $($field:ident: $value:expr),* }) => {{
            #[allow(clippy::needless_update, reason = "only some requests have other fields")]
            let request = v2::$kind { $($field: $value,)* ..Default::default() };
            // Every response begins with its status.
            client.call::<v2::HeartbeatResponse>(method, &request).await.status
        }};
    }
    let status = match method {
        "QueryRoute" => client.route(TOPIC).await.status,
        "SendMessage" => client.send([calls::message(TOPIC, "walk")]).await.status,
        "ReceiveMessage" => client.receive(&calls::receive_request(TOPIC, "walk")).await.status,
        "AckMessage" => client.ack("walk", std::slice::from_ref(received)).await.status,
        "Telemetry" => {
            let settings = calls::consumer_settings(ClientType::SimpleConsumer, TOPIC, "walk");
            client.telemetry(settings).await.next().await.unwrap().unwrap().status
        }
        "Heartbeat" => send!(HeartbeatRequest { client_type: ClientType::Producer as i32 }),
        "QueryAssignment" => send!(QueryAssignmentRequest { topic: topic, group: group }),
        "NotifyClientTermination" => send!(NotifyClientTerminationRequest {}),
        "ChangeInvisibleDuration" => send!(ChangeInvisibleDurationRequest {
            topic: topic,
            group: group,
            receipt_handle: receipt_handle,
            invisible_duration: Some(v2::Duration::from_ms(30_000))
        }),
        "ForwardMessageToDeadLetterQueue" => {
            send!(ForwardMessageToDeadLetterQueueRequest {
                topic: topic,
                group: group,
                receipt_handle: receipt_handle
            })
        }
        "EndTransaction" => send!(EndTransactionRequest {
            topic: topic,
            message_id: message_id.clone(),
            transaction_id: message_id,
            resolution: 1
        }),
        "RecallMessage" => send!(RecallMessageRequest { topic: topic, recall_handle: receipt_handle }),
        "SyncLiteSubscription" => send!(SyncLiteSubscriptionRequest {
            topic: topic,
            group: group,
            lite_topic_set: vec!["a".to_owned()]
        }),
        _ => panic!("{method} is not classified"),
    };
    status.unwrap().message
}

/// Every gRPC call is a client's.
async fn check_grpc(addr: &str) {
    let connect = async |who: Who| GrpcClient::connect_to(&SourceNet(who.ip()), addr, "walk").await;
    let admin = connect(Who::Admin).await;
    let received = eventually("a message", WAIT_TIMEOUT, async || {
        admin.send([calls::message(TOPIC, "walk")]).await;
        admin.receive(&calls::receive_request(TOPIC, "walk")).await.messages.pop()
    });
    let (received, source) = (received.await, include_str!("../../../../crates/grpc/src/server/calls.rs"));
    let methods: Vec<_> = source
        .lines()
        .filter_map(|line| Some(line.trim().strip_prefix('"')?.split_once("\" => ")?.0))
        .collect();
    assert!(methods.contains(&"SendMessage"), "{methods:?}");
    for method in methods {
        for who in Who::ALL {
            let text = call_grpc(&connect(who).await, method, &received).await;
            assert_eq!(is_refusal(&text, who), who == Who::Stranger, "{method} as {who:?}: {text}");
        }
    }
}

#[tokio::test]
async fn every_request_call_and_route_is_classified() {
    let group = start("networks-walk").await;
    let cluster = &group.cluster;
    cluster.restart_namesrv_with(&LISTS.map(|(key, list)| format!("{key}={list}\n")).concat()).await.unwrap();
    let options =
        LISTS.into_iter().fold(ClientProxyOptions::default(), |options, (key, list)| options.with(key, list));
    let proxy = cluster.start_proxy(options).await.unwrap();
    let follower = group.followers(group.leader().await)[0];

    assert_eq!(misclassified_codes(&cluster.broker_addr(follower), &NODE).await, []);
    assert_eq!(misclassified_codes(&cluster.namesrv_addr(), &NAME_SERVER).await, []);
    assert_eq!(misclassified_codes(&proxy.namesrv_addr(), &NAME_SERVER).await, []);
    // That port serves routes too.
    assert_eq!(
        misclassified_codes(&proxy.broker_addr(), &NODE).await,
        [("GET_ROUTEINFO_BY_TOPIC".to_owned(), Who::Stranger)]
    );
    check_grpc(&cluster.grpc_addr(follower)).await;

    let mut routes = routes_in(include_str!("../../../../broker/src/frontend/http/mod.rs"));
    routes.insert("get:/ui/".to_owned());
    check_routes(&cluster.http_addr(follower), routes, &NODE_ROUTES).await;
    check_routes(
        &cluster.namesrv_http_addr(),
        routes_in(include_str!("../../../../namesrv/src/http.rs")),
        &OTHER_ROUTES,
    )
    .await;
    check_routes(
        &proxy.http_addr(),
        routes_in(include_str!("../../../../crates/proxy/src/http.rs")),
        &OTHER_ROUTES,
    )
    .await;
    group.cluster.finish().await.unwrap();
}

fn create_group(retries: i32) -> Command {
    requests::create_group(format!(r#"{{"groupName":"own","retryMaxTimes":{retries}}}"#))
}

/// The error, or an empty string.
async fn error_of(admin: &Admin, addr: &str, request: Command) -> String {
    admin.call(addr, request).await.err().map(|error| error.to_string()).unwrap_or_default()
}

#[tokio::test]
async fn a_client_creates_what_is_absent_and_changes_nothing() {
    let group = start("networks-create").await;
    let (leader, namesrv) = (group.leader_addr().await, group.cluster.namesrv_addr());
    let [client, admin] = [Who::Client, Who::Admin].map(|who| who.admin(&namesrv, None));
    let closed = r#"{"groupName":"victim","consumeEnable":false}"#;
    for closed in [create_topic("%RETRY%victim", 1).with("perm", 2), create_group(2).with_body(closed)] {
        assert!(error_of(&client, &leader, closed).await.contains("adminNetworks"));
    }
    for code in [RequestCode::UPDATE_AND_CREATE_TOPIC, RequestCode::CREATE_NEW_TOPIC] {
        let short_lived = create_topic("theirs", 1).with("attributes", "+retention.time=1s");
        for request in
            [create_topic("%DLQ%victim", 1), create_topic("theirs", 1).with("perm", 2), short_lived]
        {
            assert!(error_of(&client, &leader, Command { code, ..request }).await.contains("adminNetworks"));
        }
    }
    for (first, other) in
        [(create_topic("own", 2), create_topic("own", 3)), (create_group(2), create_group(3))]
    {
        // Applications repeat this at every start.
        for _ in 0..2 {
            assert_eq!(error_of(&client, &leader, first.clone()).await, "");
        }
        assert!(error_of(&client, &leader, other.clone()).await.contains("adminNetworks"));
        assert_eq!(error_of(&admin, &leader, other).await, "");
    }
    let relay = Command::request(RequestCode::RELAY_HTTP_GET)
        .with("httpAddr", group.cluster.http_addr(0))
        .with("path", "/access");
    assert!(error_of(&client, &leader, relay).await.contains("adminNetworks"));

    let report = group.cluster.admin(&["accessReport", "--json"]).output().await.unwrap().stdout;
    let report: serde_json::Value = serde_json::from_slice(&report).unwrap();
    let needs = |who: Who| {
        let rows = report["withoutCredentials"].as_array().unwrap().iter();
        rows.filter(|row| row["addr"] == who.ip().to_string())
            .map(|row| row["needs"].clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(Who::ALL.map(needs), [&[][..], &["clientNetworks"], &["adminNetworks"]]);
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn credentials_admit_a_stranger_within_their_rules() {
    let group = start("networks-users").await;
    let (cluster, leader) = (&group.cluster, group.leader().await);
    let (addr, namesrv) = (cluster.broker_addr(leader), cluster.namesrv_addr());
    let local = super::admin(cluster, None).await;
    local.create_user_at(&addr, &user("root", "password", "Super")).await.unwrap();
    local.create_user_at(&addr, &user("app", "password", "Normal")).await.unwrap();
    local.set_acl_at(&addr, &allowed(&["Topic:other"])).await.unwrap();
    let sent = group
        .client
        .send(&addr, &TestGroup::queues()[0], b"secret".to_vec(), REQUEST_TIMEOUT)
        .await
        .1
        .unwrap();

    let [root, app, unknown] =
        ["root", "app", "nobody"].map(|name| Who::Stranger.admin(&namesrv, Some(name)));
    assert_eq!(error_of(&root, &addr, create_topic("other", 2)).await, "");
    let config = |topic| Command::request(RequestCode::GET_TOPIC_CONFIG).with("topic", topic);
    assert_eq!(error_of(&app, &addr, config("other")).await, "");
    assert!(error_of(&app, &addr, config(TOPIC)).await.contains("no matched policies"));
    assert!(is_refusal(&error_of(&unknown, &addr, config("other")).await, Who::Stranger));
    // The request names a permitted topic, but the message is in another.
    let view = requests::view_message(sent.commitlog_offset.to_string()).with("topic", "other");
    assert!(error_of(&app, &addr, view).await.contains("no matched policies"));
    // A bad signature counts as none.
    assert_eq!(error_of(&Who::Client.admin(&namesrv, Some("nobody")), &addr, config(TOPIC)).await, "");

    let enforce = Command::request(RequestCode::UPDATE_BROKER_CONFIG).with_body("accessMode=enforce");
    assert_eq!(error_of(&root, &addr, enforce).await, "");
    let get = async |who: Who, path: &str, user: Option<&str>| {
        let now_ms = Platform::os().clock.wall_ms();
        let proof = user.map(|name| {
            protocol::signature::HttpProof::new(&Credentials::new(name, "password"), "GET", path, now_ms)
        });
        let proof = proof.map(|proof| proof.to_string());
        let headers: Vec<_> = proof.iter().map(|proof| ("Authorization", proof.as_str())).collect();
        Browser::from_ip(who.ip(), &cluster.http_addr(leader))
            .request("GET", path, &headers, b"")
            .await
            .unwrap()
            .status
    };
    for path in ["/status", "/access", "/debug/digest"] {
        let is_monitoring = path == "/status";
        assert_eq!(get(Who::Stranger, path, None).await, 403, "{path}");
        assert_eq!(get(Who::Stranger, path, Some("app")).await, 403, "{path}");
        assert_eq!(get(Who::Stranger, path, Some("root")).await, 200, "{path}");
        assert_eq!(get(Who::Client, path, None).await == 200, is_monitoring, "{path}");
    }
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn a_proxy_lends_its_address_to_nobody() {
    // The nodes do not take this proxy's word for its clients' addresses.
    let group =
        TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("networks-proxy") }).await;
    let proxy = group.cluster.start_proxy(ClientProxyOptions::default()).await.unwrap();
    let (admin, addr) = (Who::Admin.admin(&proxy.namesrv_addr(), None), proxy.broker_addr());
    for lists in ["adminNetworks=127.0.0.4\n", "adminNetworks=local\n"] {
        group.cluster.restart_with(0, lists).await.unwrap();
        eventually("the topic", WAIT_TIMEOUT, async || admin.call(&addr, create_topic("own", 2)).await.ok())
            .await;
        assert!(error_of(&admin, &addr, create_topic("own", 3)).await.contains("trustedProxies"), "{lists}");
    }
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn no_proxy_or_command_takes_a_refusal_for_success() {
    let group =
        TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("networks-refused") }).await;
    let (cluster, local) = (&group.cluster, super::admin(&group.cluster, None).await);
    let proxy = cluster.start_proxy(ClientProxyOptions::default()).await.unwrap();
    cluster.restart_with(0, "clientNetworks=none\nadminNetworks=none\n").await.unwrap();
    eventually("a route", WAIT_TIMEOUT, async || local.topic_route(TOPIC).await.ok()).await;
    assert!(!cluster.admin(&["consumerProgress"]).output().await.unwrap().status.success());
    cluster.restart_with(0, "clientNetworks=local\nadminNetworks=local\n").await.unwrap();
    group.leader().await;
    for topic in ["%RETRY%own", "%DLQ%own"] {
        local.call(&cluster.broker_addr(0), create_topic(topic, 1)).await.unwrap();
    }
    cluster.restart_with(0, "clientNetworks=none\nadminNetworks=none\n").await.unwrap();
    eventually("the proxy's reason", WAIT_TIMEOUT, async || {
        let error = proxy.get("/readyz").await.err()?.to_string();
        error.contains("127.0.0.1 is not in this node's clientNetworks").then_some(())
    })
    .await;
    eventually("a route", WAIT_TIMEOUT, async || local.topic_route("%RETRY%own").await.ok()).await;
    for line in [
        "statsAll",
        "consumerProgress",
        "topicList -c",
        "clusterList",
        "usage",
        "deadLetters list",
        "clusterRT -a 1 --rounds 1",
        &format!("checkMsgSendRT -t {TOPIC} -a 1"),
    ] {
        let output = cluster.admin(&line.split(' ').collect::<Vec<_>>()).output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!output.status.success() && text.contains("clientNetworks"), "{line}: {text}");
        assert!(!text.contains("no response"), "{line}: {text}");
    }
    cluster.restart_with(0, "clientNetworks=local\nadminNetworks=local\n").await.unwrap();
    eventually("a ready proxy", WAIT_TIMEOUT, async || proxy.get("/readyz").await.ok()).await;

    local.create_user_at(&cluster.broker_addr(0), &user("root", "password", "Super")).await.unwrap();
    cluster.restart_with(0, "clientNetworks=none\nadminNetworks=none\n").await.unwrap();
    eventually("the proxy's warning", WAIT_TIMEOUT, async || {
        proxy.get("/readyz").await.ok()?.contains("refuses clients without credentials").then_some(())
    })
    .await;
    cluster.restart_with(0, "clientNetworks=local\nadminNetworks=local\n").await.unwrap();
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn an_unlisted_caller_does_not_hold_up_enforcement() {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::new("networks-enforce") };
    let group =
        TestGroup::start_with(options.with("adminNetworks", "127.0.0.1").with("clientNetworks", "none"))
            .await;
    let (cluster, addr) = (&group.cluster, group.leader_addr().await);
    super::admin(cluster, None)
        .await
        .create_user_at(&addr, &user("root", "password", "Super"))
        .await
        .unwrap();
    let stranger = Who::Stranger.admin(&cluster.namesrv_addr(), None);
    assert!(is_refusal(&error_of(&stranger, &addr, create_topic("own", 1)).await, Who::Stranger));
    let mut enforce = cluster.admin(&["access", "enforce"]);
    let output =
        enforce.env("TRIREME_USER", "root").env("TRIREME_PASSWORD", "password").output().await.unwrap();
    // That check comes after the one for denials.
    assert!(String::from_utf8_lossy(&output.stderr).contains("run access observe"), "{output:?}");
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn an_old_server_that_only_serves_http_to_others_needs_a_list() {
    let group =
        TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("networks-http") }).await;
    let (cluster, store) = (&group.cluster, group.cluster.store_dir(0));
    OsDisk.remove_file(&store.join("closed-by-default")).unwrap();
    harness::files::write(&cluster.dir().join("old.groups-9876.json"), r#"{"configTable":{}}"#).unwrap();
    for (server, state) in [
        ("broker", format!("storePathRootDir={}", store.display())),
        ("namesrv", format!("kvConfigPath={}", cluster.dir().join("old.json").display())),
    ] {
        for (extra, may_start) in [
            (&["httpAddress=127.0.0.1"][..], true),
            (&["httpAddress=0.0.0.0"], false),
            (&["httpAddress=0.0.0.0", "clientNetworks=10.0.0.0/8"], true),
        ] {
            let mut command = tokio::process::Command::new(cluster.admin(&[]).as_std().get_program());
            command.args([server, "-p", "--set=bindAddress=127.0.0.1", "--set", &state]);
            let output =
                command.args(extra.iter().map(|line| format!("--set={line}"))).output().await.unwrap();
            assert_eq!(output.status.success(), may_start, "{server} {extra:?}: {output:?}");
        }
    }
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn the_register_secret_lets_a_tool_change_a_name_server() {
    let group =
        TestGroup::start_with(ClusterOptions::new("networks-secret").with("registerSecret", SECRET)).await;
    group
        .cluster
        .restart_namesrv_with(&format!("registerSecret={SECRET}\nadminNetworks=none\n"))
        .await
        .unwrap();
    let namesrv = group.cluster.namesrv_addr();
    eventually("a route", WAIT_TIMEOUT, async || {
        Who::Stranger.admin(&namesrv, None).topic_route(TOPIC).await.ok()
    })
    .await;
    for (secret, is_accepted) in [(None, false), (Some("two banks of oars"), false), (Some(SECRET), true)] {
        let admin = Who::Stranger.admin(&namesrv, None).with_register_secret(secret.map(RegisterSecret::new));
        assert_eq!(admin.put_kv("space", "key", "value").await.is_ok(), is_accepted, "{secret:?}");
    }
    let cluster_name = Who::Client
        .admin(&namesrv, None)
        .cluster_info()
        .await
        .unwrap()
        .cluster_addr_table
        .into_keys()
        .next()
        .unwrap();
    let mut delete = group.cluster.admin(&["deleteTopic", "-c", &cluster_name, "-t", TOPIC]);
    let error = delete.env("TRIREME_REGISTER_SECRET_FILE", "").output().await.unwrap().stderr;
    assert!(String::from_utf8_lossy(&error).contains("but failed to update the name servers"));
    let file = group.cluster.dir().join("register-secret");
    harness::files::write(&file, SECRET).unwrap();
    for (file, is_accepted) in [(std::path::Path::new(""), false), (&file, true)] {
        let mut command = group.cluster.admin(&["deleteKvConfig", "-s", "space", "-k", "key"]);
        assert_eq!(
            command.env("TRIREME_REGISTER_SECRET_FILE", file).output().await.unwrap().status.success(),
            is_accepted
        );
    }
    group.cluster.finish().await.unwrap();
}
