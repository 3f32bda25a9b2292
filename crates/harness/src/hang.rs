//! Freezes a node's broker runtime while its other threads, including Raft's, keep running. This simulates a
//! deadlock or a write that never returns.

use std::sync::mpsc;
use std::thread;

use anyhow::{Context, Result, ensure};
use nix::errno::Errno;
use nix::sys::ptrace;
use nix::unistd::Pid;
use platform::{Disk, OpenMode, OsDisk};

/// The name of tokio's worker threads, truncated to the kernel's 15 bytes.
const RUNTIME_THREADS: &str = "tokio-rt-worker";
/// Longer than any thread's name.
const NAME_BYTES_MAX: usize = 16;

/// A set of frozen threads. Dropping it resumes them.
pub(crate) struct Hang {
    /// Dropping this ends the tracer thread, which releases its tracees.
    _release: mpsc::Sender<()>,
}

impl Hang {
    /// Freezes the runtime threads of `pid`, which must be a child of this process.
    ///
    /// # Errors
    /// If there are none, or they cannot be traced.
    pub(crate) fn start(pid: i32) -> Result<Self> {
        let threads = runtime_threads(pid)?;
        ensure!(!threads.is_empty(), "process {pid} has no thread named {RUNTIME_THREADS}");
        let (release, released) = mpsc::channel::<()>();
        let (done, outcome) = mpsc::channel();
        // A tracee belongs to the thread that attached to it, so one thread does all the tracing.
        thread::Builder::new().name("hang".into()).spawn(move || {
            let stopped = threads.iter().try_for_each(|id| {
                let stop = ptrace::seize(*id, ptrace::Options::empty()).and_then(|()| ptrace::interrupt(*id));
                // An idle thread may have exited since it was listed.
                stop.or_else(|error| if error == Errno::ESRCH { Ok(()) } else { Err(error) })
            });
            if done.send(stopped).is_ok() {
                // Blocks until the `Hang` is dropped.
                let _ = released.recv();
            }
        })?;
        outcome
            .recv()
            .context("the tracing thread ended")?
            .with_context(|| format!("failed to trace process {pid}"))?;
        Ok(Self { _release: release })
    }
}

fn runtime_threads(pid: i32) -> Result<Vec<Pid>> {
    let mut found = Vec::new();
    for task in OsDisk.list(format!("/proc/{pid}/task").as_ref())? {
        // The thread may have exited since it was listed.
        let Ok(file) = OsDisk.open(&task.join("comm"), OpenMode::Read) else { continue };
        let mut name = [0; NAME_BYTES_MAX];
        // Files in procfs report no length, and this one ends with a newline.
        let is_runtime_thread = file.as_file().is_some_and(|mut file| {
            std::io::Read::read(&mut file, &mut name)
                .is_ok_and(|len| name[..len].trim_ascii_end() == RUNTIME_THREADS.as_bytes())
        });
        let id = task.file_name().and_then(|id| id.to_str()).and_then(|id| id.parse().ok());
        found.extend(id.filter(|id| is_runtime_thread && *id != pid).map(Pid::from_raw));
    }
    Ok(found)
}
