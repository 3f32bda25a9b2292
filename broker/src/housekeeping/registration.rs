//! Registration with the name servers: the leader, the nodes' addresses and the topics.
//!
//! Each name server has its own task. It registers immediately when the node's role or a topic changes, and
//! periodically otherwise; an unreachable name server is retried twice a second. A registration carries the
//! Raft term, so a late one from a deposed leader cannot take the route back.
//!
//! Only voters register: a learner waits until it is one, and a removed node unregisters.
//!
//! The connection stays open. If this process dies, the name server sees it close and drops the node
//! immediately. If the name server closes it, the node registers again.

use std::sync::Arc;
use std::time::Duration;

use platform::watch;
use protocol::command::route::{
    ClusterInfo, DataVersion, GRPC_FIELD, GrpcNode, RegisterBroker, RegisterBrokerBody, TopicConfig,
    TopicConfigWrapper, UnregisterBroker,
};
use protocol::proof::CHALLENGE;
use protocol::{Command, RequestCode, ResponseCode as code, names, perm};
use remoting::{CallError, Client, Connection};
use tokio::task::JoinSet;
use tracing::{debug, info, warn};

use crate::housekeeping::drain;
use crate::node::Node;
use crate::node::registrar::{Reply, Rival};
use crate::node::standing::belongs_in_routes;
use crate::state::data_version;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Target size of one slice of a registration, well below the frame limit.
const SLICE_BYTES: usize = 4 << 20;
/// Size of a topic in a registration, excluding its name (which appears twice) and its attributes.
const TOPIC_BYTES: usize = 200;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How often to check that a registration's connection is still open.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a node that has just started waits for a peer before it registers anyway.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a refused group leaves a restarted name server to the group that had the route.
const RIVAL_HEAD_START: Duration = Duration::from_secs(120);

/// Keeps the node registered until shutdown, then unregisters it.
pub async fn run(node: Arc<Node>, client: Arc<Client>, shutdown: watch::Receiver<bool>) {
    let mut tasks = JoinSet::new();
    for (index, addr) in node.config.network.namesrv_addrs.iter().enumerate() {
        let (node, client) = (Arc::clone(&node), Arc::clone(&client));
        tasks.spawn(platform::in_current_group(keep_registered(
            node,
            client,
            index,
            addr.clone(),
            shutdown.clone(),
        )));
    }
    if node.config.network.drain_address.is_some() {
        tasks.spawn(platform::in_current_group(drain::register_redirects(
            Arc::clone(&node),
            shutdown.clone(),
        )));
    }
    tasks.spawn(platform::in_current_group(follow_views(Arc::clone(&node), shutdown)));
    while tasks.join_next().await.is_some() {}
}

/// Triggers a registration whenever the leader, readiness, term or voters change.
async fn follow_views(node: Arc<Node>, mut shutdown: watch::Receiver<bool>) {
    let mut views = node.group.raft.views();
    let mut last = None;
    loop {
        let status = {
            let view = views.borrow_and_update();
            (
                view.is_ready(),
                view.term,
                view.group_id,
                view.leader.is_some(),
                view.voters.clone(),
                belongs_in_routes(&node.config.quorum, &view),
            )
        };
        if last.as_ref() != Some(&status) {
            last = Some(status);
            node.registrar.trigger();
        }
        tokio::select! {
            biased;
            changed = views.changed() => if changed.is_err() { return },
            _ = shutdown.wait_for(|stop| *stop) => return,
        }
    }
}

/// Waits until a peer has accepted this process. Until then, it may be a removed member, or the old machine of
/// a moved one, whose registration would evict the new machine from the routes.
async fn wait_for_a_peer(node: &Node) {
    let mut views = node.group.raft.views();
    let is_accepted = views.wait_for(|view| {
        view.peers.is_empty() || view.peers.iter().any(|peer| peer.last_contact_ms.is_some())
    });
    // Operators find the nodes of a group that is down through the name servers, so the wait must end.
    let _ = tokio::time::timeout(FIRST_CONTACT_TIMEOUT, is_accepted).await;
}

async fn keep_registered(
    node: Arc<Node>,
    client: Arc<Client>,
    index: usize,
    addr: String,
    mut shutdown: watch::Receiver<bool>,
) {
    let done = &node.registrar.completed[index];
    let mut wanted = node.registrar.requested.subscribe();
    let mut was_registered = None;
    let record = |error| node.registrar.record_result(&addr, error, (node.monotonic(), node.now_ms()));
    tokio::select! {
        biased;
        () = wait_for_a_peer(&node) => {}
        _ = shutdown.wait_for(|stop| *stop) => {
            done.send_replace(u64::MAX);
            return;
        }
    }
    loop {
        let count = *wanted.borrow_and_update();
        if !belongs_in_routes(&node.config.quorum, &node.group.views.borrow()) {
            done.send_replace(u64::MAX);
            record(None);
            // A registration that failed may have arrived nevertheless.
            if was_registered.take().is_some() {
                info!(namesrv = addr, "not a voter; leaving the name server");
                unregister(&node, &client, &addr).await;
            }
            tokio::select! {
                biased;
                changed = wanted.changed() => if changed.is_ok() { continue },
                _ = shutdown.wait_for(|stop| *stop) => {}
            }
            return;
        }
        let registration = Registration::primary(&node);
        let broker_id = registration.id;
        let connection = match register(&node, &client, &addr, &registration).await {
            Ok(connection) => {
                record(None);
                if was_registered != Some(true) {
                    info!(namesrv = addr, broker_id, "registered");
                }
                Some(connection)
            }
            Err(error) => {
                record(Some(error.to_string()));
                if was_registered != Some(false) {
                    warn!(namesrv = addr, reason = %error, "failed to register with a name server; retrying");
                }
                None
            }
        };
        let is_registered = connection.is_some();
        was_registered = Some(is_registered);
        done.send_replace(if is_registered { count } else { u64::MAX });
        let period = Duration::from_millis(node.config.network.register_period_ms);
        tokio::select! {
            biased;
            changed = wanted.changed() => if changed.is_err() { return },
            () = wait_until_stale(&node, connection.as_deref(), period) => {}
            () = lease_renewed(&node), if broker_id != 0 => {}
            _ = shutdown.wait_for(|stop| *stop) => break,
        }
    }
    done.send_replace(u64::MAX);
    if was_registered == Some(true) {
        unregister(&node, &client, &addr).await;
    }
}

/// Resolves once a leader that has registered as a follower is ready, and never on other nodes.
///
/// A lease expires without a new view. If the next view renews it, [`follow_views`] sees no change.
async fn lease_renewed(node: &Node) {
    let mut views = node.group.raft.views();
    let is_leader = |view: &raft::View| view.role == raft::Role::Leader;
    let is_renewed =
        views.wait_for(|view| view.is_ready() || !is_leader(view)).await.is_ok_and(|view| is_leader(&view));
    if !is_renewed {
        std::future::pending::<()>().await;
    }
}

/// Waits until a registration must be renewed, because its period is over or its connection has closed. A
/// restarted name server has no routes until brokers register again.
pub async fn wait_until_stale(node: &Node, connection: Option<&Connection>, period: Duration) {
    let Some(connection) = connection else { return tokio::time::sleep(RETRY_INTERVAL).await };
    let deadline = tokio::time::Instant::now() + period;
    while connection.is_open() && tokio::time::Instant::now() < deadline {
        node.timer.tick(POLL_INTERVAL).await;
    }
}

/// Returns this node's broker id and the term. The leader's id is 0, and a follower's is its node id (1 for
/// n0).
pub fn broker_id(node: &Node) -> (i64, u64) {
    let view = node.group.views.borrow();
    (if view.is_ready() { 0 } else { node.group.node_id() as i64 }, view.term)
}

/// The name, address and broker id that a node registers under.
pub struct Registration {
    group: String,
    addr: String,
    id: i64,
    /// Higher in newer registrations.
    state_version: i64,
    is_second: bool,
}

impl Registration {
    fn primary(node: &Node) -> Self {
        let (id, term) = broker_id(node);
        let addr = node.config.network.advertised_addr();
        Self { group: node.group.name().to_owned(), addr, id, state_version: term as i64, is_second: false }
    }

    /// The registration of the group's second name, which is write-only.
    pub fn second(node: &Node, version: i64) -> Self {
        let addr = node.config.network.advertised_second_addr();
        Self {
            group: names::second_name(node.group.name()),
            addr,
            id: 0,
            state_version: version,
            is_second: true,
        }
    }

    /// Returns a topic's permission under this name, masked by the broker's. A read-only topic is registered
    /// under the second name with no permission: if it were left out, name servers would keep its last,
    /// writable entry.
    fn permission(&self, topic: i32, broker: i32) -> i32 {
        // The broker permission does not mask the inherit bit.
        let granted = topic & (broker | !perm::READ_WRITE);
        if self.is_second { granted & perm::WRITE } else { granted }
    }
}

/// Why a registration failed.
#[derive(Debug, thiserror::Error)]
pub enum RegisterError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("code {code}: {remark}")]
    Rejected { code: i32, remark: String },
    #[error("it does not list the group's leader")]
    UnknownLeader,
    #[error("another group had this brokerName there, and gets {RIVAL_HEAD_START:?} to register again")]
    Yielding,
    #[error("no response within {RESPONSE_TIMEOUT:?}")]
    Timeout,
}

/// Registers this node and the group's topics with one name server, and returns the connection used.
///
/// # Errors
/// Fails if the name server is unreachable or rejects the registration.
pub async fn register(
    node: &Node,
    client: &Client,
    addr: &str,
    registration: &Registration,
) -> Result<Arc<Connection>, RegisterError> {
    let (data_version, topics) = {
        let tables = node.group.tables();
        let permission = node.live().identity.permission as i32;
        let topics: Vec<_> = tables
            .topics()
            .map(|topic| {
                let mut config = TopicConfig::from(topic);
                config.perm = registration.permission(config.perm, permission);
                (topic.name.clone(), config)
            })
            .collect();
        (data_version(tables.topic_version(), registration.state_version as u64), topics)
    };
    let group_address = node.live().network.group_address.clone().filter(|_| !registration.is_second);
    let group_address = group_address.as_deref().unwrap_or(RegisterBroker::NO_GROUP_ADDRESS);
    let grpc = String::from_utf8_lossy(&grpc_node(node).to_bytes()).into_owned();
    let connection = client.connection(addr).await?;
    let waited = node.registrar.time_since_reconnect(addr, connection.id(), node.monotonic());
    if waited.is_some_and(|waited| waited < RIVAL_HEAD_START) {
        return Err(RegisterError::Yielding);
    }
    let group_id = node.group.views.borrow().group_id;
    let members: Vec<_> = node.group.views.borrow().members.keys().copied().collect();
    let member_addrs: Option<Vec<_>> = members.into_iter().map(|id| node.remoting_addr_of(id)).collect();
    let member_addrs = member_addrs.filter(|addrs| !addrs.is_empty() && !registration.is_second);
    let slices = slices(topics, SLICE_BYTES);
    // A slice implies nothing about the topics that it omits.
    let is_complete = slices.len() == 1;
    for (index, slice) in slices.into_iter().enumerate() {
        let wrapper = TopicConfigWrapper {
            // A name server applies each version only once, so every slice needs its own, as in RocketMQ.
            data_version: DataVersion { timestamp: data_version.timestamp + index as i64, ..data_version },
            topic_config_table: slice.into_iter().collect(),
            ..TopicConfigWrapper::default()
        };
        let body =
            RegisterBrokerBody { filter_server_list: Vec::new(), topic_config_serialize_wrapper: wrapper };
        let (body, crc) = body.encode(false);
        let header = RegisterBroker {
            broker_name: registration.group.clone(),
            broker_addr: registration.addr.clone(),
            cluster_name: node.config.identity.cluster.clone(),
            ha_server_addr: node.config.network.ha_addr.clone(),
            broker_id: registration.id,
            heartbeat_timeout_ms: None,
            enable_acting_master: Some(false),
            compressed: false,
            body_crc32: Some(crc),
            zone_name: None,
        };
        let request = Command::request_of_broker(RequestCode::REGISTER_BROKER)
            .with_header(&header)
            .with(RegisterBroker::GROUP_ADDRESS, group_address)
            .with(GRPC_FIELD, &grpc)
            .with_body(body);
        let request =
            if is_complete { request.with(RegisterBroker::TOPICS_ARE_COMPLETE, true) } else { request };
        let request = match drain::redirect_address(node) {
            Some(address) => request.with(RegisterBroker::DRAIN_ADDRESS, address),
            None => request,
        };
        let request = match group_id {
            Some(id) => request.with(RegisterBroker::GROUP_ID, format!("{:032x}", id.0)),
            None => request,
        };
        let is_restored = group_id.is_some_and(raft::GroupId::is_restored);
        let request = if is_restored { request.with(RegisterBroker::IS_RESTORED, true) } else { request };
        let request = match &member_addrs {
            Some(addrs) => request.with(RegisterBroker::MEMBER_ADDRS, addrs.join(";")),
            None => request,
        };
        let reply = call(node, &connection, request).await?;
        if !registration.is_second {
            let (has_route, connection) = (reply.code != code::SUCCESS, connection.id());
            let rival = reply.ext.get(RegisterBroker::RIVAL_ADDR).map(|addr| Rival {
                addr: addr.to_owned(),
                has_route,
                connection,
                reconnected: None,
            });
            node.registrar.record_rival(addr, rival);
        }
        if reply.code != code::SUCCESS {
            let remark = reply.remark.unwrap_or_default();
            return Err(RegisterError::Rejected { code: reply.code, remark });
        }
        if !registration.is_second {
            let reply = Reply {
                ignores_address: !reply.ext.contains(RegisterBroker::GROUP_ADDRESS),
                is_wiped: reply.ext.contains(RegisterBroker::WRITE_PERM_WIPED),
                former_group_id: reply.ext.get(RegisterBroker::FORMER_GROUP_ID).map(str::to_owned),
            };
            node.registrar.record_reply(addr, reply);
        }
    }
    debug!(
        namesrv = addr,
        name = registration.group,
        id = registration.id,
        state = registration.state_version,
        "registration accepted"
    );
    Ok(connection)
}

/// Checks that the name server at `addr` lists `leader_addr` and would accept this node, without changing its routes.
///
/// # Errors
/// See [`RegisterError`].
pub async fn rehearse(node: &Node, addr: &str, leader_addr: &str) -> Result<(), RegisterError> {
    let rehearsal = async {
        let connection = node.client.connection(addr).await?;
        // Unregistering an unknown broker needs the same secret as registering, and has no effect.
        let header = UnregisterBroker {
            broker_name: "trireme-admission-check".to_owned(),
            broker_addr: "0.0.0.0:0".to_owned(),
            cluster_name: node.config.identity.cluster.clone(),
            broker_id: 1,
        };
        let request = Command::request_of_broker(RequestCode::UNREGISTER_BROKER).with_header(&header);
        let reply = call(node, &connection, request).await?;
        if reply.code != code::SUCCESS {
            return Err(RegisterError::Rejected {
                code: reply.code,
                remark: reply.remark.unwrap_or_default(),
            });
        }
        let reply =
            connection.call(Command::request(RequestCode::GET_BROKER_CLUSTER_INFO), RESPONSE_TIMEOUT).await?;
        let group = ClusterInfo::read(&reply.body)
            .ok()
            .and_then(|mut info| info.broker_addr_table.remove(node.group.name()));
        let is_listed =
            group.is_some_and(|group| group.broker_addrs.values().any(|addr| addr == leader_addr));
        is_listed.then_some(()).ok_or(RegisterError::UnknownLeader)
    };
    tokio::time::timeout(RESPONSE_TIMEOUT, rehearsal).await.unwrap_or(Err(RegisterError::Timeout))
}

fn grpc_node(node: &Node) -> GrpcNode {
    let addresses = &node.services.grpc_addresses;
    let voters = node.group.views.borrow().voters.clone();
    GrpcNode {
        address: addresses.of(node.group.node_id()),
        endpoints: node.config.network.grpc_endpoints.clone(),
        members: addresses.of_all(&voters),
    }
}

/// Sends a request to a name server, authenticated if a secret is configured. The first request on a
/// connection fetches the challenge, so a new leader that is already connected needs no extra round trip.
async fn call(node: &Node, connection: &Connection, request: Command) -> Result<Command, CallError> {
    let send = async |request| connection.call(request, RESPONSE_TIMEOUT).await;
    let Some(secret) = &node.config.network.register_secret else { return send(request).await };
    let cached = node.registrar.challenge_of(connection.id());
    let first =
        cached.as_ref().map_or_else(|| request.clone(), |cached| secret.prove(request.clone(), cached));
    let reply = send(first).await?;
    match reply.ext.get(CHALLENGE) {
        Some(challenge) if reply.code != code::SUCCESS && cached.as_deref() != Some(challenge) => {
            node.registrar.set_challenge(connection.id(), challenge);
            send(secret.prove(request, challenge)).await
        }
        _ => Ok(reply),
    }
}

/// Splits the topics into slices of about `bytes_max`, since 100,000 topics do not fit in one frame. A slice
/// has a single topic only if there are no others, because name servers treat such a registration as
/// incremental.
fn slices(topics: Vec<(String, TopicConfig)>, bytes_max: usize) -> Vec<Vec<(String, TopicConfig)>> {
    let mut slices = vec![Vec::new()];
    let mut bytes = 0;
    for (name, config) in topics {
        let attributes: usize =
            config.attributes.iter().map(|(key, value)| key.len() + value.len() + 6).sum();
        let topic_bytes = TOPIC_BYTES + 2 * name.len() + attributes;
        let last = slices.last_mut().expect("there is always a slice");
        if bytes + topic_bytes > bytes_max && last.len() > 1 {
            bytes = 0;
            slices.push(Vec::new());
        }
        bytes += topic_bytes;
        slices.last_mut().expect("there is always a slice").push((name, config));
    }
    if slices.len() > 1 && slices.last().is_some_and(|last| last.len() == 1) {
        let last = slices.pop().expect("there are at least two slices");
        slices.last_mut().expect("there are at least two slices").extend(last);
    }
    slices
}

async fn unregister(node: &Node, client: &Client, addr: &str) {
    let (broker_id, _) = broker_id(node);
    let header = UnregisterBroker {
        broker_name: node.group.name().to_owned(),
        broker_addr: node.config.network.advertised_addr(),
        cluster_name: node.config.identity.cluster.clone(),
        broker_id,
    };
    let request = Command::request_of_broker(RequestCode::UNREGISTER_BROKER).with_header(&header);
    let result = match client.connection(addr).await {
        Ok(connection) => call(node, &connection, request).await.map(drop),
        Err(error) => Err(error),
    };
    if let Err(error) = result {
        warn!(
            namesrv = addr,
            %error, "failed to unregister; the name server will drop this node when the connection closes"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(count: usize) -> Vec<(String, TopicConfig)> {
        (0..count).map(|n| (format!("topic-of-an-ordinary-length-{n:07}"), TopicConfig::default())).collect()
    }

    /// With 137,000 topics, a single registration exceeded the frame limit and a new leader got no route.
    #[test]
    fn a_registration_of_any_size_fits_frames() {
        let slices = slices(topics(140_000), SLICE_BYTES);
        assert!(slices.len() > 4, "{}", slices.len());
        assert_eq!(slices.iter().map(Vec::len).sum::<usize>(), 140_000);
        for slice in slices {
            let wrapper =
                TopicConfigWrapper { topic_config_table: slice.into_iter().collect(), ..Default::default() };
            let body = RegisterBrokerBody { topic_config_serialize_wrapper: wrapper, ..Default::default() };
            let bytes = body.encode(false).0.len();
            assert!(bytes < 2 * SLICE_BYTES, "{bytes} bytes");
        }
    }

    #[test]
    fn only_a_broker_with_one_topic_registers_a_single_one() {
        for (count, bytes_max, lengths) in [
            (0, 1_000, &[0][..]),
            (1, 1, &[1]),
            (3, 1, &[3]),
            (5, 1, &[2, 3]),
            (4, 600, &[2, 2]),
            (6, 1_000_000, &[6]),
        ] {
            let actual: Vec<_> = slices(topics(count), bytes_max).iter().map(Vec::len).collect();
            assert_eq!(actual, lengths, "{count} topics of at most {bytes_max} bytes");
        }
    }
}
