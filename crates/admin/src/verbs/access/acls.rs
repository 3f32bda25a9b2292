//! `createAcl`, `updateAcl`, `deleteAcl`, `getAcl`, `listAcl` and `copyAcl`.

use anyhow::bail;
use client::protocol::command::access::{AclInfo, PolicyEntryInfo, PolicyInfo};
use serde_json::json;

use super::users::confirmation;
use crate::context::{Context, Target};
use crate::report::{Report, Table};
use crate::verb::Verb;

/// Flags of `createAcl` and `updateAcl`.
#[derive(Debug, clap::Args)]
struct RuleArgs {
    #[command(flatten)]
    target: Target,
    /// The user, as User:name
    #[arg(short = 's', long = "subject", value_name = "SUBJECT")]
    subject: String,
    /// What it is about, separated by commas: Topic:orders, Topic:or*, Group:*, Cluster:*, *
    #[arg(short = 'r', long = "resources", value_name = "RESOURCES", value_delimiter = ',')]
    resources: Vec<String>,
    /// What may be done with it, separated by commas: Pub, Sub, Create, Update, Delete, Get, List, All
    #[arg(short = 'a', long = "actions", value_name = "ACTIONS", value_delimiter = ',')]
    actions: Vec<String>,
    /// From where only, separated by commas: addresses and networks as 10.0.0.0/8
    #[arg(short = 'i', long = "sourceIp", value_name = "ADDRS", value_delimiter = ',')]
    sources: Vec<String>,
    /// Allow or Deny
    #[arg(short = 'd', long = "decision", value_name = "Allow|Deny")]
    decision: String,
}

impl RuleArgs {
    async fn set(self, context: &Context, classic: &str) -> anyhow::Result<Report> {
        let trimmed = |texts: &[String]| texts.iter().map(|text| text.trim().to_owned()).collect::<Vec<_>>();
        let entry = |resource: String| PolicyEntryInfo {
            actions: trimmed(&self.actions),
            decision: Some(self.decision.clone()),
            resource: Some(resource),
            source_ips: trimmed(&self.sources),
        };
        let entries = trimmed(&self.resources).into_iter().map(entry).collect();
        let acl = AclInfo {
            subject: Some(self.subject.clone()),
            policies: vec![PolicyInfo { entries, policy_type: None }],
        };
        let admin = context.admin().await?;
        let nodes = context.nodes(&self.target).await?;
        context.at_each(&nodes, async |addr| Ok(admin.set_acl_at(addr, &acl).await?)).await?;
        let resources = self.resources.join(", ");
        Ok(confirmation(classic, &format!("what {} may do with {resources} is set", self.subject), &nodes))
    }
}

/// `createAcl`.
#[derive(Debug, clap::Args)]
pub(crate) struct CreateAcl {
    #[command(flatten)]
    rule: RuleArgs,
}

impl Verb for CreateAcl {
    const NAME: &'static str = "createAcl";
    const ABOUT: &'static str = "Allow or forbid a user to do something with topics, groups or the cluster";
    const EXAMPLES: &'static [&'static str] = &[
        "-c RaftCluster -s User:reports -r Topic:orders,Group:reports -a Sub -d Allow",
        "-c RaftCluster -s User:reports -r Topic:* -a Pub -i 10.0.0.0/8 -d Deny",
    ];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        self.rule.set(context, "create acl").await
    }
}

/// `updateAcl`.
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateAcl {
    #[command(flatten)]
    rule: RuleArgs,
}

impl Verb for UpdateAcl {
    const NAME: &'static str = "updateAcl";
    const ABOUT: &'static str = "The same as createAcl: what is set about the resource already is replaced";
    const EXAMPLES: &'static [&'static str] =
        &["-c RaftCluster -s User:reports -r Topic:orders -a Pub,Sub -d Allow"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        self.rule.set(context, "update acl").await
    }
}

/// Flags of `deleteAcl`.
#[derive(Debug, clap::Args)]
pub(crate) struct DeleteAcl {
    #[command(flatten)]
    target: Target,
    /// The user, as User:name
    #[arg(short = 's', long = "subject", value_name = "SUBJECT")]
    subject: String,
    /// The resource, as it was set; without it all of them
    #[arg(short = 'r', long = "resources", value_name = "RESOURCE")]
    resource: Option<String>,
}

impl Verb for DeleteAcl {
    const NAME: &'static str = "deleteAcl";
    const ABOUT: &'static str = "Remove what is set for a user";
    const EXAMPLES: &'static [&'static str] =
        &["-c RaftCluster -s User:reports -r Topic:orders", "-c RaftCluster -s User:reports"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let nodes = context.nodes(&self.target).await?;
        let resource = self.resource.as_deref();
        // A group deletes the rule on all its nodes at once, so later nodes report that it does not exist.
        let mut is_removed = false;
        let delete = async |addr: &str| admin.delete_acl_at(addr, &self.subject, resource).await;
        for addr in &nodes {
            match delete(addr).await {
                Err(error) if is_removed && error.code() == Some(16) => {}
                Err(error) => return Err(error.into()),
                Ok(()) => is_removed = true,
            }
        }
        let scope = resource.unwrap_or("everything");
        Ok(confirmation(
            "delete acl",
            &format!("what was set for {} about {scope} is removed", self.subject),
            &nodes,
        ))
    }
}

/// One row per rule.
fn table(acls: Vec<AclInfo>) -> Report {
    let mut table = Table::new(&[
        ("subject", "Subject"),
        ("policyType", "Type"),
        ("resource", "Resource"),
        ("actions", "Actions"),
        ("sourceIps", "From"),
        ("decision", "Decision"),
    ]);
    for acl in acls {
        for policy in acl.policies {
            for entry in policy.entries {
                table.push(vec![
                    json!(acl.subject),
                    json!(policy.policy_type),
                    json!(entry.resource),
                    json!(entry.actions.join(", ")),
                    json!(entry.source_ips.join(", ")),
                    json!(entry.decision),
                ]);
            }
        }
    }
    Report::Table(table)
}

/// Flags of `getAcl`.
#[derive(Debug, clap::Args)]
pub(crate) struct GetAcl {
    #[command(flatten)]
    target: Target,
    /// The user, as User:name
    #[arg(short = 's', long = "subject", value_name = "SUBJECT")]
    subject: String,
}

impl Verb for GetAcl {
    const NAME: &'static str = "getAcl";
    const ABOUT: &'static str = "Show what a user may do";
    const EXAMPLES: &'static [&'static str] = &["-c RaftCluster -s User:reports"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        for addr in context.leaders(&self.target).await? {
            if let Some(acl) = admin.acl_at(&addr, &self.subject).await? {
                return Ok(table(vec![acl]));
            }
        }
        if context.is_classic() { Ok(Report::Silence) } else { bail!("nothing is set for {}", self.subject) }
    }
}

/// Flags of `listAcl`.
#[derive(Debug, clap::Args)]
pub(crate) struct ListAcl {
    #[command(flatten)]
    target: Target,
    /// Only subjects that contain this
    #[arg(short = 's', long = "subject", value_name = "TEXT", default_value = "")]
    subject: String,
    /// Only resources that contain this
    #[arg(short = 'r', long = "resource", value_name = "TEXT", default_value = "")]
    resource: String,
}

impl Verb for ListAcl {
    const NAME: &'static str = "listAcl";
    const ABOUT: &'static str = "Show what users may do";
    const EXAMPLES: &'static [&'static str] = &["-c RaftCluster", "-c RaftCluster -r orders"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let mut acls = Vec::new();
        for addr in context.leaders(&self.target).await? {
            acls.extend(admin.acls_at(&addr, &self.subject, &self.resource).await?);
        }
        Ok(if acls.is_empty() && context.is_classic() { Report::Silence } else { table(acls) })
    }
}

/// Flags of `copyAcl`.
#[derive(Debug, clap::Args)]
pub(crate) struct CopyAcl {
    /// The broker that has it, host:port
    #[arg(short = 'f', long = "fromBroker", value_name = "ADDR")]
    from: String,
    /// The broker that gets it, host:port
    #[arg(short = 't', long = "toBroker", value_name = "ADDR")]
    to: String,
    /// Only for these, as User:name, separated by commas
    #[arg(short = 's', long = "subjects", value_name = "SUBJECTS", value_delimiter = ',')]
    subjects: Vec<String>,
}

impl Verb for CopyAcl {
    const NAME: &'static str = "copyAcl";
    const ABOUT: &'static str =
        "Copy what users may do from one broker group to another, which has the users";
    const EXAMPLES: &'static [&'static str] = &["-f 10.0.0.1:10911 -t 127.0.0.1:30911"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let admin = context.admin().await?;
        let Self { from, to, subjects } = &self;
        let mut acls = admin.acls_at(from, "", "").await?;
        acls.retain(|acl| {
            subjects.is_empty() || acl.subject.as_ref().is_some_and(|name| subjects.contains(name))
        });
        let mut lines = Vec::new();
        for acl in acls {
            admin.set_acl_at(to, &acl).await?;
            let subject = acl.subject.unwrap_or_default();
            lines.push(format!("copy acl of {subject} from {from} to {to} success."));
        }
        Ok(Report::done(
            format!("{} users may do at {to} what they may at {from}", lines.len()),
            lines.join("\n"),
        ))
    }
}
