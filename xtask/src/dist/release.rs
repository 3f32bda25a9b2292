//! The inputs and directories that all artifacts of a release share.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tempfile::TempDir;

use crate::shell::{command, run};

/// The version of the binary, the package, the image and the chart.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The manual, and the files that it links to.
pub const DOCUMENTS: [&str; 8] = [
    "README.md",
    "README.zh-CN.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "conf",
    "docs",
];

/// A release that is being built.
pub struct Release {
    /// The `trireme` binary.
    pub binary: PathBuf,
    /// The directory for the finished artifacts.
    pub output: PathBuf,
    /// Intermediate files; removed on drop.
    pub scratch: TempDir,
}

impl Release {
    /// Creates the output directory, if it is missing.
    pub fn new(binary: PathBuf, output: PathBuf) -> Result<Self> {
        create_dir(&output)?;
        let scratch = tempfile::tempdir().context("failed to create a temporary directory")?;
        Ok(Self { binary, output, scratch })
    }
}

/// The processor architecture, as Debian and container registries name it.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Copies files and directories of the repository into a directory, which it creates.
pub fn copy_into(directory: &Path, sources: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Result<()> {
    create_dir(directory)?;
    run(command("cp").args(["--recursive", "--dereference"]).args(sources).arg(directory))
}

/// Writes a file, and creates its parent directories.
pub fn write(path: &Path, contents: impl AsRef<[u8]>) -> Result<()> {
    path.parent().map_or(Ok(()), create_dir)?;
    std::fs::write(path, contents).with_context(|| format!("failed to write {}", path.display()))
}

/// Gives a tree the modes 644 and 755, whatever the umask of this process and of the checkout.
pub fn normalize_modes(tree: &Path) -> Result<()> {
    run(command("chmod").args(["--recursive", "u=rwX,go=rX,a-s"]).arg(tree))
}

fn create_dir(path: &Path) -> Result<()> {
    std::fs::create_dir_all(path).with_context(|| format!("failed to create {}", path.display()))
}
