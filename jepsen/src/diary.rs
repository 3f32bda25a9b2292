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
const ASK_EVERY: Duration = Duration::from_millis(300);
/// How long it may take to answer.
const WITHIN: Duration = Duration::from_millis(500);
/// Name of the file in the run's directory.
pub const FILE: &str = "nodes.jsonl";

/// Something that happened to a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Note {
    /// When, in nanoseconds of the run, as far as the node's clock can be trusted.
    #[serde(rename = "t")]
    pub time_ns: u64,
    /// To whom.
    pub node: Arc<str>,
    /// The event as the node tells it.
    pub event: Value,
}

impl Note {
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
pub struct Diary {
    asking: Arc<Mutex<Asking>>,
    task: JoinHandle<()>,
}

struct Asking {
    net: Arc<dyn Net>,
    nodes: Arc<Nodes>,
    recorder: Recorder,
    file: Appender,
    /// Number of each node's next event, and when it answered last.
    next: Vec<(u64, Duration)>,
    /// Node, number and time of those that are known.
    known: HashSet<(usize, u64, u64)>,
    notes: Vec<Note>,
}

impl Diary {
    /// Begins to ask. What happened before is left out.
    ///
    /// # Errors
    /// If the file cannot be made.
    pub fn start(dir: &Path, net: Arc<dyn Net>, nodes: Arc<Nodes>, recorder: Recorder) -> Result<Self> {
        let file = Appender::create(&dir.join(FILE)).context("what the nodes tell")?;
        let next = vec![(0, Duration::ZERO); nodes.size()];
        let asking = Arc::new(Mutex::new(Asking {
            net,
            nodes,
            recorder,
            file,
            next,
            known: HashSet::new(),
            notes: Vec::new(),
        }));
        let asked = asking.clone();
        let task = tokio::spawn(async move {
            let mut ticks = interval(ASK_EVERY);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                asked.lock().await.ask_all().await;
            }
        });
        Ok(Self { asking, task })
    }

    /// Asks once more, and gives back everything in order of time.
    pub async fn finish(self) -> Vec<Note> {
        self.task.abort();
        let mut asking = self.asking.lock().await;
        asking.ask_all().await;
        let mut notes = std::mem::take(&mut asking.notes);
        notes.sort_by_key(|note| note.time_ns);
        notes
    }
}

impl Drop for Diary {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Asking {
    async fn ask_all(&mut self) {
        for node in 0..self.nodes.size() {
            let Some(http) = self.nodes.place(node).http else { continue };
            let (next, last) = self.next[node];
            let Ok(events) = harness::events(&*self.net, &http, next, WITHIN).await else {
                // It tells the rest when it is back. On an empty disk it counts from the beginning again.
                self.next[node].0 = 0;
                continue;
            };
            let now = self.recorder.now();
            for event in events {
                let (number, at_ms) = (event["n"].as_u64().unwrap_or(0), event["atMs"].as_u64().unwrap_or(0));
                self.next[node].0 = number + 1;
                let at = self.recorder.time_of(at_ms);
                if at.is_zero() || !self.known.insert((node, number, at_ms)) {
                    continue;
                }
                // A node whose clock is wrong has still said it between two questions.
                let time_ns = at.clamp(last, now).as_nanos() as u64;
                self.take(Note { time_ns, node: self.nodes.name(node), event });
            }
            self.next[node].1 = now;
        }
    }

    fn take(&mut self, note: Note) {
        // The report has it all the same if the file cannot be written.
        let _ = serde_json::to_string(&note).map(|line| self.file.append(&format!("{line}\n")));
        self.notes.push(note);
    }
}

/// What was written down of a run; nothing if there is no such file.
pub fn read(dir: &Path) -> Vec<Note> {
    let text = files::read(&dir.join(FILE)).unwrap_or_default();
    let mut notes: Vec<Note> = text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    notes.sort_by_key(|note| note.time_ns);
    notes
}
