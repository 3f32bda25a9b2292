//! Machines that stand still and go on, while all others do not wait for them.

use std::time::Duration;

use rand::Rng;
use tokio::time::sleep;

use super::world::World;

/// A machine stands still for so long, in milliseconds: below and above what an election takes, and what a
/// client waits.
const STANDS_STILL_MS: std::ops::Range<u64> = 50..6_000;

impl World {
    /// Stops a broker for a while: its process, so that its clocks go on, or its machine, whose monotonic
    /// clock stands still meanwhile. What is sent to it waits in its sockets.
    pub async fn pause(&mut self) {
        let Some(id) = self.pick(true) else { return };
        let time = Duration::from_millis(self.rng.random_range(STANDS_STILL_MS));
        let is_suspended: bool = self.rng.random();
        self.note(&format!("{id} stands still for {time:?}, its clock too: {is_suspended}"));
        let Some(running) = &self.machines[&id].running else { return };
        running.group.pause();
        sleep(time).await;
        if is_suspended {
            running.clock.record_suspension(time);
        }
        running.group.resume();
    }
}
