//! `cargo xtask dist`: the release artifacts and their checksums. Nothing is published.

#![expect(clippy::disallowed_methods, reason = "a build tool, which is never simulated")]

mod archive;
mod chart;
mod debian;
mod image;
mod release;

use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use self::release::{Release, VERSION};
use crate::shell::{cargo, command, is_installed, output, root, run};

/// One kind of release artifact.
struct Artifact {
    name: &'static str,
    /// The programs that build it.
    tools: &'static [&'static str],
    /// Writes it to the output directory, and returns its file name.
    build: fn(&Release) -> Result<String>,
}

static ARTIFACTS: [Artifact; 4] = [
    Artifact { name: "tar", tools: &["tar", "gzip"], build: archive::build },
    Artifact { name: "deb", tools: &["dpkg-deb", "dpkg-shlibdeps"], build: debian::build },
    Artifact { name: "image", tools: &["buildah"], build: image::build },
    Artifact { name: "chart", tools: &["helm"], build: chart::build },
];

/// The arguments of `cargo xtask dist`.
#[derive(Default)]
pub struct Options {
    binary: Option<PathBuf>,
    output: Option<PathBuf>,
    artifacts: Vec<&'static Artifact>,
}

impl Options {
    /// Parses `[--binary FILE] [--output DIR] [ARTIFACT...]`.
    pub fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self::default();
        let mut names = Vec::new();
        let mut args = args.iter().map(String::as_str);
        while let Some(arg) = args.next() {
            let mut path = || -> Result<_> {
                Ok(Some(std::path::absolute(args.next().with_context(|| format!("{arg} needs a value"))?)?))
            };
            match arg {
                "--binary" => options.binary = path()?,
                "--output" => options.output = path()?,
                _ if ARTIFACTS.iter().any(|artifact| artifact.name == arg) => names.push(arg),
                _ => bail!("unexpected argument {arg:?}"),
            }
        }
        let is_chosen = |artifact: &&Artifact| names.is_empty() || names.contains(&artifact.name);
        options.artifacts = ARTIFACTS.iter().filter(is_chosen).collect();
        Ok(options)
    }
}

/// Builds the artifacts and `SHA256SUMS`, and prints their paths.
pub fn build(options: Options) -> Result<()> {
    // Before the compilation, which takes minutes.
    for artifact in &options.artifacts {
        if let Some(tool) = artifact.tools.iter().find(|tool| !is_installed(tool)) {
            bail!(
                "`{}` needs {tool}; install it, or name the artifacts to build, as in `cargo xtask dist tar`",
                artifact.name
            );
        }
    }

    let target = root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
    let binary = match options.binary {
        Some(binary) => binary,
        None => {
            // Cargo would otherwise put its own files into target/dist, among the artifacts.
            let build = target.join("dist-build");
            run(cargo("build --profile dist --locked --package trireme --target-dir").arg(&build))?;
            build.join("dist/trireme")
        }
    };
    let version = output(command(&binary).arg("version"))?;
    ensure!(
        version.split_whitespace().nth(1) == Some(VERSION),
        "{} reports {version:?}, but this checkout is version {VERSION}",
        binary.display()
    );

    let release = Release::new(binary, options.output.unwrap_or_else(|| target.join("dist")))?;
    // Checksums from an earlier run must not outlive the files that this one replaces.
    let checksums = release.output.join("SHA256SUMS");
    if checksums.exists() {
        std::fs::remove_file(&checksums)?;
    }
    let files: Vec<String> =
        options.artifacts.iter().map(|artifact| (artifact.build)(&release)).collect::<Result<_>>()?;
    run(command("sha256sum").args(&files).current_dir(&release.output).stdout(File::create(&checksums)?))?;

    for file in files.iter().map(|file| release.output.join(file)).chain([checksums]) {
        println!("{}", file.display());
    }
    Ok(())
}
