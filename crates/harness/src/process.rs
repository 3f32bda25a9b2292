//! A child process with its output in a log file. It is only ever signaled by its recorded PID.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};

use anyhow::{Context, Result};
use platform::{Disk, OpenMode, OsDisk};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::process::{Child, ChildStdin, Command};

/// The environment variable that makes the binary exit when this parent process does.
const PARENT: &str = "TRIREME_PARENT";

/// A running child. Dropping it kills the child, and if this process dies first, the child exits on its own.
pub struct Process {
    child: Child,
    pid: Pid,
    /// Never written to. When it closes, the child knows that this process is gone.
    _stdin: Option<ChildStdin>,
    /// The reader of the child's log pipe, if it has one.
    reader: Option<LogReader>,
}

/// A process that copies a log from a pipe to its file.
struct LogReader {
    child: Child,
    pid: Pid,
    pipe: std::io::PipeWriter,
}

/// The environment that a process is started in.
#[derive(Default)]
pub struct Environment {
    /// Additional environment variables.
    pub env: Vec<(&'static str, PathBuf)>,
    /// The network namespace to run in, if not this process's.
    pub namespace: Option<String>,
    /// Whether the process logs to a pipe, whose reader can be paused.
    pub has_log_pipe: bool,
}

impl Process {
    /// Starts `binary` with `args`, and writes its output to the new file `log`.
    ///
    /// The child exits when the calling thread does, so call this from the test's own thread or a runtime
    /// worker.
    ///
    /// # Errors
    /// If the file cannot be created or the binary cannot be started.
    pub fn spawn(binary: &Path, args: &[OsString], log: &Path, environment: Environment) -> Result<Self> {
        let file = OsDisk
            .open(log, OpenMode::CreateNew)
            .with_context(|| format!("failed to create {}", log.display()))?;
        let file = file.as_file().expect("the OS disk is backed by real files");
        let reader = if environment.has_log_pipe { Some(LogReader::start(file.try_clone()?)?) } else { None };
        let output = || -> io::Result<Stdio> {
            Ok(match &reader {
                Some(reader) => Stdio::from(reader.pipe.try_clone()?),
                None => Stdio::from(file.try_clone()?),
            })
        };
        let mut command = match &environment.namespace {
            // `ip netns exec` replaces itself with the binary, so the PID stays the same.
            Some(namespace) => {
                let mut command = Command::new("ip");
                command.args(["netns", "exec", namespace]).arg(binary);
                command
            }
            None => Command::new(binary),
        };
        let mut child = command
            .args(args)
            .stdin(Stdio::piped())
            .stdout(output()?)
            .stderr(output()?)
            .env("RUST_BACKTRACE", "1")
            .env(PARENT, std::process::id().to_string())
            .envs(environment.env)
            // A separate process group keeps Ctrl-C from reaching the child; the harness stops it.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("failed to start {}", binary.display()))?;
        let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
        let stdin = child.stdin.take();
        Ok(Self { child, pid: pid.context("the child has no pid")?, _stdin: stdin, reader })
    }

    /// The PID, which is valid until [`Process::wait`] or [`Process::exited`] reaps the process.
    pub fn pid(&self) -> i32 {
        self.pid.as_raw_nonzero().get()
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// If the process has already been reaped.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        // An unreaped child keeps its PID, so this cannot hit another process.
        anyhow::ensure!(self.child.id().is_some(), "process {} has exited", self.pid());
        kill_process(self.pid, signal)
            .with_context(|| format!("failed to send {signal:?} to process {}", self.pid()))
    }

    /// Whether all threads have stopped after a SIGSTOP.
    ///
    /// # Errors
    /// If the process has exited.
    pub fn is_stopped(&self) -> Result<bool> {
        // `NOWAIT` leaves the state for a later wait to collect.
        let peek = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        Ok(waitid(WaitId::Pid(self.pid), peek)?.is_some())
    }

    /// Pauses the log reader and fills the pipe.
    ///
    /// # Errors
    /// If the process has no log pipe.
    pub fn block_log(&self) -> Result<()> {
        let reader = self.reader.as_ref().context("its log goes straight to a file")?;
        kill_process(reader.pid, Signal::STOP)?;
        let pipe = reader.pipe.try_clone()?;
        // The task ends when the reader resumes or exits.
        tokio::task::spawn_blocking(move || crate::rig::fill_pipe(pipe));
        Ok(())
    }

    /// Resumes the log reader.
    ///
    /// # Errors
    /// If the process has no log pipe.
    pub fn unblock_log(&self) -> Result<()> {
        let reader = self.reader.as_ref().context("its log goes straight to a file")?;
        kill_process(reader.pid, Signal::CONT).context("failed to resume the log reader")
    }

    /// Waits for the process to exit.
    ///
    /// # Errors
    /// Any I/O error.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// The exit status, if the process has exited.
    pub fn exited(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }
}

impl LogReader {
    fn start(log: std::fs::File) -> Result<Self> {
        let (from, pipe) = io::pipe()?;
        let mut cat = Command::new("cat");
        cat.stdin(from).stdout(log).kill_on_drop(true);
        let child = cat.spawn().context("failed to start `cat` as the log reader")?;
        let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())).context("`cat` has no pid")?;
        Ok(Self { child, pid, pipe })
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        // A paused reader would never exit on its own. It may have exited already.
        let _ = self.child.start_kill();
    }
}
