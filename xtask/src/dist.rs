//! The release archive: the binary, the samples and the manual, with a checksum.

use std::env::consts::{ARCH, OS};
use std::fs::File;

use anyhow::{Context, Result};

use crate::shell::{cargo, command, root, run};

const CONTENTS: [&str; 6] = ["README.md", "README.zh-CN.md", "CHANGELOG.md", "LICENSE", "conf", "docs"];

/// Builds `target/dist/trireme-<version>-<arch>-<os>.tar.gz` and its `.sha256` file.
#[expect(clippy::disallowed_methods, reason = "a build tool, which is never simulated")]
pub fn build_archive() -> Result<()> {
    let target = root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
    run(cargo("build --release --locked --package trireme --target-dir").arg(&target))?;

    let name = format!("trireme-{}-{ARCH}-{OS}", env!("CARGO_PKG_VERSION"));
    let dist = target.join("dist");
    let staging = dist.join(&name);
    if staging.exists() {
        std::fs::remove_dir_all(&staging)
            .with_context(|| format!("failed to remove {}", staging.display()))?;
    }
    std::fs::create_dir_all(&staging).with_context(|| format!("failed to create {}", staging.display()))?;
    run(command("cp").arg("-R").args(CONTENTS).arg(target.join("release/trireme")).arg(&staging))?;

    let archive = format!("{name}.tar.gz");
    run(command("tar").args(["-czf", &archive, &name]).current_dir(&dist))?;
    let checksum = File::create(dist.join(format!("{archive}.sha256")))?;
    run(command("sha256sum").arg(&archive).current_dir(&dist).stdout(checksum))?;
    println!("{}", dist.join(archive).display());
    Ok(())
}
