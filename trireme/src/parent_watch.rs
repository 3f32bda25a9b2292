//! Makes a child of `trireme up` exit when its parent does, however the parent dies.
//!
//! There are two mechanisms, because neither is enough alone. The parent-death signal also kills a child that
//! is paused, but it exists only on Linux and misses a parent that died before the child requested it. In
//! addition, the child's standard input is a pipe that the parent holds open and never writes to, so end of
//! file means that the parent is gone.

use std::io::Read;
use std::time::Duration;

use platform::Platform;
use platform::watch;

use crate::log;

/// The parent sets this to its own process id. It is not set for a node that was started by hand.
pub(crate) const PARENT_PID_VAR: &str = "TRIREME_PARENT";

/// How long an orphaned process gets to shut down cleanly.
const ORPHAN_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Watches the parent named in the environment, if there is one. When it exits, `stop` is set, and the
/// process exits shortly afterwards whether or not it has shut down.
pub(crate) fn install(platform: &Platform, stop: &watch::Sender<bool>) {
    let Ok(parent) = std::env::var(PARENT_PID_VAR) else { return };
    // Best effort: if the kernel rejects this, the pipe below still works.
    let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
    let is_parent_alive =
        rustix::process::getppid().is_some_and(|pid| pid.as_raw_nonzero().to_string() == parent);
    if !is_parent_alive {
        tracing::warn!(parent, "parent process has exited");
        log::flush();
        std::process::exit(1);
    }
    let (stop, clock) = (stop.clone(), platform.clock.clone());
    std::thread::spawn(move || {
        let mut byte = [0];
        // Nothing is ever written, but a stray byte is not a reason to stop.
        while matches!(std::io::stdin().read(&mut byte), Ok(1..)) {}
        tracing::warn!(parent, "parent process has exited; shutting down");
        stop.send_replace(true);
        let deadline = clock.monotonic() + ORPHAN_SHUTDOWN_TIMEOUT;
        while let Some(remaining) =
            deadline.checked_sub(clock.monotonic()).filter(|remaining| !remaining.is_zero())
        {
            std::thread::park_timeout(remaining);
        }
        log::flush();
        std::process::exit(1);
    });
}
