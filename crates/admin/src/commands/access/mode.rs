//! `access`: shows or sets the access control mode.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::time::sleep;

use super::report::AccessStatus;
use crate::command::AdminCommand;
use crate::commands::leader::{NodeSelector, followed_leaders};
use crate::context::Context;
use crate::report::Report;
use crate::terminal::print_error;

/// How long to wait for every node to apply a new mode.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The period that a clean report must cover. Every connected client sends a heartbeat in this time.
const COVERAGE_MIN: Duration = Duration::from_secs(30);
const COVERAGE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How brokers treat unauthorized requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Mode {
    /// Allow all requests, without checking them
    Off,
    /// Allow all requests, and record those that would be denied
    Observe,
    /// Deny unauthorized requests
    Enforce,
}

/// Options of `access`.
#[derive(Debug, clap::Args)]
pub(crate) struct AccessMode {
    /// The new mode; omit it to show the current one
    #[arg(value_name = "MODE")]
    mode: Option<Mode>,
    #[command(flatten)]
    nodes: NodeSelector,
    /// Enforce even if clients would be denied
    #[arg(long)]
    force: bool,
}

impl AdminCommand for AccessMode {
    const NAME: &'static str = "access";
    const ABOUT: &'static str = "Show or set the access control mode";
    const EXAMPLES: &'static [&'static str] = &["", "observe", "enforce", "off"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let status = AccessStatus::query(context, self.nodes.find(context).await?, 0).await?;
        let Some(mode) = self.mode else { return Ok(Report::Done(status.describe(context.now_ms() as u64))) };
        self.check_selection(context).await?;
        if mode == Mode::Enforce {
            let (super_users, addr) = &status.super_users;
            ensure!(
                *super_users > 0,
                "there is no super user on {addr}, so everyone would be locked out; create one with createUser -t Super"
            );
            if !self.force {
                self.check_no_client_is_denied(context).await?;
            }
        }
        let name = format!("{mode:?}").to_lowercase();
        let admin = context.admin().await?;
        for addr in self.leaders(context).await? {
            admin.update_broker_config_at(&addr, &format!("accessMode={name}\n")).await?;
        }
        let deadline = context.monotonic() + APPLY_TIMEOUT;
        loop {
            let status = AccessStatus::query(context, self.nodes.find(context).await?, 0).await?;
            if status.modes.len() == 1 && status.modes.contains(&name) {
                return Ok(Report::Done(status.summary()));
            }
            if context.monotonic() >= deadline {
                bail!("the mode was set, but not all nodes have applied it yet: {}", status.summary());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl AccessMode {
    /// The leaders of the groups whose mode changes.
    async fn leaders(&self, context: &Context) -> anyhow::Result<Vec<String>> {
        let admin = context.admin().await?;
        let clusters = match self.nodes.cluster() {
            Some(cluster) => vec![cluster.to_owned()],
            None => admin.cluster_info().await?.cluster_addr_table.into_keys().collect(),
        };
        let mut leaders = Vec::new();
        for cluster in clusters {
            leaders.extend(admin.leaders_of_cluster(&cluster).await?.into_iter().map(|(_, addr)| addr));
        }
        Ok(leaders)
    }

    /// The name server decides which groups change, so `-a` must not seem to select others.
    async fn check_selection(&self, context: &Context) -> anyhow::Result<()> {
        let others = self.nodes.omitted(context).await?;
        let Some((omitted, _)) = others.last().cloned() else { return Ok(()) };
        let mut leaders = self.leaders(context).await?;
        let is_same_group = leaders.len() == 1 && {
            // So far, this may be the group address instead of the leader's own.
            leaders.extend(followed_leaders(context, others).await.into_iter().flatten());
            let followed = followed_leaders(context, self.nodes.find(context).await?).await;
            followed.into_iter().all(|addr| addr.is_some_and(|addr| leaders.contains(&addr)))
        };
        ensure!(
            is_same_group,
            "this would also set the mode of {omitted}, which -a does not name; omit -a, or change one group with \
             updateBrokerConfig -b ADDR -k accessMode"
        );
        Ok(())
    }

    /// Waits until the report covers [`COVERAGE_MIN`], and fails as soon as it shows a denial.
    async fn check_no_client_is_denied(&self, context: &Context) -> anyhow::Result<()> {
        let (started, mut waited) = (context.monotonic(), Duration::ZERO);
        loop {
            // Each node records only its own clients.
            let nodes = [self.nodes.find(context).await?, self.nodes.omitted(context).await?].concat();
            let mut status = AccessStatus::query(context, nodes, 0)
                .await
                .context("cannot check every node for denied clients; use --force to enforce anyway")?;
            status.denials.retain(|denial| !denial.is_unlisted);
            ensure!(
                status.denials.is_empty(),
                "{}; run accessReport for details, or use --force to enforce anyway",
                status.summary()
            );
            // A node in mode `off` records nothing, so an empty report proves nothing.
            ensure!(
                !status.modes.contains("off") && waited < 2 * COVERAGE_MIN,
                "it is not yet known which clients would be denied; run access observe and check accessReport later, \
                 or use --force"
            );
            let missing = COVERAGE_MIN.saturating_sub(status.covered.unwrap_or(waited));
            if missing.is_zero() || status.modes.iter().all(|mode| mode == "enforce") {
                return Ok(());
            }
            if waited.is_zero() {
                print_error(&format!(
                    "watching for denied clients for another {:.0} s",
                    missing.as_secs_f64()
                ));
            }
            sleep(COVERAGE_POLL_INTERVAL).await;
            waited = context.monotonic().saturating_sub(started);
        }
    }
}
