//! Collects the nodes' own events (`GET /events`), such as elections, shutdowns and repairs, and maps them
//! onto the run's clock. They appear in the report; no checker uses them.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use harness::files::{self, Appender};
use platform::Net;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};

use crate::group::Nodes;
use crate::recorder::Recorder;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// The name of the file in the output directory.
pub const FILE: &str = "nodes.jsonl";

/// An event that a node reported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeEvent {
    /// Nanoseconds since the start of the run, according to the node's clock.
    #[serde(rename = "t")]
    pub time_ns: u64,
    /// The node's name.
    pub node: Arc<str>,
    /// The event's JSON document.
    pub event: Value,
}

impl NodeEvent {
    /// The event's kind, such as `failover`.
    pub fn kind(&self) -> &str {
        self.event["kind"].as_str().unwrap_or_default()
    }

    /// The event's message.
    pub fn text(&self) -> &str {
        self.event["text"].as_str().unwrap_or_default()
    }
}

/// A background task that polls the nodes for events.
pub struct EventCollector {
    poller: Arc<Mutex<Poller>>,
    task: JoinHandle<()>,
}

struct Poller {
    net: Arc<dyn Net>,
    nodes: Arc<Nodes>,
    recorder: Recorder,
    file: Appender,
    /// For each node, the number of its next event and the time of its last response.
    next: Vec<(u64, Duration)>,
    /// The node, number and timestamp of each event that was already recorded.
    seen: HashSet<(usize, u64, u64)>,
    node_events: Vec<NodeEvent>,
}

impl EventCollector {
    /// Starts polling. Events from before the run are ignored.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn start(dir: &Path, net: Arc<dyn Net>, nodes: Arc<Nodes>, recorder: Recorder) -> Result<Self> {
        let file = Appender::create(&dir.join(FILE)).context("failed to create the node event file")?;
        let poller = Arc::new(Mutex::new(Poller {
            net,
            nodes,
            recorder,
            file,
            next: Vec::new(),
            seen: HashSet::new(),
            node_events: Vec::new(),
        }));
        let shared = poller.clone();
        let task = tokio::spawn(async move {
            let mut ticks = interval(POLL_INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                shared.lock().await.poll_all().await;
            }
        });
        Ok(Self { poller, task })
    }

    /// Polls one last time, and returns all events in chronological order.
    pub async fn finish(self) -> Vec<NodeEvent> {
        self.task.abort();
        let mut poller = self.poller.lock().await;
        poller.poll_all().await;
        let mut node_events = std::mem::take(&mut poller.node_events);
        node_events.sort_by_key(|node_event| node_event.time_ns);
        node_events
    }
}

impl Drop for EventCollector {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Poller {
    async fn poll_all(&mut self) {
        self.next.resize(self.nodes.size(), (0, Duration::ZERO));
        for node in 0..self.next.len() {
            let Some(http) = self.nodes.addrs(node).http else { continue };
            let (next, last) = self.next[node];
            let Ok(events) = harness::events(&*self.net, &http, next, REQUEST_TIMEOUT).await else {
                // Start over when the node is back, because a wiped node numbers its events from 0 again.
                self.next[node].0 = 0;
                continue;
            };
            let now = self.recorder.now();
            for event in events {
                let (number, at_ms) = (event["n"].as_u64().unwrap_or(0), event["atMs"].as_u64().unwrap_or(0));
                self.next[node].0 = number + 1;
                let at = self.recorder.time_of(at_ms);
                if at.is_zero() || !self.seen.insert((node, number, at_ms)) {
                    continue;
                }
                // Even if the node's clock is wrong, the event happened between two polls.
                let time_ns = at.clamp(last, now).as_nanos() as u64;
                self.record(NodeEvent { time_ns, node: self.nodes.name(node), event });
            }
            self.next[node].1 = now;
        }
    }

    fn record(&mut self, node_event: NodeEvent) {
        // If the write fails, the event still reaches the report.
        let _ = serde_json::to_string(&node_event).map(|line| self.file.append(&format!("{line}\n")));
        self.node_events.push(node_event);
    }
}

/// Reads the events of a saved run. Returns none if the file is missing.
pub fn read(dir: &Path) -> Vec<NodeEvent> {
    let text = files::read(&dir.join(FILE)).unwrap_or_default();
    let mut node_events: Vec<NodeEvent> =
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    node_events.sort_by_key(|node_event| node_event.time_ns);
    node_events
}
