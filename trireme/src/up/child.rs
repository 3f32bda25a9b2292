//! A supervised child process, restarted with exponential backoff if it keeps dying.

use std::fs::OpenOptions;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{ChildStdin, Command};

use super::control::ProcessState;
use super::plan::Process;
use crate::parent_watch;

/// A child that ran for this long did not fail at startup.
const STABLE_UPTIME: Duration = Duration::from_secs(5);
/// Long enough for the other nodes to elect a leader, so that the user can watch the failover.
const NODE_RESTART_DELAY: Duration = Duration::from_secs(3);
/// The delay after the second quick exit in a row. It doubles with each further one, up to the maximum.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// A running child process.
#[derive(Debug)]
struct RunningProcess {
    pid: u32,
    started_at: Duration,
    state: ProcessState,
    /// The child exits when this pipe closes; see `parent_watch`.
    _stdin: ChildStdin,
}

/// What to do when a child exits on request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterExit {
    StayDown,
    Start,
}

/// A child process, running or not.
#[derive(Debug)]
pub(crate) struct Child {
    process: Process,
    /// The minimum delay before a restart.
    restart_delay_min: Duration,
    running: Option<RunningProcess>,
    /// Consecutive exits that each came soon after a start.
    quick_exits: u32,
    /// When to restart it, on the monotonic clock.
    pub restart_at: Option<Duration>,
    /// When to kill it, because its shutdown is taking too long.
    pub kill_at: Option<Duration>,
    /// Set while a command is stopping it.
    pub after_exit: Option<AfterExit>,
    /// The number of commands that were carried out on it.
    pub generation: u64,
}

/// The outcome of a child's exit.
#[derive(Debug)]
pub(crate) struct ChildExit {
    /// How long it ran.
    pub uptime: Duration,
    /// When to restart it, on the monotonic clock.
    pub restart_at: Duration,
    /// Whether it has now exited soon after starting more than once in a row.
    pub is_repeated: bool,
    /// Set if a command stopped it.
    pub requested: Option<AfterExit>,
}

impl Child {
    /// The name server or the proxy. These restart immediately, since nothing takes over from them.
    pub(crate) fn singleton(process: Process) -> Self {
        Self::new(process, Duration::ZERO)
    }

    /// A broker node, which restarts after a few seconds.
    pub(crate) fn node(process: Process) -> Self {
        Self::new(process, NODE_RESTART_DELAY)
    }

    fn new(process: Process, restart_delay_min: Duration) -> Self {
        Self {
            process,
            restart_delay_min,
            running: None,
            quick_exits: 0,
            restart_at: None,
            kill_at: None,
            after_exit: None,
            generation: 0,
        }
    }

    pub(crate) fn process(&self) -> &Process {
        &self.process
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.running.as_ref().map(|running| running.pid)
    }

    pub(crate) fn state(&self) -> ProcessState {
        self.running.as_ref().map_or(ProcessState::Down, |running| running.state)
    }

    /// Starts the process, with its output appended to its log. The returned future resolves when it exits.
    ///
    /// The child gets its own process group, so that Ctrl-C reaches only the parent, which then stops the
    /// children in the right order.
    ///
    /// # Errors
    /// If the log cannot be opened or the process cannot be spawned.
    pub(crate) fn start(
        &mut self,
        now: Duration,
    ) -> io::Result<impl Future<Output = io::Result<ExitStatus>> + Send + 'static> {
        assert!(self.running.is_none(), "{} is already running", self.process.name);
        // Not opened through `Disk`: the child needs a real file descriptor in append mode.
        let log = OpenOptions::new().create(true).append(true).open(&self.process.log)?;
        let mut child = Command::new(&self.process.command[0])
            .args(&self.process.command[1..])
            .env(parent_watch::PARENT_PID_VAR, std::process::id().to_string())
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let pid = child.id().expect("a child has a pid until it is reaped");
        let stdin = child.stdin.take().expect("its standard input is a pipe");
        self.running =
            Some(RunningProcess { pid, started_at: now, state: ProcessState::Running, _stdin: stdin });
        self.restart_at = None;
        Ok(async move { child.wait().await })
    }

    /// Records that the process has exited.
    pub(crate) fn on_exit(&mut self, now: Duration) -> ChildExit {
        let running = self.running.take().expect("only a running child can exit");
        let uptime = now.saturating_sub(running.started_at);
        let requested = self.after_exit.take();
        self.kill_at = None;
        self.quick_exits =
            if uptime < STABLE_UPTIME && requested.is_none() { self.quick_exits + 1 } else { 0 };
        ChildExit {
            uptime,
            restart_at: now + self.restart_delay_min.max(backoff(self.quick_exits)),
            is_repeated: self.quick_exits > 1,
            requested,
        }
    }

    /// Asks the process to shut down, resuming it if it is paused.
    pub(crate) fn terminate(&mut self) {
        self.signal(Signal::TERM, ProcessState::Stopping);
        self.signal(Signal::CONT, ProcessState::Stopping);
    }

    /// Kills the process immediately.
    pub(crate) fn kill(&mut self) {
        self.signal(Signal::KILL, ProcessState::Stopping);
    }

    /// Freezes the process. Its sockets stay open.
    pub(crate) fn pause(&mut self) {
        self.signal(Signal::STOP, ProcessState::Paused);
    }

    /// Undoes [`Self::pause`].
    pub(crate) fn resume(&mut self) {
        self.signal(Signal::CONT, ProcessState::Running);
    }

    /// Sends a signal that puts the process into `state`.
    fn signal(&mut self, signal: Signal, state: ProcessState) {
        let Some(running) = &mut self.running else { return };
        running.state = state;
        if let Some(pid) = Pid::from_raw(running.pid as i32) {
            // The process may have just exited, which is fine.
            let _ = kill_process(pid, signal);
        }
    }
}

/// No delay after the first quick exit, and exponential backoff after that.
fn backoff(quick_exits: u32) -> Duration {
    match quick_exits {
        0 | 1 => Duration::ZERO,
        count => platform::backoff(count - 1, BACKOFF_MIN, BACKOFF_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_restart_is_immediate_and_backoff_is_bounded() {
        let delays: Vec<_> = [0, 1, 2, 3, 4, 7, 8, 100].map(|exits| backoff(exits).as_millis()).to_vec();
        assert_eq!(delays, [0, 0, 250, 500, 1_000, 8_000, 10_000, 10_000]);
    }

    #[tokio::test]
    async fn a_child_writes_its_log_and_is_stopped_even_when_paused() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let script = "echo tied to ${TRIREME_PARENT:?}; exec cat";
        let process = Process {
            name: "n0".to_owned(),
            command: ["/bin/sh", "-c", script].map(str::to_owned).to_vec(),
            conf: "none".into(),
            conf_text: String::new(),
            log: log.clone(),
            listeners: vec![],
        };
        let mut child = Child::node(process);
        let exited = child.start(Duration::ZERO).unwrap();
        assert!(child.pid().is_some());
        child.pause();
        child.terminate();
        let status = exited.await.unwrap();
        assert!(!status.success());
        let exit = child.on_exit(Duration::from_secs(9));
        // Not immediately, or the same node would usually be elected again.
        assert_eq!((exit.uptime, exit.restart_at), (Duration::from_secs(9), Duration::from_secs(12)));
        assert_eq!(child.pid(), None);

        let exited = child.start(Duration::from_secs(10)).unwrap();
        drop(child); // closes the pipe that `cat` is reading
        assert!(exited.await.unwrap().success());
        let text = std::fs::read_to_string(&log).unwrap();
        assert!(text.ends_with(&format!("tied to {}\n", std::process::id())), "{text}");
    }
}
