//! The steps that all changes share: plan, confirm, begin and wait.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use tokio::time::sleep;
use web::views::{ChangePlan, ChangeRefusal, PlanStatus};

use super::group::{Group, GroupSelector, PostError};
use super::report::{self, Outcome};
use super::request::{Request, parse_name};
use super::watch;
use crate::context::Context;
use crate::report::Report;
use crate::terminal::print_error;
use crate::usage::UsageError;

/// How long to wait for an election, or for a new node that has only just been started.
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// The same with a short `--wait`.
const START_TIMEOUT_MIN: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The options of every command that changes members.
#[derive(Debug, clap::Args)]
pub(super) struct ChangeOptions {
    #[command(flatten)]
    pub(super) groups: GroupSelector,
    /// Print what would happen, and change nothing
    #[arg(long)]
    pub(super) plan: bool,
    /// Stop waiting after SECONDS, or with 0 once the change has begun; by default, wait until it is complete
    #[arg(long, value_name = "SECONDS")]
    pub(super) wait: Option<u32>,
    /// The node's name again, if the group would survive no failure afterward
    #[arg(long, value_name = "NODE", value_parser = parse_name)]
    pub(super) confirm: Option<String>,
}

pub(super) async fn run(
    context: &Context,
    request: &Request,
    options: &ChangeOptions,
) -> anyhow::Result<Report> {
    let subject = request.subject();
    let is_same = options.confirm.as_ref().is_none_or(|name| name == subject);
    UsageError::check(is_same, &format!("--confirm must name {subject}"))?;
    let mut group = Group::find(context, &options.groups).await?;
    let wait = options.wait.map(|seconds| Duration::from_secs(seconds.into()));
    let patience = wait.map_or(START_TIMEOUT, |wait| wait.clamp(START_TIMEOUT_MIN, START_TIMEOUT));
    let plan = plan(context, &group, request, options.plan, patience).await?;
    let is_done = plan.status == PlanStatus::Done;
    if let Some((error, new)) = plan.newcomer_error.as_ref().zip(request.joining()) {
        if options.plan {
            context.print(&report::outcome(&group.name, request, &plan, &Outcome::Planned))?;
        }
        bail!(
            "cannot {request}: {}: {error}\nThe node must be running at that address with joinGroup=true, an empty \
             store, and the group's names, secret and segment size.",
            new.addr
        );
    }
    let moved = request.joining().filter(|_| matches!(request, Request::Move(_)) && options.wait != Some(0));
    if let Some(moved) = moved.filter(|_| is_done && !options.plan) {
        watch::check_moved(context, &mut group, &moved.name).await?;
    }
    if options.plan || is_done {
        let outcome = if is_done { Outcome::AlreadyDone } else { Outcome::Planned };
        return Ok(report::outcome(&group.name, request, &plan, &outcome));
    }
    let mut path = request.path();
    if plan.status == PlanStatus::New && plan.needs_confirmation && options.confirm.is_none() {
        ask_for_confirmation(&group.name, request, &plan)?;
        path = format!("{path}&confirm={subject}");
    } else if let Some(name) = &options.confirm {
        path = format!("{path}&confirm={name}");
    }
    let deadline = wait.map(|wait| context.monotonic() + wait);
    let begun = post(context, &group, &path, patience).await;
    begun.map_err(|error| failure(request, error, "The change may have begun; run the command again."))?;
    let outcome = if wait == Some(Duration::ZERO) {
        Outcome::Begun
    } else {
        Outcome::Done(watch::until_complete(context, &mut group, request, deadline).await?.into())
    };
    if let Some(moved) = moved {
        watch::check_moved(context, &mut group, &moved.name).await?;
    }
    Ok(report::outcome(&group.name, request, &plan, &outcome))
}

/// Asks the leader for the plan. Unless that `is_all` the operator wants, gives the new node time to start.
async fn plan(
    context: &Context,
    group: &Group,
    request: &Request,
    is_all: bool,
    patience: Duration,
) -> anyhow::Result<ChangePlan> {
    let path = format!("{}&plan=true", request.path());
    let deadline = context.monotonic() + if is_all { START_TIMEOUT_MIN } else { patience };
    loop {
        let plan = post(context, group, &path, patience).await.map_err(|error| {
            failure(
                request,
                error,
                "Nothing was changed. Run `trireme admin status` to see which nodes are down. If a majority is gone for \
                 good, see \"The majority is lost\" in docs/members.md.",
            )
        })?;
        if plan.newcomer_error.is_none() || context.monotonic() >= deadline {
            return Ok(plan);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Sends a request, and repeats it for up to `patience` while no leader responds.
async fn post(
    context: &Context,
    group: &Group,
    path: &str,
    patience: Duration,
) -> Result<ChangePlan, PostError> {
    let deadline = context.monotonic() + patience;
    loop {
        match group.post(context, path).await {
            Err(PostError::Unavailable(_)) if context.monotonic() < deadline => sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
}

fn failure(request: &Request, error: PostError, if_unavailable: &str) -> anyhow::Error {
    match error {
        PostError::Refused(ChangeRefusal { error, hint: None }) => anyhow!("cannot {request}: {error}"),
        PostError::Refused(ChangeRefusal { error, hint: Some(hint) }) => {
            anyhow!("cannot {request}: {error}\n{hint}")
        }
        PostError::Unavailable(errors) => {
            anyhow!("cannot {request}: no majority confirms a leader ({errors})\n{if_unavailable}")
        }
    }
}

/// Has the operator type the node's name.
fn ask_for_confirmation(group: &str, request: &Request, plan: &ChangePlan) -> anyhow::Result<()> {
    let subject = request.subject();
    if let Some(loss) = &plan.loss {
        bail!(
            "cannot {request} without confirmation: {loss}\nBring that node back, or pass --confirm {subject}."
        );
    }
    ensure!(
        io::stdin().is_terminal(),
        "cannot {request} without confirmation: afterward, one more failure stops {group}\n\
         Add another node first with `trireme admin addMember`, or accept the risk with --confirm {subject}."
    );
    print_error(&report::plan(group, request, plan));
    print_error(&format!("Afterward, one more failure stops {group}. Type {subject} to continue:"));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    ensure!(answer.trim() == subject, "not confirmed; nothing was changed");
    Ok(())
}
