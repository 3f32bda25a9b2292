//! Keeps `trireme up` out of directories in which it would overwrite another program's files.

use std::path::Path;

use anyhow::bail;
use platform::Disk;

use super::conf::HEADER;
use super::members;
use super::plan::PROXY_CONF;

/// Checks `dir` and the stores in it. Writes nothing.
///
/// # Errors
/// If it is or contains a RocketMQ store, or has foreign files under the names that `up` writes.
pub(crate) fn check(disk: &dyn Disk, dir: &Path) -> anyhow::Result<()> {
    let dir = &broker::resolve_dir(disk, dir);
    let nodes = || (0..members::NODES_MAX).map(|k| format!("n{k}"));
    for store in nodes().map(|node| dir.join(node)) {
        broker::check_store(disk, &store, &store.join("commitlog"))?;
    }
    if disk.exists(&dir.join(members::FILE)) {
        return Ok(());
    }
    // Early builds wrote no member list, but their property files have the header.
    let confs =
        nodes().map(|node| format!("conf/broker-{node}.conf")).chain(["conf/namesrv.conf".to_owned()]);
    let confs = confs.map(|name| dir.join(name)).filter(|path| disk.exists(path));
    let (ours, mut foreign): (Vec<_>, Vec<_>) = confs.partition(|path| has_header(disk, path));
    if ours.is_empty() && !disk.exists(&dir.join("up.lock")) {
        broker::check_not_rocketmq(disk, dir)?;
        let others = ["up.json", "logs/namesrv.log", "namesrv/kvConfig.json"].map(|name| dir.join(name));
        foreign.extend(others.into_iter().filter(|path| disk.exists(path)));
    }
    if let Some(path) = foreign.first() {
        bail!(
            "{} was not created by trireme up, which would write to it; nothing was changed. Choose an empty --dir. \
             If it is RocketMQ's, see docs/migrating.md",
            path.display()
        );
    }
    Ok(())
}

/// Checks the proxy's property file. Earlier releases did not write it, so even a directory of ours may hold
/// the user's own.
///
/// # Errors
/// If the file exists and `up` did not write it.
pub(crate) fn check_proxy_conf(disk: &dyn Disk, dir: &Path) -> anyhow::Result<()> {
    let path = broker::resolve_dir(disk, dir).join(PROXY_CONF);
    if disk.exists(&path) && !has_header(disk, &path) {
        bail!(
            "{} was not created by trireme up, which would write to it; nothing was changed. Move it away, or use --direct",
            path.display()
        );
    }
    Ok(())
}

fn has_header(disk: &dyn Disk, path: &Path) -> bool {
    members::read(disk, path).is_ok_and(|text| text.starts_with(HEADER))
}
