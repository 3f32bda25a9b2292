//! Finds the other broker groups that have a topic.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::route::TopicRouteData;
use protocol::{Command, RequestCode, names, perm};

use crate::node::Node;

const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Another group on which any name server lists `topic` as readable or writable.
pub async fn other_group_with(node: &Node, topic: &str) -> Option<String> {
    let request = Command::request_of_broker(RequestCode::GET_ROUTEINFO_BY_TOPIC).with("topic", topic);
    let queries = node
        .config
        .network
        .namesrv_addrs
        .iter()
        .map(|addr| node.client.call(addr, request.clone(), QUERY_TIMEOUT));
    let routes = join_all(queries)
        .await
        .into_iter()
        .filter_map(|response| TopicRouteData::read(&response.ok()?.body).ok());
    let usable =
        routes.flat_map(|route| route.queue_datas).filter(|queues| queues.perm & perm::READ_WRITE != 0);
    let own = node.group.name();
    usable.map(|queues| queues.broker_name).find(|name| name != own && names::first_name(name) != Some(own))
}
