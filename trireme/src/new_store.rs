//! The steps that `backup restore` and `import` share: choosing the new store, showing progress and stopping at a signal.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use admin::progress::Progress;
use anyhow::{Context, ensure};
use broker::BrokerConfig;
use platform::Platform;
use settings::Place;
use tokio::runtime::{Builder, Runtime};

use crate::{machine, property_file, volume};

/// Above this disk usage, a node deletes its oldest messages even if they have not expired.
pub(crate) const FORCED_DELETION_PERCENT: u64 = broker::SHORT_PERCENT;

/// The configuration of the node that will start on the store.
pub(crate) fn read_config(
    platform: &Platform,
    file: Option<&Path>,
    into: Option<&Path>,
) -> anyhow::Result<BrokerConfig> {
    // The log keeps every segment open.
    machine::raise_file_limit();
    let mut properties = property_file::read(&*platform.disk, file)?;
    if let Some(into) = into {
        let into = std::path::absolute(into).context("invalid --into")?;
        properties.set(
            "storePathRootDir",
            into.to_str().context("--into is not valid UTF-8")?,
            Place::CommandLine,
        );
    }
    Ok(BrokerConfig::read(properties, &machine::detect())?)
}

/// Checks that the store's directories are writable, and are neither RocketMQ's nor inside `source`, which is `what`.
pub(crate) fn check_dirs(
    platform: &Platform,
    config: &BrokerConfig,
    source: &Path,
    what: &str,
) -> anyhow::Result<()> {
    let resolve = |path: &Path| std::path::absolute(broker::resolve_dir(&*platform.disk, path));
    for (dir, setting) in
        [(&config.storage.root, "--into"), (&config.storage.commitlog, "storePathCommitLog")]
    {
        ensure!(
            !resolve(dir)?.starts_with(resolve(source)?),
            "{} is inside {what}; choose another directory",
            dir.display()
        );
        broker::check_not_rocketmq(&*platform.disk, dir).or_else(|error| match error {
            broker::ForeignStore::RocketMq { .. } => Err(error),
            _ => Ok(()), // the next check has a better message
        })?;
        volume::check_writable(&*platform.disk, dir, setting)?;
    }
    Ok(())
}

/// Turns a signal into a request to stop, for as long as it lives.
pub(crate) struct Interruption {
    is_stopped: Arc<AtomicBool>,
    /// Without handlers, a signal ends the process, which leaves a store that is marked as unfinished.
    _handlers: Option<Runtime>,
}

impl Interruption {
    pub(crate) fn watch() -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        Self { _handlers: watch_signals(Arc::clone(&is_stopped)).ok(), is_stopped }
    }

    /// A progress bar, which breaks after a signal.
    pub(crate) fn progress(&self, label: &str, total_bytes: u64) -> impl FnMut(u64) -> ControlFlow<()> {
        let mut progress = Progress::new(label);
        move |done| {
            progress.set(done, total_bytes.max(done));
            if self.is_stopped.load(Ordering::Relaxed) {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        }
    }
}

fn watch_signals(is_stopped: Arc<AtomicBool>) -> std::io::Result<Runtime> {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_io().build()?;
    let mut signals = runtime.block_on(async { platform::StopSignals::with_hangup() })?;
    runtime.spawn(async move {
        signals.recv().await;
        is_stopped.store(true, Ordering::Relaxed);
    });
    Ok(runtime)
}
