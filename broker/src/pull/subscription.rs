//! Subscriptions in a newer version than the broker was told.
//!
//! Java clients from 5.3 on number their subscriptions anew whenever they balance, and tell the number with a
//! heartbeat, but leave that out while another heartbeat of theirs is under way. Their pulls are then ahead of what the
//! broker knows, and must not be served by it, for the expression may have changed. Refused with code 25 as on
//! RocketMQ, such a client pulls nothing before its next heartbeat, up to 30 s later. So the broker asks it.

use std::time::Duration;

use protocol::command::admin::{GetConsumerRunningInfo, RunningSubscriptions};
use protocol::subscription::SubscriptionData;
use protocol::{Command, RequestCode, ResponseCode as code};
use remoting::Connection;
use tracing::debug;

use crate::node::Node;

/// A client that has not answered by then is told what it would have been told without asking.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks the client for the subscriptions of `group` as they are now, and takes them in.
pub async fn refresh(node: &Node, connection: &Connection, group: &str) {
    let Some(client_id) = node.clients().consumers.client_id(group, connection.id()) else { return };
    let header = GetConsumerRunningInfo { consumer_group: group.to_owned(), client_id, jstack_enable: false };
    let mut request = Command::request_of_broker(RequestCode::GET_CONSUMER_RUNNING_INFO);
    header.write(&mut request.ext);
    let response = connection.call(request, CLIENT_TIMEOUT).await;
    match response.map(|response| (response.code, RunningSubscriptions::read(&response.body))) {
        Ok((code::SUCCESS, Ok(running))) => {
            let subscriptions: Vec<_> =
                running.subscription_set.into_iter().map(SubscriptionData::with_tag_codes).collect();
            node.clients().catch_up(group, connection.id(), &subscriptions);
        }
        Ok((code, _)) => {
            debug!(group, peer = %connection.peer(), code, "client does not tell its subscriptions");
        }
        Err(error) => {
            debug!(group, peer = %connection.peer(), %error, "client does not tell its subscriptions");
        }
    }
}
