//! Handlers for topic routes (105) and cluster information (106, 901).

use std::collections::BTreeMap;

use protocol::Command;
use protocol::code::response;
use protocol::command::route::{
    BrokerMemberGroup, BrokerMemberGroupBody, GRPC_FIELD, GetBrokerMemberGroup, GrpcRoute,
};
use protocol::route::{BrokerData, ClusterInfo, QueueData, TopicRouteData};

use super::result::{HandlerResult, RequestError, read, success};
use super::shared::Shared;
use crate::kv_config::ORDER_TOPIC_CONFIG;
use crate::route_table::{Group, LEADER_ID, RouteTable};

/// Returns a topic's route. The JSON is always compact with quoted keys, which every client reads and the Go
/// client requires.
pub(super) fn by_topic(shared: &Shared, command: &Command) -> HandlerResult {
    let topic = command.ext.get("topic");
    let route = topic.and_then(|topic| {
        let table = shared.table();
        Some((route(&table, topic)?, command.ext.contains(GRPC_FIELD).then(|| grpc_route(&table, topic))))
    });
    let (Some(topic), Some((mut route, grpc))) = (topic, route) else {
        let topic = topic.unwrap_or("null");
        let remark = format!("No topic route info in name server for the topic: {topic}");
        return Err(RequestError::new(response::TOPIC_NOT_EXIST, remark));
    };
    if shared.live.switches().order_message_enable {
        let conf = shared.kv.get(ORDER_TOPIC_CONFIG, topic);
        route.order_topic_conf = conf.and_then(|conf| order_conf(&conf));
    }
    let response = success(command).with_body(route.to_bytes());
    Ok(match grpc {
        Some(grpc) => response.with(GRPC_FIELD, String::from_utf8_lossy(&grpc.to_bytes())),
        None => response,
    })
}

fn grpc_route(table: &RouteTable, topic: &str) -> GrpcRoute {
    let groups = table.route(topic).into_iter().flatten();
    GrpcRoute { groups: groups.map(|(group, queues)| (group.name.clone(), group.grpc(queues))).collect() }
}

fn route(table: &RouteTable, topic: &str) -> Option<TopicRouteData> {
    let mut route = TopicRouteData::default();
    for (group, queues) in table.route(topic)? {
        let mut broker = broker_data(group);
        if let Some(address) = group.routed_address() {
            broker.broker_addrs = BTreeMap::from([(LEADER_ID, address.to_owned())]);
        }
        route.broker_datas.push(broker);
        route.queue_datas.push(QueueData {
            broker_name: group.name.clone(),
            perm: queues.perm,
            read_queue_nums: queues.read,
            topic_sys_flag: queues.topic_sys_flag,
            write_queue_nums: queues.write,
        });
        for member in group.members.values().filter(|member| !member.filter_servers.is_empty()) {
            route.filter_server_table.insert(member.addr.clone(), member.filter_servers.clone());
        }
    }
    Some(route)
}

/// Sanitizes an order config: the Go client panics on an empty item, and the Java client on one without a
/// colon.
fn order_conf(conf: &str) -> Option<String> {
    let all: Vec<_> = conf.split(';').map(str::trim).filter(|item| item.contains(':')).collect();
    (!all.is_empty()).then(|| all.join(";"))
}

fn broker_data(group: &Group) -> BrokerData {
    BrokerData {
        broker_addrs: addrs(group),
        broker_name: group.name.clone(),
        cluster: group.cluster.clone(),
        enable_acting_master: group.acting_master,
        zone_name: group.zone.clone(),
    }
}

fn addrs(group: &Group) -> BTreeMap<i64, String> {
    group.members.iter().map(|(id, member)| (*id, member.addr.clone())).collect()
}

pub(super) fn cluster_info(shared: &Shared, command: &Command) -> Command {
    let table = shared.table();
    let names = |names: std::collections::BTreeSet<&str>| names.into_iter().map(str::to_owned).collect();
    let info = ClusterInfo {
        broker_addr_table: table.groups().map(|group| (group.name.clone(), broker_data(group))).collect(),
        cluster_addr_table: table
            .clusters()
            .into_iter()
            .map(|(cluster, groups)| (cluster.to_owned(), names(groups)))
            .collect(),
    };
    success(command).with_body(info.to_bytes())
}

/// Returns a group's members. An unknown group has none.
pub(super) fn member_group(shared: &Shared, command: &Command) -> HandlerResult {
    let header: GetBrokerMemberGroup = read(command)?;
    let table = shared.table();
    let group = table.group(&header.broker_name).filter(|group| group.cluster == header.cluster_name);
    let broker_member_group = BrokerMemberGroup {
        broker_addrs: group.map(addrs).unwrap_or_default(),
        broker_name: header.broker_name,
        cluster: header.cluster_name,
    };
    Ok(success(command).with_body(BrokerMemberGroupBody { broker_member_group }.to_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_config_is_sanitized() {
        for (conf, expected) in [
            ("a:4;b:4", Some("a:4;b:4")),
            ("a:4;", Some("a:4")),
            (";; a:4 ;nonsense;b:1;", Some("a:4;b:1")),
            ("nonsense", None),
            ("", None),
        ] {
            assert_eq!(order_conf(conf).as_deref(), expected, "{conf:?}");
        }
    }
}
