//! The console reaches the other nodes, whatever their TLS mode or build.

use harness::ClusterOptions;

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
