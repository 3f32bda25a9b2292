//! Making topics: committed first, then told to the name servers, then answered.

use std::time::Duration;

use store::codec::MESSAGING_SINCE;

use crate::node::Node;
use crate::node::submit::SubmitError;
use crate::state::{Change, GroupConfig, TopicConfig, WINDOW_ATTRIBUTE, may_have_window};

/// How long an answer waits for the name servers to know a new topic: whoever asks for its route next should
/// find it, and a name server that is down should not hold anybody up.
const REGISTER_TIMEOUT: Duration = Duration::from_millis(500);

/// Creates those of `groups` and `topics` that do not exist, and waits a moment until name servers know the topics.
///
/// # Errors
/// As [`SubmitError`] says.
pub async fn create(
    node: &Node,
    topics: Vec<TopicConfig>,
    groups: Vec<GroupConfig>,
) -> Result<(), SubmitError> {
    let has_topics = !topics.is_empty();
    let topics = topics.into_iter().map(|topic| with_default_window(node, topic)).collect();
    for change in changes(node.now_ms(), topics, groups) {
        node.group.submit(change).await?;
    }
    if has_topics {
        publish_routes(node).await;
    }
    Ok(())
}

/// A new topic with the window that the broker gives to those that name none (`idempotentWindowSeconds`).
pub fn with_default_window(node: &Node, mut topic: TopicConfig) -> TopicConfig {
    let seconds = node.config.messages.idempotent_window_s;
    if seconds > 0 && may_have_window(&topic.name) && supports_dedup(node) {
        topic.attributes.entry(WINDOW_ATTRIBUTE.to_owned()).or_insert_with(|| seconds.to_string());
    }
    topic
}

/// Whether all members of the group know what a window is.
pub fn supports_dedup(node: &Node) -> bool {
    node.group.views.borrow().group_feature_level >= MESSAGING_SINCE
}

/// The changes that create those of `groups`, then of `topics`, that do not exist.
pub fn changes(
    now_ms: u64,
    topics: Vec<TopicConfig>,
    groups: Vec<GroupConfig>,
) -> impl Iterator<Item = Change> {
    let groups = (!groups.is_empty()).then_some(Change::PutGroups { groups, only_new: true, now_ms });
    let topics = (!topics.is_empty()).then_some(Change::PutTopics { topics, only_new: true, now_ms });
    groups.into_iter().chain(topics)
}

/// Waits a moment until the name servers that answer know the newest topics.
pub async fn publish_routes(node: &Node) {
    node.registrar.refresh(REGISTER_TIMEOUT).await;
}
