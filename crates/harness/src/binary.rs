//! Locates the binaries under test.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result, bail, ensure};

/// The `trireme` binary of this workspace, or the one that `TRIREME_BIN` names.
///
/// # Errors
/// Fails if the binary does not build.
pub fn built() -> Result<PathBuf> {
    static BUILT: OnceLock<Result<PathBuf>> = OnceLock::new();
    let build_binary = || match std::env::var_os("TRIREME_BIN") {
        Some(binary) => Ok(binary.into()),
        // Cargo builds a package's binary along with its integration tests.
        None => Ok(build(&["--test", "cli"])?.join("trireme")),
    };
    match BUILT.get_or_init(build_binary) {
        Ok(binary) => Ok(binary.clone()),
        Err(error) => bail!("{error:#}"),
    }
}

/// The binary of the last release, which `TRIREME_RELEASED` names. Tests that call this are `#[ignore]`d.
///
/// # Errors
/// Fails if the variable is not set.
pub fn released() -> Result<PathBuf> {
    let path = std::env::var_os("TRIREME_RELEASED").filter(|path| !path.is_empty());
    path.map(PathBuf::from).context("TRIREME_RELEASED is not set; run `cargo xtask test --all`")
}

/// Brings the given cargo targets up to date in the running test's profile, and returns its output directory.
///
/// It selects the whole workspace, so that features resolve exactly as in `cargo test --workspace`. Under
/// that command everything is already fresh. Under `cargo test -p`, this builds what is missing and says so.
///
/// # Errors
/// Fails if the build fails, or if the caller was not started by `cargo test` or `cargo run --example`.
pub fn build(targets: &[&str]) -> Result<PathBuf> {
    let executable = std::env::current_exe()?;
    let unexpected = || format!("{} is not in <target>/<profile>/deps", executable.display());
    let profile_dir = executable.ancestors().nth(2).with_context(unexpected)?;
    let target_dir = profile_dir.parent().with_context(unexpected)?;
    let profile = profile_dir.file_name().with_context(unexpected)?;
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");

    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--workspace"]).args(targets).arg("--target-dir").arg(target_dir);
    cargo.arg("--profile").arg(if profile == "debug" { "test".as_ref() } else { profile });
    // Cargo exports these to tests. Some build scripts watch them, so passing them on would cause a rebuild.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"]
            .iter()
            .any(|prefix| name.to_string_lossy().starts_with(prefix))
        {
            cargo.env_remove(name);
        }
    }
    // Bypasses the test runner's output capture, which `eprintln!` would not.
    writeln!(
        std::io::stderr(),
        "checking that `cargo build --workspace {}` is up to date",
        targets.join(" ")
    )?;
    let status = cargo.current_dir(workspace).status().context("failed to run cargo")?;
    ensure!(status.success(), "cargo build failed with {status}");
    Ok(profile_dir.to_owned())
}
