//! Faults of object storage.

use std::time::Duration;

use anyhow::{Context, Result};
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::Nemesis;
use crate::fault::FaultKind;
use crate::history::FaultState;

impl Nemesis {
    pub(super) async fn damage_bucket(&self, kind: FaultKind, duration: Duration, rng: StdRng) -> Result<()> {
        let bucket = self.bucket.as_ref().context("this run has no bucket")?;
        let _turn = bucket.turn.lock().await;
        match bucket.damage(kind, rng) {
            Ok(damage) => {
                self.record(kind, &[], FaultState::Installed, None);
                sleep(duration).await;
                drop(damage);
                self.record(kind, &[], FaultState::Healed, None);
            }
            Err(error) => self.record(kind, &[], FaultState::Skipped, Some(format!("{error:#}"))),
        }
        Ok(())
    }
}
