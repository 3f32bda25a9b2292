//! Subprocesses that run in the workspace root.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

/// The workspace root.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is a member of the workspace")
}

/// A command that runs in the workspace root. A `program` that contains a slash is relative to it.
pub fn command(program: impl AsRef<Path>) -> Command {
    let program = program.as_ref();
    let is_path = program.components().count() > 1;
    let mut command = Command::new(if is_path { root().join(program) } else { program.into() });
    command.current_dir(root());
    // `cargo run` exports these. Some build scripts watch them, so passing them on would cause a rebuild.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}

/// A cargo command with space-separated arguments.
pub fn cargo(args: &str) -> Command {
    let mut cargo = command("cargo");
    cargo.args(args.split(' '));
    cargo
}

/// Whether a program is on the `PATH`.
pub fn is_installed(program: &str) -> bool {
    command(program).arg("--help").output().is_ok()
}

/// Prints a command and runs it. Fails unless it exits with status 0.
pub fn run(command: &mut Command) -> Result<()> {
    let line = announce(command);
    let status = command.status().with_context(|| format!("failed to start `{line}`"))?;
    ensure!(status.success(), "`{line}` failed with {status}");
    Ok(())
}

/// Like [`run`], but returns the standard output, without its trailing newline.
pub fn output(command: &mut Command) -> Result<String> {
    let line = announce(command);
    let output =
        command.stderr(Stdio::inherit()).output().with_context(|| format!("failed to start `{line}`"))?;
    ensure!(output.status.success(), "`{line}` failed with {}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

fn announce(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let line = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    eprintln!("$ {line}");
    line
}
