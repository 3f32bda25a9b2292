//! `rmq-proxy.json`, which configures RocketMQ 5's proxy. A node takes its ports and its security settings.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use platform::Disk;
use serde_json::{Map, Value};
use settings::{Entry, Notice, Place, Properties};

use crate::cli::BrokerArgs;
use crate::{java_options, property_file, samples};

/// The file that RocketMQ would read with this command line, if any.
pub(crate) fn find(disk: &dyn Disk, args: &BrokerArgs) -> Option<PathBuf> {
    let default = || {
        java_options::value(java_options::PROXY_FILE)
            .map(Into::into)
            .or_else(|| in_home(disk, "rmq-proxy.json"))
    };
    args.proxy_config.clone().or_else(|| args.enable_proxy.then(default)?)
}

/// A configuration file in RocketMQ's home, if it exists.
pub(crate) fn in_home(disk: &dyn Disk, name: &str) -> Option<PathBuf> {
    let named = ["RMQ_PROXY_HOME", "ROCKETMQ_HOME"]
        .into_iter()
        .filter_map(std::env::var_os)
        .find(|home| !home.is_empty());
    // RocketMQ's scripts are in `bin`, and take its parent for the home.
    let script = std::env::var_os(samples::SCRIPT).or_else(|| std::env::args_os().next()).unwrap_or_default();
    let guessed = vec![Path::new(&script).with_file_name(".."), "..".into(), ".".into()];
    let homes = named.map_or(guessed, |home| vec![home.into()]);
    homes.iter().map(|home| home.join("conf").join(name)).find(|path| disk.exists(path))
}

/// Reads the members of the file, except for those that are null.
pub(crate) fn read(disk: &dyn Disk, path: &Path) -> anyhow::Result<Properties> {
    let (bytes, file) = (property_file::read_bytes(disk, path)?, path.display().to_string());
    let text = std::str::from_utf8(&bytes).with_context(|| format!("{file} is not UTF-8"))?;
    // RocketMQ's parser skips comments. Blank lines keep the line numbers.
    let lines = text.trim_start_matches('\u{feff}').lines();
    let text = lines
        .map(|line| if line.trim_start().starts_with("//") { "" } else { line })
        .collect::<Vec<_>>()
        .join("\n");
    let members: Map<String, Value> =
        serde_json::from_str(&text).with_context(|| format!("{file} is not a JSON object"))?;
    let mut properties = Properties::new();
    for (name, value) in members.iter().filter(|(_, value)| !value.is_null()) {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let line = 1 + text.lines().position(|line| line.contains(&format!("\"{name}\""))).unwrap_or(0);
        properties.set(name, value.trim(), Place::Line { file: file.as_str().into(), line });
    }
    Ok(properties)
}

/// Adds the file's settings to a node's `properties`, and returns a warning about those that have no effect.
pub(crate) fn merge(
    disk: &dyn Disk,
    path: &Path,
    properties: &mut Properties,
) -> anyhow::Result<Option<Notice>> {
    let (mut ignored, file) = (Vec::new(), path.display());
    let mut needs_certificate = false;
    for Entry { key: name, value, place, .. } in read(disk, path)?.entries() {
        if name == "namesrvAddr" && !value.is_empty() {
            properties.set_fallback(name, value, place.clone());
            continue;
        }
        let Some(key) = property_for(name, value) else {
            ignored.push(name.escape_debug().to_string());
            continue;
        };
        needs_certificate |= key == "tls.test.mode.enable";
        if let Some(entry) = properties.get(key) {
            ensure!(
                entry.value == *value,
                "{name} in {file} differs from {key} ({}); remove one of them",
                entry.place
            );
        } else {
            properties.set(key, value, place.clone());
        }
    }
    ensure!(
        !needs_certificate || properties.get("tls.server.certPath").is_some(),
        "{file} turns off tlsTestModeEnable, so it needs tlsCertPath and tlsKeyPath"
    );
    Ok((!ignored.is_empty()).then(|| Notice::Warning(format!("ignoring {} in {file}", ignored.join(", ")))))
}

/// The property that a member stands for. Properties apply to both client ports, so none may relax a setting.
pub(crate) fn property_for<'a>(name: &'a str, value: &str) -> Option<&'a str> {
    match (name.to_ascii_lowercase().as_str(), value) {
        (_, "") => None,
        ("grpcserverport", _) => Some("grpcServerPort"),
        ("remotinglistenport", _) => Some("remotingListenPort"),
        ("remotingaccessaddr", _) => Some("remotingAccessAddr"),
        ("tlstestmodeenable", "false") => Some("tls.test.mode.enable"),
        ("tlscertpath" | "grpctlscertpath", _) => Some("tls.server.certPath"),
        ("tlskeypath" | "grpctlskeypath", _) => Some("tls.server.keyPath"),
        ("authenticationwhitelist" | "authorizationwhitelist", _) | (_, "false") => None,
        ("enableacl" | "aclenable", _) => Some("aclEnable"),
        // The broker knows these names, and refuses their misspellings.
        (lowercase, _) if lowercase.contains("auth") => Some(name),
        _ => None,
    }
}
