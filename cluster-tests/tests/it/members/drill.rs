//! A group under load, and the operator's commands on it.

use std::process::Output;
use std::time::Duration;

use harness::{Cluster, ClusterOptions, ClusterView, PeerNetwork, WAIT_TIMEOUT, eventually, node_name};
use jepsen::scripted::Senders;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::fixture::{REQUEST_TIMEOUT, TOPIC, TestGroup};

/// Shorter than the two minutes after which a leader stops waiting for a leaving node.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const SENDS_PER_SECOND: u32 = 200;

pub struct Drill {
    pub group: TestGroup,
    load: Mutex<Senders>,
}

impl Drill {
    pub async fn start(options: ClusterOptions) -> Self {
        let options = ClusterOptions { network: PeerNetwork::Direct, ..options }.with("drainSecondsMax", 2);
        let group = TestGroup::start_exclusive(options).await;
        group.cluster.wait_for("the newest feature level", ClusterView::at_newest_level).await;
        let load = group.run.start_routed_senders(SENDS_PER_SECOND).await;
        load.wait_for_acks(20).await;
        Self { group, load: Mutex::new(load) }
    }

    /// Asserts that no send has failed since the last call.
    pub async fn assert_all_acked(&self) {
        let next = self.group.run.start_routed_senders(SENDS_PER_SECOND).await;
        std::mem::replace(&mut *self.load.lock().await, next).stop().await.assert_all_acked();
    }

    pub fn cluster(&self) -> &Cluster {
        &self.group.cluster
    }

    /// Waits until all members are ready and follow one leader. Returns the leader and the followers.
    pub async fn roles(&self) -> (usize, Vec<usize>) {
        let is_ready = |view: &ClusterView| view.statuses().all(|(_, status)| status.ready && !status.fenced);
        let what = "all members to be ready";
        let leader = self.cluster().wait_for(what, |view| view.converged().filter(|_| is_ready(view))).await;
        (leader, self.cluster().members().into_iter().filter(|node| *node != leader).collect())
    }

    /// Starts a new node, and returns the command that adds it.
    pub async fn add(&self, new: usize) -> String {
        self.cluster().add_node(new).await.unwrap();
        format!("addMember {}", self.cluster().member_spec(new))
    }

    /// Starts a new node, and returns the command that replaces `old` with it.
    pub async fn replace(&self, old: usize, new: usize) -> String {
        self.cluster().add_node(new).await.unwrap();
        format!("replaceMember n{old} --with {}", self.cluster().member_spec(new))
    }

    pub fn command(&self, line: &str) -> tokio::process::Command {
        self.cluster().admin(&line.split(' ').collect::<Vec<_>>())
    }

    async fn output(&self, line: &str) -> (bool, String) {
        let start = Instant::now();
        let Ok(output) = timeout(COMMAND_TIMEOUT, self.command(line).output()).await else {
            panic!("`{line}` did not finish:\n{}", self.cluster().view().await);
        };
        let Output { status, stdout, stderr } = output.unwrap();
        let text = String::from_utf8([stdout, stderr].concat()).unwrap();
        println!("$ {line}\n{text}({status} after {:.1?})", start.elapsed());
        (status.success(), text)
    }

    /// Runs a command that must succeed.
    pub async fn run(&self, line: &str) {
        let (has_succeeded, text) = self.output(line).await;
        assert!(has_succeeded, "`{line}` failed: {text}");
    }

    /// Runs a command that must be refused with `reason`, and begin no change.
    pub async fn assert_refused(&self, line: &str, reason: &str) {
        let (has_succeeded, text) = self.output(line).await;
        assert!(!has_succeeded && text.contains(reason), "`{line}` must fail with `{reason}`: {text}");
        assert_eq!(self.cluster().status(self.group.leader().await).await.unwrap().change, None);
    }

    /// Shuts down the node that has left, if any. Then waits until every member knows the new voters, the
    /// route lists exactly these, and sends are acknowledged.
    pub async fn settle(&self, removed: Option<usize>) {
        if let Some(node) = removed {
            self.cluster().retire(node).await.unwrap();
        }
        let voters = sorted(self.cluster().members().into_iter().map(node_name));
        let agrees = |view: &ClusterView| {
            view.statuses()
                .all(|(_, status)| status.change.is_none() && sorted(status.voters.clone()) == voters)
        };
        let what = format!("all members to have the voters {voters:?}");
        self.cluster().wait_for(&what, |view| view.converged().filter(|_| agrees(view))).await;
        let addrs = sorted(self.cluster().broker_addrs());
        eventually(&format!("a route with exactly {addrs:?}"), WAIT_TIMEOUT, async || {
            (self.routed_addrs().await == addrs).then_some(())
        })
        .await;
        self.load.lock().await.wait_for_acks(20).await;
    }

    /// The broker addresses in the topic's route, sorted.
    pub async fn routed_addrs(&self) -> Vec<String> {
        let route = self.group.client.route(&self.cluster().namesrv_addr(), TOPIC, REQUEST_TIMEOUT).await;
        let route = route.unwrap_or_default();
        let addrs = route["brokerDatas"][0]["brokerAddrs"].as_object().into_iter().flatten();
        sorted(addrs.map(|(_, addr)| addr.as_str().unwrap().to_owned()))
    }

    /// Checks the messages and the digests on every member, and shuts the group down.
    pub async fn verify(self) {
        self.load.into_inner().stop().await;
        self.group.verify().await;
    }
}

fn sorted(items: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut items = Vec::from_iter(items);
    items.sort_unstable();
    items
}
