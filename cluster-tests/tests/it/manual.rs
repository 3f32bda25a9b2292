//! Runs the manual: installs a group as `deploy.md` says, from the shipped samples and units, and then runs
//! the `sh` blocks of the other pages against it.
//!
//! `manual/machine.sh` stands in for the machines, `ssh` and systemd. A block whose first line is `# On n0,
//! ...` runs on each machine that the line names.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use client::{Consume, Credentials, PushConsumer, ReceivedMessage};
use harness::views::Members;
use harness::{WAIT_TIMEOUT, eventually, files};
use platform::{PortBlock, TokioNet};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::timeout;

/// The pages that follow `deploy.md`, in the order in which they run.
const PAGES: [&str; 14] = [
    "health",
    "security",
    "troubleshooting",
    "upgrade",
    "monitoring",
    "http",
    "configuration",
    "guarantees",
    "messages",
    "failover",
    "filters",
    "quotas",
    "retention",
    "performance",
];

/// Longer than the manual's slowest block, in which a node drains.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(180);

const MACHINE_SCRIPT: &str = include_str!("manual/machine.sh");

/// The machines of the manual. They use the samples' ports, on loopback addresses of their own.
struct Machines {
    trireme: PathBuf,
    dir: TempDir,
    /// The first three octets of their addresses.
    network: String,
    /// Keeps other test processes from choosing the same network.
    _claim: PortBlock,
}

impl Machines {
    fn new(trireme: PathBuf) -> Self {
        let claim = PortBlock::claim().unwrap();
        let network = format!("127.77.{}", claim.number());
        Self { trireme, dir: tempfile::tempdir().unwrap(), network, _claim: claim }
    }

    /// Replaces the manual's host names and addresses with loopback addresses.
    fn localize(&self, commands: &str) -> String {
        let mut commands = commands.replace("10.0.0.", &format!("{}.", self.network));
        for (host, octet) in [("n0", 1), ("n1", 2), ("n2", 3), ("ns1", 11), ("ns2", 12)] {
            commands = commands.replace(&format!("{host}:"), &format!("{}.{octet}:", self.network));
        }
        commands
    }

    /// A shell that runs `script` and stops at the first failure.
    fn shell(&self, script: &str) -> std::process::Command {
        let mut shell = std::process::Command::new("bash");
        shell
            .args(["-ec", &format!("{MACHINE_SCRIPT}\n{script}")])
            .current_dir(self.dir.path())
            .env("TRIREME", &self.trireme)
            .env("MACHINES", self.dir.path())
            .env("NETWORK", &self.network)
            .env("NAMESRV_ADDR", self.localize("ns1:9876"))
            .env("HOME", self.dir.path())
            .env_remove("ROCKETMQ_HOME")
            .env_remove("XDG_CONFIG_HOME")
            .stdin(Stdio::null());
        shell
    }

    async fn run(&self, block: &str) -> anyhow::Result<()> {
        let script = match block.strip_prefix("# On ").and_then(|rest| rest.split_once(", as root")) {
            Some((names, _)) => {
                let names = names.replace(" and ", " ").replace(',', "");
                format!(r#"for machine in {names}; do on "$machine" "$BLOCK"; done"#)
            }
            None => r#"eval "$BLOCK""#.to_owned(),
        };
        let mut shell = Command::from(self.shell(&script));
        let output = shell.env("BLOCK", self.localize(block)).kill_on_drop(true).output();
        let output = timeout(BLOCK_TIMEOUT, output).await.context("timed out")??;
        let [stderr, stdout] = [&output.stderr, &output.stdout].map(|text| String::from_utf8_lossy(text));
        ensure!(output.status.success(), "{}: {stderr}{stdout}", output.status);
        Ok(())
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if let Err(error) = self.shell("kill_all").status() {
            eprintln!("failed to stop the servers: {error}");
        }
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("logs: {}/*/run", self.dir.path().display());
        }
    }
}

/// The `sh` blocks of a page.
fn blocks(page: &str) -> Vec<String> {
    let text =
        files::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../docs/{page}.md"))).unwrap();
    text.split("\n```sh\n").skip(1).map(|rest| rest.split("\n```").next().unwrap().to_owned()).collect()
}

/// Machines with the group of `deploy.md`.
async fn deploy() -> Machines {
    let machines = Machines::new(tokio::task::spawn_blocking(harness::binary::built).await.unwrap().unwrap());
    for block in blocks("deploy") {
        machines.run(&block).await.unwrap_or_else(|error| panic!("deploy.md: {error}\n{block}"));
    }
    machines.run("ssh app1 systemctl stop trireme-proxy").await.unwrap();
    machines
}

#[tokio::test]
#[ignore = "slow"]
async fn every_command_of_the_manual_works() {
    let machines = deploy().await;
    // The consumer group of the examples, with the user that security.md creates for it.
    let consumer = PushConsumer::builder("my_consumers", machines.localize("ns1:9876").as_str())
        .subscribe("TopicTest", "*")
        .credentials(Credentials::new("reports", "reports-password"))
        .start(|_: Arc<ReceivedMessage>| async { Consume::Success })
        .await
        .unwrap();
    let mut failures = Vec::new();
    for page in PAGES {
        for block in blocks(page) {
            if let Err(error) = machines.run(&block).await {
                failures.push(format!("{page}.md: {error}\n{block}"));
            }
            // A block that failed may have left a node stopped.
            let recover = "for node in n0 n1 n2; do ssh $node systemctl start trireme-broker; done
                           trireme admin health --wait 60";
            machines
                .run(recover)
                .await
                .unwrap_or_else(|error| panic!("after {block}: {error}\n{failures:?}"));
        }
    }
    consumer.shutdown().await;
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Each drill continues from the previous one. The group takes a message after every block, and loses none.
#[tokio::test]
#[ignore = "slow"]
async fn every_drill_for_changing_members_works() {
    let _permit = crate::fixture::permit().await;
    let machines = deploy().await;
    let blocks = blocks("members");
    for (number, block) in blocks.iter().enumerate() {
        machines.run(block).await.unwrap_or_else(|error| panic!("members.md: {error}\n{block}"));
        let send = format!("trireme admin sendMessage -t TopicTest -p after-block-{number}. | grep SEND_OK");
        eventually(&format!("a send after\n{block}"), WAIT_TIMEOUT, async || machines.run(&send).await.ok())
            .await;
    }
    machines.run("trireme admin printMsg -t TopicTest > messages").await.unwrap();
    let messages = files::read(&machines.dir.path().join("messages")).unwrap();
    for number in 0..blocks.len() {
        assert!(messages.contains(&format!("after-block-{number}.")), "{number} is missing from {messages}");
    }
    let addr = machines.localize("n0:10913");
    let members = Members::fetch(&TokioNet, &addr, WAIT_TIMEOUT).await.unwrap();
    assert_eq!(members.peer_list, machines.localize("n0-10.0.0.1:40911;n2-10.0.0.7:40911;n3-10.0.0.4:40911"));
    assert_eq!(members.removed, ["n1", "n4", "n5"]);
}

/// The page's first blocks take a backup. The restore then undoes the deletion of a topic.
#[tokio::test]
#[ignore = "slow"]
async fn every_drill_for_backups_works() {
    let _permit = crate::fixture::permit().await;
    let machines = deploy().await;
    let is_setup =
        |block: &String| block.contains("-t Super") || block.contains("> ~/.config/trireme/tools.yml");
    let mistake = "trireme admin sendMessage -t TopicTest -p before-the-mistake -b broker-a -i 0
                   date '+%F %T.%3N' > at
                   trireme admin deleteTopic -c DefaultCluster -t TopicTest";
    let check = "trireme admin printMsg -t TopicTest | grep before-the-mistake";
    let mut drill: Vec<_> = blocks("security").into_iter().filter(is_setup).collect();
    for block in blocks("backup") {
        drill.extend(block.contains("backup changes").then(|| mistake.to_owned()));
        drill.push(block);
    }
    for block in drill {
        machines.run(&block).await.unwrap_or_else(|error| panic!("backup.md: {error}\n{block}"));
    }
    eventually("the restored message", WAIT_TIMEOUT, async || machines.run(check).await.ok()).await;
}

/// The properties table lists every property with its default.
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
            // Numeric defaults are the same on every machine. The name server's ports are listed further
            // down.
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
