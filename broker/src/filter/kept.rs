//! The replicated filters of groups: told by the leader's clients, used by any node that has not heard them itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::command::heartbeat::HeartbeatData;
use protocol::command::pull::PullRequest;
use protocol::subscription::{SQL92, SubscriptionData};
use raft::Proposal;
use sql92::Expression;
use store::codec::{self, MESSAGING_SINCE};
use tracing::debug;

use crate::filter::compile;
use crate::node::Node;
use crate::node::group::SUBMIT_WITHIN;
use crate::state::{SetFilters, Tables, TopicFilter};

/// Whether a heartbeat is of a group that filters by SQL, or did.
pub fn concerns(node: &Node, beat: &HeartbeatData) -> bool {
    let tables = node.group.tables();
    beat.consumer_data_set.iter().any(|group| {
        let by_sql = |told: &SubscriptionData| told.expression_type == SQL92;
        group.subscription_data_set.iter().any(by_sql) || tables.has_filters(&group.group_name)
    })
}

/// Sees to it that the filters of groups whose client has just been heard outlive this node. Returns when they do, or when it
/// is clear that they will not before the next heartbeat. Only the leader does anything: a client that consumes tells every
/// node.
pub async fn keep(node: &Node, beat: &HeartbeatData) {
    let Some(term) = node.group.serving_term() else { return };
    if node.group.views.borrow().group_feature_level < MESSAGING_SINCE {
        return; // a member could not read them; they are told again every half minute
    }
    let groups: BTreeSet<&str> = beat.consumer_data_set.iter().map(|data| data.group_name.as_str()).collect();
    for group in groups {
        let Some(told) = news(node, group) else { continue };
        let kept = node.group.check_room_for_filters(&told).map_err(|error| error.to_string());
        let record = kept.and_then(|()| codec::encode(&told).map_err(|error| error.to_string()));
        let record = match record {
            Ok(record) => record,
            Err(error) => {
                debug!(group, error, "filters not kept");
                continue;
            }
        };
        let proposed = node.group.raft.propose_in_term(term, Proposal::command(record));
        match tokio::time::timeout(SUBMIT_WITHIN, proposed).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => debug!(group, %error, "filters not kept"),
            Err(_) => debug!(group, "filters not kept in time"),
        }
    }
}

/// The filters of a group as its clients say, if the replicated ones are others.
fn news(node: &Node, group: &str) -> Option<SetFilters> {
    let filters: BTreeMap<String, TopicFilter> = {
        let clients = node.clients();
        let by_sql = clients.consumers.subscriptions(group).filter(|told| told.expression_type == SQL92);
        let filter = |told: &SubscriptionData| TopicFilter {
            expression: told.expression().to_owned(),
            version: told.sub_version,
        };
        by_sql.map(|told| (told.topic.clone(), filter(told))).collect()
    };
    let is_sound = |filter: &TopicFilter| compile(node, SQL92, &filter.expression).is_ok();
    let filters = filters.into_iter().filter(|(_, filter)| is_sound(filter)).collect();
    let told = SetFilters { group: group.to_owned(), filters };
    node.group.tables().would_change_filters(&told).then_some(told)
}

/// The filter of a pull by a group that this node has not heard of, or not lately. Only one that is as new as the pull says
/// serves: an older one could leave out what the consumer wants by now. Clients that do not number their subscriptions
/// wait for their next heartbeat.
pub fn get(node: &Node, tables: &Tables, header: &PullRequest) -> Option<Arc<Expression>> {
    let kept = tables.filter(&header.consumer_group, &header.topic)?;
    let is_new = header.sub_version > 0 && header.sub_version <= kept.version;
    is_new.then(|| compile(node, SQL92, &kept.expression).ok()).flatten()
}
