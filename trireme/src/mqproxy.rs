//! `mqproxy`: RocketMQ's command line and `rmq-proxy.json`, translated for `trireme proxy`.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use client::protocol::Command;
use client::protocol::command::session::{WATCH_LEADER, WatchResponse};
use client::{Admin, ClientConfig};
use platform::Platform;
use settings::{Endpoint, Entry, Notice, Place, Properties};

use crate::cli::BrokerArgs;
use crate::{exposure, java_options, log, machine, mistakes, proxy_file, serve};

/// How long the brokers may take to start. A Compose file starts them at the same time.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(120);
/// It outlasts the restart of a group or a name server.
const REPLACED_AFTER: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The settings that become properties only once the broker groups are known.
struct Listeners {
    grpc_port: u16,
    remoting_port: u16,
    cluster: Option<String>,
}

/// Runs a proxy, or a node in RocketMQ's local mode.
pub(crate) fn run(args: &BrokerArgs) -> anyhow::Result<ExitCode> {
    let (platform, mut args) = (Platform::os(), BrokerArgs { enable_proxy: true, ..args.clone() });
    let file = proxy_file::find(&*platform.disk, &args).map(|path| proxy_file::read(&*platform.disk, &path));
    let file = file.transpose()?.unwrap_or_default();
    let member = |name| file.get(name).map(|entry| entry.value.clone()).filter(|value| !value.is_empty());
    args.namesrv_addrs = args.namesrv_addrs.or_else(|| member("namesrvAddr"));
    match args
        .proxy_mode
        .take()
        .or_else(|| member("proxyMode"))
        .map(|mode| mode.to_ascii_lowercase())
        .as_deref()
    {
        None | Some("cluster") => {}
        Some("local") => {
            // RocketMQ defaults to the home's broker.conf, whose security settings must not be missed.
            let default = || proxy_file::in_home(&*platform.disk, "broker.conf");
            args.config = args.config.or_else(|| member("brokerConfigPath").map(Into::into)).or_else(default);
            return serve::broker(&args);
        }
        Some(other) => bail!("invalid proxy mode {other:?}; expected cluster or local"),
    }
    ensure!(
        args.config.is_none() && !args.print_all && !args.print_important,
        "-bc, -c, -m and -p need -pm local"
    );
    let port = |name, default| {
        let port = member(name).map_or(Some(default), |port| port.parse().ok().filter(|port| *port > 2));
        port.with_context(|| format!("{name} must be a port from 3 to 65535"))
    };
    let listeners = Listeners {
        grpc_port: port("grpcServerPort", 8081)?,
        remoting_port: port("remotingListenPort", 8080)?,
        cluster: member("rocketMQClusterName"),
    };
    let (mut properties, mut notices) = translate(&platform, &args, &file)?;
    exposure::apply_default(&mut properties, &[]);
    let (mut config, others) = proxy::Config::read(properties, &machine::home())?;
    exposure::check_proxy(&config).context("pass each line as --set KEY=VALUE")?;
    notices.extend(mistakes::check(&others)?);
    config.started_line = Some("Trireme: rocketmq-proxy startup successfully");
    log::init()?;
    serve::log_notices(&notices);
    serve::serve(platform, serve::SHUTDOWN_TIMEOUT, async |platform, mut shutdown| {
        let mut client = ClientConfig::from(config.namesrv_addrs.join(";"));
        if let Some(settings) = config.upstream_tls.clone() {
            client.platform.net = tls::Client::new(settings, &platform)?.wrap(platform.net.clone());
        }
        let (admin, program) = (Admin::new(client, None), std::env::current_exe());
        let group = tokio::select! {
            group = listeners.assign(&admin, &mut config, &platform) => group?,
            _ = shutdown.wait_for(|stop| *stop) => return Ok(()),
        };
        tokio::select! {
            result = proxy::run(config, platform, shutdown) => Ok(result?),
            () = listeners.wait_until_replaced(&admin, &group) => {
                tracing::warn!(group, "the broker group is gone; restarting to serve another");
                Err(serve::restart(&program?).into())
            }
        }
    })
}

/// Returns the proxy's properties, and fails on a security setting that only the nodes can apply.
fn translate(
    platform: &Platform,
    args: &BrokerArgs,
    file: &Properties,
) -> anyhow::Result<(Properties, Vec<Notice>)> {
    let mut properties = Properties::new();
    let mut notices = java_options::merge(&*platform.disk, &mut properties, &machine::home())?;
    let is_unsupported =
        |entry: &&Entry| entry.key.starts_with("tls.server.") && entry.key != "tls.server.mode";
    let mut unsupported: Vec<_> = properties.entries().iter().filter(is_unsupported).cloned().collect();
    let mut ignored = args.rest.clone();
    for entry in file.entries() {
        match entry.key.as_str() {
            "namesrvAddr" | "proxyMode" | "grpcServerPort" | "remotingListenPort" | "rocketMQClusterName" => {
            }
            "remotingAccessAddr" => properties.set("advertiseHost", &entry.value, entry.place.clone()),
            name if proxy_file::property_for(name, &entry.value).is_some() => unsupported.push(entry.clone()),
            name => ignored.push(name.escape_debug().to_string()),
        }
    }
    if let Some(Entry { key, place, .. }) = unsupported.first() {
        bail!(
            "mqproxy cannot apply {key:?} ({place}): the nodes check credentials and terminate gRPC's TLS. Set it on the \
             nodes, and remove it here"
        );
    }
    notices
        .extend((!ignored.is_empty()).then(|| Notice::Warning(format!("ignoring {}", ignored.join(", ")))));
    serve::apply_overrides(&mut properties, &args.set)?;
    let addrs = args.namesrv_addrs.clone().or_else(|| std::env::var("NAMESRV_ADDR").ok()).unwrap_or_default();
    for (key, value) in
        [("namesrvAddr", &*addrs), ("bindAddress", "0.0.0.0"), ("listenPort", "0"), ("httpPort", "0")]
    {
        if properties.get(key).is_none() {
            properties.set(key, value, Place::CommandLine);
        }
    }
    Ok((properties, notices))
}

impl Listeners {
    /// Waits for a broker group, gives it the ports, and returns its name. Routes lead the clients to any other groups.
    async fn assign(
        &self,
        admin: &Admin,
        config: &mut proxy::Config,
        platform: &Platform,
    ) -> anyhow::Result<String> {
        let started = tokio::time::Instant::now();
        let mut logged = String::new();
        let (groups, node) = loop {
            match self.discover(admin).await {
                Ok(found) => break found,
                Err(error) if started.elapsed() >= DISCOVERY_TIMEOUT => return Err(error),
                Err(error) if error.to_string() != logged => {
                    logged = error.to_string();
                    tracing::warn!(cause = logged, "waiting for a broker group");
                }
                Err(_) => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        // A group also takes the port two below its own.
        if let [only] = &groups[..]
            && self.remoting_port - 2 != self.grpc_port
        {
            config.group_ports.insert(only.clone(), self.remoting_port);
        } else {
            config.namesrv_port = Some(self.remoting_port);
        }
        let is_local = async || {
            let socket = tokio::time::timeout(POLL_INTERVAL, platform.net.connect(&node.to_string())).await;
            matches!(socket, Ok(Ok(socket)) if socket.peer.ip() == socket.local.ip())
        };
        if node.port == self.grpc_port && is_local().await {
            ensure!(
                config.tls.mode != tls::Mode::Enforcing,
                "mqproxy cannot apply tls.server.mode to {node}, which a node serves; choose another grpcServerPort"
            );
            tracing::info!(%node, "a node on this machine already serves the gRPC port");
        } else {
            config.grpc_ports.insert(groups[0].clone(), self.grpc_port);
        }
        Ok(groups[0].clone())
    }

    /// Returns once other groups have taken the place of `group`, as when a container is named after its new host.
    async fn wait_until_replaced(&self, admin: &Admin, group: &String) {
        let mut listed_at = tokio::time::Instant::now();
        while listed_at.elapsed() < REPLACED_AFTER {
            tokio::time::sleep(REPLACED_AFTER / 10).await;
            if self.discover(admin).await.ok().is_none_or(|(groups, _)| groups.contains(group)) {
                listed_at = tokio::time::Instant::now();
            }
        }
    }

    /// Returns the names of the groups, and the gRPC address of the first one's leader.
    async fn discover(&self, admin: &Admin) -> anyhow::Result<(Vec<String>, Endpoint)> {
        let mut groups: BTreeMap<_, _> = admin.cluster_info().await?.broker_addr_table;
        groups.retain(|_, group| self.cluster.as_ref().is_none_or(|cluster| *cluster == group.cluster));
        let cluster = self.cluster.as_deref().unwrap_or("any cluster");
        let (name, group) =
            groups.first_key_value().with_context(|| format!("no broker of {cluster} is registered"))?;
        let addr = group.leader_addr().with_context(|| format!("{name} has no leader"))?;
        let status = WatchResponse::read(&admin.ask_at(addr, Command::request(WATCH_LEADER)).await?).ok();
        let port = status.and_then(|status| u16::try_from(status.grpc_port?).ok());
        let (node, port) =
            Endpoint::parse(addr).zip(port).with_context(|| format!("{addr} does not serve gRPC"))?;
        Ok((groups.into_keys().collect(), Endpoint { port, ..node }))
    }
}
