//! Change notifications (code 40). Each node notifies its own clients, wherever the change was made.

use protocol::{Command, RequestCode};
use tracing::debug;

use crate::access::push::may_be_member;
use crate::node::Node;

/// Notifies this node's clients of `group` that its members or subscriptions have changed.
pub fn notify(node: &Node, group: &str) {
    let notifies =
        node.group.tables().group(group).is_none_or(|group| group.notify_consumer_ids_changed_enable);
    if !notifies {
        return;
    }
    let clients = node.clients().to_notify(group);
    let clients = clients.iter().filter(|client| may_be_member(node, client, group));
    for connection in clients.filter_map(|client| node.connection(client.endpoint.local()?)) {
        let notice =
            Command::request_of_broker(RequestCode::NOTIFY_CONSUMER_IDS_CHANGED).with("consumerGroup", group);
        if let Err(error) = connection.oneway(notice) {
            debug!(group, peer = %connection.peer(), %error, "failed to notify a consumer");
        }
    }
}
