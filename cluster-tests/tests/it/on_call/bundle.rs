//! `admin bundle` covers every node, and contains no secret and no message.

use harness::{ClusterOptions, files};
use platform::{Disk, OsDisk};
use tokio::process::Command;

use super::{expect, output, wait_for};
use crate::fixture::{TOPIC, TestGroup};

#[tokio::test]
async fn a_bundle_has_every_node_but_no_secret_and_no_message() {
    let options = ClusterOptions::new("bundle")
        .with("peerSecret", "PRIVATE-between-the-peers")
        .with("registerSecret", "PRIVATE-for-the-name-server")
        .with("initAuthenticationUser", r#"{"username":"root","password":"PRIVATE-root"}"#);
    let group = TestGroup::start_with(options).await;
    let cluster = &group.cluster;
    let config = cluster.dir().join(".config/trireme");
    OsDisk.create_dir_all(&config).unwrap();
    files::write(&config.join("tools.yml"), "accessKey: root\nsecretKey: PRIVATE-root\n").unwrap();
    wait_for(cluster, "listUser -c RaftCluster", 0, "root").await;
    for args in [
        "createUser -c RaftCluster -u app -p PRIVATE-first",
        "updateUser -c RaftCluster -u app -p PRIVATE-second",
        "access enforce --force",
        &format!("sendMessage -t {TOPIC} -p PRIVATE-body -k PRIVATE-key -c PRIVATE-tag"),
        "health --wait 20",
    ] {
        expect(cluster, args, 0, "").await;
    }
    expect(cluster, "updateBrokerConfig -c RaftCluster -k peerSecret -v PRIVATE-and-refused", 1, "").await;

    assert_eq!(
        expect(cluster, "bundle -o all.tgz", 0, "").await,
        "wrote all.tgz with 20 files from 3 of 3 nodes\n"
    );
    let (code, contents) = output(Command::new("tar").arg("-xzOf").arg(cluster.dir().join("all.tgz"))).await;
    assert_eq!(code, Some(0), "{contents}");
    assert_eq!(contents.lines().find(|line| line.contains("PRIVATE")), None);
    for text in [
        r#""appliedIndex""#,
        r#""kind":"boot""#,
        "\nprocess_open_fds{",
        "\nprocess_cpu_seconds_total{",
        "\naccessMode=enforce",
    ] {
        assert_eq!(contents.matches(text).count(), 3, "{text}");
    }

    expect(cluster, "bundle -o all.tgz", 1, "exists").await;
    expect(
        cluster,
        &format!("bundle -o direct.tgz -a {}", cluster.http_addr(0)),
        0,
        "no name server is asked",
    )
    .await;
    cluster.kill(2).await.unwrap();
    expect(cluster, "bundle", 0, "16 files from 2 of 3 nodes. It is partial").await;
    expect(cluster, "drain n2", 1, "n2 of RaftNode00 is not responding").await;
    group.cluster.finish().await.unwrap();
}
