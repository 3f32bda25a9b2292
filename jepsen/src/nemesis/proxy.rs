//! Faults injected into the proxy between the clients and the group.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::sleep;

use super::Nemesis;
use crate::fault::FaultKind;
use crate::history::FaultState;

impl Nemesis {
    /// Kills the proxy or, for [`FaultKind::StopProxy`], shuts it down cleanly, and starts it again after
    /// `down`.
    pub(super) async fn restart_proxy(&self, kind: FaultKind, down: Duration) -> Result<()> {
        let proxy = self.proxy.as_ref().context("this run has no proxy")?;
        if kind == FaultKind::StopProxy {
            proxy.stop().await?;
        } else {
            proxy.kill().await?;
        }
        self.record(kind, &[], FaultState::Installed, None);
        sleep(down).await;
        proxy.start().await?;
        self.record(kind, &[], FaultState::Healed, None);
        Ok(())
    }
}
