//! The Helm chart.

use anyhow::Result;

use super::release::{Release, VERSION};
use crate::shell::{command, output};

/// Builds `trireme-<version>.tgz`.
pub fn build(release: &Release) -> Result<String> {
    output(
        command("helm")
            .args(["package", "deploy/helm/trireme", "--version", VERSION, "--app-version", VERSION])
            .arg("--destination")
            .arg(&release.output),
    )?;
    Ok(format!("trireme-{VERSION}.tgz"))
}
