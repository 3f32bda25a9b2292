//! Nodes that do not wait for their disks, and machines that lose their power one at a time: the next one
//! when no node lacks anything any more. More than that no group in async mode promises.

use rand::Rng;

use super::machine::End;
use super::world::World;

impl World {
    /// Makes some trouble that a group in async mode has to survive.
    pub async fn lose_power_at_one_only(&mut self) {
        if self.rng.random()
            && let Some(id) = self.pick(false)
        {
            self.start(id).await;
        }
        let trouble = self.rng.random_range(0..10);
        let Some(id) = self.pick(true) else { return };
        match trouble {
            0..=2 if self.is_whole() => self.end(id, End::PowerLoss).await,
            0..=3 => self.end(id, End::Kill).await,
            4 => self.end(id, End::Shutdown).await,
            5 | 6 => self.cut_links(),
            7 | 8 => {
                self.note("heal");
                self.net.heal();
            }
            _ => self.purge(id).await,
        }
    }
}
