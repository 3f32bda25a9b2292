//! Progress output: one line per phase, fault and outage, and a status line below them.

use std::io::{IsTerminal, Write, stdout};
use std::sync::Arc;
use std::time::Duration;

use harness::ClusterView;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};

use crate::group::Nodes;
use crate::recorder::Recorder;

/// How often the status is sampled and, on a terminal, redrawn.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// How often the status is printed when stdout is not a terminal.
const PRINT_INTERVAL: Duration = Duration::from_secs(10);
/// The acknowledgement rate is measured over one second.
const RATE_WINDOW_TICKS: usize = 10;
/// Shorter gaps between acknowledgements are normal on a busy machine.
const OUTAGE_MIN: Duration = Duration::from_millis(500);

/// An output with a status line that is redrawn in place. Clones share the same output.
#[derive(Clone)]
pub struct Console(Arc<Mutex<ConsoleState>>);

struct ConsoleState {
    is_terminal: bool,
    is_silent: bool,
    status: String,
}

impl Console {
    /// A console that writes to stdout.
    pub fn new() -> Self {
        let is_terminal = stdout().is_terminal();
        Self(Arc::new(Mutex::new(ConsoleState { is_terminal, is_silent: false, status: String::new() })))
    }

    /// A console that prints nothing.
    pub fn silent() -> Self {
        Self(Arc::new(Mutex::new(ConsoleState {
            is_terminal: false,
            is_silent: true,
            status: String::new(),
        })))
    }

    fn state(&self) -> MutexGuard<'_, ConsoleState> {
        self.0.lock()
    }

    /// Prints a permanent line above the status line.
    pub fn line(&self, text: &str) {
        let state = self.state();
        if state.is_silent {
            return;
        }
        if state.status.is_empty() {
            outln!("{text}");
        } else {
            // The run continues even if stdout is closed.
            let _ = write!(stdout(), "\r\x1b[K{text}\n{}", state.status).and_then(|()| stdout().flush());
        }
    }

    /// Replaces the status line. An empty text clears it.
    fn status(&self, text: &str) {
        let mut state = self.state();
        if state.is_terminal && state.status != text {
            text.clone_into(&mut state.status);
            // Disable line wrapping, or the next redraw would not erase all of it.
            let _ = write!(stdout(), "\r\x1b[K\x1b[?7l{text}\x1b[?7h").and_then(|()| stdout().flush());
        }
    }

    fn is_terminal(&self) -> bool {
        self.state().is_terminal
    }
}

impl Default for Console {
    fn default() -> Self {
        Self::new()
    }
}

/// The state shown in the status line.
#[derive(Default)]
struct RunState {
    phase: String,
    is_sending: bool,
    faults: Vec<String>,
}

/// Reports the progress of a run. Clones share the same state.
#[derive(Clone)]
pub struct Progress {
    console: Console,
    recorder: Recorder,
    state: Arc<Mutex<RunState>>,
}

impl Progress {
    /// Creates a reporter for the run that `recorder` records.
    pub fn new(console: Console, recorder: Recorder) -> Self {
        Self { console, recorder, state: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, RunState> {
        self.state.lock()
    }

    /// Prints a line with the elapsed time.
    pub fn log(&self, text: &str) {
        self.console.line(&format!("{:7.1} s  {text}", self.recorder.now().as_secs_f64()));
    }

    /// Announces a new phase.
    pub fn phase(&self, name: &str, is_sending: bool) {
        {
            let mut state = self.state();
            (state.phase, state.is_sending) = (name.to_owned(), is_sending);
        }
        self.log(&format!("phase {name}"));
    }

    /// Shows a fault as active until [`Self::healed`] is called with the same text.
    pub fn fault(&self, text: &str) {
        self.state().faults.push(text.to_owned());
    }

    /// Removes a fault that was healed or whose state is unknown.
    pub fn healed(&self, text: &str) {
        let faults = &mut self.state().faults;
        if let Some(at) = faults.iter().position(|fault| fault == text) {
            faults.remove(at);
        }
    }

    /// Removes all faults.
    pub fn all_healed(&self) {
        self.state().faults.clear();
    }

    /// Updates the status line until the returned handle is dropped.
    pub fn watch(&self, nodes: Arc<Nodes>, views: watch::Receiver<Option<ClusterView>>) -> ProgressTask {
        let task = tokio::spawn(self.clone().run(nodes, views));
        ProgressTask { task, console: self.console.clone() }
    }

    async fn run(self, nodes: Arc<Nodes>, views: watch::Receiver<Option<ClusterView>>) {
        let mut ticks = interval(REFRESH_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut acked = [self.recorder.acked().0; RATE_WINDOW_TICKS];
        let mut outage = OutageDetector::default();
        let mut last_print = self.recorder.now();
        for tick in 0_usize.. {
            ticks.tick().await;
            let (count, last) = self.recorder.acked();
            let before = std::mem::replace(&mut acked[tick % RATE_WINDOW_TICKS], count);
            let now = self.recorder.now();
            let leader =
                views.borrow().as_ref().and_then(|view| view.leader().filter(|leader| view.is_up(*leader)));
            let leader = leader.map_or_else(|| "none".to_owned(), |leader| nodes.name(leader).to_string());
            let (status, is_sending) = {
                let state = self.state();
                let faults =
                    if state.faults.is_empty() { "none".to_owned() } else { state.faults.join(", ") };
                let status = format!(
                    "{:7.1} s  {} | {} acks/s, {count} total | leader {leader} | faults: {faults}",
                    now.as_secs_f64(),
                    state.phase,
                    count - before
                );
                (status, state.is_sending)
            };
            if let Some(duration) = outage.observe(is_sending, count, last, now) {
                self.log(&format!("acks resumed after {} ms, leader {leader}", duration.as_millis()));
            }
            if self.console.is_terminal() {
                self.console.status(&status);
            } else if now >= last_print + PRINT_INTERVAL {
                last_print = now;
                self.console.line(&status);
            }
        }
    }
}

/// The task that updates the status line. Dropping it stops the task and clears the line.
pub struct ProgressTask {
    task: JoinHandle<()>,
    console: Console,
}

impl Drop for ProgressTask {
    fn drop(&mut self) {
        self.task.abort();
        self.console.status("");
    }
}

/// Detects the end of a gap in acknowledgements.
#[derive(Default)]
struct OutageDetector {
    count: u64,
    /// The time of the last acknowledgement, or of the start of sending.
    last: Option<Duration>,
}

impl OutageDetector {
    /// Returns the length of the gap, if one has just ended.
    fn observe(&mut self, is_sending: bool, count: u64, last: Duration, now: Duration) -> Option<Duration> {
        if !is_sending {
            *self = Self { count, last: None };
            return None;
        }
        let before = *self.last.get_or_insert(now);
        if count == self.count {
            return None;
        }
        (self.count, self.last) = (count, Some(last));
        last.checked_sub(before).filter(|duration| *duration >= OUTAGE_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_reported_once_and_only_while_sending() {
        let at = Duration::from_millis;
        let mut outage = OutageDetector::default();
        assert_eq!(outage.observe(true, 0, at(0), at(100)), None);
        assert_eq!(outage.observe(true, 5, at(190), at(200)), None);
        assert_eq!(outage.observe(true, 5, at(190), at(900)), None);
        assert_eq!(outage.observe(true, 6, at(990), at(1_000)), Some(at(800)));
        assert_eq!(outage.observe(true, 6, at(990), at(1_100)), None);
        assert_eq!(outage.observe(false, 6, at(990), at(1_200)), None);
        assert_eq!(outage.observe(true, 6, at(990), at(9_000)), None);
        assert_eq!(outage.observe(true, 7, at(9_050), at(9_100)), None, "no sends ran in between");
    }
}
