//! The Debian package. Its control files are in `deploy/debian`.

use std::path::Path;

use anyhow::{Context, Result};

use super::release::{DOCUMENTS, Release, VERSION, architecture, copy_into, normalize_modes, write};
use crate::shell::{command, output, root, run};

const ROLES: [&str; 3] = ["broker", "namesrv", "proxy"];

/// Each shell, and where it looks for a package's completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/trireme"),
    ("fish", "usr/share/fish/vendor_completions.d/trireme.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_trireme"),
];

/// Builds `trireme_<version>_<arch>.deb`.
pub fn build(release: &Release) -> Result<String> {
    let tree = release.scratch.path().join("package");
    add_files(release, &tree)?;

    // In Debian's ordering, a tilde puts a pre-release before the release.
    let version = VERSION.replacen('-', "~", 1);
    let usage = output(command("du").args(["--summarize", "--apparent-size", "-k"]).arg(&tree))?;
    let control = read("deploy/debian/control")?
        .replace("@VERSION@", &version)
        .replace("@ARCHITECTURE@", architecture())
        .replace("@INSTALLED_SIZE@", usage.split_whitespace().next().context("du printed nothing")?)
        .replace("@DEPENDS@", &dependencies(release)?);
    write(&tree.join("DEBIAN/control"), control)?;
    let scripts = ["conffiles", "postinst", "postrm", "prerm"].map(|name| format!("deploy/debian/{name}"));
    copy_into(&tree.join("DEBIAN"), scripts)?;
    let checksums =
        output(command("find").args(["usr", "-type", "f", "-exec", "md5sum", "{}", "+"]).current_dir(&tree))?;
    write(&tree.join("DEBIAN/md5sums"), checksums + "\n")?;
    normalize_modes(&tree)?;

    let file = format!("trireme_{version}_{}.deb", architecture());
    // Every dpkg reads gzip. Ubuntu's default is zstd, which older Debian releases do not.
    output(
        command("dpkg-deb")
            .args(["--root-owner-group", "-Zgzip", "-z6", "--build"])
            .arg(&tree)
            .arg(release.output.join(&file)),
    )?;
    Ok(file)
}

/// Adds everything that the package installs.
fn add_files(release: &Release, tree: &Path) -> Result<()> {
    run(command("install").arg("-D").arg(&release.binary).arg(tree.join("usr/bin/trireme")))?;
    copy_into(&tree.join("etc/trireme"), ROLES.map(|role| format!("conf/{role}.conf")))?;
    write(&tree.join("etc/needrestart/conf.d/trireme.conf"), read("deploy/debian/needrestart.conf")?)?;
    for role in ROLES {
        let name = format!("trireme-{role}.service");
        // The samples are written for an installation by hand.
        let unit = read(&format!("conf/{name}"))?
            .replace(&format!("# /etc/systemd/system/{name}\n"), "")
            .replace("/usr/local/bin/", "/usr/bin/");
        write(&tree.join("usr/lib/systemd/system").join(name), unit)?;
    }
    for (shell, path) in COMPLETIONS {
        let script = output(command(&release.binary).args(["conf", &format!("completions/{shell}")]))?;
        write(&tree.join(path), script + "\n")?;
    }
    copy_into(&tree.join("usr/share/doc/trireme"), DOCUMENTS)?;
    write(&tree.join("usr/share/doc/trireme/copyright"), read("LICENSE")?)
}

/// The packages that provide `useradd` and the binary's shared libraries.
fn dependencies(release: &Release) -> Result<String> {
    // dpkg-shlibdeps insists on running in a source package.
    let source = release.scratch.path().join("source");
    write(&source.join("debian/control"), "Source: trireme\n")?;
    let libraries = output(command("dpkg-shlibdeps").arg("-O").arg(&release.binary).current_dir(source))?;
    // It prints nothing for a static binary.
    Ok(libraries
        .strip_prefix("shlibs:Depends=")
        .map_or("passwd".to_owned(), |list| format!("{list}, passwd")))
}

fn read(path: &str) -> Result<String> {
    std::fs::read_to_string(root().join(path)).with_context(|| format!("failed to read {path}"))
}
