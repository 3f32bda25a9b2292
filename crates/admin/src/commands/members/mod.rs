//! `members`, `addMember`, `replaceMember` and `removeMember`.
//!
//! The group's leader carries out a change. These commands only begin it and watch it, so they can be
//! interrupted and repeated.

mod change;
mod group;
mod report;
mod request;
mod watch;

use std::time::Duration;

use self::change::ChangeOptions;
use self::group::{Group, GroupSelector};
use self::request::{NewMember, Request, parse_name};
use super::leader::NodeSelector;
use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::Report;

/// Options of `members`.
#[derive(Debug, clap::Args)]
pub(crate) struct Members {
    #[command(flatten)]
    groups: GroupSelector,
    /// Wait up to SECONDS for the change in progress to end
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "60")]
    wait: Option<u32>,
    /// Abandon the change in progress
    #[arg(long)]
    cancel: bool,
    /// With --cancel: print what would happen, and change nothing
    #[arg(long, requires = "cancel")]
    plan: bool,
}

impl AdminCommand for Members {
    const NAME: &'static str = "members";
    const ABOUT: &'static str = "List each group's members, and the change in progress";
    const EXAMPLES: &'static [&'static str] = &["", "--json", "--wait 600", "--cancel"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        if self.cancel {
            let options =
                ChangeOptions { groups: self.groups, plan: self.plan, wait: self.wait, confirm: None };
            return change::run(context, &Request::Cancel, &options).await;
        }
        let deadline = self.wait.map(|seconds| context.monotonic() + Duration::from_secs(seconds.into()));
        let mut failures = Vec::new();
        for mut group in Group::find_all(context, &self.groups).await? {
            if deadline.is_some()
                && let Err(error) = watch::until_idle(context, &mut group, deadline).await
            {
                failures.push(format!("{error:#}"));
            }
            match group.members(context).await {
                Ok(members) => {
                    context.print_item(&report::members(&members, context.now_ms()))?;
                    if !members.current {
                        failures
                            .push(format!("{} has no leader, so the list may be out of date", group.name));
                    }
                }
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        anyhow::ensure!(failures.is_empty(), "{}", failures.join("; "));
        Ok(Report::Empty)
    }
}

/// Options of `addMember`.
#[derive(Debug, clap::Args)]
#[command(mut_arg("http", NodeSelector::one_address_each))]
pub(crate) struct AddMember {
    /// The new node and its peer address. It must be running, with joinGroup=true
    #[arg(value_name = "NODE=HOST:PORT")]
    new: NewMember,
    #[command(flatten)]
    options: ChangeOptions,
}

impl AdminCommand for AddMember {
    const NAME: &'static str = "addMember";
    const ABOUT: &'static str = "Add a node to a running group";
    const EXAMPLES: &'static [&'static str] = &["n3=10.0.0.4:40911 --plan", "n3=10.0.0.4:40911"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        change::run(context, &Request::Add(self.new), &self.options).await
    }
}

/// Options of `replaceMember`.
#[derive(Debug, clap::Args)]
#[command(mut_arg("http", NodeSelector::one_address_each))]
pub(crate) struct ReplaceMember {
    /// The node to replace, dead or running
    #[arg(value_name = "NODE", value_parser = parse_name)]
    old: String,
    /// The new node and its peer address. With the same name, the node moves to that address
    #[arg(long = "with", value_name = "NODE=HOST:PORT")]
    new: NewMember,
    #[command(flatten)]
    options: ChangeOptions,
}

impl AdminCommand for ReplaceMember {
    const NAME: &'static str = "replaceMember";
    const ABOUT: &'static str = "Replace a node, or move it to another address";
    const EXAMPLES: &'static [&'static str] =
        &["n1 --with n3=10.0.0.4:40911 --plan", "n1 --with n3=10.0.0.4:40911", "n1 --with n1=10.0.0.7:40911"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let Self { old, new, options } = self;
        let request = if old == new.name { Request::Move(new) } else { Request::Replace { old, new } };
        change::run(context, &request, &options).await
    }
}

/// Options of `removeMember`.
#[derive(Debug, clap::Args)]
#[command(mut_arg("http", NodeSelector::one_address_each))]
pub(crate) struct RemoveMember {
    /// The node to remove. Its name can never be used again
    #[arg(value_name = "NODE", value_parser = parse_name)]
    old: String,
    #[command(flatten)]
    options: ChangeOptions,
}

impl AdminCommand for RemoveMember {
    const NAME: &'static str = "removeMember";
    const ABOUT: &'static str = "Remove a node from a running group";
    const EXAMPLES: &'static [&'static str] = &["n4 --plan", "n4", "n2 --confirm n2"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        change::run(context, &Request::Remove(self.old), &self.options).await
    }
}
