//! Dependencies between crates, and the form of their manifests.

use std::collections::BTreeMap;

use crate::tree::{assert_none, code_lines, read, split_tests, texts};

/// Every crate's directory, from the bottom up, with the workspace crates that it may use.
pub const LAYERS: &[(&str, &[&str])] = &[
    ("crates/platform", &[]),
    ("crates/bucket", &["platform"]),
    ("crates/settings", &["platform"]),
    ("crates/tls", &["platform", "settings"]),
    ("crates/protocol", &[]),
    ("crates/sql92", &["protocol"]),
    ("crates/requests", &["protocol"]),
    ("store", &["platform", "protocol"]),
    ("crates/simulator", &["platform", "store"]),
    ("raft", &["platform", "simulator", "store", "tls"]),
    ("crates/remoting", &["platform", "protocol"]),
    ("crates/grpc", &["platform", "protocol", "remoting"]),
    ("crates/web", &["platform", "protocol", "settings"]),
    ("namesrv", &["platform", "protocol", "remoting", "settings", "tls", "web"]),
    ("broker/tables", &["bucket", "platform", "protocol", "raft", "settings", "store", "tls", "web"]),
    ("broker/restore", &["broker-tables", "bucket", "platform", "protocol", "raft", "settings", "store"]),
    (
        "broker/core",
        &[
            "broker-tables",
            "bucket",
            "grpc",
            "platform",
            "protocol",
            "raft",
            "remoting",
            "settings",
            "sql92",
            "store",
            "tls",
            "web",
        ],
    ),
    (
        "broker",
        &[
            "broker-core",
            "broker-restore",
            "broker-tables",
            "bucket",
            "grpc",
            "platform",
            "protocol",
            "raft",
            "remoting",
            "requests",
            "settings",
            "simulator",
            "sql92",
            "store",
            "tls",
            "web",
        ],
    ),
    ("crates/proxy", &["platform", "protocol", "remoting", "settings", "tls", "web"]),
    ("client", &["platform", "protocol", "remoting", "tls"]),
    ("crates/admin", &["client", "platform", "protocol", "settings", "web"]),
    ("crates/console", &["admin", "client", "platform", "protocol", "web"]),
    ("crates/harness", &["platform", "protocol", "remoting", "requests", "tls", "web"]),
    ("crates/bench", &["admin", "grpc", "harness", "platform", "protocol", "remoting"]),
    ("jepsen", &["admin", "harness", "platform", "protocol"]),
    (
        "cluster-tests",
        &["client", "grpc", "harness", "jepsen", "platform", "protocol", "requests", "tls", "web"],
    ),
    (
        "trireme",
        &[
            "admin", "bench", "broker", "bucket", "client", "console", "harness", "jepsen", "namesrv",
            "platform", "proxy", "settings", "store", "tls", "web",
        ],
    ),
    ("xtask", &[]),
];

/// `store` knows the layout of a message, and nothing else about RocketMQ.
const PROTOCOL_IN_STORE: &str = "protocol::message";

fn manifest(dir: &str) -> toml::Table {
    read(&format!("{dir}/Cargo.toml")).unwrap().parse().unwrap()
}

/// A manifest's dependencies of all kinds.
fn dependencies(manifest: &toml::Table) -> BTreeMap<String, toml::Value> {
    let tables = ["dependencies", "dev-dependencies", "build-dependencies"];
    let tables = tables.iter().filter_map(|table| manifest.get(*table)?.as_table());
    tables.flatten().map(|(name, value)| (name.clone(), value.clone())).collect()
}

#[test]
fn dist_optimizes_every_crate() {
    let profiles = &manifest(".")["profile"];
    let level = |profile: &str, name: &str| profiles[profile]["package"].get(name)?.get("opt-level");
    let exceptions = profiles["release"]["package"].as_table().unwrap().keys();
    let is_lowered = |name: &&String| {
        level("dist", name)
            .or(level("release", name))
            .is_some_and(|level| *level != profiles["release"]["opt-level"])
    };
    let findings: Vec<_> = exceptions.filter(is_lowered).cloned().collect();
    assert_none("`dist` must undo each lower level of `release`", &findings);
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let shared = &manifest(".")["workspace"]["dependencies"];
    let is_in_workspace = |name: &str| shared.get(name).is_some_and(|spec| spec.get("path").is_some());
    let mut findings = Vec::new();
    for (path, _) in texts(&["/Cargo.toml"]).iter().filter(|(path, _)| !path.starts_with("conformance/")) {
        let dir = path.trim_end_matches("/Cargo.toml");
        let Some((_, allowed)) = LAYERS.iter().find(|(layer, _)| *layer == dir) else {
            findings.push(format!("{dir} has no layer"));
            continue;
        };
        for name in dependencies(&manifest(dir)).into_keys() {
            if is_in_workspace(&name) && !allowed.contains(&&*name) {
                findings.push(format!("{dir} uses {name}; it may use {}", allowed.join(", ")));
            }
        }
    }
    for (path, text) in texts(&[".rs"]).iter().filter(|(path, _)| path.starts_with("store/")) {
        for (number, line) in code_lines(text) {
            if line.contains("protocol::") && !line.contains(PROTOCOL_IN_STORE) {
                findings.push(format!("{path}:{number}: store may only use {PROTOCOL_IN_STORE}"));
            }
        }
    }
    assert_none("crates follow the layers in ARCHITECTURE.md", &findings);
}

#[test]
fn versions_and_lints_are_inherited_from_the_workspace() {
    let mut findings = Vec::new();
    for (dir, _) in LAYERS {
        let manifest = manifest(dir);
        for (name, spec) in dependencies(&manifest) {
            if spec.get("workspace").and_then(toml::Value::as_bool) != Some(true) {
                findings.push(format!("{dir}/Cargo.toml: {name} is not `workspace = true`"));
            }
        }
        if manifest.get("lints").and_then(|lints| lints.get("workspace")?.as_bool()) != Some(true) {
            findings.push(format!("{dir}/Cargo.toml: `[lints] workspace = true` is missing"));
        }
    }
    assert_none("versions and lints are set in the root Cargo.toml", &findings);
}

#[test]
fn every_dependency_is_explained() {
    let page = read("docs/internals/dependencies.md").unwrap();
    let workspace = manifest(".");
    let external = workspace["workspace"]["dependencies"].as_table().unwrap().iter();
    let external = external.filter(|(_, spec)| spec.get("path").is_none()).map(|(name, _)| name.clone());
    let findings: Vec<_> = external.filter(|name| !page.contains(name)).collect();
    assert_none("docs/internals/dependencies.md says why each dependency is there", &findings);
}

/// Otherwise `cargo package` produces a package that does not build.
#[test]
fn packages_contain_the_files_they_include() {
    let mut findings = Vec::new();
    for (path, text) in &texts(&[".rs"]) {
        let Some((package, file)) = path.split_once("/src/") else { continue };
        for (_, line) in code_lines(split_tests(path, text).0) {
            let included = line.split_once("include_").and_then(|(_, rest)| rest.split_once("!(\""));
            if included
                .is_some_and(|(_, target)| target.matches("../").count() > file.matches('/').count() + 1)
            {
                findings.push(format!("{path} includes a file outside {package}: {}", line.trim()));
            }
        }
    }
    assert_none("a package contains everything it is built from", &findings);
}
