//! Runs a name server, a broker or a proxy in this process until it receives a signal.

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use platform::{Platform, StopSignal, StopSignals, watch};
use settings::{Notice, Place, Properties};

use crate::cli::{BrokerArgs, NamesrvArgs, ProxyArgs};
use crate::{
    exposure, java_options, log, machine, mistakes, parent_watch, property_file, proxy_file, volume,
};

/// How long a server may take to shut down before the process exits anyway. Longer than the server's own
/// deadlines.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a thread of the blocking pool may be idle before it exits, which returns the allocator's pages that it holds.
/// Tokio gives these threads work in turn, so with its default of ten seconds, a light load keeps them all alive.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(500);

/// `trireme broker`, `mqbroker`.
pub(crate) fn broker(args: &BrokerArgs) -> anyhow::Result<ExitCode> {
    let platform = Platform::os();
    let mut properties = property_file::read(&*platform.disk, args.config.as_deref())?;
    if let Some(addrs) = &args.namesrv_addrs {
        properties.set("namesrvAddr", addrs, Place::CommandLine);
    }
    apply_overrides(&mut properties, &args.set)?;
    let file_keys: Vec<_> = properties.entries().iter().filter(|entry| entry.is_from_file()).collect();
    let file_keys: BTreeSet<_> = file_keys.iter().map(|entry| entry.key.clone()).collect();
    let mut notices = java_options::merge(&*platform.disk, &mut properties, &machine::home())?;
    match proxy_file::find(&*platform.disk, args) {
        Some(path) if (args.print_all || args.print_important) && !platform.disk.exists(&path) => {
            eprintln!("the node would not start: {} does not exist", path.display());
        }
        Some(path) => notices.extend(proxy_file::merge(&*platform.disk, &path, &mut properties)?),
        None => {}
    }
    if args.enable_proxy && properties.get("remotingListenPort").is_none() {
        properties.set("remotingListenPort", "8080", Place::CommandLine);
    }
    let has_default =
        exposure::apply_default(&mut properties, &["enableDLegerCommitLog", "enableDLedgerCommitLog"]);
    let config = broker::BrokerConfig::read(properties, &machine::detect())?;
    if let Some(path) = &args.config {
        check_any_key_known(&file_keys, &config.notices)
            .with_context(|| format!("{} is not a broker configuration", path.display()))?;
    }
    notices.extend(mistakes::check(&config.notices)?);
    let marker = exposure::check_node(&*platform.disk, &config, has_default);
    if args.print_all || args.print_important {
        print_notices(&notices);
        if let Err(error) =
            broker::check_store(&*platform.disk, &config.storage.root, &config.storage.commitlog)
        {
            eprintln!("the node would not start: {error}");
        }
        print!("{}", if args.print_all { config.listing() } else { config.important_listing() });
        check_certificates(&config, &platform).context("cannot set up TLS")?;
        return marker.map(|_| ExitCode::SUCCESS);
    }
    log::init()?;
    log_notices(&notices);
    for warning in args.ignored_warnings() {
        tracing::warn!("{warning}");
    }
    machine::create_private_files();
    volume::check_node(&*platform.disk, &config)?;
    // Another program's store gets the more useful error, and no marker.
    broker::check_store(&*platform.disk, &config.storage.root, &config.storage.commitlog)?;
    marker?.write(&*platform.disk);
    let shutdown_timeout = if config.failover.drain_on_stop {
        broker::DRAINED_WITHIN + SHUTDOWN_TIMEOUT
    } else {
        SHUTDOWN_TIMEOUT
    };
    let console = console::mount(platform.clone());
    let program = std::env::current_exe();
    let run = async |platform, shutdown| match broker::run(config, platform, Some(console), shutdown).await {
        Err(error @ broker::RunError::Refill) => Err(restart(&program?)).context(error),
        result => Ok(result?),
    };
    serve(platform, shutdown_timeout, run)
}

/// Runs `program` in place of this process, which keeps its id and so needs no supervisor. Returns only on failure.
pub(crate) fn restart(program: &Path) -> std::io::Error {
    log::flush();
    let mut args = std::env::args_os();
    std::process::Command::new(program).arg0(args.next().unwrap_or_default()).args(args).exec()
}

/// `trireme namesrv`, `mqnamesrv`.
pub(crate) fn namesrv(args: &NamesrvArgs) -> anyhow::Result<ExitCode> {
    let platform = Platform::os();
    let mut properties = property_file::read(&*platform.disk, args.config.as_deref())?;
    let empty_file = args.config.as_ref().filter(|_| properties.entries().is_empty());
    apply_overrides(&mut properties, &args.set)?;
    let mut notices = java_options::merge(&*platform.disk, &mut properties, &machine::home())?;
    notices.extend(empty_file.map(|path| Notice::Warning(format!("{} sets no properties", path.display()))));
    exposure::apply_default(&mut properties, &["registerSecret", "registerSecretFile"]);
    let (mut config, file_notices) =
        namesrv::Config::read(properties, &machine::home().display().to_string())?;
    config.http_names.push(machine::host_name());
    let marker = exposure::check_namesrv(&*platform.disk, &config)?;
    notices.extend(mistakes::check(&file_notices)?);
    if args.print_all {
        print_notices(&notices);
        config.effective.iter().for_each(|property| println!("{property}"));
        print_alarm(tls::Server::new(config.tls, &platform).context("cannot set up TLS")?.alarm());
        return Ok(ExitCode::SUCCESS);
    }
    log::init()?;
    log_notices(&notices);
    if let Some(addrs) = &args.namesrv_addrs {
        tracing::warn!("ignoring -n {addrs}: name servers do not contact each other");
    }
    for arg in &args.rest {
        tracing::warn!("ignoring the argument {arg}");
    }
    machine::create_private_files();
    // Only a warning: routes are kept in memory, so most clusters never write this file.
    let kv_dir = config.kv_config_path.parent().unwrap_or(&config.kv_config_path);
    if let Err(error) = volume::check_writable(&*platform.disk, kv_dir, "kvConfigPath") {
        tracing::warn!("updateKvConfig, updateOrderConf and wipeWritePerm will fail: {error}");
    }
    marker.write(&*platform.disk);
    serve(platform, SHUTDOWN_TIMEOUT, async |platform, mut shutdown| {
        let stop = async move {
            // An error means that the sender was dropped, which is also a reason to stop.
            let _ = shutdown.wait_for(|stop| *stop).await;
        };
        Ok(namesrv::run(config, platform, stop).await?)
    })
}

/// `trireme proxy`.
pub(crate) fn proxy(args: &ProxyArgs) -> anyhow::Result<ExitCode> {
    let platform = Platform::os();
    let mut properties = property_file::read(&*platform.disk, args.config.as_deref())?;
    let [groups, grpc] = [&args.group, &args.grpc].map(|ports| (!ports.is_empty()).then(|| ports.join(";")));
    let options = [
        ("namesrvAddr", &args.namesrv_addrs),
        ("bindAddress", &args.bind),
        ("listenPort", &args.port),
        ("httpPort", &args.http_port),
        ("advertiseHost", &args.advertise),
        ("groupPorts", &groups),
        ("grpcPorts", &grpc),
    ];
    for (key, value) in options {
        if let Some(value) = value {
            properties.set(key, value, Place::CommandLine);
        }
    }
    apply_overrides(&mut properties, &args.set)?;
    if let Ok(addrs) = std::env::var("NAMESRV_ADDR") {
        properties.set_fallback("namesrvAddr", &addrs, Place::Environment("NAMESRV_ADDR"));
    }
    let mut notices = java_options::merge(&*platform.disk, &mut properties, &machine::home())?;
    let (mut config, own_notices) = proxy::Config::read(properties, &machine::home())?;
    notices.extend(own_notices);
    config.http_names.push(machine::host_name());
    exposure::check_proxy(&config)?;
    let notices = mistakes::check(&notices)?;
    if args.print_all {
        print_notices(&notices);
        config.effective.iter().for_each(|property| println!("{property}"));
        print_alarm(tls::Server::new(config.tls, &platform).context("cannot set up TLS")?.alarm());
        let upstream = config.upstream_tls.map(|settings| tls::Client::new(settings, &platform));
        print_alarm(upstream.transpose().context("cannot set up TLS")?.and_then(|client| client.alarm()));
        return Ok(ExitCode::SUCCESS);
    }
    log::init()?;
    log_notices(&notices);
    serve(platform, SHUTDOWN_TIMEOUT, async |platform, shutdown| {
        Ok(proxy::run(config, platform, shutdown).await?)
    })
}

fn print_alarm(alarm: Option<String>) {
    print_notices(alarm.map(Notice::Warning).as_slice());
}

/// Loads every certificate that the node would load at startup, and warns of its expiry.
fn check_certificates(config: &broker::BrokerConfig, platform: &Platform) -> Result<(), tls::TlsError> {
    print_alarm(tls::Server::new(config.tls.clone(), platform)?.alarm());
    if let Some(settings) = &config.tls_client {
        print_alarm(tls::Client::new(settings.clone(), platform)?.alarm());
    }
    if config.quorum.peer_secret.is_some() {
        print_alarm(tls::Peers::new(config.peer_certificates(), platform.disk.clone())?.alarm());
    }
    Ok(())
}

/// A file without a single known property is the wrong file, and would start an empty standalone node.
fn check_any_key_known(file_keys: &BTreeSet<String>, notices: &[Notice]) -> anyhow::Result<()> {
    let unknown = notices.iter().filter_map(|notice| match notice {
        Notice::Unknown { key, .. } => Some(key.as_str()),
        _ => None,
    });
    let unknown: BTreeSet<_> = unknown.collect();
    if file_keys.iter().any(|name| !unknown.contains(name.as_str())) {
        return Ok(());
    }
    match file_keys.first() {
        None => anyhow::bail!(
            "it sets no properties; expected at least brokerName, namesrvAddr or storePathRootDir"
        ),
        Some(first) => {
            let count = file_keys.len();
            anyhow::bail!("none of its {count} properties is known (the first is {first:?})")
        }
    }
}

/// Applies `--set key=value`.
pub(crate) fn apply_overrides(properties: &mut Properties, pairs: &[String]) -> anyhow::Result<()> {
    for pair in pairs {
        properties.set_pair(pair).map_err(|error| anyhow::anyhow!("--set {error}"))?;
    }
    Ok(())
}

pub(crate) fn log_notices(notices: &[Notice]) {
    for notice in notices {
        if notice.is_warning() {
            tracing::warn!("{notice}");
        } else {
            tracing::info!("{notice}");
        }
    }
}

/// Prints to standard error, so that the listing on standard output remains a valid property file.
fn print_notices(notices: &[Notice]) {
    for notice in notices {
        eprintln!("{notice}");
    }
}

/// Runs `server` until it exits, and tells it to shut down on SIGINT or SIGTERM.
pub(crate) fn serve(
    platform: Platform,
    shutdown_timeout: Duration,
    server: impl AsyncFnOnce(Platform, watch::Receiver<bool>) -> anyhow::Result<()>,
) -> anyhow::Result<ExitCode> {
    machine::raise_file_limit();
    // A minimal container has no time zone at all, which means UTC.
    let has_time_zone = std::env::var_os("TZ").is_some() || platform.disk.exists(Path::new("/etc/localtime"));
    if has_time_zone && let Err(error) = broker::time_zone() {
        tracing::warn!(%error, "failed to determine the local time zone; using UTC for deleteWhen and all timestamps");
    }
    let (stop, shutdown) = watch::channel(false);
    parent_watch::install(&platform, &stop);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .enable_all()
        .build()?;
    let result = runtime.block_on(async {
        let mut signals = StopSignals::new()?;
        let server = server(platform, shutdown);
        tokio::pin!(server);
        let signal = tokio::select! {
            result = &mut server => return result,
            signal = signals.recv() => signal,
        };
        tracing::info!(signal = signal.to_string(), "stopping");
        stop.send_replace(true);
        tokio::select! {
            result = tokio::time::timeout(shutdown_timeout, &mut server) => {
                result.unwrap_or_else(|_| Err(anyhow::anyhow!("shutdown did not finish within {shutdown_timeout:?}")))
            }
            // A supervisor may repeat its SIGTERM.
            () = async { while signals.recv().await != StopSignal::Interrupt {} } => Err(anyhow::anyhow!("interrupted during shutdown")),
        }
    });
    // A task that is stuck in a blocking call must not keep the process alive.
    runtime.shutdown_timeout(Duration::from_secs(1));
    result.inspect(|()| tracing::info!("stopped")).map(|()| ExitCode::SUCCESS)
}
