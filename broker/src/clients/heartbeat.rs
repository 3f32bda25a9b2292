//! Clients come, stay and go, and their groups are told of it by notices (code 40).

use std::collections::BTreeSet;

use protocol::command::heartbeat::{ConsumerData, HeartbeatData, MessageModel};
use protocol::subscription::SubscriptionData;
use protocol::{Command, RequestCode, names};
use tracing::{debug, info};

use crate::access::push::may_be_member;
use crate::node::Node;
use crate::node::clients::{ClientInfo, ConnectionId, ConsumerBeat};
use crate::state::{GroupConfig, TopicConfig};
use crate::topics::create;
use crate::topics::unmade;

/// Groups and retry topics that a heartbeat needs and that do not exist.
pub struct Missing {
    groups: Vec<GroupConfig>,
    topics: Vec<TopicConfig>,
}

impl Missing {
    pub fn is_nothing(&self) -> bool {
        self.groups.is_empty() && self.topics.is_empty()
    }
}

pub fn missing(node: &Node, beat: &HeartbeatData) -> Missing {
    let tables = node.group.tables();
    let (mut groups, mut topics) = (Vec::new(), Vec::new());
    for consumer in &beat.consumer_data_set {
        let known = tables.group(&consumer.group_name);
        let group = match known {
            Some(group) => group.clone(),
            None => match unmade::new_group(&consumer.group_name, &node.live()) {
                Ok(group) => group,
                Err(_) => continue, // skipped silently, as on RocketMQ
            },
        };
        let retry = names::retry_topic(&group.name);
        if tables.topic(&retry).is_none() {
            topics.push(unmade::retry_topic(&retry, consumer.unit_mode, group.retry_queue_nums.max(1)));
        }
        if known.is_none() {
            groups.push(group);
        }
    }
    Missing { groups, topics }
}

/// Makes what is missing, and has the name servers know of it, because the client asks them next. Where no leader serves
/// the client is taken in all the same; its next heartbeat tries again.
pub async fn make(node: &Node, missing: Missing, client: &ClientInfo) {
    if let Err(error) = create::create(node, missing.topics, missing.groups).await {
        debug!(client = client.client_id, %error, "group or retry topic not created");
    }
}

/// Takes in what a client says of itself, and tells the groups that it changes. Returns whether the client is to tell its
/// subscriptions in full next time.
pub fn take_in(node: &Node, beat: &HeartbeatData, info: &ClientInfo) -> bool {
    let now_ms = node.monotonic().as_millis() as u64;
    let mut to_notify = BTreeSet::new();
    let mut is_sub_change = beat.heartbeat_fingerprint == 0;
    {
        let mut clients = node.clients();
        clients.addresses.heard(info.connection, &info.client_id);
        clients.addresses.signed(info.connection, info.signer.clone(), None);
        for producer in &beat.producer_data_set {
            clients.producers.heartbeat(&producer.group_name, info, now_ms);
        }
        for consumer in &beat.consumer_data_set {
            let group = &consumer.group_name;
            if beat.heartbeat_fingerprint != 0 {
                let before = clients.fingerprints.insert(group.clone(), beat.heartbeat_fingerprint);
                is_sub_change |= before.is_some_and(|before| before != beat.heartbeat_fingerprint);
                // A node that never saw the full form needs it, else every pull of the group would fail.
                is_sub_change |= beat.without_sub && !clients.consumers.has_subscriptions(group);
            }
            let subscriptions: Vec<_> = subscriptions_of(consumer);
            let is_new = clients.consumers.heartbeat(
                &ConsumerBeat {
                    group,
                    consume_type: consumer.consume_type,
                    message_model: consumer.message_model,
                    consume_from_where: consumer.consume_from_where,
                    subscriptions: (!beat.without_sub).then_some(&subscriptions[..]),
                },
                info,
                now_ms,
            );
            if is_new && consumer.message_model != Some(MessageModel::Broadcasting) {
                to_notify.insert(group.clone());
            }
        }
    }
    for group in to_notify {
        info!(group, client = info.client_id, addr = %info.addr, "consumer group changed");
        notify(node, &group);
    }
    is_sub_change
}

/// The tag codes are computed here: the C++ client sends zeros.
fn subscriptions_of(consumer: &ConsumerData) -> Vec<SubscriptionData> {
    consumer.subscription_data_set.iter().map(|data| data.clone().with_tag_codes()).collect()
}

/// Tells every client of a group that its members or subscriptions changed.
fn notify(node: &Node, group: &str) {
    let notifies =
        node.group.tables().group(group).is_none_or(|group| group.notify_consumer_ids_changed_enable);
    if !notifies {
        return;
    }
    let members = node.clients().consumers.members(group);
    let members = members.iter().filter(|member| may_be_member(node, member, group));
    for connection in members.filter_map(|member| node.connection(member.connection)) {
        let notice =
            Command::request_of_broker(RequestCode::NOTIFY_CONSUMER_IDS_CHANGED).with("consumerGroup", group);
        if let Err(error) = connection.oneway(notice) {
            debug!(group, peer = %connection.peer(), %error, "notice not sent");
        }
    }
}

/// The client on `connection` leaves a group of producers, a group of consumers, or both.
pub fn unregister(
    node: &Node,
    connection: ConnectionId,
    client_id: Option<&str>,
    producer_group: Option<&str>,
    consumer_group: Option<&str>,
) {
    let left = {
        let mut clients = node.clients();
        if let Some(group) = producer_group {
            clients.producers.unregister(group, connection);
        }
        consumer_group.filter(|group| clients.consumers.unregister(group, connection))
    };
    if let Some(group) = left {
        info!(group, client = client_id, "consumer left");
        notify(node, group);
    }
}

/// Removes the members whose user has lost the right to its group, so that the others take over their queues at once.
///
/// A member without a signer may have registered before its user existed. Its next heartbeat decides, or it expires.
pub fn evict_revoked(node: &Node) {
    let groups: Vec<_> = node.clients().consumers.names().map(str::to_owned).collect();
    for group in &groups {
        let members = node.clients().consumers.members(group);
        for member in members {
            if member.signer.is_some() && !may_be_member(node, &member, group) {
                unregister(node, member.connection, Some(&member.client_id), None, Some(group));
            }
        }
    }
}

/// A connection is gone, and its clients with it.
pub fn closed(node: &Node, connection: ConnectionId) {
    let left = {
        let mut clients = node.clients();
        clients.addresses.closed(connection);
        clients.producers.closed(connection);
        clients.consumers.closed(connection)
    };
    for group in left {
        info!(group, connection, "consumer gone with its connection");
        notify(node, &group);
    }
}
