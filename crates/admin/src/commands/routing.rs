//! The part of a cluster's health that no node can see: which groups and nodes the name servers list.

use std::collections::{BTreeMap, BTreeSet};

use client::Admin;

use super::survey::NodeRow;

/// Returns the groups of `cluster`, or of any, that some name server does not list, and the warnings. A voter that none lists
/// gets a problem.
pub(super) async fn check(
    admin: &Admin,
    cluster: Option<&str>,
    rows: &mut [NodeRow],
) -> (BTreeSet<String>, Vec<String>) {
    let mut warnings = Vec::new();
    let (mut missing, all) = tokio::join!(admin.take_omitted_groups(), admin.known_groups(None));
    let known: BTreeMap<_, _> = all.iter().flatten().flat_map(|known| known.registered.clone()).collect();
    // A node's own alarm allows for a restart of the name server, which is longer than a step of a rolling restart.
    for row in rows.iter_mut().filter(|row| row.problems.is_empty()) {
        let voter = row.status.as_ref().filter(|status| status.voters.contains(&status.node));
        if voter.is_some_and(|voter| !all.iter().flatten().any(|known| known.addrs.contains(&voter.remoting)))
        {
            row.problems.push("no name server lists this node; check its namesrvAddr".to_owned());
        }
    }
    for (addr, groups) in admin.namesrv_addrs().iter().zip(all) {
        match groups {
            Some(groups) => missing
                .extend(known.clone().into_iter().filter(|(name, _)| !groups.registered.contains_key(name))),
            None => warnings
                .push(format!("name server {addr} does not respond, so a missing group may go unnoticed")),
        }
    }
    missing.retain(|_, known| cluster.is_none_or(|cluster| cluster == known));
    (missing.into_keys().collect(), warnings)
}
