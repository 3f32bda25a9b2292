//! Upgrades and rollbacks between the last release and this build, under load.

use std::path::Path;

use harness::{
    ClientProxy, ClientProxyOptions, Cluster, ClusterOptions, ClusterView, WAIT_TIMEOUT, binary, eventually,
    files,
};
use serde_json::json;

use super::load::VariedLoad;
use super::{NEWEST, OLDER, admin, state, succeed};
use crate::fixture::{REQUEST_TIMEOUT, TOPIC, TestGroup};

/// How many entries a node may be behind when it takes over.
const LAG_MAX: u64 = 20;

/// How a node is stopped. Each leaves the next build something else to read.
#[derive(Clone, Copy, PartialEq)]
enum Stop {
    /// A checkpoint.
    Clean,
    /// A log to replay.
    Kill,
    /// On one node nothing, so that it applies the whole log as its peers send it.
    Wipe,
}

#[tokio::test]
#[ignore = "needs the last release"]
async fn a_group_of_the_last_release_goes_up_and_down_three_times_under_load() {
    let (old, level) = (binary::released().unwrap(), OLDER);
    let new = tokio::task::spawn_blocking(binary::built).await.unwrap().unwrap();
    let options = ClusterOptions { binary: Some(old.clone()), ..ClusterOptions::new("rollback") };
    // The end of a transaction fails if a leadership transfer takes more than 400 ms.
    let group = TestGroup::start_exclusive(options).await;
    let cluster = &group.cluster;
    let leader = cluster.wait_for("the released level", ClusterView::at_newest_level).await;

    // One node learns of the hold only from the log.
    let [absent, _] = group.followers(leader);
    cluster.stop(absent).await.unwrap();
    assert!(
        succeed(cluster, "upgrade hold --wait 20")
            .await
            .contains(&format!("is now held at feature level {level}"))
    );
    cluster.start_node(absent).await.unwrap();
    assert_eq!(state(cluster).await, json!([level, true, false]));
    succeed(cluster, "updateKvConfig -s test -k kept -v yes").await;

    let proxy = ClientProxyOptions { binary: Some(new.clone()), ..ClientProxyOptions::default() };
    let proxy = cluster.start_proxy(proxy).await.unwrap();
    let load = VariedLoad::start(&group, proxy.broker_addr()).await;
    for (round, stop) in [Stop::Clean, Stop::Kill, Stop::Wipe].into_iter().enumerate() {
        roll(&group, &proxy, &load, &new, stop).await;
        assert_eq!(state(cluster).await, json!([level, true, level < NEWEST]));
        // Live properties survive the rollback.
        let (addr, hours) = (cluster.broker_addr(0), 100 + round);
        succeed(cluster, &format!("updateBrokerConfig -b {addr} -k groupAddress -v {}", proxy.broker_addr()))
            .await;
        succeed(cluster, &format!("updateBrokerConfig -b {addr} -k fileReservedTime -v {hours}")).await;
        roll(&group, &proxy, &load, &old, stop).await;
        assert_eq!(state(cluster).await, json!([level, true, false]));
        let config = succeed(cluster, &format!("getBrokerConfig -b {addr} --json")).await;
        assert!(config.contains(&format!(r#""fileReservedTime":"{hours}""#)), "{config}");
    }

    roll(&group, &proxy, &load, &new, Stop::Clean).await;
    let output = succeed(cluster, "upgrade finalize --wait 20").await;
    assert_eq!(
        output.contains(&format!("rose from feature level {level} to {NEWEST}")),
        level < NEWEST,
        "{output}"
    );
    assert_eq!(state(cluster).await, json!([NEWEST, false, false]));
    load.wait_for_progress().await;
    load.verify(&group).await;
    let names = client::Admin::start(cluster.namesrv_addr().as_str()).await.unwrap();
    assert_eq!(names.get_kv("test", "kept").await.unwrap().as_deref(), Some("yes"));

    if level < NEWEST {
        assert_refuses_to_start(cluster, &old).await;
        cluster.set_binary(0, new);
        cluster.start_node(0).await.unwrap();
    }
    proxy.stop().await.unwrap();
    group.verify().await;
}

/// Restarts the name server, the proxy and each node, and lets each node lead on `binary`.
async fn roll(group: &TestGroup, proxy: &ClientProxy, load: &VariedLoad, binary: &Path, stop: Stop) {
    let cluster = &group.cluster;
    proxy.stop().await.unwrap();
    proxy.start().await.unwrap();
    proxy.wait_until_ready().await.unwrap();
    cluster.kill_namesrv().await.unwrap();
    cluster.set_namesrv_binary(binary.to_owned());
    cluster.start_namesrv().await.unwrap();
    for node in 0..3 {
        if group.wait_for_convergence().await == node {
            group.lead((node + 1) % 3).await;
        }
        load.avoid(Some(node)).await;
        match stop {
            Stop::Kill => cluster.kill(node).await.unwrap(),
            Stop::Clean | Stop::Wipe => cluster.stop(node).await.unwrap(),
        }
        if stop == Stop::Wipe && node == 1 {
            cluster.wipe(node).await.unwrap();
        }
        cluster.set_binary(node, binary.to_owned());
        cluster.start_node(node).await.unwrap();
        let committed = cluster.status(group.leader().await).await.unwrap().commit_index;
        let has_caught_up = |view: &ClusterView| {
            view.status(node)
                .filter(|status| status.ready && !status.fenced && status.applied_index >= committed)
                .map(drop)
        };
        cluster.wait_for("the node to catch up", has_caught_up).await;
        // The load went on meanwhile, and a transfer to a node that lags ends in an election.
        let keeps_up = |view: &ClusterView| {
            (view.status(node)?.applied_index + LAG_MAX >= view.status(view.leader()?)?.commit_index)
                .then_some(())
        };
        cluster.wait_for("the node to keep up", keeps_up).await;
        load.avoid(None).await;
        group.lead(node).await;
        load.wait_for_progress().await;
    }
    let has_route = async || group.client.route(&cluster.namesrv_addr(), TOPIC, REQUEST_TIMEOUT).await.ok();
    eventually("the topic's route", WAIT_TIMEOUT, has_route).await;
}

/// Kills n0, which leaves no checkpoint at the new level, and starts `old` on its store.
async fn assert_refuses_to_start(cluster: &Cluster, old: &Path) {
    cluster.wait_for("all nodes to know the new level", ClusterView::at_newest_level).await;
    cluster.kill(0).await.unwrap();
    let before = checksums(&cluster.store_dir(0)).await;
    cluster.set_binary(0, old.to_owned());
    cluster.start_node(0).await.unwrap();
    cluster.wait_for("the release to exit", |_| cluster.crashed_nodes().into_iter().next()).await;
    let logs = (1..).map_while(|start| files::read(&cluster.dir().join(format!("n0.{start}.log"))).ok());
    let log = logs.last().unwrap();
    println!("{log}");
    assert!(log.contains("a newer build is required"), "{log}");
    assert_eq!(checksums(&cluster.store_dir(0)).await, before);
    assert_eq!(admin(cluster, "upgrade status").await.0, 1, "n0 is unknown");
}

/// The checksum and name of every file below `dir`.
async fn checksums(dir: &Path) -> Vec<String> {
    let mut find = tokio::process::Command::new("find");
    let output = find.arg(dir).args(["-type", "f", "-exec", "cksum", "{}", "+"]).output().await.unwrap();
    let mut lines: Vec<_> = String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect();
    assert!(output.status.success() && !lines.is_empty());
    lines.sort();
    lines
}
