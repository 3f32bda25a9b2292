//! gRPC clients behind `trireme proxy`.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use grpc::messages::{Code, Duration, ReceiveMessageRequest, Status};
use harness::certificate::self_signed;
use harness::raw_client::Queue;
use harness::{
    ClientProxy, ClientProxyOptions, ClusterOptions, GROUP_NAME, WAIT_TIMEOUT, binary, eventually,
};
use platform::{Connection, Listener, Net, Platform, PortBlock, TokioNet};
use tls::{ClientSettings, Identity};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::support::{GrpcClient, assert_code, endpoints, message, receive_request};
use crate::fixture::{REQUEST_TIMEOUT, TestGroup};

const TOPIC: &str = "proxied";
/// The client that [`Balancer`] reports.
const CLIENT: &str = "192.0.2.7:4097";

/// Starts each connection with a PROXY header, as a load balancer in front of the proxy would.
struct Balancer;

impl Net for Balancer {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        TokioNet.listen(addr)
    }

    fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let mut connection = TokioNet.connect(addr).await?;
            let header = tls::proxy_protocol::v2_header(CLIENT.parse().unwrap(), connection.peer);
            connection.writer.write_all(&header).await?;
            Ok(connection)
        })
    }
}

struct Proxied {
    group: TestGroup,
    proxy: ClientProxy,
    addr: String,
    _ports: PortBlock,
}

impl Proxied {
    async fn start(nodes: ClusterOptions, proxy: ClientProxyOptions) -> Self {
        let group = TestGroup::start_with(nodes).await;
        group.client.create_topic(&group.leader_addr().await, TOPIC, 1, REQUEST_TIMEOUT).await.unwrap();
        let ports = PortBlock::claim().unwrap();
        let proxy = proxy.with("grpcPorts", format!("{GROUP_NAME}={}", ports.port(1)));
        let proxy = group.cluster.start_proxy(proxy).await.unwrap();
        Self { group, proxy, addr: format!("127.0.0.1:{}", ports.port(1)), _ports: ports }
    }

    async fn wait_for_metric(&self, name: &str, value: u64) {
        let (name, value) = (format!("rocketmq_proxy_grpc_{name}"), format!(" {value}"));
        eventually(&format!("{name} to be{value}"), WAIT_TIMEOUT, async || {
            let metrics = self.proxy.get("/metrics").await.ok()?;
            metrics.lines().any(|line| line.starts_with(&name) && line.ends_with(&value)).then_some(())
        })
        .await;
    }

    /// Connects while all nodes are healthy. Returns the client and the leader, which it is connected to.
    async fn connect_to_leader(&self, net: &dyn Net) -> (GrpcClient, usize) {
        let leader = self.group.wait_for_convergence().await;
        self.wait_for_metric("nodes", 3).await;
        self.proxy.wait_until_ready().await.unwrap();
        let client = GrpcClient::connect_to(net, &self.addr, "proxied").await;
        send(&client).await;
        (client, leader)
    }

    /// Waits until `client` has lost its connection, and checks that a new one is served.
    async fn expect_to_move(&self, client: GrpcClient) {
        timeout(WAIT_TIMEOUT, client.raw.closed()).await.expect("the connection is closed");
        send(&GrpcClient::connect_to(&TokioNet, &self.addr, "proxied").await).await;
    }

    /// With TLS too, the node learns the client's address and repeats the proxy's in routes.
    async fn check_addresses(&self) {
        let net = tls::wrap_client(Arc::new(Balancer), &ClientSettings::default(), &Platform::os()).unwrap();
        let client = GrpcClient::connect_to(&*net, &self.addr, "balanced").await;
        send(&client).await;
        let broker = client.route(TOPIC).await.message_queues.remove(0).broker.unwrap();
        assert_eq!(broker.endpoints, Some(endpoints(&[&self.addr])));

        let queue = Queue { topic: TOPIC.into(), queue_id: 0 };
        let (leader, pull) = (self.group.leader_addr().await, self.group.client.pull_request(&queue, 0, 1));
        let pulled = self.group.client.call_ok(&leader, pull, REQUEST_TIMEOUT).await.unwrap();
        assert_eq!(protocol::message::parse(&pulled.body).unwrap().born_host.to_string(), CLIENT);
        self.wait_for_metric("connections", 1).await;
    }
}

/// Sends until a message is stored. The connection must stay open meanwhile.
async fn send(client: &GrpcClient) {
    let is_stored =
        async || (client.send([message(TOPIC, "oars")]).await.status?.code() == Code::Ok).then_some(());
    eventually("a send", WAIT_TIMEOUT, is_stored).await;
}

/// Checks that `fault` refuses a consumer's open calls, so that a gRPC library repeats them, but not an open send.
async fn expect_to_repeat_calls(client: &GrpcClient, fault: impl Future<Output = anyhow::Result<()>>) {
    // The node waits for a request that never comes.
    let error_of = async |method| {
        let result = timeout(WAIT_TIMEOUT, client.raw.bidirectional::<Status>(method)).await.unwrap();
        result.err().expect("the call fails").to_string()
    };
    let methods = [
        "QueryAssignment",
        "Heartbeat",
        "AckMessage",
        "ChangeInvisibleDuration",
        "ForwardMessageToDeadLetterQueue",
    ];
    let (errors, sent, ()) = tokio::join!(join_all(methods.map(&error_of)), error_of("SendMessage"), async {
        send(client).await;
        fault.await.unwrap();
    });
    assert!(errors.iter().all(|error| error.contains("REFUSED_STREAM")), "{errors:?}");
    assert!(!sent.contains("REFUSED_STREAM"), "{sent}");
}

fn tls_net(trusted: Option<&Identity>, identity: Option<&Identity>) -> Arc<dyn Net> {
    let settings = ClientSettings {
        trust: trusted.map(|server| server.certificate.clone()),
        identity: identity.cloned(),
    };
    tls::wrap_client(Arc::new(TokioNet), &settings, &Platform::os()).unwrap()
}

fn nodes_with(name: &str, identity: &Identity) -> ClusterOptions {
    ClusterOptions::new(name)
        .with("tls.server.certPath", identity.certificate.display())
        .with("tls.server.keyPath", identity.key.display())
}

fn proxy_with(app: &Identity) -> ClientProxyOptions {
    ClientProxyOptions::default()
        .with("tls.enable", true)
        .with("tls.client.certPath", app.certificate.display())
        .with("tls.client.keyPath", app.key.display())
}

fn proxy_that_requires(app: &Identity) -> ClientProxyOptions {
    proxy_with(app)
        .with("tls.server.mode", "enforcing")
        .with("tls.server.need.client.auth", "require")
        .with("tls.server.authClient", true)
        .with("tls.server.trustCertPath", app.certificate.display())
}

fn nodes_that_require(name: &str, node: &Identity, app: &Identity) -> ClusterOptions {
    nodes_with(name, node)
        .with("tls.client.certPath", app.certificate.display())
        .with("tls.client.keyPath", app.key.display())
        .with("tls.server.mode", "enforcing")
        .with("tls.server.need.client.auth", "require")
        .with("tls.server.authClient", true)
        .with("tls.server.trustCertPath", app.certificate.display())
}

/// Checks that a client gets through only if its certificate is checked wherever one is required.
async fn check_required_certificates(binary: Option<PathBuf>) {
    let dir = tempfile::tempdir().unwrap();
    let [node, app] = ["node", "app"].map(|name| self_signed(dir.path(), name).unwrap());
    let built = tokio::task::spawn_blocking(binary::built).await.unwrap().unwrap();
    let start = async |nodes, proxy| {
        let nodes = ClusterOptions { binary: binary.clone(), ..nodes };
        Proxied::start(nodes, ClientProxyOptions { binary: Some(built.clone()), ..proxy }).await
    };

    // The group must release its permit before the next one asks for one. An exclusive test may be queued in between.
    {
        let test = start(nodes_that_require("grpc-proxy-tls", &node, &app), proxy_that_requires(&app)).await;
        test.connect_to_leader(&*tls_net(Some(&node), Some(&app))).await;
        test.group.cluster.finish().await.unwrap();
    }

    let mut cases = vec![(
        ClusterOptions::new("grpc-proxy-unchecked"),
        proxy_that_requires(&app),
        "set grpcTerminateTls=true",
    )];
    // Only the last release requires certificates beside plaintext, over which a proxy without one finds its nodes.
    cases.extend(binary.is_some().then(|| {
        let nodes =
            nodes_that_require("grpc-proxy-bypass", &node, &app).with("tls.server.mode", "permissive");
        (nodes, ClientProxyOptions::default().with("grpcTerminateTls", true), "remove grpcTerminateTls")
    }));
    for (nodes, proxy, remedy) in cases {
        let test = start(nodes, proxy).await;
        test.wait_for_metric("nodes", 3).await;
        assert!(timeout(WAIT_TIMEOUT, tls_net(None, None).connect(&test.addr)).await.unwrap().is_err());
        eventually(remedy, WAIT_TIMEOUT, async || test.proxy.log().ok()?.contains(remedy).then_some(()))
            .await;
        test.group.cluster.finish().await.unwrap();
    }
}

#[tokio::test]
async fn a_required_certificate_is_never_skipped() {
    Box::pin(check_required_certificates(None)).await;
}

#[tokio::test]
#[ignore = "needs the last release"]
async fn a_required_certificate_is_never_skipped_for_nodes_of_the_last_release() {
    Box::pin(check_required_certificates(Some(binary::released().unwrap()))).await;
}

#[tokio::test]
async fn a_proxy_that_terminates_tls_checks_certificates_and_refuses_open_calls() {
    let dir = tempfile::tempdir().unwrap();
    let [node, proxy, app] = ["node", "proxy", "app"].map(|name| self_signed(dir.path(), name).unwrap());
    let options = proxy_that_requires(&app)
        .with("grpcTerminateTls", true)
        .with("tls.server.certPath", proxy.certificate.display())
        .with("tls.server.keyPath", proxy.key.display());
    let test = Proxied::start(nodes_with("grpc-proxy-terminates", &node), options).await;
    let (client, _) = test.connect_to_leader(&*tls_net(Some(&proxy), Some(&app))).await;

    let mut anonymous = tls_net(Some(&proxy), None).connect(&test.addr).await.unwrap();
    let error = timeout(WAIT_TIMEOUT, anonymous.reader.read_u8()).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("CertificateRequired"), "{error}");

    expect_to_repeat_calls(&client, test.group.cluster.kill_together(&[0, 1, 2])).await;
    test.group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn a_connection_outlasts_a_change_of_leader_but_not_its_node() {
    let clients = "local;192.0.2.7";
    let nodes =
        ClusterOptions::new("grpc-proxy").with("trustedProxies", "127.0.0.1").with("clientNetworks", clients);
    let proxy =
        ClientProxyOptions::default().with("trustedProxies", "127.0.0.1").with("clientNetworks", clients);
    let test = Proxied::start(nodes, proxy).await;
    let (group, cluster) = (&test.group, &test.group.cluster);
    test.check_addresses().await;
    test.wait_for_metric("connections", 0).await;

    let (client, old) = test.connect_to_leader(&TokioNet).await;
    cluster.transfer_leader(old, group.followers(old)[0]).await.unwrap();
    // The poll lasts longer than the proxy would take to close the connection.
    let long_polling_timeout = Some(Duration::from_ms(2_500));
    let poll =
        ReceiveMessageRequest { long_polling_timeout, ..receive_request(crate::fixture::TOPIC, "idle") };
    assert_code(client.receive(&poll).await.status.as_ref(), Code::MessageNotFound);
    send(&client).await;
    test.wait_for_metric("displaced", 0).await;

    cluster.pause(old).await.unwrap();
    test.expect_to_move(client).await;
    test.wait_for_metric("displaced", 1).await;
    cluster.resume(old).await.unwrap();

    let (client, leader) = test.connect_to_leader(&*tls_net(None, None)).await;
    expect_to_repeat_calls(&client, cluster.pause(leader)).await;
    test.expect_to_move(client).await;
    cluster.resume(leader).await.unwrap();

    let (client, leader) = test.connect_to_leader(&TokioNet).await;
    cluster.links().isolate(leader);
    test.expect_to_move(client).await;
    cluster.links().heal();

    let (client, leader) = test.connect_to_leader(&TokioNet).await;
    expect_to_repeat_calls(&client, cluster.kill(leader)).await;
    test.expect_to_move(client).await;

    // Without a node to go to, a client is not left waiting.
    cluster.kill_together(&group.followers(leader)).await.unwrap();
    let client = GrpcClient::connect_to(&TokioNet, &test.addr, "alone").await;
    timeout(WAIT_TIMEOUT, client.raw.closed()).await.expect("the connection is closed");
    cluster.heal().await.unwrap();
    test.connect_to_leader(&TokioNet).await;
    test.group.verify().await;
}

#[tokio::test]
async fn a_stranger_learns_why_the_proxy_refuses_it() {
    let proxy = ClientProxyOptions::default().with("trustedProxies", "127.0.0.1");
    let test = Proxied::start(ClusterOptions::new("grpc-proxy-stranger"), proxy).await;
    let secure = tls::wrap_client(Arc::new(Balancer), &ClientSettings::default(), &Platform::os()).unwrap();
    for net in [&Balancer, &*secure] {
        let (mut connection, mut frames) = (net.connect(&test.addr).await.unwrap(), Vec::new());
        connection.writer.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        // TLS reports the end without a notification as an error.
        let _ = timeout(WAIT_TIMEOUT, connection.reader.read_to_end(&mut frames)).await.unwrap();
        assert!(String::from_utf8_lossy(&frames).contains("192.0.2.7 is not in this proxy's clientNetworks"));
    }
    test.group.cluster.finish().await.unwrap();
}
