//! `trireme conf`: sample configurations, systemd units, monitoring files, wrapper scripts and shell
//! completions, embedded in the binary.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Context;
use clap::CommandFactory;
use clap_complete::Shell;
use platform::Sink;

use crate::cli::Cli;

/// Name, description and contents.
const SAMPLES: [(&str, &str, &str); 16] = [
    ("broker.conf", "a standalone node, for development", include_str!("../conf/broker.conf")),
    ("broker-a-n0.conf", "node n0 of a group on three machines", include_str!("../conf/broker-a-n0.conf")),
    ("broker-a-n1.conf", "node n1 of that group", include_str!("../conf/broker-a-n1.conf")),
    ("broker-a-n2.conf", "node n2 of that group", include_str!("../conf/broker-a-n2.conf")),
    ("namesrv.conf", "a name server", include_str!("../conf/namesrv.conf")),
    ("proxy.conf", "a proxy next to an application", include_str!("../conf/proxy.conf")),
    ("haproxy.cfg", "HAProxy in front of a group", include_str!("../conf/haproxy.cfg")),
    (
        "keepalived.conf",
        "a floating IP address that follows the leader",
        include_str!("../conf/keepalived.conf"),
    ),
    (
        "dledger/broker-n0.conf",
        "node n0 of RocketMQ's single-machine fast-try group",
        include_str!("../conf/dledger/broker-n0.conf"),
    ),
    ("dledger/broker-n1.conf", "node n1 of that group", include_str!("../conf/dledger/broker-n1.conf")),
    ("dledger/broker-n2.conf", "node n2 of that group", include_str!("../conf/dledger/broker-n2.conf")),
    (
        "trireme-broker.service",
        "systemd unit for a broker node",
        include_str!("../conf/trireme-broker.service"),
    ),
    (
        "trireme-namesrv.service",
        "systemd unit for a name server",
        include_str!("../conf/trireme-namesrv.service"),
    ),
    ("trireme-proxy.service", "systemd unit for a proxy", include_str!("../conf/trireme-proxy.service")),
    ("alerts", "alerting rules for Prometheus", include_str!("../conf/alerts.yaml")),
    ("grafana", "a dashboard for Grafana", include_str!("../conf/grafana.json")),
];

/// Scripts that stand in for RocketMQ's, with the subcommand that each runs. Unlike links, they work with
/// `sh mqbroker`.
const WRAPPERS: [(&str, &str); 4] =
    [("mqbroker", "broker"), ("mqproxy", "mqproxy"), ("mqnamesrv", "namesrv"), ("mqadmin", "admin")];

/// The variable through which a wrapper passes its name, since POSIX `exec` cannot set the program name.
pub(crate) const CALLED_AS: &str = "TRIREME_CALLED_AS";
/// The same for its path.
pub(crate) const SCRIPT: &str = "TRIREME_SCRIPT";

/// The name prefix of the shell completions.
const COMPLETIONS_PREFIX: &str = "completions/";

/// Prints the named sample, or lists all samples.
///
/// # Errors
/// If there is no sample with that name.
pub(crate) fn run(name: Option<&str>) -> anyhow::Result<ExitCode> {
    let text = match name {
        None => list(),
        Some(name) => {
            sample(name).with_context(|| format!("unknown sample {name:?}; run trireme conf for the list"))?
        }
    };
    Sink::stdout().line(text.trim_end());
    Ok(ExitCode::SUCCESS)
}

fn list() -> String {
    let samples = SAMPLES.iter().map(|(name, about, _)| ((*name).to_owned(), (*about).to_owned()));
    let wrappers = WRAPPERS.map(|(name, _)| (name.to_owned(), format!("wrapper script for `sh {name}`")));
    let shells = [Shell::Bash, Shell::Zsh, Shell::Fish];
    let shells =
        shells.map(|shell| (format!("{COMPLETIONS_PREFIX}{shell}"), format!("completions for {shell}")));
    let lines: Vec<_> =
        samples.chain(wrappers).chain(shells).map(|(name, about)| format!("{name:<26}{about}")).collect();
    lines.join("\n")
}

fn sample(name: &str) -> Option<String> {
    if let Some(shell) = name.strip_prefix(COMPLETIONS_PREFIX) {
        return completions(shell.parse().ok()?);
    }
    if let Some((name, subcommand)) = WRAPPERS.iter().find(|(known, _)| *known == name) {
        return Some(wrapper(name, subcommand));
    }
    SAMPLES.iter().find(|(known, ..)| *known == name).map(|(.., text)| (*text).to_owned())
}

fn wrapper(name: &str, subcommand: &str) -> String {
    let program = std::env::current_exe().unwrap_or_default().display().to_string().replace('\'', r"'\''");
    format!(
        r#"#!/bin/sh
# Replaces RocketMQ's {name}. Runs the trireme next to this script, the one that printed it, or the one on PATH.
program=$(dirname "$0")/trireme
[ -f "$program" ] || program='{program}'
[ -f "$program" ] || program=trireme
export {CALLED_AS}={name} {SCRIPT}="$0"
exec "$program" {subcommand} "$@"
"#
    )
}

fn completions(shell: Shell) -> Option<String> {
    let verbs = admin::command("trireme admin").name("admin");
    let mut program = Cli::command().mut_subcommand("admin", |_| verbs);
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, "trireme", &mut script);
    script.flush().ok()?;
    String::from_utf8(script).ok()
}
