//! The [`Work`] trait, which defines a worker's behavior on a thread or in a simulation.

use std::time::Duration;

/// The job handler of a background worker.
pub trait Work<J>: Send + 'static {
    /// How long to wait for the next job before calling [`Work::on_idle`]. `None` waits forever.
    fn idle_timeout(&mut self) -> Option<Duration>;

    /// Processes a non-empty batch of jobs, in order.
    fn process(&mut self, jobs: Vec<J>);

    /// Notifies the waiters of the last batch. It follows [`Work::process`], but a simulation may run other
    /// tasks in between.
    fn notify(&mut self) {}

    /// Called when no job has arrived within the idle timeout.
    fn on_idle(&mut self) {}
}
