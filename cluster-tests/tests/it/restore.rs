//! `trireme backup restore`: stores restored from the backup of a real group, and the groups that start on them.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use harness::outcome::Outcome;
use harness::raw_client::{Queue, RawClient};
use harness::views::Status;
use harness::{Cluster, ClusterOptions, ClusterView, PeerNetwork, WAIT_TIMEOUT, eventually};
use platform::{Clock, Disk, OpenMode, OsClock, OsDisk};
use serde_json::Value;

use crate::fixture::{GROUP, REQUEST_TIMEOUT, TOPIC, TestGroup};

/// A member that the old group gains before its backup, and that no new group has.
const ADDED_NODE: usize = 7;

/// The old group while it was idle.
struct Moment {
    at_ms: u64,
    log_index: u64,
    digest: Value,
    /// The end of the first queue.
    queue_end: u64,
}

fn options(name: &str, nodes: usize) -> ClusterOptions {
    let options =
        ClusterOptions::new(name).with("mappedFileSizeCommitLog", 128 << 10).with("maxMessageSize", 4 << 10);
    ClusterOptions { nodes, network: PeerNetwork::Direct, ..options }
}

fn first_queue() -> Queue {
    TestGroup::queues().remove(0)
}

/// Runs `trireme backup`, and returns its output as JSON, or else its standard error.
async fn backup(cluster: &Cluster, args: &[&str]) -> anyhow::Result<Value> {
    let mut command = tokio::process::Command::new(cluster.admin(&[]).as_std().get_program());
    command.arg("backup").args(args).arg("--json").stdin(Stdio::null()).kill_on_drop(true);
    command.env_clear().env("HOME", cluster.dir()).env("NAMESRV_ADDR", cluster.namesrv_addr());
    let output = tokio::time::timeout(WAIT_TIMEOUT, command.output()).await??;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Restores the backup `dir` into the store of node `id`.
async fn restore(cluster: &Cluster, id: usize, dir: &Path, args: &[&str]) -> anyhow::Result<Value> {
    let store = cluster.store_dir(id);
    backup(cluster, &[&["restore", dir.to_str().unwrap(), "--into", store.to_str().unwrap()], args].concat())
        .await
}

fn assert_refused(result: anyhow::Result<Value>, expected: &str) {
    let error = result.expect_err(expected).to_string();
    assert!(error.contains(expected), "{error}");
}

async fn admin(cluster: &Cluster, args: &[&str]) {
    let output = cluster.admin(args).output().await.unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
}

/// The digests of the node's queues and tables, and of its log up to `log_index`.
async fn digest(cluster: &Cluster, id: usize, log_index: u64) -> Value {
    let fetch = async || cluster.digest(id, 0, log_index).await.ok();
    let mut digest = eventually("a digest", WAIT_TIMEOUT, fetch).await;
    digest.as_object_mut().unwrap().remove("node");
    digest
}

/// Sends messages of several kinds, stores an offset, and records the result.
async fn advance(group: &TestGroup) -> Moment {
    let (cluster, client, addr, queue) =
        (&group.cluster, &group.client, group.leader_addr().await, first_queue());
    for number in 0..40 {
        let properties = if number % 10 == 0 { "TIMER_DELAY_SEC\u{1}3600\u{2}" } else { "KEYS\u{1}key\u{2}" };
        let outcome =
            client.send_with_properties(&addr, &queue, vec![b'x'; 4_000], properties, REQUEST_TIMEOUT).await;
        assert_eq!(outcome, Outcome::Acked);
    }
    let queue_end = client.max_offset(&addr, &queue, REQUEST_TIMEOUT).await.unwrap();
    assert_eq!(client.commit_offset(&addr, &queue, queue_end - 1, REQUEST_TIMEOUT).await, Outcome::Acked);
    let leader = cluster.wait_until_idle().await;
    let log_index = cluster.status(leader).await.unwrap().applied_index;
    let (digest, clock) = (digest(cluster, leader, log_index).await, OsClock::new());
    let at_ms = clock.wall_ms();
    eventually("the next millisecond", WAIT_TIMEOUT, async || (clock.wall_ms() > at_ms).then_some(())).await;
    Moment { at_ms, log_index, digest, queue_end }
}

/// Stops the old group, and listens on all of its ports instead.
async fn replace_with_listeners(cluster: &Cluster) -> Vec<TcpListener> {
    let members = cluster.members();
    cluster.kill_together(&members).await.unwrap();
    let addrs =
        |id| [cluster.raft_addr(id), cluster.broker_addr(id), cluster.http_addr(id), cluster.grpc_addr(id)];
    let listeners: Vec<_> =
        members.into_iter().flat_map(addrs).map(|addr| TcpListener::bind(addr).unwrap()).collect();
    for listener in &listeners {
        listener.set_nonblocking(true).unwrap();
    }
    listeners
}

/// Restores `moment` on node `id` of a new group, which must then have the old state and take new messages.
async fn check_restore(cluster: &Cluster, id: usize, dir: &Path, moment: &Moment, old: &Status) {
    let report = restore(cluster, id, dir, &["--at", &moment.at_ms.to_string()]).await.unwrap();
    assert_eq!(
        (&report["status"], &report["queues"][0]["end"]),
        (&"restored".into(), &moment.queue_end.into())
    );
    cluster.start_namesrv().await.unwrap();
    cluster.start_node(id).await.unwrap();
    let mut restored = digest(cluster, id, moment.log_index).await;
    // They now have the time of the restore. The broker's simulation compares them without it.
    assert_ne!(
        std::mem::replace(&mut restored["tables"], moment.digest["tables"].clone()),
        moment.digest["tables"]
    );
    assert_eq!(restored, moment.digest);

    for other in cluster.members().into_iter().filter(|other| *other != id) {
        cluster.start_node(other).await.unwrap();
    }
    let leader = cluster.wait_until_idle().await;
    let (client, queue) = (RawClient::new(GROUP), first_queue());
    for (member, end) in cluster.members().into_iter().zip(moment.queue_end..) {
        let status = cluster.status(member).await.unwrap();
        assert!(status.group_id != old.group_id && status.voters.len() == cluster.size(), "{status:?}");
        let (outcome, ack) =
            client.send(&cluster.broker_addr(member), &queue, b"new".into(), REQUEST_TIMEOUT).await;
        assert_eq!(ack.map(|ack| ack.queue_offset), Some(end), "{outcome:?}");
        assert_eq!(digest(cluster, member, moment.log_index).await["digest"], moment.digest["digest"]);
    }
    let addr = cluster.broker_addr(leader);
    assert_eq!(crate::takeover::resume_at(&addr, moment.queue_end).await, Some(moment.queue_end - 1));
    let stored = client.query_offset(&addr, &queue, REQUEST_TIMEOUT).await.unwrap();
    let page = client.pull(&addr, &queue, stored, 32, REQUEST_TIMEOUT).await.unwrap();
    assert_eq!((stored, page.messages.len()), (moment.queue_end - 1, 1 + cluster.size()));
    let has_route = async || client.route(&cluster.namesrv_addr(), TOPIC, REQUEST_TIMEOUT).await.ok();
    eventually("a route", WAIT_TIMEOUT, has_route).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn restored_groups_have_the_digests_of_the_old_one_and_never_call_it() {
    let group = TestGroup::start_with(options("restore-source", 3)).await;
    let source = &group.cluster;
    source.wait_for("the newest feature level", ClusterView::at_newest_level).await;
    group.client.create_group(&group.leader_addr().await, GROUP, REQUEST_TIMEOUT).await.unwrap();
    let first = advance(&group).await;
    source.add_node(ADDED_NODE).await.unwrap();
    admin(source, &["addMember", &source.member_spec(ADDED_NODE)]).await;
    let [second, third] = [advance(&group).await, advance(&group).await];
    // No message follows, so only the deletion's own time can place the cut before it.
    admin(source, &["deleteTopic", "-c", harness::CLUSTER_NAME, "-t", TOPIC]).await;
    let dir = source.dir().join("backup");
    backup(source, &["to", dir.to_str().unwrap()]).await.unwrap();
    let old = source.status(0).await.unwrap();
    let listeners = replace_with_listeners(source).await;

    let renamed = options("restore-five", 5).with("brokerName", "other").with("dLegerGroup", "other-group");
    for (options, id, moment) in [(options("restore-one", 1), 0, &first), (renamed, 4, &second)] {
        let cluster = Cluster::prepare(options).await.unwrap();
        check_restore(&cluster, id, &dir, moment, &old).await;
        cluster.finish().await.unwrap();
    }
    let cluster = Cluster::prepare(options("restore-three", 3)).await.unwrap();
    check_plans(&cluster, &dir, &first, &third).await;
    check_damage(&cluster, &dir, &first).await;
    check_two_restores(&cluster, &dir).await;
    check_restore(&cluster, 1, &dir, &third, &old).await;
    assert_refused(restore(&cluster, 1, &dir, &[]).await, "the store is not empty");
    cluster.finish().await.unwrap();

    for listener in listeners {
        let accepted = listener.accept().map(drop).map_err(|error| error.kind());
        assert_eq!(accepted, Err(ErrorKind::WouldBlock), "a new node called {:?}", listener.local_addr());
    }
    group.cluster.finish().await.unwrap();
}

async fn check_plans(cluster: &Cluster, dir: &Path, first: &Moment, last: &Moment) {
    let plan = async |args: &[&str]| restore(cluster, 0, dir, &[args, &["--plan"]].concat()).await;
    let early = plan(&["--at", &first.at_ms.to_string()]).await.unwrap();
    assert_eq!(early["messagesBehindCut"], last.queue_end - first.queue_end);
    assert_eq!(early["pendingBehindCut"], 8);
    let late = plan(&["--at", &last.at_ms.to_string()]).await.unwrap();
    let deletion = &late["changesAfter"][0];
    assert_eq!(deletion["description"], format!("delete topic {TOPIC}"));
    let since = ["changes", dir.to_str().unwrap(), "--since", &last.at_ms.to_string()];
    assert_eq!(&backup(cluster, &since).await.unwrap(), deletion);
    let before = plan(&["--before-entry", &deletion["entry"].to_string()]).await.unwrap();
    assert_eq!(before["lastIndex"], late["lastIndex"]);
    for outside in
        [["--at", "2020-01-01 00:00:00"], ["--at", "2120-01-01 00:00:00 UTC"], ["--before-entry", "0"]]
    {
        assert_refused(plan(&outside).await, "It can be restored to:");
    }
    assert!(!cluster.store_dir(0).exists());
}

async fn check_damage(cluster: &Cluster, dir: &Path, first: &Moment) {
    let path: PathBuf = OsDisk.list(&dir.join("log")).unwrap().remove(2);
    let (file, aside) = (OsDisk.open(&path, OpenMode::ReadWrite).unwrap(), cluster.dir().join("aside"));
    let mut intact = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut intact, 0).unwrap();
    let write = |bytes: &[u8], at| file.write_all_at(&[std::io::IoSlice::new(bytes)], at).unwrap();
    let assert_named = async |fault| {
        assert_refused(restore(cluster, 0, dir, &[]).await, &format!("{} is {fault}", path.display()));
        assert!(!cluster.store_dir(0).exists());
    };
    write(b"altered", 5_000);
    assert_named("altered").await;
    file.set_len(4_000).unwrap();
    assert_named("torn").await;
    write(&intact, 0);
    OsDisk.rename(&path, &aside).unwrap();
    assert_named("missing").await;
    restore(cluster, 0, dir, &["--at", &first.at_ms.to_string()]).await.expect("the file is after the cut");
    OsDisk.rename(&aside, &path).unwrap();
    cluster.wipe(0).await.unwrap();
}

/// Two restored nodes are two groups, and the third node joins neither.
async fn check_two_restores(cluster: &Cluster, dir: &Path) {
    for (id, status) in [(0, "restored"), (0, "alreadyRestored"), (1, "restored")] {
        assert_eq!(restore(cluster, id, dir, &[]).await.unwrap()["status"], status);
    }
    for id in 0..3 {
        cluster.start_node(id).await.unwrap();
    }
    let has_alarm =
        |status: &Status| status.alarms.iter().any(|alarm| alarm.contains("restored on more than one node"));
    let all_alarmed = |view: &ClusterView| {
        (view.statuses().filter(|(_, status)| has_alarm(status)).count() == 3).then(|| view.leader())
    };
    assert_eq!(cluster.wait_for("an alarm on every node", all_alarmed).await, None);
    cluster.kill_together(&[0, 1, 2]).await.unwrap();
    for id in 0..3 {
        cluster.wipe(id).await.unwrap();
    }
}

/// Restores the backup that every release must be able to read.
async fn restore_golden(name: &str) -> (Cluster, Value) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../store/testdata/backup-v1");
    let cluster = Cluster::prepare(options(name, 1)).await.unwrap();
    let report = restore(&cluster, 0, &dir, &[]).await.unwrap();
    (cluster, report)
}

#[tokio::test]
async fn the_golden_backup_is_restored() {
    let _permit = crate::fixture::permit().await;
    let (cluster, report) = restore_golden("restore-golden").await;
    cluster.start_node(0).await.unwrap();
    cluster.wait_for("a leader", ClusterView::leader).await;
    let (client, addr) = (RawClient::new(GROUP), cluster.broker_addr(0));
    let queues = report["queues"].as_array().unwrap();
    assert!(!queues.is_empty(), "{report}");
    for end in queues {
        let topic = end["topic"].as_str().unwrap().into();
        let queue = Queue { topic, queue_id: end["queueId"].as_u64().unwrap() as u32 };
        // Overdue timers add to their queues.
        let found = client.max_offset(&addr, &queue, REQUEST_TIMEOUT).await.unwrap();
        assert!(found >= end["end"].as_u64().unwrap(), "{end} ends at {found}");
    }
    cluster.digest(0, 0, report["lastIndex"].as_u64().unwrap()).await.expect("every entry is intact");
    cluster.finish().await.unwrap();
}
