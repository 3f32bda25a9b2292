//! `rmq-proxy.json`, which configures RocketMQ 5's proxy. A node takes its ports and its security settings.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use jsonc_parser::ast::Value;
use jsonc_parser::common::Ranged;
use jsonc_parser::{CollectOptions, ParseOptions, parse_to_ast};
use platform::Disk;
use settings::{Entry, Notice, Place, Properties};

use crate::cli::BrokerArgs;
use crate::{java_options, property_file, samples};

/// The file that RocketMQ would read with this command line, if any.
pub(crate) fn find(disk: &dyn Disk, args: &BrokerArgs) -> Option<PathBuf> {
    let default = || {
        java_options::value(disk, java_options::PROXY_FILE)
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
    let text = platform::decode_text(&bytes);
    // RocketMQ's parser skips comments and a trailing comma too.
    let parsed = parse_to_ast(&text, &CollectOptions::default(), &ParseOptions::default());
    let not_an_object = || format!("{file} is not a JSON object");
    let root = parsed.with_context(not_an_object)?.value;
    let Some(Value::Object(object)) = root else { bail!(not_an_object()) };
    let mut properties = Properties::new();
    for member in object.properties {
        let line = 1 + text[..member.start()].matches('\n').count();
        let place = Place::Line { file: file.as_str().into(), line };
        let value = match member.value.into() {
            serde_json::Value::Null => continue,
            serde_json::Value::String(text) => text,
            other => other.to_string(),
        };
        platform::check_decoded(&value).with_context(|| place.to_string())?;
        properties.set(member.name.as_str(), &value, place);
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
            let text = format!("{name} {value}").to_ascii_lowercase();
            let is_nested = value.starts_with(['{', '['])
                && ["auth", "acl", "tls"].iter().any(|word| text.contains(word));
            ensure!(
                !is_nested && !name.starts_with("tls.") && name != "accessMode",
                "{place}: the security settings in {name:?} would be ignored; move them to the property file"
            );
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
