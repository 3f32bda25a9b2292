//! `access`: shows or sets the access control mode.

use std::time::Duration;

use anyhow::{bail, ensure};
use tokio::time::sleep;

use super::report::AccessStatus;
use crate::context::Context;
use crate::report::Report;
use crate::verb::Verb;
use crate::verbs::leader::NodeSelector;

/// All nodes go by a new mode within this time.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What brokers do with requests of those who may not have them done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Mode {
    /// Do them, and ask nobody anything
    Off,
    /// Do them, and note who would be refused
    Observe,
    /// Refuse them
    Enforce,
}

/// Flags of `access`.
#[derive(Debug, clap::Args)]
pub(crate) struct AccessMode {
    /// The mode from now on; without one the mode is shown
    #[arg(value_name = "MODE")]
    mode: Option<Mode>,
    #[command(flatten)]
    nodes: NodeSelector,
    /// Enforce it though clients would be refused
    #[arg(long)]
    force: bool,
}

impl Verb for AccessMode {
    const NAME: &'static str = "access";
    const ABOUT: &'static str = "Show whether clients need permission, or change that for whole groups";
    const EXAMPLES: &'static [&'static str] = &["", "observe", "enforce", "off"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let status = AccessStatus::query(context, self.nodes.find(context).await?, 0).await?;
        let Some(mode) = self.mode else { return Ok(Report::Done(status.describe(context.now_ms() as u64))) };
        if mode == Mode::Enforce {
            ensure!(
                status.super_users > 0,
                "there is no super user, and everybody would be shut out: createUser -t Super makes one"
            );
            ensure!(
                self.force || status.denials.is_empty(),
                "{}: accessReport tells who and why, and --force refuses them",
                status.summary()
            );
            // A node in mode `off` records nothing, so an empty report proves nothing.
            ensure!(
                self.force || status.modes.iter().all(|mode| mode != "off"),
                "nobody knows yet who would be refused: access observe, and look at accessReport after a while; or --force"
            );
        }
        let name = format!("{mode:?}").to_lowercase();
        let admin = context.admin().await?;
        let clusters = match self.nodes.cluster() {
            Some(cluster) => vec![cluster.to_owned()],
            None => admin.cluster_info().await?.cluster_addr_table.into_keys().collect(),
        };
        for cluster in clusters {
            for (_, addr) in admin.leaders_of_cluster(&cluster).await? {
                admin.update_broker_config_at(&addr, &format!("accessMode={name}\n")).await?;
            }
        }
        let deadline = context.monotonic() + APPLY_TIMEOUT;
        loop {
            let status = AccessStatus::query(context, self.nodes.find(context).await?, 0).await?;
            if status.modes.len() == 1 && status.modes.contains(&name) {
                return Ok(Report::Done(status.summary()));
            }
            if context.monotonic() >= deadline {
                bail!("set, but not all nodes go by it yet: {}", status.summary());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
