//! `trireme admin upgrade`: holding the feature level, rolling back, and finalizing.

mod load;
mod old_levels;
mod rollback;

use harness::{Cluster, ClusterOptions, ClusterView, WAIT_TIMEOUT, eventually};
use platform::TokioNet;
use serde_json::{Value, json};

use crate::fixture::{REQUEST_TIMEOUT, TestGroup};

/// The feature level of this build.
const NEWEST: u16 = 11;
/// The feature level of the last release.
const OLDER: u16 = 10;

/// Runs this build's `trireme admin`. Returns the exit status, standard output and standard error.
async fn admin(cluster: &Cluster, args: &str) -> (i32, String, String) {
    let trireme = tokio::task::spawn_blocking(harness::binary::built).await.unwrap().unwrap();
    let mut command = tokio::process::Command::new(trireme);
    command.arg("admin").args(args.split(' ')).env("NAMESRV_ADDR", cluster.namesrv_addr()).kill_on_drop(true);
    let output = tokio::time::timeout(3 * WAIT_TIMEOUT, command.output()).await.unwrap().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (output.status.code().unwrap(), stdout, stderr)
}

/// Runs a command that must succeed, and returns its output.
async fn succeed(cluster: &Cluster, args: &str) -> String {
    let (status, stdout, stderr) = admin(cluster, args).await;
    assert_eq!(status, 0, "{args}: {stdout}{stderr}");
    stdout
}

/// Runs a command that must fail with `reason`.
async fn refuse(cluster: &Cluster, args: &str, reason: &str) {
    let (status, stdout, stderr) = admin(cluster, args).await;
    assert!(status == 1 && stderr.contains(reason), "{args} exited with {status}: {stdout}{stderr}");
}

/// The first group's level, whether it is held, and whether it can roll back, once all of that is known.
async fn state(cluster: &Cluster) -> Value {
    let args = format!("upgrade status --json --wait 20 -a {}", cluster.http_addr(0));
    let groups: Value = serde_json::from_str(&succeed(cluster, &args).await).unwrap();
    json!([groups[0]["level"], groups[0]["held"], groups[0]["canRollBack"]])
}

#[tokio::test]
async fn a_hold_lasts_through_the_upgrade_and_finalize_needs_every_node() {
    let mut options = ClusterOptions::new("hold");
    options.old_nodes = (0..3).map(|node| (node, OLDER)).collect();
    let group = TestGroup::start_with(options).await;
    let cluster = &group.cluster;
    cluster.wait_for("the old level", ClusterView::at_newest_level).await;
    assert!(
        succeed(cluster, "upgrade hold --plan --wait 20").await.contains("would be held at feature level 10")
    );
    assert_eq!(state(cluster).await, json!([OLDER, false, false]));
    succeed(cluster, "upgrade hold").await;

    for node in 0..3 {
        if node > 0 {
            refuse(cluster, "upgrade finalize", "upgrade it first").await;
        }
        cluster.kill(node).await.unwrap();
        cluster.set_feature_level_max(node, None);
        cluster.start_node(node).await.unwrap();
        group.wait_for_convergence().await;
    }
    group.send_some().await;
    assert!(
        succeed(cluster, "upgrade finalize --plan").await.contains("would rise from feature level 10 to 11")
    );
    assert_eq!(state(cluster).await, json!([OLDER, true, true]));
    assert!(succeed(cluster, "upgrade status").await.contains("disabled:  deduplication"));
    let metrics =
        web::client::get(&TokioNet, &cluster.http_addr(0), "/metrics", REQUEST_TIMEOUT).await.unwrap();
    let metrics = String::from_utf8_lossy(&metrics.body);
    for (name, value) in
        [("feature_level", OLDER), ("supported_feature_level", NEWEST), ("feature_level_held", 1)]
    {
        let (prefix, suffix) = (format!("rocketmq_raft_{name}{{"), format!(" {value}"));
        assert!(metrics.lines().any(|line| line.starts_with(&prefix) && line.ends_with(&suffix)), "{name}");
    }
    let at_leader = format!("-b {}", group.leader_addr().await);
    let fraction = format!("updateTopic -t kept -a +retention.time=1h30m {at_leader}");
    refuse(cluster, &fraction, "below feature level 11").await;
    refuse(cluster, &format!("updateBrokerConfig -k holdFeatureLevel -v true {at_leader}"), "upgrade hold")
        .await;

    cluster.kill(2).await.unwrap();
    group.wait_for_new_leader(2).await;
    refuse(cluster, "upgrade finalize", "n2 is unknown").await;
    let (status, stdout, _) = admin(cluster, "upgrade status --json").await;
    let n2 = &serde_json::from_str::<Value>(&stdout).unwrap()[0]["nodes"][2];
    assert!(status == 1 && n2["node"] == "n2" && n2["supportedLevel"].is_null(), "{stdout}");
    cluster.kill(1).await.unwrap();
    refuse(cluster, &format!("upgrade hold -a {}", cluster.http_addr(0)), "no majority confirms a leader")
        .await;

    cluster.heal().await.unwrap();
    succeed(cluster, "upgrade finalize --wait 20").await;
    assert_eq!(state(cluster).await, json!([NEWEST, false, false]));
    succeed(cluster, &fraction).await;
    group.verify().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_hold_applies_to_all_groups_and_finalize_to_the_chosen_one() {
    let group = TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("hold-first") }).await;
    let cluster = &group.cluster;
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::new("hold-second") };
    let options = options.with("brokerName", "second").with("dLegerGroup", "second");
    let second = options.with("namesrvAddr", cluster.namesrv_addr());
    let second = Cluster::start(second).await.unwrap();
    eventually("both groups to register", WAIT_TIMEOUT, async || {
        let (_, status, _) = admin(cluster, "upgrade status").await;
        (status.contains("second writes") && status.contains("RaftNode00 writes")).then_some(())
    })
    .await;

    assert_eq!(succeed(cluster, "upgrade hold").await.matches("is now held").count(), 2);
    refuse(cluster, "upgrade finalize -g third", "known groups are RaftNode00, second").await;
    // At the top level, a hold waits for the next upgrade.
    cluster.stop(0).await.unwrap();
    cluster.start_node(0).await.unwrap();
    assert_eq!(state(cluster).await, json!([NEWEST, true, false]));
    succeed(cluster, "upgrade finalize -g RaftNode00 --wait 20").await;
    assert_eq!(state(cluster).await, json!([NEWEST, false, false]));
    assert_eq!(state(&second).await, json!([NEWEST, true, false]));
    second.finish().await.unwrap();
    group.cluster.finish().await.unwrap();
}
