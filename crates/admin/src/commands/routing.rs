//! The part of a cluster's health that no node can see: missing groups, and the addresses that clients are sent to.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::time::Duration;

use client::Admin;
use client::protocol::names;
use futures_util::future::join_all;

use super::survey::NodeRow;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the groups of `cluster`, or of any, that some name server does not list, and the warnings. A voter that none lists
/// gets a problem.
pub(super) async fn check(
    admin: &Admin,
    cluster: Option<&str>,
    rows: &mut [NodeRow],
) -> (BTreeSet<String>, Vec<String>) {
    let mut warnings = closed_addresses(admin, rows).await;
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

/// Only a refusal counts, because the clients' network need not be reachable from here.
async fn closed_addresses(admin: &Admin, rows: &[NodeRow]) -> Vec<String> {
    if rows.is_empty() {
        return Vec::new();
    }
    // Every broker has this topic.
    let route = admin.topic_route(names::OFFSET_MOVED_EVENT).await.unwrap_or_default();
    let checks = route.broker_datas.iter().map(async |group| {
        let (name, addr) = (&group.broker_name, group.leader_addr()?);
        let node = rows.iter().filter(|row| row.group == *name).find_map(|row| row.status.as_ref())?;
        // A loopback address may be that of a proxy on each client's machine.
        let is_local =
            |addr: &str| ["127.", "localhost:", "[::1]:"].iter().any(|prefix| addr.starts_with(prefix));
        if (is_local(addr) && !is_local(&node.remoting))
            || node.membership.iter().any(|member| member.remoting.as_deref() == Some(addr))
        {
            return None;
        }
        let error = tokio::time::timeout(CONNECT_TIMEOUT, admin.config().platform.net.connect(addr))
            .await
            .ok()?
            .err()?;
        (error.kind() == ErrorKind::ConnectionRefused)
            .then(|| format!("clients are routed to {name} at {addr}, which refuses connections from here"))
    });
    join_all(checks).await.into_iter().flatten().collect()
}
