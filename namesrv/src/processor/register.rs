//! Handlers for broker registration (103), unregistration (104) and heartbeats (322, 904).

use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::Command;
use protocol::command::route::{
    GRPC_FIELD, GrpcNode, QueryDataVersion, QueryDataVersionResponse, RegisterBodyError, RegisterBroker,
    RegisterBrokerBody, RegisterBrokerResponse,
};
use protocol::route::{DataVersion, KvTable, TopicConfig};

use super::result::{HandlerResult, RequestError, read, success};
use super::shared::{Shared, log_removed};
use crate::kv_config::ORDER_TOPIC_CONFIG;
use crate::route_table::{LEADER_ID, Queues, RegisterError, RegisterOutcome, Registration};

/// First byte of a zlib stream with the usual window. No JSON text starts with it.
const ZLIB: u8 = 0x78;
/// The values of `message.type` that are passed on to gRPC clients.
const MESSAGE_TYPES: [&str; 7] = ["NORMAL", "FIFO", "DELAY", "TRANSACTION", "PRIORITY", "LITE", "MIXED"];
/// Far more than a group's gRPC addresses take.
const GRPC_BYTES_MAX: usize = 16 << 10;

pub(super) fn register(shared: &Shared, connection: u64, command: &Command) -> HandlerResult {
    let mut header: RegisterBroker = read(command)?;
    check_name("brokerName", &header.broker_name)?;
    check_name("clusterName", &header.cluster_name)?;
    check_addr("brokerAddr", &header.broker_addr)?;
    let address_field = command.ext.get(RegisterBroker::GROUP_ADDRESS);
    let group_address = address_field.filter(|address| *address != RegisterBroker::NO_GROUP_ADDRESS);
    if let Some(address) = group_address {
        check_addr(RegisterBroker::GROUP_ADDRESS, address)?;
    }
    let drain_address = command.ext.get(RegisterBroker::DRAIN_ADDRESS);
    if let Some(address) = drain_address {
        check_addr(RegisterBroker::DRAIN_ADDRESS, address)?;
    }
    // RocketMQ 5.3.3 compresses the body if so configured, but never sets the flag.
    header.compressed |= command.body.first() == Some(&ZLIB);
    let body = RegisterBrokerBody::decode(&command.body, &header).map_err(|error| match error {
        RegisterBodyError::Crc { .. } => RequestError::system(format!("crc32 not match: {error}")),
        _ => RequestError::system(format!("register broker failed: {error}")),
    })?;
    let mut registration = registration(
        header,
        body,
        group_address,
        drain_address,
        grpc_node(command)?,
        group_id(command)?,
        connection,
    );
    registration.deleted_topics = command
        .ext
        .get(RegisterBroker::INCREMENT)
        .map(|names| names.split_terminator(';').map(str::to_owned).collect());
    registration.enforces_access = command.ext.contains(RegisterBroker::ENFORCES_ACCESS);
    registration.member_addrs = command.ext.get(RegisterBroker::MEMBER_ADDRS).map(str::to_owned);
    registration.committed_end = command.ext.get(RegisterBroker::COMMITTED_END).map(str::to_owned);
    let slice = command.ext.get(RegisterBroker::SLICE).and_then(|slice| slice.split_once('/'));
    registration.slice = slice.and_then(|(number, count)| number.parse().ok().zip(count.parse().ok()));
    let (group, addr, broker_id) = (registration.group.clone(), registration.addr.clone(), registration.id);
    let switches = shared.live.switches();
    let is_complete = switches.delete_topic_with_broker_registration
        || command.ext.get(RegisterBroker::TOPICS_ARE_COMPLETE) == Some("true");
    let had_rival = shared.table().has_rival(&group, shared.now());
    let result = shared.table_mut().register(registration, is_complete, shared.now());
    let registered = match result {
        Ok(registered) => registered,
        Err(error) => {
            // The leader then registers in full.
            let is_routine = matches!(error, RegisterError::NoBase { .. });
            if !is_routine && let Some(suppressed) = shared.rejection_log.admit() {
                tracing::warn!(group, broker_id, addr, %error, suppressed, "registration rejected");
            }
            let rejection = RequestError::system(format!("register broker failed: {error}"));
            let RegisterError::OtherGroup { addr, .. } = error else { return Err(rejection) };
            if !had_rival {
                shared.notify_members(&group);
            }
            return Ok(Command::response_to(command, rejection.code)
                .with_remark(rejection.remark)
                .with(RegisterBroker::RIVAL_ADDR, addr));
        }
    };
    log(&registered, &group, broker_id, &addr);
    let (master_addr, ha_server_addr) = registered.master.map(|master| (master.addr, master.ha_addr)).unzip();
    let mut response = success(command).with_header(&RegisterBrokerResponse { ha_server_addr, master_addr });
    if let Some(address) = address_field {
        response = response.with(RegisterBroker::GROUP_ADDRESS, address);
    }
    if address_field.is_some() && shared.table().is_wiped(&group) {
        response = response.with(RegisterBroker::WRITE_PERM_WIPED, true);
    }
    if address_field.is_some() && broker_id == LEADER_ID && !registered.is_stale {
        response = response.with(RegisterBroker::INCREMENT, true);
    }
    if let Some(former) = shared.table().former(&group) {
        response = response.with(RegisterBroker::FORMER_GROUP_ID, format!("{:032x}", former.id));
        if former.enforces_access {
            response = response.with(RegisterBroker::ENFORCES_ACCESS, true);
        }
    }
    if address_field.is_some() && shared.table().has_enforcing_sibling(&group) {
        response = response.with(RegisterBroker::CLUSTER_ENFORCES_ACCESS, true);
    }
    if address_field.is_some() && shared.table().was_taken_over(&group, shared.now()) {
        response = response.with(RegisterBroker::TAKEN_OVER, true);
    }
    if let Some(end) = shared.table().committed_end(&group) {
        response = response.with(RegisterBroker::COMMITTED_END, end);
    }
    if address_field.is_some() && shared.has_failed_to_save.load(Ordering::Relaxed) {
        response = response.with(RegisterBroker::GROUPS_UNSAVED, true);
    }
    if let Some(rival) = registered.rival {
        response = response.with(RegisterBroker::RIVAL_ADDR, rival);
    }
    if switches.return_order_topic_config_to_broker
        && let Some(table) = shared.kv.list(ORDER_TOPIC_CONFIG)
    {
        response = response.with_body(KvTable { table }.to_bytes());
    }
    Ok(response)
}

fn registration(
    header: RegisterBroker,
    body: RegisterBrokerBody,
    group_address: Option<&str>,
    drain_address: Option<&str>,
    grpc: GrpcNode,
    group_id: Option<u128>,
    connection: u64,
) -> Registration {
    let wrapper = body.topic_config_serialize_wrapper;
    let timeout_ms = header.heartbeat_timeout_ms.and_then(|ms| u64::try_from(ms).ok()).filter(|ms| *ms > 0);
    Registration {
        cluster: header.cluster_name,
        group: header.broker_name,
        group_id,
        enforces_access: false,
        member_addrs: None,
        committed_end: None,
        slice: None,
        id: header.broker_id,
        addr: header.broker_addr,
        group_address: group_address.map(str::to_owned),
        drain_address: drain_address.map(str::to_owned),
        grpc,
        ha_addr: header.ha_server_addr,
        zone: header.zone_name,
        acting_master: header.enable_acting_master,
        timeout: timeout_ms.map(Duration::from_millis),
        version: wrapper.data_version,
        topics: wrapper
            .topic_config_table
            .into_iter()
            .map(|(topic, config)| (topic, queues(&config)))
            .collect(),
        deleted_topics: None,
        filter_servers: body.filter_server_list,
        connection,
    }
}

fn group_id(command: &Command) -> Result<Option<u128>, RequestError> {
    let id = command.ext.get(RegisterBroker::GROUP_ID).map(|id| u128::from_str_radix(id, 16)).transpose();
    id.map_err(|error| {
        RequestError::system(format!("register broker failed: the group id is malformed: {error}"))
    })
}

fn grpc_node(command: &Command) -> Result<GrpcNode, RequestError> {
    let Some(field) = command.ext.get(GRPC_FIELD) else { return Ok(GrpcNode::default()) };
    let rejected = |cause| RequestError::system(format!("register broker failed: {GRPC_FIELD} {cause}"));
    if field.len() > GRPC_BYTES_MAX {
        return Err(rejected(format!(
            "of {} bytes exceeds the limit of {GRPC_BYTES_MAX} bytes",
            field.len()
        )));
    }
    GrpcNode::read(field.as_bytes()).map_err(|error| rejected(format!("is malformed: {error}")))
}

fn queues(config: &TopicConfig) -> Queues {
    let message_type = config.attributes.get("message.type");
    Queues {
        read: config.read_queue_nums,
        write: config.write_queue_nums,
        perm: config.perm,
        topic_sys_flag: config.topic_sys_flag,
        message_type: message_type.and_then(|name| MESSAGE_TYPES.into_iter().find(|known| known == name)),
    }
}

fn log(registered: &RegisterOutcome, group: &str, broker_id: i64, addr: &str) {
    if registered.is_stale {
        tracing::warn!(group, broker_id, addr, "registration ignored: a higher term is on record");
    } else if let Some(change) = &registered.leader_change {
        tracing::info!(group, addr, term = change.term, from = change.from.as_deref(), "leader changed");
    } else if registered.is_new {
        tracing::info!(group, broker_id, addr, "broker registered");
    }
}

/// Rejects names that would break clients that parse the route JSON by hand.
fn check_name(field: &str, name: &str) -> Result<(), RequestError> {
    if name.is_empty() || name.chars().any(char::is_control) {
        return Err(RequestError::system(format!("register broker failed: {field} {name:?} is not a name")));
    }
    Ok(())
}

/// Rejects addresses that would break the Go client, which splits the route JSON at commas, colons and
/// quotes.
fn check_addr(field: &str, addr: &str) -> Result<(), RequestError> {
    let is_valid = addr.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty()
            && port.parse::<u16>().is_ok()
            && !host.contains(|c: char| c.is_control() || c.is_whitespace() || matches!(c, ',' | '"' | '\\'))
    });
    if is_valid {
        Ok(())
    } else {
        Err(RequestError::system(format!("register broker failed: {field} {addr:?} is not a host:port")))
    }
}

/// Unregisters a broker. As in RocketMQ, an unknown broker is not an error.
pub(super) fn unregister(shared: &Shared, command: &Command) -> Command {
    if let (Some(group), Some(addr)) = (command.ext.get("brokerName"), command.ext.get("brokerAddr")) {
        let removed = shared.table_mut().unregister(group, addr);
        log_removed(removed.as_slice(), "unregistered");
    }
    success(command)
}

/// Records a heartbeat. As in RocketMQ, it succeeds even for an unknown broker.
pub(super) fn heartbeat(shared: &Shared, command: &Command) -> Command {
    if let (Some(group), Some(addr)) = (command.ext.get("brokerName"), command.ext.get("brokerAddr")) {
        shared.table_mut().touch(group, addr, shared.now());
    }
    success(command)
}

pub(super) fn query_data_version(shared: &Shared, command: &Command) -> HandlerResult {
    let header: QueryDataVersion = read(command)?;
    let requested =
        DataVersion::read(&command.body).map_err(|error| RequestError::system(error.to_string()))?;
    let registered = shared.table_mut().touch(&header.broker_name, &header.broker_addr, shared.now());
    let response =
        success(command).with_header(&QueryDataVersionResponse { changed: registered != Some(requested) });
    Ok(match registered {
        Some(registered) => response.with_body(registered.to_bytes()),
        None => response,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_addresses_that_would_break_a_client() {
        for addr in ["10.0.0.1:10911", "broker-a.example:1", "[::1]:10911", "::1:10911"] {
            assert!(check_addr("brokerAddr", addr).is_ok(), "{addr}");
        }
        for addr in
            ["", ":1", "host", "host:", "host:x", "host:70000", "a,b:1", "a b:1", "a\":1", "a\\:1", "a\n:1"]
        {
            assert!(check_addr("brokerAddr", addr).is_err(), "{addr:?}");
        }
    }
}
