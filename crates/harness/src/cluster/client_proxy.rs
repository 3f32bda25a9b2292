//! A `trireme proxy` process between clients and a cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use platform::{Disk, Net, OsDisk, PortBlock};
use rustix::process::Signal;

use super::config::{GROUP_NAME, own_host, properties_text};
use super::{Cluster, Member, WAIT_TIMEOUT, terminate};
use crate::process::Environment;
use crate::view::ProcessState;
use crate::{files, wait};

const NAMESRV_PORT: u16 = 1;
const HTTP_PORT: u16 = 2;
const FIRST_GROUP_PORT: u16 = 8;
/// Leaves room for the VIP channel, two ports below each group's port.
const PORTS_PER_GROUP: u16 = 4;
const HTTP_TIMEOUT: Duration = Duration::from_secs(3);

/// Options for a [`ClientProxy`].
#[derive(Clone, Debug)]
pub struct ClientProxyOptions {
    /// The stem of its configuration and log files; unique within a cluster.
    pub name: String,
    /// The broker groups that the proxy serves, each on a free port. It serves no others.
    pub groups: Vec<String>,
    /// Properties that add to or override those of the harness.
    pub properties: Vec<(String, String)>,
    /// The binary to run; `None` to use the cluster's.
    pub binary: Option<PathBuf>,
}

impl Default for ClientProxyOptions {
    fn default() -> Self {
        let groups = vec![GROUP_NAME.to_owned()];
        Self { name: "proxy".to_owned(), groups, properties: Vec::new(), binary: None }
    }
}

impl ClientProxyOptions {
    /// Adds a property.
    #[must_use]
    #[expect(clippy::needless_pass_by_value, reason = "accepts both numbers and strings")]
    pub fn with(mut self, property: &str, value: impl ToString) -> Self {
        self.properties.push((property.to_owned(), value.to_string()));
        self
    }
}

/// A `trireme proxy` that keeps its ports across restarts. Dropping it kills the process.
///
/// Its configuration and its logs, one per start, are in the cluster's directory.
pub struct ClientProxy {
    member: Member,
    dir: PathBuf,
    binary: PathBuf,
    host: String,
    ports: PortBlock,
    net: Arc<dyn Net>,
    groups: Vec<String>,
}

impl Cluster {
    /// Starts a proxy in front of this cluster and waits until it is ready.
    ///
    /// # Errors
    /// If it does not start, or is not ready within [`WAIT_TIMEOUT`].
    pub async fn start_proxy(&self, options: ClientProxyOptions) -> Result<ClientProxy> {
        let proxy = self.prepare_proxy(options)?;
        proxy.start().await?;
        proxy.wait_until_ready().await?;
        Ok(proxy)
    }

    /// Reserves a proxy's ports and writes its configuration, without starting it.
    ///
    /// # Errors
    /// If no ports are free, the name is taken, or the file cannot be written.
    pub fn prepare_proxy(&self, options: ClientProxyOptions) -> Result<ClientProxy> {
        let ClientProxyOptions { name, groups, properties, binary } = options;
        let config = self.dir.join(format!("{name}.conf"));
        ensure!(!OsDisk.exists(&config), "{} exists; give the proxy another name", config.display());
        let proxy = ClientProxy {
            member: Member::new(name, "proxy", config),
            dir: self.dir.clone(),
            binary: binary.unwrap_or_else(|| self.binary.clone()),
            host: own_host(self.hosts.as_ref()),
            ports: PortBlock::claim()?,
            net: super::config::net_for(&properties)?,
            groups,
        };
        let group_ports: Vec<String> =
            proxy.groups.iter().map(|group| format!("{group}={}", proxy.group_port(group))).collect();
        let defaults = [
            ("namesrvAddr", self.namesrv_addr()),
            ("bindAddress", proxy.host.clone()),
            ("clientNetworks", "local".to_owned()),
            ("listenPort", proxy.ports.port(NAMESRV_PORT).to_string()),
            ("httpPort", proxy.ports.port(HTTP_PORT).to_string()),
            ("groupPorts", group_ports.join(";")),
            // The default range overlaps the ports of other tests.
            ("groupPortRange", "none".to_owned()),
        ];
        let defaults = defaults.map(|(name, value)| (name.to_owned(), value));
        let all: Vec<_> = defaults.into_iter().chain(properties).collect();
        files::write(&proxy.member.config, &properties_text(&all))?;
        Ok(proxy)
    }
}

impl ClientProxy {
    /// The `host:port` that applications use as `namesrvAddr`.
    pub fn namesrv_addr(&self) -> String {
        format!("{}:{}", self.host, self.ports.port(NAMESRV_PORT))
    }

    /// The `host:port` of `/readyz` and `/metrics`.
    pub fn http_addr(&self) -> String {
        format!("{}:{}", self.host, self.ports.port(HTTP_PORT))
    }

    /// The `host:port` at which it serves the group [`GROUP_NAME`].
    ///
    /// # Panics
    /// If that group is not among its options.
    pub fn broker_addr(&self) -> String {
        self.group_addr(GROUP_NAME)
    }

    /// The `host:port` at which it serves `group`.
    ///
    /// # Panics
    /// If `group` is not among its options.
    pub fn group_addr(&self, group: &str) -> String {
        format!("{}:{}", self.host, self.group_port(group))
    }

    fn group_port(&self, group: &str) -> u16 {
        let index = self.groups.iter().position(|name| name == group).expect("the proxy serves this group");
        self.ports.port(FIRST_GROUP_PORT + index as u16 * PORTS_PER_GROUP)
    }

    /// The process id, while it runs.
    pub fn pid(&self) -> Option<i32> {
        self.member.state().pid
    }

    /// Whether the process is running.
    pub fn is_running(&self) -> bool {
        self.member.poll_state() == ProcessState::Up
    }

    /// The exit status, if the process ended without being killed or stopped from here.
    pub fn unexpected_exit(&self) -> Option<String> {
        (self.member.poll_state() == ProcessState::Crashed)
            .then(|| self.member.state().exit_status.clone().unwrap_or_default())
    }

    /// Starts the process, without waiting for it to become ready.
    ///
    /// # Errors
    /// If it is running already, or cannot be started.
    pub async fn start(&self) -> Result<()> {
        self.member.spawn(&self.dir, &self.binary, Environment::default()).await
    }

    /// Waits until `/readyz` returns 200, for at most [`WAIT_TIMEOUT`].
    ///
    /// # Errors
    /// If the process exits, or at the deadline.
    pub async fn wait_until_ready(&self) -> Result<()> {
        let probe = || async {
            self.get("/readyz").await.map_or_else(|error| format!("{error:#}\n"), |_| String::new())
        };
        let is_settled = |problem: &String| (problem.is_empty() || !self.is_running()).then_some(());
        wait::poll_until("the proxy to be ready", WAIT_TIMEOUT, self.dir.clone(), probe, is_settled).await?;
        if !self.is_running() {
            let exit = self.unexpected_exit().unwrap_or_else(|| "not started".to_owned());
            bail!(
                "{} is not running ({exit}); its log:\n{}",
                self.member.name,
                self.log().unwrap_or_default()
            );
        }
        Ok(())
    }

    /// Sends SIGKILL and waits for the exit.
    ///
    /// # Errors
    /// If it is not running.
    pub async fn kill(&self) -> Result<()> {
        terminate(&self.member, Signal::KILL).await
    }

    /// Sends SIGTERM and waits for the exit.
    ///
    /// # Errors
    /// If it is not running, or does not exit in time.
    pub async fn stop(&self) -> Result<()> {
        terminate(&self.member, Signal::TERM).await
    }

    /// The body of a successful `GET` on its HTTP port.
    ///
    /// # Errors
    /// If there is no response, or its status is not 200.
    pub async fn get(&self, path: &str) -> Result<String> {
        let response = web::client::get(&*self.net, &self.http_addr(), path, HTTP_TIMEOUT).await?;
        let body = String::from_utf8_lossy(&response.body).into_owned();
        ensure!(response.is_ok(), "GET {path}: {} {body}", response.status);
        Ok(body)
    }

    /// The log of its most recent start.
    ///
    /// # Errors
    /// If it was never started.
    pub fn log(&self) -> Result<String> {
        let path = self.dir.join(format!("{}.{}.log", self.member.name, self.member.state().starts));
        files::read(&path).with_context(|| format!("read {}", path.display()))
    }
}
