//! SQL92 filters: compiled when a client says what it wants, kept for the time when it cannot be asked.
//!
//! What a group subscribes to comes with its clients' heartbeats, and a node that has just started knows none of them. Tags are
//! few and the client looks once more; an expression is evaluated here only. So the group's expressions are replicated, and
//! a pull that finds no heartbeat at its node goes by them. Where there are none either, it gets nothing.

pub mod replicated;

use std::sync::Arc;

use protocol::subscription::{SQL92, SubscriptionData, SubscriptionError};
use sql92::{Expression, SqlError};

use crate::node::Node;

/// Limit on the tags of one subscription. Every message that a pull scans, or that arrives for a held one, is compared with each.
const TAGS_MAX: usize = 16_384;

/// Why a tag subscription is refused.
#[derive(Debug, thiserror::Error)]
pub enum TagsError {
    #[error("a subscription with {0} tags exceeds the limit of {TAGS_MAX} tags")]
    TooMany(usize),
    #[error(transparent)]
    Syntax(#[from] SubscriptionError),
}

/// Parses the tag expression of a pull or a pop.
///
/// # Errors
/// If it is malformed or has too many tags.
pub fn parse_tags(topic: &str, expression: &str) -> Result<SubscriptionData, TagsError> {
    check_tag_count(expression.split("||").count())?;
    Ok(SubscriptionData::parse(topic, expression)?)
}

/// Checks the size of a subscription from a heartbeat, which has its tags in up to three forms.
///
/// # Errors
/// If it has too many tags.
pub fn check_tags(subscription: &SubscriptionData) -> Result<(), TagsError> {
    let in_expression = subscription.expression().split("||").count();
    check_tag_count(in_expression.max(subscription.tags_set.len()).max(subscription.code_set.len()))
}

fn check_tag_count(count: usize) -> Result<(), TagsError> {
    if count > TAGS_MAX { Err(TagsError::TooMany(count)) } else { Ok(()) }
}

/// Why a node does not filter by an expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// `enablePropertyFilter` is off. The words are RocketMQ's.
    #[error("The broker does not support consumer to filter message by SQL92")]
    Disabled,
    /// Neither tags nor SQL.
    #[error("there is no expression type {0}, only TAG and SQL92")]
    UnknownType(String),
    /// The expression is none.
    #[error(transparent)]
    Syntax(#[from] SqlError),
}

/// The filter that an expression of that type, which is not tags, stands for.
///
/// # Errors
/// As [`FilterError`] says.
pub fn compile(node: &Node, kind: &str, expression: &str) -> Result<Arc<Expression>, FilterError> {
    if !node.live().messages.property_filter {
        return Err(FilterError::Disabled);
    }
    if kind != SQL92 {
        return Err(FilterError::UnknownType(kind.chars().take(32).collect()));
    }
    Ok(node.expressions.get(expression)?)
}

/// An absent or empty expression type is a tag expression.
pub fn is_sql(expression_type: Option<&str>) -> bool {
    expression_type.is_some_and(|kind| !kind.is_empty() && !kind.eq_ignore_ascii_case("TAG"))
}
