//! The tar archive: the binary, the samples, the Compose file and the manual.

use std::env::consts::{ARCH, OS};

use anyhow::Result;

use super::release::{DOCUMENTS, Release, VERSION, copy_into, normalize_modes};
use crate::shell::{command, run};

/// Builds `trireme-<version>-<arch>-<os>.tar.gz`.
pub fn build(release: &Release) -> Result<String> {
    let name = format!("trireme-{VERSION}-{ARCH}-{OS}");
    let tree = release.scratch.path().join(&name);
    copy_into(&tree, DOCUMENTS.into_iter().chain(["LICENSE"]))?;
    copy_into(&tree.join("deploy"), ["deploy/compose.yaml"])?;
    run(command("install").arg(&release.binary).arg(tree.join("trireme")))?;
    normalize_modes(&tree)?;

    let file = format!("{name}.tar.gz");
    run(command("tar")
        .args(["--create", "--gzip", "--sort=name", "--owner=root:0", "--group=root:0", "--file"])
        .arg(release.output.join(&file))
        .arg(&name)
        .current_dir(&release.scratch))?;
    Ok(file)
}
