//! Access control in a cluster of several broker groups, each of which has its own users and mode.

use harness::{Cluster, ClusterOptions, WAIT_TIMEOUT, eventually};

use crate::fixture::{TestGroup, wait_for_alarm};
use crate::members::commands::{admin, sign_in};

fn single(name: &str) -> ClusterOptions {
    ClusterOptions { nodes: 1, ..ClusterOptions::new(name) }
}

async fn create_super_user(cluster: &Cluster, addr: &str) {
    admin(cluster, &format!("createUser -b {addr} -u admin -p admin-password -t Super"), 0, &[]).await;
}

async fn start_second(first: &Cluster, name: &str) -> Cluster {
    let options = single(name).with("brokerName", "other").with("namesrvAddr", first.namesrv_addr());
    let second = Cluster::prepare(options).await.unwrap();
    second.start_node(0).await.unwrap();
    eventually("the second group's route", WAIT_TIMEOUT, async || {
        let output = first.admin(&["health"]).output().await.unwrap();
        String::from_utf8_lossy(&output.stdout).contains("other").then_some(())
    })
    .await;
    second
}

#[tokio::test]
async fn a_new_group_does_not_open_a_secured_cluster() {
    const REJECTS: &str = "another one in its cluster enforces access control; it rejects sends";
    let group = TestGroup::start_with(single("secured")).await;
    let cluster = &group.cluster;
    create_super_user(cluster, &cluster.broker_addr(0)).await;
    sign_in(cluster, "admin");
    admin(cluster, "access enforce --force", 0, &[]).await;
    let other = start_second(cluster, "secured-other").await;
    let addr = other.broker_addr(0);
    wait_for_alarm(&other, 0, REJECTS).await;
    admin(cluster, "health", 1, &[REJECTS]).await;
    admin(cluster, &format!("updateTopic -b {addr} -t theirs"), 0, &[]).await;
    admin(cluster, "sendMessage -t theirs -p secret", 1, &[REJECTS]).await;
    admin(cluster, "access enforce --force", 1, &[&format!("no super user on {}", other.http_addr(0))]).await;

    for (mode, status, verdict) in [("observe", 1, "this group admits anyone"), ("off", 0, "healthy")] {
        admin(cluster, &format!("updateBrokerConfig -b {addr} -k accessMode -v {mode}"), 0, &[]).await;
        admin(cluster, "health", status, &[verdict]).await;
        admin(cluster, "sendMessage -t theirs -p public", 0, &[]).await;
    }
    other.finish().await.unwrap();
    group.cluster.finish().await.unwrap();
}

#[tokio::test]
async fn listings_show_where_the_groups_differ() {
    let group = TestGroup::start_with(single("listings")).await;
    let cluster = &group.cluster;
    let other = start_second(cluster, "listings-other").await;
    let (first, second) = (cluster.broker_addr(0), other.broker_addr(0));
    for addr in [&first, &second] {
        create_super_user(cluster, addr).await;
    }
    sign_in(cluster, "admin");
    admin(cluster, "createUser -c RaftCluster -u shop -p pw", 0, &[]).await;
    let equal = cluster.admin(&["listUser", "-c", "RaftCluster"]).output().await.unwrap();
    assert_eq!(
        (String::from_utf8_lossy(&equal.stdout).matches("shop").count(), equal.stderr),
        (1, Vec::new())
    );

    admin(cluster, &format!("updateUser -b {first} -u shop -s disable"), 0, &[]).await;
    for line in ["getUser -c RaftCluster -u shop", "listUser -c RaftCluster -f shop"] {
        admin(cluster, line, 0, &["disable", "enable", "differ in shop", &format!("version 2 on {second}")])
            .await;
    }
    admin(cluster, &format!("createAcl -b {second} -s User:shop -r Topic:pay -a Pub -d Allow"), 0, &[]).await;
    for line in ["getAcl -c RaftCluster -s User:shop", "listAcl -c RaftCluster"] {
        admin(cluster, line, 0, &["Topic:pay", &format!("missing on {first}")]).await;
    }
    other.finish().await.unwrap();
    group.cluster.finish().await.unwrap();
}
