//! `trireme chaos attach`: runs a scenario against an existing group.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;

use super::scenarios;
use super::session::{self, Session};
use crate::checker::Validity;
use crate::fault::FaultKind;
use crate::group::AttachedGroup;
use crate::runner::{self, GroupSource};
use crate::scenario::{AttachSpec, ClientPath, Connect, Scenario, Target, WorkloadKind};

/// The scenario to run if none is given.
const DEFAULT_SCENARIO: &str = "attach-kill-leader";
/// How long a second Ctrl-C waits for paused and killed nodes to be restored.
const UNDO_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(super) struct AttachArgs {
    /// Scenario file, or the name of a built-in scenario that has only process faults
    #[arg(default_value = DEFAULT_SCENARIO)]
    scenario: String,
    #[command(flatten)]
    commands: AttachSpec,
    /// Random seed; overrides the scenario
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Messages per second; overrides the scenario
    #[arg(long, value_name = "N")]
    rate: Option<u32>,
    /// Output directory, which must not exist [default: trireme-chaos/NAME-SEED]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Delete the run's topics and consumer groups at the end
    #[arg(long)]
    clean: bool,
    /// Discover the group and print each node's commands without running them
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn attach(args: AttachArgs) -> Result<Validity> {
    let (mut scenario, text) = scenarios::read(&args.scenario)?;
    if let (Some(rate), Some(log)) =
        (args.rate, scenario.workload.iter_mut().find(|spec| spec.kind == WorkloadKind::Log))
    {
        log.rate = rate.max(1);
    }
    let commands = args.commands.or(scenario.attach.clone().unwrap_or_default());
    let runtime = session::runtime()?;
    let group = Arc::new(runtime.block_on(AttachedGroup::discover(commands))?);
    check_supported(&scenario, &group)?;
    print_plan(&scenario, &group);
    if args.dry_run {
        outln!("dry run: nothing was changed");
        return Ok(Validity::Valid);
    }
    let undo = Some(undo_script(&group));
    let session = Session { scenario, text, seed: args.seed, dir: args.dir, keep: true, replay: None, undo };
    let healing = group.clone();
    // A second Ctrl-C skips the checks, but still restores the nodes.
    let on_abort = async move {
        match tokio::time::timeout(UNDO_TIMEOUT, healing.heal()).await {
            Ok(Ok(())) => outln!("all nodes are restored"),
            Ok(Err(error)) => outln!("{error:#}"),
            Err(_) => outln!(
                "failed to restore all nodes within {UNDO_TIMEOUT:?}; run {} in the output directory",
                runner::UNDO_FILE
            ),
        }
    };
    let target = GroupSource::Attached { group, clean: args.clean };
    session.run(&runtime, target, on_abort)
}

/// Fails with a list of everything in the scenario that cannot be done on this group.
fn check_supported(scenario: &Scenario, group: &AttachedGroup) -> Result<()> {
    let commands = group.commands();
    let mut problems = Vec::new();
    if scenario.cluster.clients == ClientPath::Proxy {
        problems.push("`clients = \"proxy\"` works only with `trireme chaos run`".into());
    }
    for spec in scenario.workload.iter().filter(|spec| spec.kind != WorkloadKind::Log) {
        problems.push(format!("workload `{}` works only with `trireme chaos run`", spec.kind.name()));
    }
    if !group.is_trireme() && scenario.workload.iter().any(|spec| spec.connect == Connect::Followers) {
        problems.push(
            "`connect = \"followers\"` requires Trireme brokers, because RocketMQ followers reject sends"
                .into(),
        );
    }
    for fault in scenario.faults() {
        let name = fault.kind.as_str();
        let missing = match fault.kind {
            FaultKind::Kill | FaultKind::KillAll if commands.kill.is_none() => "--kill",
            FaultKind::RollingRestart if commands.stop.is_none() && commands.kill.is_none() => {
                "--stop or --kill"
            }
            FaultKind::Pause if commands.pause.is_none() || commands.resume.is_none() => {
                "--pause and --resume"
            }
            FaultKind::TransferStorm if !group.is_trireme() => {
                problems.push(format!("fault `{name}` requires Trireme brokers"));
                continue;
            }
            kind if !kind.supports_attach() => {
                problems.push(format!("fault `{name}` works only with `trireme chaos run`"));
                continue;
            }
            _ => "",
        };
        if !missing.is_empty() {
            problems.push(format!("fault `{name}` needs a command: {missing}"));
        }
        if let Some(Target::Node(node)) = fault.target
            && node >= group.nodes().size()
        {
            problems.push(format!(
                "fault `{name}` targets node {node}, but the group has {} nodes",
                group.nodes().size()
            ));
        }
    }
    problems.dedup();
    if problems.is_empty() {
        Ok(())
    } else {
        bail!("{} cannot be run here:\n  {}", scenario.name, problems.join("\n  "))
    }
}

fn print_plan(scenario: &Scenario, group: &AttachedGroup) {
    let product = if group.is_trireme() { "Trireme" } else { "RocketMQ" };
    outln!(
        "group {} at {}: {} {product} nodes",
        group.name(),
        group.namesrv().join(";"),
        group.nodes().size()
    );
    let commands = group.commands();
    let used = |kinds: &[FaultKind]| scenario.faults().any(|fault| kinds.contains(&fault.kind));
    let stops_nodes = used(&[FaultKind::Kill, FaultKind::KillAll, FaultKind::RollingRestart]);
    let all = [
        ("kill", &commands.kill, stops_nodes),
        ("stop", &commands.stop, used(&[FaultKind::RollingRestart])),
        ("start", &commands.start, stops_nodes),
        ("pause", &commands.pause, used(&[FaultKind::Pause])),
        ("resume", &commands.resume, used(&[FaultKind::Pause])),
    ];
    for node in 0..group.nodes().size() {
        outln!("  {} at {}", group.nodes().name(node), group.nodes().addr(node));
        for (name, template, is_used) in &all {
            if let Some(template) = template.as_ref().filter(|_| *is_used) {
                outln!("    {name:<7} {}", group.expand_command(node, template));
            }
        }
    }
    if stops_nodes && commands.start.is_none() {
        outln!("  no --start command: nodes are expected to restart on their own");
    }
}

/// A script that restores every node, in case this process is killed before it can do so.
fn undo_script(group: &AttachedGroup) -> String {
    let commands = group.commands();
    let templates = [&commands.resume, &commands.start];
    let mut script = "# Resumes and starts every node of the group.\n".to_owned();
    for node in 0..group.nodes().size() {
        for template in templates.into_iter().flatten() {
            script.push_str(&group.expand_command(node, template));
            script.push('\n');
        }
    }
    script
}
