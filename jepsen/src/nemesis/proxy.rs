//! Faults of the proxy between the clients and the group.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::sleep;

use super::Nemesis;
use crate::history::{FaultState, Function};

impl Nemesis {
    /// Kills the proxy or, for [`Function::StopProxy`], shuts it down cleanly, and starts it again after
    /// `down`.
    pub(super) async fn restart_proxy(&self, function: Function, down: Duration) -> Result<()> {
        let proxy = self.proxy.as_ref().context("this run has no proxy")?;
        if function == Function::StopProxy {
            proxy.stop().await?;
        } else {
            proxy.kill().await?;
        }
        self.record(function, &[], FaultState::Installed, None);
        sleep(down).await;
        proxy.start().await?;
        self.record(function, &[], FaultState::Healed, None);
        Ok(())
    }
}
