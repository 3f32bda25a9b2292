//! Message selection by tag or SQL92 expression.

use protocol::command::heartbeat::CheckClientConfig;
use protocol::subscription::{SQL92, SubscriptionData};
use protocol::{Command, RequestCode, ResponseCode};

use crate::core::ClientCore;
use crate::error::ClientError;
use crate::received::ReceivedMessage;
use crate::route_cache::MissingTopic;

/// Selects which messages of a topic to consume. A string converts to a tag expression: `"*"` for all
/// messages, or `"TagA || TagB"`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    /// `*`, or tags separated by `||`.
    Tags(String),
    /// An SQL92 expression over message properties, evaluated by the broker:
    /// `region = 'hangzhou' AND amount BETWEEN 5 AND 10`.
    Sql(String),
}

impl Selector {
    /// Selects the messages whose properties match an SQL92 expression.
    pub fn sql(expression: impl Into<String>) -> Self {
        Self::Sql(expression.into())
    }
}

impl<T: Into<String>> From<T> for Selector {
    fn from(tags: T) -> Self {
        Self::Tags(tags.into())
    }
}

/// The codes with which a broker rejects invalid SQL, or any SQL if it has the feature disabled.
const SQL_REJECTION_CODES: [i32; 2] = [ResponseCode::SUBSCRIPTION_PARSE_FAILED, ResponseCode::SYSTEM_ERROR];

/// A parsed subscription to one topic.
///
/// Brokers filter by tag hash, and hashes can collide, so the consumer checks the tag again.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Filter(SubscriptionData);

impl Filter {
    /// Parses the selector of a subscription to `topic`.
    pub(crate) fn new(topic: &str, selector: &Selector) -> Result<Self, ClientError> {
        let (Selector::Tags(expression) | Selector::Sql(expression)) = selector;
        let invalid = |reason: &str| ClientError::Subscription {
            topic: topic.to_owned(),
            expression: expression.to_owned(),
            reason: reason.to_owned(),
        };
        let expression = expression.trim();
        if matches!(selector, Selector::Sql(_)) {
            if expression.is_empty() {
                return Err(invalid("the expression is empty"));
            }
            return Ok(Self(SubscriptionData {
                topic: topic.to_owned(),
                sub_string: Some(expression.to_owned()),
                expression_type: SQL92.to_owned(),
                ..SubscriptionData::default()
            }));
        }
        let data = SubscriptionData::parse(topic, expression).map_err(|error| invalid(&error.to_string()))?;
        if data.tags_set.is_empty() && data.expression() != protocol::subscription::ALL {
            return Err(invalid("the expression has no tags")); // brokers would never deliver anything
        }
        Ok(Self(data))
    }

    /// The expression as sent to the broker.
    pub(crate) fn expression(&self) -> &str {
        self.0.expression()
    }

    /// `TAG` or `SQL92`.
    pub(crate) fn expression_type(&self) -> &str {
        &self.0.expression_type
    }

    /// Asks a broker to validate an SQL expression, so that mistakes surface at startup.
    ///
    /// # Errors
    /// Fails only if a broker rejects the expression, not if none can be reached.
    pub(crate) async fn validate_with_broker(
        &self,
        core: &ClientCore,
        group: &str,
    ) -> Result<(), ClientError> {
        if self.0.is_tag_type() {
            return Ok(());
        }
        let topic = &self.0.topic;
        let Ok(route) = core.routes.get(topic, MissingTopic::Fail).await else { return Ok(()) };
        let Some(queue) = route.read_queues(topic).pop() else { return Ok(()) };
        let body = CheckClientConfig {
            client_id: core.client_id.clone(),
            group: group.to_owned(),
            namespace: String::new(),
            subscription_data: Some(self.0.clone()),
        };
        let request = Command::request(RequestCode::CHECK_CLIENT_CONFIG).with_body(body.to_bytes());
        match core.call_leader(topic, &queue.broker_name, request, core.config.call_timeout).await {
            Err(error) if SQL_REJECTION_CODES.into_iter().any(|code| error.code() == Some(code)) => {
                Err(error)
            }
            _ => Ok(()),
        }
    }

    /// Whether the message has one of the subscribed tags.
    pub(crate) fn matches(&self, message: &ReceivedMessage) -> bool {
        let tags = &self.0.tags_set;
        tags.is_empty() || message.tag().is_some_and(|tag| tags.iter().any(|wanted| wanted == tag))
    }

    /// Converts the subscription for a heartbeat.
    pub(crate) fn to_subscription_data(&self, sub_version: i64) -> SubscriptionData {
        SubscriptionData { sub_version, ..self.0.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::received::tests::tagged;

    #[test]
    fn tags_are_compared_by_value_not_hash() {
        let filter = Filter::new("T", &" TagA ||TagB|| ".into()).unwrap();
        assert!(filter.matches(&tagged(0, "x", "TagA")));
        assert!(filter.matches(&tagged(0, "x", "TagB")));
        assert!(!filter.matches(&tagged(0, "x", "TagC")));
        assert!(!filter.matches(&tagged(0, "x", "")));
        // These two tags have the same hash code.
        let collision = Filter::new("T", &"Aa".into()).unwrap();
        assert!(!collision.matches(&tagged(0, "x", "BB")));
    }

    #[test]
    fn a_star_or_an_empty_expression_matches_everything() {
        for expression in ["*", "", "  "] {
            assert!(Filter::new("T", &expression.into()).unwrap().matches(&tagged(0, "x", "")));
        }
        assert!(Filter::new("T", &"||".into()).is_err());
        assert!(Filter::new("T", &" || ||".into()).is_err());
    }

    #[test]
    fn a_heartbeat_carries_tags_and_their_hashes() {
        let data = Filter::new("T", &"TagA".into()).unwrap().to_subscription_data(7);
        assert_eq!(
            (data.code_set, data.tags_set, data.sub_version),
            (vec![2_598_919], vec!["TagA".to_owned()], 7)
        );
    }

    #[test]
    fn sql_is_left_to_the_broker() {
        let filter = Filter::new("T", &Selector::sql(" a = 'TagA || TagB' ")).unwrap();
        assert!(filter.matches(&tagged(0, "x", "TagC")));
        let data = filter.to_subscription_data(7);
        assert_eq!((data.expression_type.as_str(), data.expression()), (SQL92, "a = 'TagA || TagB'"));
        assert!(data.tags_set.is_empty() && data.code_set.is_empty());
        assert!(Filter::new("T", &Selector::sql("  ")).is_err());
    }
}
