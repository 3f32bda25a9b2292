//! The container image, built from the `Dockerfile` around the release's binary.

use anyhow::Result;

use super::release::{Release, VERSION, architecture};
use crate::shell::{command, output, run};

/// Builds `trireme-<version>-<arch>.image.tar`, which holds `trireme:<version>`.
///
/// The format is that of `docker save`, uncompressed, because every engine loads that. Docker's classic image
/// store rejects an OCI archive.
pub fn build(release: &Release) -> Result<String> {
    let scratch = release.scratch.path();
    let staged = scratch.join("staged");
    run(command("deploy/image/stage").arg(&release.binary).arg(&staged))?;

    // A private store needs no daemon and no overlay file system, and leaves the user's images alone.
    let buildah = || {
        let mut buildah = command("buildah");
        buildah.arg("--root").arg(scratch.join("store")).arg("--runroot").arg(scratch.join("run"));
        buildah.args(["--storage-driver", "vfs"]);
        buildah
    };
    let tag = format!("trireme:{VERSION}");
    let built = output(
        buildah()
            .args(["build", "--quiet", "--isolation", "chroot", "--pull-never", "--file", "Dockerfile"])
            .arg(format!("--build-context=staged={}", staged.display()))
            .arg(format!("--label=org.opencontainers.image.version={VERSION}"))
            .arg(&staged),
    )?;
    let tar = scratch.join("image.tar");
    output(
        buildah().args(["push", "--quiet", &built]).arg(format!("docker-archive:{}:{tag}", tar.display())),
    )?;
    // Without root, only buildah can delete the files that belong to the image's user.
    output(buildah().args(["rmi", "--all"]))?;

    // buildah neither overwrites an archive nor accepts a colon in its path.
    let file = format!("trireme-{VERSION}-{}.image.tar", architecture());
    run(command("mv").arg(tar).arg(release.output.join(&file)))?;
    Ok(file)
}
