//! Finds a group's nodes, and keeps talking to the group while nodes come and go.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use web::views::{ChangePlan, ChangeRefusal, ErrorBody, Members};

use crate::commands::leader::{NodeSelector, post};
use crate::commands::survey::collect_rows;
use crate::context::Context;

/// Allows for the node asking the leader, and the leader asking the other members.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// Allows for the leader contacting the new node, and committing an entry.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);

/// Options that select broker groups.
#[derive(Debug, clap::Args)]
pub(super) struct GroupSelector {
    #[command(flatten)]
    nodes: NodeSelector,
    /// Broker group, if there are several
    #[arg(short = 'g', long = "group", value_name = "GROUP")]
    group: Option<String>,
}

/// Why `POST /members` failed.
#[derive(Debug)]
pub(super) enum PostError {
    /// Repeating the request would not help.
    Refused(ChangeRefusal),
    /// No leader responded. The request may have taken effect.
    Unavailable(String),
}

/// One broker group.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) name: String,
    /// The HTTP addresses of its nodes, starting with the one that was last useful.
    addrs: Vec<String>,
}

impl Group {
    /// The selected groups that have a node that responds.
    pub(super) async fn find_all(context: &Context, selector: &GroupSelector) -> anyhow::Result<Vec<Self>> {
        let mut rows = collect_rows(context, &selector.nodes).await?;
        // The operator may be trusted only at the address that they gave, such as the loopback address.
        rows.sort_by_key(|row| (row.status.is_none(), !selector.nodes.lists(&row.http)));
        let mut groups = BTreeMap::<&str, Vec<String>>::new();
        // A group whose nodes are all down still counts, or a command meant for it could change another one.
        for row in rows.iter().filter(|row| !row.group.is_empty() && !row.http.is_empty()) {
            groups.entry(&row.group).or_default().push(row.http.clone());
        }
        if groups.is_empty() {
            let problems: Vec<_> = rows.iter().flat_map(|row| row.problems.clone()).collect();
            bail!("no node responds: {}", problems.join("; "));
        }
        if let Some(only) = &selector.group {
            let known = groups.keys().copied().collect::<Vec<_>>().join(", ");
            groups.retain(|name, _| name == only);
            ensure!(!groups.is_empty(), "unknown group {only:?}; known groups are {known}");
        }
        Ok(groups.into_iter().map(|(name, addrs)| Self { name: name.to_owned(), addrs }).collect())
    }

    /// The only selected group.
    pub(super) async fn find(context: &Context, selector: &GroupSelector) -> anyhow::Result<Self> {
        let groups = Self::find_all(context, selector).await?;
        <[Self; 1]>::try_from(groups).map(|[group]| group).map_err(|groups| {
            let names: Vec<_> = groups.into_iter().map(|group| group.name).collect();
            anyhow!("there are several groups; choose one with --group: {}", names.join(", "))
        })
    }

    /// The leader's list of members, or else any node's.
    pub(super) async fn members(&mut self, context: &Context) -> anyhow::Result<Members> {
        let net = context.config().platform.net;
        let (mut stale, mut errors) = (None, Vec::new());
        for (index, addr) in self.addrs.iter().enumerate() {
            match Members::fetch(&*net, addr, LIST_TIMEOUT).await {
                Ok(members) if members.group != self.name => {
                    errors.push(format!("{addr} is in another group"));
                }
                Ok(members) if members.current => {
                    self.addrs[..=index].rotate_right(1);
                    self.learn_addresses(&members);
                    return Ok(members);
                }
                Ok(members) => stale = stale.or(Some(members)),
                Err(error) => errors.push(error.to_string()),
            }
        }
        stale.ok_or_else(|| anyhow!("cannot list the members of {}: {}", self.name, errors.join("; ")))
    }

    fn learn_addresses(&mut self, members: &Members) {
        for addr in members.members.iter().filter_map(|member| member.http.as_ref()) {
            if !self.addrs.contains(addr) {
                self.addrs.push(addr.clone());
            }
        }
    }

    /// Sends a request to one node after another, until the leader decides it.
    pub(super) async fn post(&self, context: &Context, path: &str) -> Result<ChangePlan, PostError> {
        let mut errors = Vec::new();
        for addr in &self.addrs {
            let refusal = |error| PostError::Refused(ChangeRefusal { error, hint: None });
            match post(context, addr, path, CHANGE_TIMEOUT).await {
                Ok(response) if response.is_ok() => {
                    return response
                        .parse()
                        .map_err(|error| refusal(format!("bad response from {addr}: {error}")));
                }
                Ok(response) => {
                    let error = ErrorBody::from_response(&response).error;
                    if response.status < 500 {
                        return Err(response.parse().map_or_else(|_| refusal(error), PostError::Refused));
                    }
                    errors.push(format!("{addr}: {error}"));
                }
                Err(error) => errors.push(error.to_string()),
            }
        }
        Err(PostError::Unavailable(errors.join("; ")))
    }
}
