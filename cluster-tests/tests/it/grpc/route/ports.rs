//! A gRPC port that is taken.

use std::net::SocketAddr;
use std::process::Stdio;

use harness::views::Status;
use harness::{Cluster, ClusterOptions, WAIT_TIMEOUT, eventually, files};
use platform::{Net as _, PortBlock, TokioNet};
use tokio::process::Command;

use crate::fixture::{REQUEST_TIMEOUT, permit};

#[tokio::test]
#[ignore = "slow"]
async fn a_taken_port_prevents_startup_only_if_it_was_configured() {
    let _permit = permit().await;
    // A loopback address of its own lets this test hold the default port without disturbing anything else.
    let ports = PortBlock::claim().unwrap();
    let host = format!("127.38.{}.1", ports.number());
    let taken: SocketAddr = format!("{host}:8081").parse().unwrap();
    let _holder =
        eventually("port 8081 to be free", WAIT_TIMEOUT, async || TokioNet.listen(taken).await.ok()).await;

    let scratch =
        Cluster::prepare(ClusterOptions { nodes: 1, ..ClusterOptions::new("grpc-port") }).await.unwrap();
    let config = scratch.dir().join("default-port.conf");
    let text = format!(
        "brokerIP1={host}\nbindAddress={host}\nlistenPort={}\nstorePathRootDir={}\nmappedFileSizeCommitLog=8388608\n",
        ports.port(3),
        scratch.store_dir(0).display()
    );
    files::write(&config, &text).unwrap();
    let binary = tokio::task::spawn_blocking(harness::binary::built).await.unwrap().unwrap();
    let broker = || {
        let mut command = Command::new(&binary);
        command.args(["broker", "-c"]).arg(&config).env_remove("NAMESRV_ADDR");
        command.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    };

    let refused = broker().args(["--set", "grpcServerPort=8081"]).output();
    let refused = tokio::time::timeout(WAIT_TIMEOUT, refused).await.unwrap().unwrap();
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && error.contains("(gRPC, grpcServerPort)"), "{error}");

    let mut node = broker().spawn().unwrap();
    let http = format!("{host}:{}", ports.port(5));
    let status = eventually("the node to serve", WAIT_TIMEOUT, async || {
        Status::fetch(&TokioNet, &http, REQUEST_TIMEOUT).await.ok().filter(|status| status.ready)
    })
    .await;
    assert_eq!(status.grpc, None);
    node.start_kill().unwrap();
    let log = String::from_utf8(node.wait_with_output().await.unwrap().stderr).unwrap();
    assert!(log.contains("cannot listen on the default gRPC port"), "{log}");
    scratch.finish().await.unwrap();
}
