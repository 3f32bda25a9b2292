//! Embeds the Git commit in the version string.

use std::path::Path;
use std::process::Command;

fn main() {
    let release = env!("CARGO_PKG_VERSION");
    println!("cargo::rerun-if-changed=build.rs");
    // This file changes with every commit. A source archive has no history, so its version has no commit.
    let log = Path::new("../.git/logs/HEAD");
    if log.exists() {
        println!("cargo::rerun-if-changed={}", log.display());
    }
    let output = Command::new("git").args(["rev-parse", "--short=9", "HEAD"]).output();
    let commit = output.ok().filter(|output| output.status.success());
    let commit = commit.and_then(|output| String::from_utf8(output.stdout).ok());
    let version =
        commit.map_or_else(|| release.to_owned(), |commit| format!("{release} ({})", commit.trim()));
    println!("cargo::rustc-env=TRIREME_VERSION={version}");
}
