//! The node that a backup reads from, and how it is chosen.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use admin::{GroupArgs, GroupClient};
use bytes::Bytes;
use platform::{Clock, OsClock};
use store::archive::PartId;
use store::backup::{GroupInfo, Manifest, RESPONSE_BYTES_MAX, SourceStatus};
use tokio::task::JoinSet;
use web::views::ErrorBody;

/// A node waits up to a second each for a quorum and for its own log.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// Allows for the node's rate limit, and for a slow link.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// How far a node's clock may be from this machine's.
pub(super) const CLOCK_SKEW_MS_MAX: u64 = 60_000;

/// The time of a status that has just arrived, unless the node's clock disagrees with this machine's. A wrong time
/// would prune the wrong files, in this run or a later one.
pub(super) fn trusted_ms(status: &SourceStatus) -> Option<u64> {
    (OsClock::new().wall_ms().abs_diff(status.as_of_ms) <= CLOCK_SKEW_MS_MAX).then_some(status.as_of_ms)
}

/// A request that a node did not serve.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("{0}")]
    Unreachable(String),
    /// It may serve the request later.
    #[error("{0}")]
    NotReady(String),
    /// It has just deleted what was requested.
    #[error("{0}")]
    Gone(String),
    /// Asking again will not help.
    #[error("{0}")]
    Refused(String),
}

/// One node, as seen by one run of a backup.
#[derive(Clone)]
pub(super) struct Source {
    client: Arc<GroupClient>,
    pub(super) addr: String,
    /// The query parameters that identify the run and the group that it expects.
    identity: String,
}

impl Source {
    /// From here on, the node holds retention back for the run `reader`, and refuses if it changes its group.
    pub(super) fn reading_as(self, reader: u64, group: &GroupInfo) -> Self {
        Self { identity: format!("reader={reader}&group={:032x}&parts=true", group.id), ..self }
    }

    pub(super) async fn status(&self) -> Result<(SourceStatus, GroupInfo), SourceError> {
        let body = self.get(&format!("/backup?{}", self.identity), STATUS_TIMEOUT).await?;
        let status = serde_json::from_slice::<SourceStatus>(&body).ok();
        let parsed = status.and_then(|status| status.group_info().map(|group| (status, group)));
        parsed.ok_or_else(|| SourceError::Refused(format!("{} is not the HTTP port of a node", self.addr)))
    }

    /// The leading entries from `first` through `last`.
    pub(super) async fn entries(self, first: u64, last: u64) -> Result<Bytes, SourceError> {
        self.get(&format!("/backup/log?{}&from={first}&upto={last}", self.identity), CHUNK_TIMEOUT).await
    }

    /// A chunk of the checkpoint after the entry `log_index`. It is empty at the end of the file.
    pub(super) async fn checkpoint(&self, log_index: u64, at: u64) -> Result<Bytes, SourceError> {
        self.get(&format!("/backup/checkpoint?{}&index={log_index}&at={at}", self.identity), CHUNK_TIMEOUT)
            .await
    }

    /// The pages of an archive part from the file position `at`.
    pub(super) async fn part(&self, id: PartId, at: u64) -> Result<Bytes, SourceError> {
        self.get(&format!("/backup/part?{}&name={id}&at={at}", self.identity), CHUNK_TIMEOUT).await
    }

    async fn get(&self, path: &str, timeout: Duration) -> Result<Bytes, SourceError> {
        let addr = &self.addr;
        let response = self.client.get(addr, path, RESPONSE_BYTES_MAX, timeout).await;
        let response =
            response.map_err(|error| SourceError::Unreachable(format!("{addr}: {}", error.reason)))?;
        let reason = || {
            format!("{addr}: {}", ErrorBody::from_response(&response).error.replace(char::is_control, " "))
        };
        match response.status {
            200 => Ok(response.body),
            404 => Err(SourceError::Refused(format!(
                "{addr} does not serve backups; name the HTTP port of a node"
            ))),
            410 => Err(SourceError::Gone(reason())),
            500.. => Err(SourceError::NotReady(reason())),
            _ => Err(SourceError::Refused(reason())),
        }
    }
}

/// A node that is ready to serve a backup.
pub(super) struct Offer {
    pub(super) source: Source,
    pub(super) status: SourceStatus,
    pub(super) group: GroupInfo,
}

/// No node can be used.
#[derive(Debug, thiserror::Error)]
#[error("no node can serve a backup: {}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
pub(super) struct NoSource(Vec<SourceError>);

impl NoSource {
    /// Whether a node is running and may be ready soon.
    pub(super) fn is_temporary(&self) -> bool {
        self.0.iter().any(|error| matches!(error, SourceError::NotReady(_)))
    }

    /// Whether every node has refused for good.
    pub(super) fn is_final(&self) -> bool {
        self.0.iter().all(|error| matches!(error, SourceError::Refused(_)))
    }
}

/// Finds the nodes of the group. It remembers the members that they name, so it needs the name servers or the
/// given addresses only at first.
pub(super) struct Finder<'a> {
    args: &'a GroupArgs,
    client: Arc<GroupClient>,
    members: Vec<String>,
    /// How often each node has failed since the backup last caught up.
    pub(super) failures: BTreeMap<String, u32>,
    /// Why the other nodes were passed over in the last search.
    pub(super) passed_over: Vec<String>,
}

impl<'a> Finder<'a> {
    pub(super) fn new(args: &'a GroupArgs) -> anyhow::Result<Self> {
        let client = Arc::new(GroupClient::new(args)?);
        Ok(Self { args, client, members: Vec::new(), failures: BTreeMap::new(), passed_over: Vec::new() })
    }

    /// Chooses the node that has the most of what `backup` lacks, and among those a follower.
    pub(super) async fn choose(&mut self, backup: Option<&Manifest>) -> Result<Offer, NoSource> {
        let (mut offers, mut errors) = (Vec::new(), Vec::new());
        let mut addrs = match self.listed(backup).await {
            Ok(addrs) => addrs,
            Err(error) => {
                errors.push(error);
                Vec::new()
            }
        };
        let listed = addrs.clone();
        add_new(&mut addrs, &self.members);
        self.ask(&addrs, &mut offers, &mut errors).await;
        let asked = addrs.len();
        for offer in &offers {
            add_new(&mut addrs, &offer.status.peers);
        }
        self.ask(&addrs[asked..], &mut offers, &mut errors).await;
        self.keep_one_group(&mut offers, &mut errors, backup);
        let rank = |offer: &Offer| {
            let first_index = offer.status.first_index;
            let start = backup.map_or(first_index, |manifest| manifest.first_missing(first_index).start);
            let addr = &offer.source.addr;
            let is_skewed = trusted_ms(&offer.status).is_none();
            (
                self.failures.get(addr).copied(),
                start,
                is_skewed,
                offer.status.is_leader,
                !listed.contains(addr),
            )
        };
        let Some(best) = offers.into_iter().min_by_key(rank) else { return Err(NoSource(errors)) };
        self.members = [std::slice::from_ref(&best.source.addr), &best.status.peers].concat();
        self.passed_over = errors.iter().map(ToString::to_string).collect();
        Ok(best)
    }

    /// The addresses from the command line or the name servers.
    async fn listed(&self, backup: Option<&Manifest>) -> Result<Vec<String>, SourceError> {
        let nodes = self.client.find(self.args).await;
        let mut nodes = nodes.map_err(|error| SourceError::Unreachable(error.to_string()))?;
        let mut names: Vec<_> = nodes.iter().map(|(_, name)| name.clone()).collect();
        names.sort();
        names.dedup();
        let of_backup =
            backup.map(|manifest| &manifest.group.broker_name).filter(|name| names.contains(name));
        let known = names.join(", ");
        match self.args.group.as_ref().or(of_backup) {
            Some(wanted) => nodes.retain(|(_, name)| name == wanted || name.is_empty()),
            None if names.len() > 1 => {
                return Err(SourceError::Refused(format!(
                    "there are several groups; choose one with -g: {known}"
                )));
            }
            None => {}
        }
        if nodes.is_empty() {
            return Err(SourceError::Unreachable(format!("the name servers know only the groups {known}")));
        }
        Ok(nodes.into_iter().map(|(addr, _)| addr).collect())
    }

    /// Queries the nodes concurrently, so that one that hangs delays the others only once.
    async fn ask(&self, addrs: &[String], offers: &mut Vec<Offer>, errors: &mut Vec<SourceError>) {
        let mut queries = JoinSet::new();
        for addr in addrs {
            let source =
                Source { client: Arc::clone(&self.client), addr: addr.clone(), identity: String::new() };
            queries.spawn(async move {
                source.status().await.map(|(status, group)| Offer { source, status, group })
            });
        }
        for result in queries.join_all().await {
            match result {
                Ok(offer) => offers.push(offer),
                Err(error) => errors.push(error),
            }
        }
    }

    /// Drops the offers from other groups than the selected one, or all of them if the selection is ambiguous.
    fn keep_one_group(
        &self,
        offers: &mut Vec<Offer>,
        errors: &mut Vec<SourceError>,
        backup: Option<&Manifest>,
    ) {
        let is_other = |offer: &mut Offer| {
            self.args.group.as_ref().is_some_and(|name| *name != offer.group.broker_name)
                || backup.is_some_and(|manifest| manifest.group.id != offer.group.id)
        };
        let expected = backup.map(|manifest| {
            format!(", but this is a backup of {}; each group needs a directory of its own", manifest.group)
        });
        for Offer { source, group, .. } in offers.extract_if(.., is_other) {
            let expected = expected.as_deref().unwrap_or_default();
            errors.push(SourceError::Refused(format!("{} belongs to {group}{expected}", source.addr)));
        }
        if let Some(other) = offers.iter().find(|offer| offer.group.id != offers[0].group.id) {
            let reason =
                format!("the nodes belong to both {} and {}; choose with -a", offers[0].group, other.group);
            *errors = vec![SourceError::Refused(reason)];
            offers.clear();
        }
    }
}

fn add_new(addrs: &mut Vec<String>, more: &[String]) {
    for addr in more {
        if !addrs.contains(addr) {
            addrs.push(addr.clone());
        }
    }
}
