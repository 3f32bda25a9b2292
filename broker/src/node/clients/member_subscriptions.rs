//! The subscriptions of one consumer, as opposed to those of its group, which come from the newest heartbeat.
//! Members that disagree lose messages, so operators need to see the difference.

use protocol::command::catalog::Subscription;
use protocol::names;
use protocol::subscription::{self, SubscriptionData};

/// The number of subscriptions that are kept for display.
const KEPT_MAX: usize = 100;
/// The length at which a topic or an expression is cut off.
const TEXT_CHARS_MAX: usize = 512;

/// One member's subscriptions, in a form that is equal for members that receive the same messages.
#[derive(Debug, PartialEq, Eq)]
pub struct MemberSubscriptions {
    /// A checksum of all subscriptions, including what is not kept. Nodes compare it with each other.
    pub digest: u32,
    /// The first subscriptions, by topic.
    pub kept: Vec<Subscription>,
    /// The number of further ones.
    pub omitted: u64,
}

impl MemberSubscriptions {
    /// Normalizes the subscriptions of a heartbeat. Retry topics are left out, since clients add them on
    /// their own.
    pub(super) fn of(subscriptions: &[SubscriptionData]) -> Self {
        let own = subscriptions.iter().filter(|data| !data.topic.starts_with(names::RETRY_PREFIX));
        let mut all: Vec<_> = own.map(|data| (&data.topic, &data.expression_type, filter_of(data))).collect();
        all.sort();
        let mut hasher = crc32fast::Hasher::new();
        for (topic, _, expression) in &all {
            for text in [topic, expression] {
                hasher.update(text.as_bytes());
                hasher.update(&[0]);
            }
        }
        let kept = all.iter().take(KEPT_MAX).map(|(topic, expression_type, expression)| Subscription {
            topic: cut(topic),
            expression_type: cut(expression_type),
            expression: cut(expression),
        });
        let omitted = all.len().saturating_sub(KEPT_MAX) as u64;
        Self { digest: hasher.finalize(), kept: kept.collect(), omitted }
    }
}

/// The filter expression, with tags in a fixed order.
fn filter_of(data: &SubscriptionData) -> String {
    let expression = data.expression().trim();
    if data.expression_type == subscription::SQL92 {
        return expression.to_owned();
    }
    let mut tags: Vec<_> = expression.split("||").map(str::trim).filter(|tag| !tag.is_empty()).collect();
    tags.sort_unstable();
    tags.dedup();
    if tags.is_empty() { subscription::ALL.to_owned() } else { tags.join(" || ") }
}

fn cut(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX).and_then(|(end, _)| text.get(..end)) {
        Some(start) => format!("{start}…"),
        None => text.to_owned(),
    }
}
