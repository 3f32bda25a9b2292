//! The context of a command: its connection to the cluster, and its output format.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use client::{Admin, ClientConfig, Credentials};
use platform::Disk;
use tokio::sync::OnceCell;

use crate::relay::RelayNet;
use crate::report::Report;
use crate::terminal;
use crate::tools::{self, Tools};

/// The name server address when neither `-n` nor `NAMESRV_ADDR` is given.
pub(crate) const NAMESRV_DEFAULT: &str = "127.0.0.1:9876";

/// The client settings and output format of one invocation.
pub(crate) struct Context {
    config: ClientConfig,
    credentials: Option<Credentials>,
    output: Output,
    admin: OnceCell<Admin>,
    /// The groups that [`Self::skip_foreign`] has named.
    skipped: std::sync::Mutex<std::collections::BTreeSet<String>>,
    pub(crate) relay: Arc<RelayNet>,
}

/// The output format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Tables, for people.
    Tables,
    /// JSON, for programs.
    Json,
    /// The output of RocketMQ's `mqadmin`.
    Classic,
}

impl Context {
    /// # Errors
    /// If `tools.yml` is unreadable or invalid.
    pub(crate) fn new(namesrv: &str, timeout_ms: u64, output: Output) -> anyhow::Result<Self> {
        let timeout = Duration::from_millis(timeout_ms);
        let mut config = ClientConfig::new(namesrv);
        config.call_timeout = timeout;
        config.namesrv_timeout = timeout;
        config.connect_timeout = timeout.min(config.connect_timeout);
        let tools = Tools::find(&*config.platform.disk)?;
        config.platform = tools.platform()?;
        let relay = Arc::new(RelayNet::new(Admin::new(config.clone(), tools.user.clone())));
        config.platform.net = relay.clone();
        Ok(Self {
            config,
            relay,
            credentials: tools.user,
            output,
            admin: OnceCell::new(),
            skipped: std::sync::Mutex::default(),
        })
    }

    /// Whether the output must match RocketMQ's `mqadmin`.
    pub(crate) fn is_classic(&self) -> bool {
        self.output == Output::Classic
    }

    /// Says once that the result leaves out a broker group that runs RocketMQ.
    pub(crate) fn skip_foreign(&self, group: &str) {
        if self.skipped.lock().is_ok_and(|mut skipped| skipped.insert(group.to_owned())) {
            crate::terminal::print_error(&format!("note: {group} runs RocketMQ, and is left out"));
        }
    }

    /// Whether the output must be JSON.
    pub(crate) fn is_json(&self) -> bool {
        self.output == Output::Json
    }

    /// The admin client, which is started on first use.
    pub(crate) async fn admin(&self) -> anyhow::Result<&Admin> {
        self.admin.get_or_try_init(|| self.start_admin(&self.config)).await
    }

    /// The admin client, if the command has used it.
    pub(crate) fn started_admin(&self) -> Option<&Admin> {
        self.admin.get()
    }

    /// A separate admin client with other settings, which signs as the operator.
    pub(crate) async fn start_admin(&self, config: &ClientConfig) -> anyhow::Result<Admin> {
        let admin = match &self.credentials {
            Some(credentials) => Admin::start_as(config, credentials.clone()).await?,
            None => Admin::start(config).await?,
        };
        Ok(admin.with_group_addresses().with_register_secret(tools::register_secret()?))
    }

    /// The settings for starting a producer or a consumer.
    pub(crate) fn config(&self) -> ClientConfig {
        self.config.clone()
    }

    /// The operator's credentials from `tools.yml`, if any.
    pub(crate) fn credentials(&self) -> Option<Credentials> {
        self.credentials.clone()
    }

    /// The wall clock, in milliseconds since the epoch.
    pub(crate) fn now_ms(&self) -> i64 {
        self.config.platform.clock.wall_ms() as i64
    }

    /// The monotonic clock.
    pub(crate) fn monotonic(&self) -> Duration {
        self.config.platform.clock.monotonic()
    }

    /// The file system.
    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.config.platform.disk
    }

    /// Runs `round` once, or every `interval_s` seconds until the process is stopped.
    pub(crate) async fn repeat(
        &self,
        interval_s: Option<u64>,
        round: impl AsyncFn() -> anyhow::Result<Report>,
    ) -> anyhow::Result<Report> {
        loop {
            let report = round().await?;
            let Some(seconds) = interval_s else { return Ok(report) };
            self.print_item(&report)?;
            tokio::time::sleep(Duration::from_secs(seconds)).await;
        }
    }

    /// Prints a report to standard output.
    ///
    /// # Errors
    /// [`OutputClosed`] if the reader has closed the pipe.
    pub(crate) fn print(&self, report: &Report) -> anyhow::Result<()> {
        let text = match &self.output {
            Output::Json => report.to_json(),
            Output::Tables => report.to_text(),
            Output::Classic => report.to_classic(),
        };
        if text.is_empty() {
            return Ok(());
        }
        Self::print_line(&text)
    }

    /// Prints a line to standard output, and flushes it.
    ///
    /// # Errors
    /// [`OutputClosed`] if the reader has closed the pipe.
    pub(crate) fn print_line(text: &str) -> anyhow::Result<()> {
        check_output(terminal::print_line(text))
    }

    /// Prints one of several items. Text items are separated by a blank line; JSON items take one line each.
    pub(crate) fn print_item(&self, item: &Report) -> anyhow::Result<()> {
        self.print(item)?;
        if self.output == Output::Json || matches!(item, Report::Empty) {
            Ok(())
        } else {
            Self::print_line("")
        }
    }

    /// Runs `action` on each node, continuing after failures.
    ///
    /// # Errors
    /// A summary of all failures, or the failure itself if there is only one node.
    pub(crate) async fn for_each_node(
        &self,
        nodes: &[String],
        action: impl AsyncFn(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut failures = Vec::new();
        for addr in nodes {
            match action(addr).await {
                Err(error) if nodes.len() == 1 || error.is::<OutputClosed>() => return Err(error),
                Err(error) => failures.push(format!("{error:#}")),
                Ok(()) => {}
            }
        }
        if failures.is_empty() {
            return Ok(());
        }
        bail!("{} of {} nodes failed: {}", failures.len(), nodes.len(), failures.join("; "))
    }

    pub(crate) async fn close(&self) {
        if let Some(admin) = self.admin.get() {
            admin.shutdown().await;
        }
    }

    /// The nodes selected by `-b` or `-c`: one node, or the leaders of a cluster.
    pub(crate) async fn leaders(&self, target: &Target) -> anyhow::Result<Vec<String>> {
        match (&target.broker, &target.cluster) {
            (Some(addr), _) => Ok(vec![addr.clone()]),
            (None, Some(cluster)) => {
                let leaders = self.admin().await?.leaders_of_cluster(cluster).await?;
                Ok(leaders.into_iter().map(|(_, addr)| addr).collect())
            }
            (None, None) => bail!("specify a broker (-b) or a cluster (-c)"),
        }
    }

    /// Warns that a listing of nodes has one row for each group whose nodes are unreachable.
    pub(crate) fn note_group_addresses(&self) {
        for (group, address) in self.admin.get().map(Admin::group_addresses_in_use).unwrap_or_default() {
            terminal::print_error(&format!(
                "note: only the address {address} of {group} is reachable from here, so this covers one of its nodes"
            ));
        }
    }

    /// Like [`Self::leaders`], but includes the followers.
    pub(crate) async fn nodes(&self, target: &Target) -> anyhow::Result<Vec<String>> {
        match (&target.broker, &target.cluster) {
            (Some(addr), _) => Ok(vec![addr.clone()]),
            (None, Some(cluster)) => {
                let nodes = self.admin().await?.nodes_of_cluster(cluster).await?;
                self.note_group_addresses();
                Ok(nodes.into_iter().map(|(_, _, addr)| addr).collect())
            }
            (None, None) => bail!("specify a broker (-b) or a cluster (-c)"),
        }
    }
}

/// Turns a closed pipe into [`OutputClosed`].
pub(crate) fn check_output(written: std::io::Result<()>) -> anyhow::Result<()> {
    match written {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Err(OutputClosed.into()),
        other => Ok(other?),
    }
}

/// The reader closed standard output, as `head` does. This ends the command, but is not a failure.
#[derive(Debug)]
pub(crate) struct OutputClosed;

impl std::fmt::Display for OutputClosed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("standard output was closed")
    }
}

impl std::error::Error for OutputClosed {}

/// The brokers that a command applies to. Some of RocketMQ's commands reject `-b` together with `-c`; for
/// those that let `-b` win, see [`EitherTarget`].
#[derive(Debug, Clone, clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Target {
    /// Broker address, as host:port
    #[arg(short = 'b', long = "brokerAddr", value_name = "ADDR")]
    pub(crate) broker: Option<String>,
    /// Cluster name
    #[arg(short = 'c', long = "clusterName", value_name = "CLUSTER")]
    pub(crate) cluster: Option<String>,
}

/// The brokers that a command applies to, where `-b` takes precedence over `-c`.
#[derive(Debug, Clone, clap::Args)]
#[group(required = true, multiple = true)]
pub(crate) struct EitherTarget {
    /// Broker address, as host:port
    #[arg(short = 'b', long = "brokerAddr", value_name = "ADDR")]
    broker: Option<String>,
    /// Cluster name; ignored if -b is given
    #[arg(short = 'c', long = "clusterName", value_name = "CLUSTER")]
    cluster: Option<String>,
}

impl From<EitherTarget> for Target {
    fn from(either: EitherTarget) -> Self {
        let cluster = either.cluster.filter(|_| either.broker.is_none());
        Self { broker: either.broker, cluster }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_broker_takes_precedence_over_the_cluster() {
        let target: Target =
            EitherTarget { broker: Some("a:1".to_owned()), cluster: Some("C".to_owned()) }.into();
        assert_eq!((target.broker.as_deref(), target.cluster), (Some("a:1"), None));
    }
}
