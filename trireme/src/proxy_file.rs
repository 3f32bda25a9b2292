//! `rmq-proxy.json`, which configures the gRPC port in RocketMQ 5. A node takes its port and its security settings.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use platform::Disk;
use serde_json::{Map, Value};
use settings::{Notice, Place, Properties};

use crate::cli::BrokerArgs;
use crate::property_file;

/// The file that RocketMQ would read with this command line, if any.
pub(crate) fn find(disk: &dyn Disk, args: &BrokerArgs) -> Option<PathBuf> {
    let home = ["RMQ_PROXY_HOME", "ROCKETMQ_HOME"]
        .into_iter()
        .filter_map(std::env::var_os)
        .find(|home| !home.is_empty());
    // RocketMQ's scripts run in `bin`, and take its parent for the home.
    let default = Path::new(&home.unwrap_or_else(|| "..".into())).join("conf/rmq-proxy.json");
    args.proxy_config.clone().or_else(|| (args.enable_proxy && disk.exists(&default)).then_some(default))
}

/// Adds the file's settings to `properties`, and returns a warning about those that have no effect.
pub(crate) fn merge(
    disk: &dyn Disk,
    path: &Path,
    properties: &mut Properties,
) -> anyhow::Result<Option<Notice>> {
    let (bytes, file) = (property_file::read_bytes(disk, path)?, path.display().to_string());
    let text = std::str::from_utf8(&bytes).with_context(|| format!("{file} is not UTF-8"))?;
    let members: Map<String, Value> = serde_json::from_str(text.trim_start_matches('\u{feff}'))
        .with_context(|| format!("{file} is not a JSON object"))?;
    let mut ignored = Vec::new();
    for (name, value) in members.iter().filter(|(_, value)| !value.is_null()) {
        let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let Some(key) = property_for(name, &value) else {
            ignored.push(name.escape_debug().to_string());
            continue;
        };
        if let Some(entry) = properties.get(key) {
            ensure!(
                entry.value == value.trim(),
                "{name} in {file} differs from {key} ({}); remove one of them",
                entry.place
            );
        } else {
            let line = 1 + text.lines().position(|line| line.contains(&format!("\"{name}\""))).unwrap_or(0);
            properties.set(key, &value, Place::Line { file: file.as_str().into(), line });
        }
    }
    Ok((!ignored.is_empty()).then(|| Notice::Warning(format!("ignoring {} in {file}", ignored.join(", ")))))
}

/// The property that a member stands for. Properties apply to both client ports, so none may relax a setting.
fn property_for<'a>(name: &'a str, value: &str) -> Option<&'a str> {
    match (name.to_ascii_lowercase().as_str(), value) {
        ("grpcserverport", _) => Some("grpcServerPort"),
        ("tlstestmodeenable", "false") => Some("tls.test.mode.enable"),
        ("tlscertpath" | "grpctlscertpath", _) => Some("tls.server.certPath"),
        ("tlskeypath" | "grpctlskeypath", _) => Some("tls.server.keyPath"),
        ("authenticationwhitelist" | "authorizationwhitelist", _) | (_, "false") => None,
        ("enableacl", _) => Some("aclEnable"),
        // The broker knows these names, and refuses their misspellings.
        (lowercase, _) if lowercase.contains("auth") => Some(name),
        _ => None,
    }
}
