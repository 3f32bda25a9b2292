//! The commands of the manual, as they stand there, against a group of three.
//!
//! What runs on another machine there (`ssh n1 …`) runs here; `systemctl` starts and stops the nodes of the
//! test.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use client::{Consume, Credentials, PushConsumer, ReceivedMessage};
use harness::{Cluster, ClusterOptions, files};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use crate::fixture::TestGroup;

/// Pages whose commands speak to a group as the start page describes it.
const PAGES: [&str; 13] = [
    "README",
    "security",
    "emergencies",
    "deploy",
    "upgrade",
    "replace",
    "monitoring",
    "http",
    "configuration",
    "messages",
    "failover",
    "filters",
    "performance",
];

/// Longer than a node drains.
const BLOCK_WITHIN: Duration = Duration::from_secs(120);

/// What the commands need from a machine, for bash.
const MACHINE: &str = r#"
trireme() { "$TRIREME" "$@"; }
curl() { command curl --fail "$@"; }
ssh() {
  local node=$1; shift
  mkdir -p "$GROUP_DIR/kept-$node"
  case $1 in
    systemctl) echo "systemctl $2 $node" >&2; read -r answer; [ "$answer" = done ];;
    journalctl) cat "$GROUP_DIR/$node".*.log | tail -n "${!#}";;
    *) local words=("${@//\/var\/lib\/trireme\/store/$GROUP_DIR/store-$node}")
       "${words[@]//\/var\/lib\/trireme/$GROUP_DIR/kept-$node}";;
  esac
}
"#;

/// Blocks of commands.
fn blocks(page: &str) -> impl Iterator<Item = &str> {
    page.split("\n```sh\n").skip(1).map(|rest| rest.split("\n```").next().unwrap())
}

/// Commands with the addresses of this group.
fn here(cluster: &Cluster, commands: &str) -> String {
    let mut text = commands.replace("ns1:9879", &cluster.namesrv_http_addr());
    text = text.replace("127.0.0.1:10911", &cluster.broker_addr(0));
    text = text.replace("ns1:9876", &cluster.namesrv_addr()).replace("broker-a ", "RaftNode00 ");
    text = text.replace("DefaultCluster", "RaftCluster");
    for node in 0..cluster.size() {
        text = text.replace(&format!("n{node}:10911"), &cluster.broker_addr(node));
        text = text.replace(&format!("n{node}:10913"), &cluster.http_addr(node));
    }
    text
}

async fn systemctl(cluster: &Cluster, verb: &str, node: usize) {
    if verb != "start" {
        cluster.stop(node).await.unwrap();
    }
    // Starting one that runs does nothing.
    if verb != "stop" && cluster.pid(node).is_none() {
        cluster.start_node(node).await.unwrap();
    }
}

/// Runs the commands one after the other; the first that fails ends them.
async fn run(cluster: &Cluster, trireme: &Path, commands: &str) -> anyhow::Result<()> {
    let mut shell = Command::new("bash")
        .args(["-ec", &format!("{MACHINE}\n{}", here(cluster, commands))])
        .current_dir(cluster.dir())
        .env("TRIREME", trireme)
        .env("HOME", cluster.dir())
        .env_remove("ROCKETMQ_HOME")
        .env_remove("XDG_CONFIG_HOME")
        .env("GROUP_DIR", cluster.dir())
        .env("NAMESRV_ADDR", cluster.namesrv_addr())
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut stdin = shell.stdin.take().unwrap();
    let mut lines = BufReader::new(shell.stderr.take().unwrap()).lines();
    let mut said = String::new();
    while let Some(line) = lines.next_line().await.unwrap() {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["systemctl", verb, node] => {
                systemctl(cluster, verb, node[1..].parse().unwrap()).await;
                stdin.write_all(b"done\n").await.unwrap();
            }
            _ => said = format!("{said}{line}\n"),
        }
    }
    let status = shell.wait().await?;
    ensure!(status.success(), "{status}: {said}");
    Ok(())
}

#[tokio::test]
async fn every_command_of_the_manual_works() {
    let options = ClusterOptions::new("manual").with("secondName", true);
    let story = TestGroup::start_with(options).await;
    let cluster = &story.cluster;
    let trireme = tokio::task::spawn_blocking(harness::binary::built).await.unwrap().unwrap();
    // What the pages speak of. The nodes of a new group are fenced for a moment.
    let given = "trireme admin health --wait 60
                 trireme admin updateTopic -c RaftCluster -t TopicTest -r 4 -w 4
                 trireme admin sendMessage -t TopicTest -p Hello -k order-7 -b broker-a -i 0";
    run(cluster, &trireme, given).await.unwrap();
    let consumer = PushConsumer::builder("my_consumers", cluster.namesrv_addr().as_str())
        .subscribe("TopicTest", "*")
        // As the page on security has it.
        .credentials(Credentials::new("reports", "reports-password"))
        .start(|_: Arc<ReceivedMessage>| async { Consume::Success })
        .await
        .unwrap();
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    let mut wrong = Vec::new();
    for page in PAGES {
        let text = files::read(&docs.join(format!("{page}.md"))).unwrap();
        for commands in blocks(&text) {
            let done = timeout(BLOCK_WITHIN, run(cluster, &trireme, commands)).await;
            if let Err(why) = done.unwrap_or_else(|_| Err(anyhow!("it does not end"))) {
                wrong.push(format!("{page}.md:\n{commands}\n-> {why}"));
            }
            // One that failed may have left a node down.
            for node in 0..cluster.size() {
                systemctl(cluster, "start", node).await;
            }
            story.wait_for_convergence().await;
        }
    }
    consumer.shutdown().await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    story.verify().await;
}

/// The table of properties has each one with its default.
#[tokio::test]
async fn every_property_is_in_the_manual() {
    let trireme = tokio::task::spawn_blocking(harness::binary::built).await.unwrap().unwrap();
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/configuration.md");
    let page = files::read(&docs).unwrap();
    let mut missing = Vec::new();
    for role in ["broker", "namesrv"] {
        let output =
            Command::new(&trireme).args([role, "-p"]).env_remove("NAMESRV_ADDR").output().await.unwrap();
        for line in String::from_utf8(output.stdout).unwrap().lines() {
            let (name, value) = line.split_once('=').unwrap();
            let quoted = format!("`{name}`");
            let Some(row) = page.lines().find(|row| row.contains(&quoted)) else {
                missing.push(format!("{role}: {name}"));
                continue;
            };
            // Numbers are the same on every machine. The name server's ports stand further down.
            let is_number = value.parse::<u64>().is_ok() && role == "broker";
            if is_number
                && row.starts_with('|')
                && !row.contains("| |")
                && !row.contains(&format!("`{value}`"))
            {
                missing.push(format!("{name} is {value} by default, not as in {row}"));
            }
        }
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}
