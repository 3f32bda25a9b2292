//! Development commands: `cargo xtask <command>`.
//!
//! Every command prints the programs it runs, so that a failing step can be repeated by hand.

mod dist;
mod shell;

use std::process::ExitCode;

use anyhow::{Result, bail};

use crate::shell::{cargo, command, output, run};

const USAGE: &str = "\
Usage: cargo xtask <COMMAND> [ARGS]

Commands:
  check        Formatting, clippy, tidy and cargo-deny; run it before every commit
  test         The default tier of tests; ARGS go to `cargo test`, such as a test name
  test --all   Both tiers, optimized; needs root. ARGS go to the tests, such as a test name
  tidy         The repository's conventions: layers, cycles, wording, links
  sim          Simulation seeds, such as `sim --seeds 1000..3000 raft`
  conformance  Stock RocketMQ clients against a real group, such as `conformance go`
  dist         The release artifacts and their checksums:
               dist [--binary FILE] [--output DIR] [tar] [deb] [image] [chart]
               By default, all four are built with full optimization, in target/dist";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let Some((name, args)) = args.split_first() else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let result = match (name.as_str(), args) {
        ("check", []) => check(),
        ("test", [flag, args @ ..]) if flag == "--all" => test_all(args),
        ("test", _) => run(cargo("test --workspace --locked").args(args)),
        ("tidy", _) => tidy(args),
        ("sim", _) => run(command("cluster-tests/simfuzz").args(args)),
        ("conformance", _) => run(command("conformance/run").args(args)),
        ("dist", _) => match dist::Options::parse(args) {
            Ok(options) => dist::build(options),
            Err(error) => {
                eprintln!("xtask: {error:#}\n\n{USAGE}");
                return ExitCode::from(2);
            }
        },
        ("help" | "--help" | "-h", _) => {
            println!("{USAGE}");
            Ok(())
        }
        _ => {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    };
    if let Err(error) = result {
        eprintln!("xtask: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn check() -> Result<()> {
    run(&mut cargo("fmt --all --check"))?;
    run(&mut cargo("clippy --workspace --all-targets --locked -- -D warnings"))?;
    tidy(&[])?;
    deny()
}

/// Runs the ignored tests too, after building the release that some of them need.
fn test_all(args: &[String]) -> Result<()> {
    let mut test = cargo("test --workspace --locked --profile ci --no-fail-fast -- --include-ignored");
    test.env("TRIREME_RELEASED", output(&mut command(".ci/released"))?);
    run(test.args(args))
}

fn tidy(args: &[String]) -> Result<()> {
    run(cargo("test --quiet --package xtask --test tidy --locked").args(args))
}

/// Runs the checks of `cargo deny` that need no advisory database.
fn deny() -> Result<()> {
    if !cargo("deny --version").output().is_ok_and(|output| output.status.success()) {
        bail!("cargo-deny is not installed; run `cargo install --locked cargo-deny`");
    }
    run(&mut cargo("deny --locked check --hide-inclusion-graph bans licenses sources"))
}
