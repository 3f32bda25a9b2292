//! `trireme chaos attach`: a scenario against a group that runs anyway.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;

use super::play::{self, Play};
use super::scenarios;
use crate::checker::Validity;
use crate::group::Attached;
use crate::runner::{self, On};
use crate::scenario::{AttachSpec, ClientPath, Connect, FaultKind, Scenario, Target, WorkloadKind};

/// What is run where no scenario is named.
const DEFAULT: &str = "attach-kill-leader";
/// How long a second Ctrl-C waits until no node is held or down.
const UNDO_WITHIN: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(super) struct AttachArgs {
    /// A file, or the name of a shipped scenario with process faults only
    #[arg(default_value = DEFAULT)]
    scenario: String,
    #[command(flatten)]
    commands: AttachSpec,
    /// Of every random choice, over the scenario's own
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Messages a second, over the scenario's own
    #[arg(long, value_name = "N")]
    rate: Option<u32>,
    /// Where everything of the run goes; must not exist [default: trireme-chaos/NAME-SEED]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Remove the topics and consumer groups that the run has made
    #[arg(long)]
    clean: bool,
    /// Find the group, show the commands for each node, and run none of them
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
    let runtime = play::runtime()?;
    let group = Arc::new(runtime.block_on(Attached::find(commands))?);
    refuse(&scenario, &group)?;
    show(&scenario, &group);
    if args.dry_run {
        say!("nothing was done");
        return Ok(Validity::Valid);
    }
    let undo = Some(undo_by_hand(&group));
    let play = Play { scenario, text, seed: args.seed, dir: args.dir, keep: true, again: None, undo };
    let healing = group.clone();
    // Whoever is impatient gets the verdict of nobody, but his nodes back.
    let give_up = async move {
        match tokio::time::timeout(UNDO_WITHIN, healing.heal()).await {
            Ok(Ok(())) => say!("no node is held or down by us"),
            Ok(Err(error)) => say!("{error:#}"),
            Err(_) => say!(
                "not all nodes could be reached in {UNDO_WITHIN:?}; run {} in the run's directory",
                runner::UNDO
            ),
        }
    };
    let on = On::Attached { group, clean: args.clean };
    play.run(&runtime, on, give_up)
}

/// Everything that this scenario would need and cannot have.
fn refuse(scenario: &Scenario, group: &Attached) -> Result<()> {
    let commands = group.commands();
    let mut problems = Vec::new();
    if scenario.cluster.clients == ClientPath::Proxy {
        problems.push("`clients = \"proxy\"` is for groups that the run starts itself".into());
    }
    for spec in scenario.workload.iter().filter(|spec| spec.kind != WorkloadKind::Log) {
        problems.push(format!("load `{}` is for groups that the run starts itself", spec.kind.word()));
    }
    if !group.is_ours() && scenario.workload.iter().any(|spec| spec.connect == Connect::Followers) {
        problems.push(
            "`connect = \"followers\"` is for Trireme's brokers: followers of RocketMQ's take no messages"
                .into(),
        );
    }
    for fault in scenario.faults() {
        let word = fault.kind.word();
        let missing = match fault.kind {
            FaultKind::Kill | FaultKind::KillAll if commands.kill.is_none() => "--kill",
            FaultKind::RollingRestart if commands.stop.is_none() && commands.kill.is_none() => {
                "--stop or --kill"
            }
            FaultKind::Pause if commands.pause.is_none() || commands.resume.is_none() => {
                "--pause and --resume"
            }
            FaultKind::TransferStorm if !group.is_ours() => {
                problems.push(format!("fault `{word}` is for Trireme's brokers"));
                continue;
            }
            kind if !kind.is_for_all() => {
                problems.push(format!("fault `{word}` is for groups that the run starts itself"));
                continue;
            }
            _ => "",
        };
        if !missing.is_empty() {
            problems.push(format!("fault `{word}` needs a command: {missing}"));
        }
        if let Some(Target::Node(node)) = fault.target
            && node >= group.nodes().size()
        {
            problems
                .push(format!("fault `{word}` is for node {node}, and there are {}", group.nodes().size()));
        }
    }
    problems.dedup();
    if problems.is_empty() {
        Ok(())
    } else {
        bail!("{} cannot be run here:\n  {}", scenario.name, problems.join("\n  "))
    }
}

fn show(scenario: &Scenario, group: &Attached) {
    let whose = if group.is_ours() { "Trireme" } else { "RocketMQ" };
    say!(
        "group {} at {}: {} nodes of {whose}",
        group.name(),
        group.namesrv().join(";"),
        group.nodes().size()
    );
    let commands = group.commands();
    let used = |kinds: &[FaultKind]| scenario.faults().any(|fault| kinds.contains(&fault.kind));
    let ends = used(&[FaultKind::Kill, FaultKind::KillAll, FaultKind::RollingRestart]);
    let all = [
        ("kill", &commands.kill, ends),
        ("stop", &commands.stop, used(&[FaultKind::RollingRestart])),
        ("start", &commands.start, ends),
        ("pause", &commands.pause, used(&[FaultKind::Pause])),
        ("resume", &commands.resume, used(&[FaultKind::Pause])),
    ];
    for node in 0..group.nodes().size() {
        say!("  {} at {}", group.nodes().name(node), group.nodes().addr(node));
        for (name, template, is_used) in &all {
            if let Some(template) = template.as_ref().filter(|_| *is_used) {
                say!("    {name:<7} {}", group.filled(node, template));
            }
        }
    }
    if ends && commands.start.is_none() {
        say!("  no --start: nodes are expected to come back by themselves");
    }
}

/// The commands that bring everything back, for the day on which nobody is left to run them.
fn undo_by_hand(group: &Attached) -> String {
    let commands = group.commands();
    let templates = [&commands.resume, &commands.start];
    let mut script = "# Lets go on and starts every node of the group.\n".to_owned();
    for node in 0..group.nodes().size() {
        for template in templates.into_iter().flatten() {
            script.push_str(&group.filled(node, template));
            script.push('\n');
        }
    }
    script
}
