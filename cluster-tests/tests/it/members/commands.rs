//! The output of the member commands and `/members`: lists, plans, refusals and permissions.

use std::time::Duration;

use harness::{Cluster, ClusterOptions, PeerNetwork, WAIT_TIMEOUT, eventually, files};
use platform::{Disk, OsDisk, TokioNet};
use serde_json::{Value, json};
use web::client::{self, HttpResponse};

use crate::fixture::TestGroup;

const HTTP_TIMEOUT: Duration = Duration::from_secs(20);
/// `admin:admin-password`.
const BASIC_ADMIN: &str = "Basic YWRtaW46YWRtaW4tcGFzc3dvcmQ=";

/// Runs `trireme admin`, checks its exit status and that it prints each of `expected`, and returns its standard
/// output.
pub async fn admin(cluster: &Cluster, line: &str, status: i32, expected: &[&str]) -> String {
    let output = cluster.admin(&line.split(' ').collect::<Vec<_>>()).output().await.unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    let text = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    println!("$ {line}\n{text}");
    assert_eq!(output.status.code(), Some(status), "{line}: {text}");
    assert!(expected.iter().all(|part| text.contains(part)), "{line}: expected {expected:?} in {text}");
    stdout
}

async fn admin_json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&admin(cluster, &format!("{line} --json"), 0, &[]).await).unwrap()
}

async fn get(cluster: &Cluster, node: usize, path: &str) -> HttpResponse {
    client::get(&TokioNet, &cluster.http_addr(node), path, HTTP_TIMEOUT).await.unwrap()
}

pub fn sign_in(cluster: &Cluster, user: &str) {
    let dir = cluster.dir().join(".config/trireme");
    OsDisk.create_dir_all(&dir).unwrap();
    files::write(&dir.join("tools.yml"), &format!("accessKey: {user}\nsecretKey: {user}-password\n"))
        .unwrap();
}

#[tokio::test]
async fn the_commands_explain_what_they_do_and_what_they_refuse() {
    let options = ClusterOptions::new("member-commands")
        .with("httpAccess", "users")
        .with("initAuthenticationUser", r#"{"username":"admin","password":"admin-password"}"#);
    let options = ClusterOptions { network: PeerNetwork::Direct, ..options };
    let group = TestGroup::start_with(options).await;
    let cluster = &group.cluster;
    sign_in(cluster, "admin");
    admin(cluster, "health --wait 60", 0, &[]).await;
    admin(cluster, "members", 0, &["survives 1 more failure", "dLegerPeers = n0-"]).await;
    only_a_super_user_may_change_members(cluster).await;
    let leader = group.wait_for_convergence().await;
    any_node_checks_and_forwards_a_request(cluster, group.followers(leader)[0]).await;
    a_canceled_removal_ends_the_drain(cluster, leader).await;
    let leader = group.wait_for_convergence().await;
    a_dead_node_is_replaced(cluster, leader, group.followers(leader)).await;
    group.cluster.finish().await.unwrap();
}

async fn only_a_super_user_may_change_members(cluster: &Cluster) {
    let anonymous = client::post(&TokioNet, &cluster.http_addr(0), "/members?remove=n1", HTTP_TIMEOUT).await;
    assert_eq!(anonymous.unwrap().status, 403);
    let broker = cluster.broker_addr(0);
    admin(cluster, &format!("createUser -b {broker} -u ops -p ops-password"), 0, &[]).await;
    admin(cluster, &format!("createAcl -b {broker} -s User:ops -r Cluster:* -a All -d Allow"), 0, &[]).await;
    sign_in(cluster, "ops");
    let line = format!("removeMember n1 --confirm n1 -a {}", cluster.http_addr(0));
    admin(cluster, &line, 1, &["User:ops is not a super user"]).await;
    sign_in(cluster, "admin");
}

async fn any_node_checks_and_forwards_a_request(cluster: &Cluster, follower: usize) {
    let addr = cluster.http_addr(follower);
    for (query, status, expected) in [
        ("remove=n1&plan=true", 200, r#""votersAfter":["n0","n2"]"#),
        ("remove=n1", 409, "would stop the group"),
        ("remove=n9", 409, "n9 is not a member"),
        ("add=n1&addr=127.0.0.1:1", 409, "replaceMember n1 --with n1="),
        ("remove=n1&confirm=n1&paln=true", 400, "unknown field `paln`"),
        ("remove=n1&confirm=n2", 400, "confirm must name"),
        ("remove=n1&cancel=true", 400, "pass add="),
        ("", 400, "pass add="),
        ("add=n3", 400, "pass add="),
        ("remove=n99999999999", 400, "invalid node name"),
        ("add=n3&addr=0.0.0.0:1", 400, "invalid address"),
    ] {
        let path = format!("/members?{query}");
        let response =
            client::post_authorized(&TokioNet, &addr, &path, BASIC_ADMIN, HTTP_TIMEOUT).await.unwrap();
        let body = String::from_utf8_lossy(&response.body);
        assert!(response.status == status && body.contains(expected), "{query}: {} {body}", response.status);
    }
    assert!(cluster.log(follower).unwrap().contains("/members?remove=n9"), "the audit log has the request");
    admin(cluster, "addMember n3", 2, &["such as n3=10.0.0.4:40911"]).await;
    admin(cluster, "removeMember n1 --confirm n2", 2, &["--confirm must name n1"]).await;
}

/// A former leader drains for half a minute, so the change stays in progress until it is canceled.
async fn a_canceled_removal_ends_the_drain(cluster: &Cluster, leader: usize) {
    let (remove, confirm) = (format!("removeMember n{leader}"), format!("--confirm n{leader}"));
    admin(cluster, &format!("{remove} --plan"), 0, &["Afterward, it survives no more failures", &confirm])
        .await;
    admin(cluster, &remove, 1, &["without confirmation", &confirm]).await;
    assert_eq!(admin_json(cluster, &format!("{remove} {confirm} --wait 0")).await["state"], "begun");
    let is_draining = async || cluster.status(leader).await.unwrap().drained_in_ms.is_some();
    eventually("the drain", WAIT_TIMEOUT, async || is_draining().await.then_some(())).await;
    admin(cluster, &format!("{remove} --wait 1"), 1, &["to hand over its clients", "members --cancel"]).await;
    assert_eq!(admin_json(cluster, "members").await["change"]["stage"], "leaving");
    admin(cluster, &format!("drain n{leader} --off"), 1, &["is leaving the group"]).await;
    let other = format!("removeMember n{}", (leader + 1) % 3);
    admin(cluster, &other, 1, &["another change is in progress", "members --wait"]).await;
    admin(cluster, "members --cancel", 0, &["canceled the change", "n0, n1, n2"]).await;
    eventually("the drain to end", WAIT_TIMEOUT, async || (!is_draining().await).then_some(())).await;
    admin(cluster, "members --cancel", 0, &["no change is in progress"]).await;
}

async fn a_dead_node_is_replaced(cluster: &Cluster, leader: usize, [dead, other]: [usize; 2]) {
    cluster.retire(dead).await.unwrap();
    let remove_other = format!("removeMember n{other} --confirm n{other}");
    admin(cluster, &remove_other, 1, &["would lose its majority", "replaceMember"]).await;
    let absent = format!("addMember n3={} --wait 0", cluster.raft_addr(dead));
    admin(cluster, &absent, 1, &["cannot add n3", "joinGroup=true"]).await;

    cluster.add_node(3).await.unwrap();
    let new = cluster.member_spec(3);
    assert_not_ready(cluster, 3, &format!("trireme admin addMember {new}")).await;
    let replace = format!("replaceMember n{dead} --with {new}");
    let risks =
        ["n3 joins as a learner", "does not respond", "the group serves nothing", "Nothing was changed"];
    admin(cluster, &format!("{replace} --plan"), 0, &risks).await;
    assert!(cluster.status(3).await.unwrap().joining);
    admin(cluster, &replace, 0, &[&format!("replaced n{dead} with n3"), "dLegerPeers = "]).await;
    admin(cluster, &replace, 0, &["nothing to do"]).await;
    admin(cluster, "health --wait 60", 0, &["healthy: 3 nodes"]).await;

    let members = admin_json(cluster, "members --wait 60").await;
    assert_eq!((&members["removed"], &members["tolerance"]), (&json!([format!("n{dead}")]), &json!(1)));
    assert_eq!(members["members"][2]["version"], env!("CARGO_PKG_VERSION"));
    let advice = cluster.status(leader).await.unwrap().configuration_differs.unwrap();
    assert!(advice.contains(members["dLegerPeers"].as_str().unwrap()), "{advice}");
    admin(cluster, "health", 1, &["lists outdated members"]).await;
    for id in [leader, other, 3] {
        let (path, peers) =
            (cluster.dir().join(format!("broker-n{id}.conf")), members["dLegerPeers"].as_str());
        files::write(&path, &format!("{}dLegerPeers={}\n", files::read(&path).unwrap(), peers.unwrap()))
            .unwrap();
    }
    let is_healthy =
        async || cluster.admin(&["health"]).output().await.unwrap().status.success().then_some(());
    eventually("the nodes to notice the edits", WAIT_TIMEOUT, is_healthy).await;
    let metrics = get(cluster, leader, "/metrics").await.body;
    assert!(String::from_utf8_lossy(&metrics).contains("\nrocketmq_raft_voters"));
    admin(cluster, &format!("addMember {}", cluster.member_spec(dead)), 1, &["dLegerSelfId=n4"]).await;

    cluster.start_node(dead).await.unwrap();
    assert_not_ready(cluster, dead, "was removed from the group").await;
    assert_eq!(get(cluster, dead, "/healthz").await.status, 200);
    let addr = cluster.http_addr(dead);
    let new_addr = cluster.http_addr(3);
    admin(cluster, &format!("status -a {addr}"), 1, &["was removed from the group", &new_addr]).await;
    admin(cluster, &format!("drain n{dead} -a {addr}"), 0, &["no longer a member"]).await;
    admin(cluster, "health --wait 60", 0, &["healthy: 3 nodes"]).await;
    admin(cluster, "upgrade status", 0, &["n3"]).await;
}

async fn assert_not_ready(cluster: &Cluster, node: usize, reason: &str) {
    eventually(reason, WAIT_TIMEOUT, async || {
        let response =
            client::get(&TokioNet, &cluster.http_addr(node), "/readyz", HTTP_TIMEOUT).await.ok()?;
        let is_explained = response.json()["reason"].as_str()?.contains(reason);
        (response.status == 503 && is_explained && cluster.log(node).unwrap().contains(reason)).then_some(())
    })
    .await;
}
