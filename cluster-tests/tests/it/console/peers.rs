//! The console reaches the other nodes, whatever their TLS mode or build.

use harness::{Cluster, ClusterOptions};

use super::browser::Browser;
use super::start;
use crate::fixture::permit;

/// The overview says this only if it has the status of all three nodes.
const HEALTHY: &str = "survives 1 more failure";

#[tokio::test]
#[ignore = "slow"]
async fn peers_that_enforce_tls_are_shown() {
    let _permit = permit().await;
    let options =
        ClusterOptions::new("console-tls").with("tls.server.mode", "enforcing").with("consoleMode", "write");
    let cluster = start(options, [""; 3]).await;
    let browser = Browser::local(&cluster.http_addr(0)).with_tls();
    browser.wait_for("", HEALTHY).await;
    let peer = browser.wait_for("nodes/n1", "Commit index").await;
    browser.submit(&peer.form("do/drain")).await.assert(200, "n1 is draining");
    cluster.finish().await.unwrap();
}

#[tokio::test]
async fn a_peer_whose_http_port_is_out_of_reach_still_counts() {
    let _permit = permit().await;
    let cluster = start(ClusterOptions::new("console-no-http"), ["", "", "httpPort=0"]).await;
    let page = Browser::local(&cluster.http_addr(0)).wait_for("", HEALTHY).await;
    page.assert(200, "cannot reach the HTTP port of n2");
    let health =
        cluster.admin(&["health", "--wait", "20", "-a", &cluster.http_addr(0)]).output().await.unwrap();
    assert!(health.status.success(), "{health:?}");
    cluster.finish().await.unwrap();
}

#[tokio::test]
#[ignore = "needs release 0.1.0"]
async fn peers_of_release_0_1_are_shown() {
    let _permit = permit().await;
    let cluster = Cluster::prepare(ClusterOptions::new("console-released")).await.unwrap();
    cluster.start_namesrv().await.unwrap();
    cluster.set_binary(1, harness::binary::released_0_1().unwrap());
    for node in 0..cluster.size() {
        cluster.start_node(node).await.unwrap();
    }
    let leader = cluster.wait_until_idle().await;
    if leader != 1 {
        cluster.transfer_leader(leader, 1).await.unwrap();
    }
    let browser = Browser::local(&cluster.http_addr(0));
    browser.wait_for("", "n1 has been the leader").await;
    // The followers need a moment to catch up with the new term.
    browser.wait_for("", HEALTHY).await.assert(200, "n1 has been the leader");
    browser.get("nodes/n1").await.assert(200, "0.1.0");
    browser.get("timeline").await.assert(200, "n1");
    browser.get("topics").await.assert(503, "older build");
    cluster.finish().await.unwrap();
}
