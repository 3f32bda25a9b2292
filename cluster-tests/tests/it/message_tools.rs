//! The commands `tail`, `produce` and `deadLetters`, and the console's pages for messages and dead letters.

mod dead_letters;
mod pages;
mod streams;

use std::process::Stdio;

use client::protocol::route::TopicConfig;
use client::{Admin, Producer};
use harness::{ClusterOptions, WAIT_TIMEOUT, eventually};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::fixture::TestGroup;

/// A group, with the clients and commands that use it.
struct Tools {
    group: TestGroup,
    admin: Admin,
    producer: Producer,
}

impl Tools {
    async fn start(options: ClusterOptions) -> Self {
        let group = TestGroup::start_with(options).await;
        let namesrv = group.cluster.namesrv_addr();
        let admin = Admin::start(namesrv.as_str()).await.unwrap();
        let producer = Producer::builder("shop", namesrv.as_str()).start().await.unwrap();
        Self { group, admin, producer }
    }

    /// Creates or changes a topic, and waits for its route.
    async fn set_topic(&self, topic: &str, queues: i32, perm: i32) {
        let (topic_name, read_queue_nums, write_queue_nums) = (topic.to_owned(), queues, queues);
        let config =
            TopicConfig { topic_name, read_queue_nums, write_queue_nums, perm, ..TopicConfig::default() };
        self.admin.create_topic_at(&self.group.leader_addr().await, &config).await.unwrap();
        eventually("the route", WAIT_TIMEOUT, async || {
            let route = self.admin.topic_route(topic).await.ok()?;
            route
                .queue_datas
                .iter()
                .any(|data| (data.read_queue_nums, data.perm) == (queues, perm))
                .then_some(())
        })
        .await;
    }

    /// Starts `trireme admin` with arguments that are quoted for a shell.
    fn spawn(&self, args: &str) -> Running {
        let mut child = Command::new("sh")
            .args(["-c", &format!("exec \"$0\" admin {args}")])
            .arg(harness::binary::built().unwrap())
            .env("HOME", self.group.cluster.dir())
            .env("NAMESRV_ADDR", self.group.cluster.namesrv_addr())
            .env_remove("XDG_CONFIG_HOME")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Running { child, lines }
    }

    async fn run(&self, args: &str) -> Finished {
        self.spawn(args).finish().await
    }

    async fn feed(&self, args: &str, input: impl Into<Vec<u8>>) -> Finished {
        let (mut running, input) = (self.spawn(args), input.into());
        let mut stdin = running.child.stdin.take().unwrap();
        // The command may exit without reading everything.
        let write = async move { drop(stdin.write_all(&input).await) };
        tokio::join!(write, running.finish()).1
    }

    async fn finish(self) {
        self.group.cluster.finish().await.unwrap();
    }
}

struct Running {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Running {
    async fn line(&mut self) -> Option<String> {
        timeout(WAIT_TIMEOUT, self.lines.next_line()).await.expect("no output").unwrap()
    }

    async fn finish(mut self) -> Finished {
        drop(self.child.stdin.take());
        let mut lines = Vec::new();
        while let Some(line) = self.line().await {
            lines.push(line);
        }
        let output = self.child.wait_with_output().await.unwrap();
        Finished { code: output.status.code(), lines, errors: String::from_utf8(output.stderr).unwrap() }
    }
}

#[derive(Debug)]
struct Finished {
    code: Option<i32>,
    lines: Vec<String>,
    errors: String,
}

impl Finished {
    /// Checks the exit status, and that standard error contains `text`.
    #[track_caller]
    fn assert(self, code: i32, text: &str) -> Self {
        assert!(
            self.code == Some(code) && self.errors.contains(text),
            "expected {code} with {text:?}: {self:?}"
        );
        self
    }

    /// One member of each JSON line.
    fn column(&self, member: &str) -> Vec<Value> {
        self.lines.iter().map(|line| serde_json::from_str::<Value>(line).unwrap()[member].take()).collect()
    }
}
