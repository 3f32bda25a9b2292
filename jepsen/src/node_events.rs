//! What the nodes tell of what happened to them (`GET /events`), on the clock of the run: elections, stops, repairs. For
//! readers of the report; no checker looks at it.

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

/// How often each node is asked.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long it may take to answer.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Name of the file in the run's directory.
pub const FILE: &str = "nodes.jsonl";

/// Something that happened to a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeEvent {
    /// When, in nanoseconds of the run, as far as the node's clock can be trusted.
    #[serde(rename = "t")]
    pub time_ns: u64,
    /// To whom.
    pub node: Arc<str>,
    /// The event as the node tells it.
    pub event: Value,
}

impl NodeEvent {
    /// What kind of event it is.
    pub fn kind(&self) -> &str {
        self.event["kind"].as_str().unwrap_or_default()
    }

    /// What it says.
    pub fn text(&self) -> &str {
        self.event["text"].as_str().unwrap_or_default()
    }
}

/// The task that asks.
pub struct EventCollector {
    poller: Arc<Mutex<Poller>>,
    task: JoinHandle<()>,
}

struct Poller {
    net: Arc<dyn Net>,
    nodes: Arc<Nodes>,
    recorder: Recorder,
    file: Appender,
    /// Number of each node's next event, and when it answered last.
    next: Vec<(u64, Duration)>,
    /// Node, number and time of those that are known.
    seen: HashSet<(usize, u64, u64)>,
    node_events: Vec<NodeEvent>,
}

impl EventCollector {
    /// Begins to ask. What happened before is left out.
    ///
    /// # Errors
    /// If the file cannot be made.
    pub fn start(dir: &Path, net: Arc<dyn Net>, nodes: Arc<Nodes>, recorder: Recorder) -> Result<Self> {
        let file = Appender::create(&dir.join(FILE)).context("what the nodes tell")?;
        let next = vec![(0, Duration::ZERO); nodes.size()];
        let poller = Arc::new(Mutex::new(Poller {
            net,
            nodes,
            recorder,
            file,
            next,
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

    /// Asks once more, and gives back everything in order of time.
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
        for node in 0..self.nodes.size() {
            let Some(http) = self.nodes.addrs(node).http else { continue };
            let (next, last) = self.next[node];
            let Ok(events) = harness::events(&*self.net, &http, next, REQUEST_TIMEOUT).await else {
                // It tells the rest when it is back. On an empty disk it counts from the beginning again.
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
                // A node whose clock is wrong has still said it between two questions.
                let time_ns = at.clamp(last, now).as_nanos() as u64;
                self.record(NodeEvent { time_ns, node: self.nodes.name(node), event });
            }
            self.next[node].1 = now;
        }
    }

    fn record(&mut self, node_event: NodeEvent) {
        // The report has it all the same if the file cannot be written.
        let _ = serde_json::to_string(&node_event).map(|line| self.file.append(&format!("{line}\n")));
        self.node_events.push(node_event);
    }
}

/// What was written down of a run; nothing if there is no such file.
pub fn read(dir: &Path) -> Vec<NodeEvent> {
    let text = files::read(&dir.join(FILE)).unwrap_or_default();
    let mut node_events: Vec<NodeEvent> =
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    node_events.sort_by_key(|node_event| node_event.time_ns);
    node_events
}
