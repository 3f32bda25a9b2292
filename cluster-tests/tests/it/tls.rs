//! TLS with the operator's certificates, between the nodes and for clients.

use std::path::{Path, PathBuf};

use client::{ClientConfig, Message, Producer, Tls, TlsIdentity};
use harness::outcome::Outcome;
use harness::raw_client::RawClient;
use harness::{Cluster, ClusterOptions, WAIT_TIMEOUT, eventually, files, node_name};
use platform::Platform;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::fixture::{GROUP, REQUEST_TIMEOUT, TOPIC, TestGroup};

/// A certificate authority and the directory with its files.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    dir: tempfile::TempDir,
}

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let authority = Self { issuer: Issuer::new(params, key), dir: tempfile::tempdir().unwrap() };
        files::write(&authority.path("ca.pem"), &certificate.pem()).unwrap();
        authority
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Issues a new certificate, replacing the previous files.
    fn sign(&self) {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(["node".to_owned()]).unwrap();
        files::write(&self.path("key.pem"), &key.serialize_pem()).unwrap();
        files::write(&self.path("cert.pem"), &params.signed_by(&key, &self.issuer).unwrap().pem()).unwrap();
    }
}

/// How many times a node has logged `text`.
pub(crate) fn logged(dir: &Path, node: &str, text: &str) -> usize {
    files::read(&dir.join(format!("{node}.1.log"))).unwrap().matches(text).count()
}

/// The address that `node` has for the peer port of n0.
pub(crate) fn addr_of_n0(dir: &Path, node: &str) -> String {
    let config = files::read(&dir.join(format!("broker-{node}.conf"))).unwrap();
    let peers = config.lines().find_map(|line| line.strip_prefix("dLegerPeers = n0-")).unwrap();
    peers.split(';').next().unwrap().to_owned()
}

#[tokio::test]
#[ignore = "slow"]
async fn a_port_that_requires_a_certificate_takes_only_those_of_its_authority() {
    let (trusted, other) = (Authority::new(), Authority::new());
    trusted.sign();
    let options = enforcing("tls-clients", &trusted)
        .with("tls.server.need.client.auth", "require")
        .with("tls.server.authClient", true)
        .with("tls.server.trustCertPath", trusted.path("ca.pem").display());
    let group = TestGroup::start_with(options).await;
    for (authority, is_accepted) in [(Some(&trusted), true), (Some(&other), false), (None, false)] {
        let identity = authority.map(|authority| {
            authority.sign();
            TlsIdentity { certificate: authority.path("cert.pem"), key: authority.path("key.pem") }
        });
        let config =
            ClientConfig::new(&group.cluster.namesrv_addr()).with_tls(&Tls { identity, trust: None });
        let producer = Producer::builder("tls", config.unwrap()).start().await.unwrap();
        let sent = producer.send(Message::new(TOPIC, "oars")).await;
        assert_eq!(sent.is_ok(), is_accepted, "{sent:?}");
    }
    let has_logged = |id| logged(group.cluster.dir(), &node_name(id), "its TLS handshake failed") > 0;
    eventually("the refusal in a log", WAIT_TIMEOUT, async || (0..3).any(has_logged).then_some(())).await;
    group.cluster.finish().await.unwrap();
}

/// Set `SWAPS=150` to run this for five minutes or more.
#[tokio::test]
async fn nodes_and_clients_speak_tls_and_new_certificates_disturb_nobody() {
    let authority = Authority::new();
    authority.sign();
    let path = |name| authority.path(name).display().to_string();
    let options = ClusterOptions::new("tls")
        .with("peerSecret", "three banks of oars")
        .with("peerTls", "certificates")
        .with("tls.server.certPath", path("cert.pem"))
        .with("tls.server.keyPath", path("key.pem"))
        .with("tls.server.trustCertPath", path("ca.pem"));
    let group = TestGroup::start_exclusive(options).await;
    let cluster = &group.cluster;

    // Once all members use TLS, plaintext on the peer port is dropped and logged.
    let peer_port = &addr_of_n0(cluster.dir(), "n0");
    eventually("plain text to be refused", WAIT_TIMEOUT, async || {
        let mut connection = Platform::os().net.connect(peer_port).await.unwrap();
        let _ = connection.writer.write_all(&[0; 64]).await; // it may hang up first
        let mut response = Vec::new();
        let _ = connection.reader.read_to_end(&mut response).await;
        (response.is_empty() && logged(cluster.dir(), "n0", "it uses plaintext") > 0).then_some(())
    })
    .await;

    let config = ClientConfig::new(&cluster.namesrv_addr()).with_tls(&Tls::default()).unwrap();
    let producer = Producer::builder("tls", config).retries(0).start().await.unwrap();
    for swaps in 1..=std::env::var("SWAPS").map_or(2, |swaps| swaps.parse().unwrap()) {
        authority.sign();
        let all_have_it = || {
            (0..3).all(|id| logged(cluster.dir(), &node_name(id), "loaded a new TLS certificate") >= swaps)
        };
        while !all_have_it() {
            producer.send(Message::new(TOPIC, "oars")).await.unwrap();
        }
    }

    // A restarted node presents the new certificate.
    let leader = group.wait_for_convergence().await;
    cluster.kill(leader).await.unwrap();
    cluster.start_node(leader).await.unwrap();
    group.wait_for_convergence().await;
    producer.send(Message::new(TOPIC, "oars")).await.unwrap();
    group.cluster.finish().await.unwrap();
}

/// The tests' own connections then present the authority's certificate.
fn enforcing(name: &str, authority: &Authority) -> ClusterOptions {
    ClusterOptions::new(name)
        .with("tls.server.mode", "enforcing")
        .with("tls.client.certPath", authority.path("cert.pem").display())
        .with("tls.client.keyPath", authority.path("key.pem").display())
}

fn tls_client(identity: Option<tls::Identity>) -> RawClient {
    let (platform, settings) = (Platform::os(), tls::ClientSettings { trust: None, identity });
    let net = tls::wrap_client(platform.net.clone(), &settings, &platform).unwrap();
    RawClient::with_platform(Platform { net, ..platform }, GROUP)
}

async fn is_acked(client: &RawClient, cluster: &Cluster, id: usize) -> bool {
    let (addr, queue) = (cluster.broker_addr(id), &TestGroup::queues()[0]);
    client.send(&addr, queue, b"oars".into(), REQUEST_TIMEOUT).await.0 == Outcome::Acked
}

/// Restarts a follower with more `lines` in its file, and waits until it serves `client`.
async fn restart(cluster: &Cluster, id: usize, lines: &str, client: &RawClient) {
    cluster.restart_with(id, lines).await.unwrap();
    eventually("a send", WAIT_TIMEOUT, async || is_acked(client, cluster, id).await.then_some(())).await;
}

#[tokio::test]
async fn a_node_with_a_weaker_file_enforces_tls_for_its_group_and_keeps_serving() {
    let group = TestGroup::start("tls-rolling").await;
    let (cluster, plain, secure) = (&group.cluster, &group.client, tls_client(None));
    let leader = cluster.wait_until_idle().await;
    assert!(is_acked(plain, cluster, leader).await);
    for id in group.followers(leader) {
        restart(cluster, id, "tls.server.mode=enforcing", &secure).await;
    }
    eventually("the open plaintext connection to fail", WAIT_TIMEOUT, async || {
        let is_refused = !is_acked(plain, cluster, leader).await;
        assert!(is_acked(&secure, cluster, leader).await);
        is_refused.then_some(())
    })
    .await;
    assert!(!is_acked(&RawClient::new(GROUP), cluster, leader).await);

    let [relaxed, last] = group.followers(leader);
    restart(cluster, relaxed, "tls.server.mode=permissive", &secure).await;
    assert!(!is_acked(plain, cluster, relaxed).await);
    restart(cluster, last, "tls.server.mode=permissive", plain).await;
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn client_certificates_are_required_and_waived_in_a_rolling_restart() {
    let authority = Authority::new();
    authority.sign();
    let identity = tls::Identity { certificate: authority.path("cert.pem"), key: authority.path("key.pem") };
    let (known, anonymous) = (tls_client(Some(identity)), tls_client(None));
    let strict = format!(
        "tls.server.need.client.auth=require\ntls.server.authClient=true\ntls.server.trustCertPath={}",
        authority.path("ca.pem").display()
    );
    let group = TestGroup::start_with(enforcing("certificates-rolling", &authority)).await;
    let (cluster, last) = (&group.cluster, group.cluster.wait_until_idle().await);
    let [first, second] = group.followers(last);
    for id in [first, second] {
        restart(cluster, id, &strict, &known).await;
    }
    // A new leader surveys the files at once, and the last node has no CA yet.
    cluster.transfer_leader(cluster.wait_until_idle().await, first).await.unwrap();
    crate::fixture::wait_for_alarm(cluster, first, "the group has tls.server.need.client.auth=none").await;
    assert!(is_acked(&known, cluster, last).await);
    restart(cluster, last, &strict, &known).await;
    let is_adopted = |view: &harness::ClusterView| {
        view.status(second)?.alarms.iter().all(|alarm| !alarm.contains("client.auth")).then_some(())
    };
    cluster.wait_for("the group's requirement", is_adopted).await;

    restart(cluster, second, "tls.server.need.client.auth=none", &known).await;
    assert!(!is_acked(&anonymous, cluster, second).await);
    group.cluster.finish().await.unwrap();
}
