//! `trireme backup to`, `list` and `verify` against a running group.

mod archive;
mod failing_bucket;
mod guards;
pub mod salvage;
mod settings;

use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::time::Duration;

use harness::{Cluster, ClusterOptions, eventually, files};
use platform::{Disk, OsDisk, TokioNet};
use protocol::{Command, RequestCode};
use serde_json::Value;
use web::client::HttpResponse;

use crate::fixture::{REQUEST_TIMEOUT, TestGroup};

const TIMEOUT: Duration = Duration::from_secs(30);

fn options(name: &str) -> ClusterOptions {
    ClusterOptions::new(name)
        .with("mappedFileSizeCommitLog", 128 << 10)
        .with("maxMessageSize", 4 << 10)
        .with("fileReservedTime", 0)
        .with("deleteWhen", 24) // never
        .with("diskMaxUsedSpaceRatio", 95)
}

/// `trireme backup` with the words of `line`, in the cluster's directory.
fn command(cluster: &Cluster, line: &str) -> tokio::process::Command {
    let mut command = tokio::process::Command::new(harness::binary::built().unwrap());
    command
        .arg("backup")
        .args(line.split(' '))
        .current_dir(cluster.dir())
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command.env_clear().env("HOME", cluster.dir()).env("NAMESRV_ADDR", cluster.namesrv_addr());
    command
}

/// Returns whether the command succeeded, its standard output, and its standard error.
async fn run(cluster: &Cluster, line: &str) -> (bool, String, String) {
    let output = tokio::time::timeout(TIMEOUT, command(cluster, line).output()).await.expect(line).unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.success(), text(output.stdout), text(output.stderr))
}

pub async fn json(cluster: &Cluster, line: &str) -> Value {
    let (is_ok, out, err) = run(cluster, &format!("{line} --json")).await;
    assert!(is_ok, "{line}: {out}{err}");
    serde_json::from_str(&out).unwrap()
}

async fn assert_fails(cluster: &Cluster, line: &str, expected: &str) {
    let (is_ok, out, err) = run(cluster, line).await;
    assert!(!is_ok && (out.contains(expected) || err.contains(expected)), "{line}: {out}{err}");
}

pub async fn get(cluster: &Cluster, node: usize, path: &str) -> HttpResponse {
    web::client::get(&TokioNet, &cluster.http_addr(node), path, REQUEST_TIMEOUT).await.unwrap()
}

/// The first and the last entry of each chain.
fn chains(backup: &Value) -> Vec<(u64, u64)> {
    let range = |chain: &Value| (chain["firstIndex"].as_u64().unwrap(), chain["lastIndex"].as_u64().unwrap());
    backup["chains"].as_array().unwrap().iter().map(range).collect()
}

/// Sends at least `count` messages to the leader, and returns its commit index.
async fn send(group: &TestGroup, count: u64) -> u64 {
    let leader = group.leader().await;
    let load = group.load_to(vec![group.cluster.broker_addr(leader)]);
    load.wait_for_acks(count).await;
    load.stop().await;
    group.cluster.status(leader).await.unwrap().commit_index
}

async fn delete_expired(group: &TestGroup) {
    let request = Command::request(RequestCode::DELETE_EXPIRED_COMMITLOG);
    group.client.call_ok(&group.leader_addr().await, request, REQUEST_TIMEOUT).await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn a_backup_follows_the_group_through_failures_damage_and_retention() {
    let group = TestGroup::start_with(options("backup")).await;
    let cluster = &group.cluster;
    group.wait_for_convergence().await;
    let sent = send(&group, 1_000).await;
    assert!(json(cluster, "to b --plan").await["copyBytes"].as_u64() > Some(64 << 10));
    assert!(!cluster.dir().join("b").exists());
    let first = json(cluster, "to b").await;
    assert!(
        first["fromLeader"] == false && matches!(chains(&first)[..], [(0, last)] if last >= sent),
        "{first}"
    );
    assert_eq!(cluster.dir().join("b").metadata().unwrap().permissions().mode() & 0o777, 0o700);
    assert!(json(cluster, "to b").await["copiedBytes"].as_u64() < Some(16 << 10));
    assert_fails(cluster, "to .", "is not part of a backup").await;
    json(cluster, "to late").await;

    follows_when_its_source_dies(&group).await;
    damage_is_named_and_copied_again(cluster).await;
    a_reader_holds_retention_back(&group).await;

    let (is_ok, out, err) = run(cluster, "to late").await;
    assert!(!is_ok && err.contains("starting a new chain") && out.contains("gap "), "{out}{err}");
    let late = chains(&json(cluster, "list late").await);
    assert_eq!(late.len(), 2);
    json(cluster, "to b").await;
    assert_eq!(chains(&json(cluster, "to b --keep 0s").await)[0].0, late[1].0);
    assert_eq!(json(cluster, "verify b").await["intact"], true);

    let [one, other] = group.followers(group.leader().await);
    cluster.kill(one).await.unwrap();
    cluster.wipe(one).await.unwrap();
    cluster.kill(other).await.unwrap();
    cluster.start_node(one).await.unwrap();
    cluster.wait_for("the wiped node to start", |view| view.status(one).map(drop)).await;
    assert_eq!(get(cluster, one, "/backup/log?from=0&upto=9").await.status, 503, "it is fenced");
    assert_fails(cluster, "to b --wait 0", "no node can serve a backup").await;
}

async fn follows_when_its_source_dies(group: &TestGroup) {
    let (cluster, leader) = (&group.cluster, group.leader().await);
    let [source, _] = group.followers(leader);
    let line = format!("to b --follow -a {}", cluster.http_addr(source));
    let mut follower = command(cluster, &line).stdout(Stdio::null()).spawn().unwrap();
    let wait_for_copy = async |sent| {
        let has_it = async || (chains(&json(cluster, "list b").await)[0].1 >= sent).then_some(());
        eventually("the backup to follow", TIMEOUT, has_it).await;
    };
    wait_for_copy(send(group, 300).await).await;
    assert_fails(cluster, "to b", "in use by another process").await;
    let metrics = String::from_utf8(get(cluster, source, "/metrics").await.body.to_vec()).unwrap();
    assert!(metrics.contains("\nrocketmq_backup_last_read_age_seconds{"), "{metrics}");
    cluster.kill(source).await.unwrap();
    wait_for_copy(send(group, 1_500).await).await;
    follower.kill().await.unwrap();
    cluster.start_node(source).await.unwrap();
    group.wait_for_convergence().await;
    assert_eq!(json(cluster, "verify b").await["intact"], true);
}

async fn damage_is_named_and_copied_again(cluster: &Cluster) {
    let logs = OsDisk.list(&cluster.dir().join("b/log")).unwrap();
    OsDisk.remove_file(&logs[1]).unwrap();
    assert_fails(cluster, "to b", "b/log/00000000000000131072 is missing").await;
    assert_fails(cluster, "verify b", "b/log/00000000000000131072 is missing").await;
    files::write(&cluster.dir().join("b/manifest"), "torn").unwrap();
    assert_fails(cluster, "verify b --repair --plan", "b/manifest is torn").await;
    assert_eq!(chains(&json(cluster, "verify b --repair").await["backup"]).len(), 2);
    assert_eq!(chains(&json(cluster, "to b").await).len(), 1);
}

async fn a_reader_holds_retention_back(group: &TestGroup) {
    let (cluster, leader) = (&group.cluster, group.leader().await);
    // A restart forgets the earlier runs, each of which would hold retention back for a minute.
    let followers = group.followers(leader);
    for node in followers {
        cluster.kill(node).await.unwrap();
        cluster.start_node(node).await.unwrap();
        group.wait_for_convergence().await;
    }
    let read = async |index: u64| {
        let path = format!("/backup/log?reader=1&from={index}&upto={index}");
        let is_served = async || get(cluster, followers[0], &path).await.is_ok().then_some(());
        eventually("the follower to serve the log", TIMEOUT, is_served).await;
    };
    read(0).await;
    delete_expired(group).await;
    assert_eq!(get(cluster, leader, "/backup").await.json()["logStart"], 0);
    read(cluster.status(leader).await.unwrap().commit_index).await;
    delete_expired(group).await;
    let has_purged = |view: &harness::ClusterView| {
        (0..3).all(|node| view.status(node).is_some_and(|status| status.purged_index > 0)).then_some(())
    };
    cluster.wait_for("all nodes to purge", has_purged).await;
    assert_eq!(get(cluster, leader, "/backup/log?from=0&upto=9").await.status, 410);
}

#[tokio::test]
async fn a_backup_needs_a_super_user_and_its_own_group() {
    let options = ClusterOptions { nodes: 1, ..options("backup-access") };
    let group = TestGroup::start_with(options).await;
    let cluster = &group.cluster;
    assert_eq!(json(cluster, "to b").await["fromLeader"], true);
    cluster.kill(0).await.unwrap();
    cluster.wipe(0).await.unwrap();
    cluster.start_node(0).await.unwrap();
    let (addr, http) = (group.leader_addr().await, cluster.http_addr(0));
    assert_fails(cluster, &format!("to b -a {http}"), "each group needs a directory of its own").await;

    let tools = cluster.dir().join(".config/trireme/tools.yml");
    OsDisk.create_dir_all(tools.parent().unwrap()).unwrap();
    for (name, kind) in [("root", "Super"), ("app", "Normal")] {
        let mut create =
            cluster.admin(&["createUser", "-b", &addr, "-u", name, "-p", "password", "-t", kind]);
        let output = create.output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    for path in ["/backup", "/backup/log?from=0&upto=9", "/backup/checkpoint?index=0"] {
        assert_eq!(get(cluster, 0, path).await.status, 403, "{path}");
    }
    let line = format!("to c -a {http}");
    for (name, password, refusal) in [("app", "password", "not a super user"), ("root", "wrong", "signature")]
    {
        files::write(&tools, &format!("accessKey: {name}\nsecretKey: {password}\n")).unwrap();
        assert_fails(cluster, &line, refusal).await;
    }
    files::write(&tools, "accessKey: root\nsecretKey: password\n").unwrap();
    assert_eq!(chains(&json(cluster, &line).await).len(), 1);
    assert_fails(cluster, &format!("to d -a {}", cluster.namesrv_http_addr()), "does not serve backups")
        .await;
}

#[tokio::test]
async fn a_backup_and_its_plan_refuse_a_log_that_was_rolled_back() {
    let group = TestGroup::start_with(ClusterOptions { nodes: 1, ..options("backup-diverged") }).await;
    let cluster = &group.cluster;
    cluster.stop(0).await.unwrap();
    let old = cluster.copy_store(0).await.unwrap();
    cluster.start_node(0).await.unwrap();
    send(&group, 20).await;
    let line = format!("to b -a {}", cluster.http_addr(0));
    json(cluster, &line).await;
    json(cluster, &format!("{line} --plan")).await;
    cluster.stop(0).await.unwrap();
    cluster.roll_back_store(0, &old).await.unwrap();
    cluster.start_node(0).await.unwrap();
    send(&group, 200).await;
    for line in [format!("{line} --plan"), line] {
        assert_fails(cluster, &line, "no longer matches").await;
    }
}
