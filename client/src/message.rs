//! Outgoing messages and their validation.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use protocol::message::{PROPERTIES_BYTES_MAX, properties};

use crate::error::MessageError;

/// The default maximum body size in bytes, which matches the brokers' default `maxMessageSize`.
pub const BODY_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A message to send.
///
/// ```
/// use client::Message;
/// let message = Message::new("TopicTest", "Hello").with_tag("TagA").with_keys(["order-1"]);
/// assert_eq!(message.tag(), Some("TagA"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The destination topic.
    pub topic: String,
    /// The payload, which must not be empty.
    pub body: Bytes,
    /// An application-defined flag, stored unchanged.
    pub flag: i32,
    /// The properties. System property names are listed in [`protocol::message::properties`].
    pub properties: BTreeMap<String, String>,
}

impl Message {
    /// Creates a message with no tag, keys or properties.
    pub fn new(topic: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self { topic: topic.into(), body: body.into(), flag: 0, properties: BTreeMap::new() }
    }

    /// Sets the tag that consumers can filter on.
    #[must_use]
    pub fn with_tag(self, tag: impl Into<String>) -> Self {
        self.with_property(properties::TAGS, tag)
    }

    /// Sets the keys by which the message can be looked up. A key that contains spaces counts as several
    /// keys.
    #[must_use]
    pub fn with_keys<I: IntoIterator<Item: AsRef<str>>>(self, keys: I) -> Self {
        let keys: Vec<String> = keys.into_iter().map(|key| key.as_ref().to_owned()).collect();
        self.with_property(properties::KEYS, keys.join(" "))
    }

    /// Sets a property. An empty value removes the property, since empty values cannot be stored.
    #[must_use]
    pub fn with_property(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        let (name, value) = (name.into(), value.into());
        if value.is_empty() {
            self.properties.remove(&name);
        } else {
            self.properties.insert(name, value);
        }
        self
    }

    /// Delays delivery by a delay level. With the broker's default `messageDelayLevel`, 1 is one second and
    /// 18 is two hours.
    #[must_use]
    pub fn with_delay_level(self, level: u32) -> Self {
        self.with_property(
            properties::DELAY_TIME_LEVEL,
            if level == 0 { String::new() } else { level.to_string() },
        )
    }

    /// Delays delivery by `delay`, with millisecond precision. Until then, the message can be
    /// [recalled](crate::Producer::recall).
    ///
    /// Trireme and RocketMQ 5 accept delays of up to three days by default (`timerMaxDelaySec`).
    #[must_use]
    pub fn with_delay(self, delay: Duration) -> Self {
        self.with_property(properties::TIMER_DELAY_MS, delay.as_millis().to_string())
    }

    /// Like [`Message::with_delay`], but delivers at `epoch_ms`, in milliseconds since the epoch by this
    /// machine's clock.
    #[must_use]
    pub fn with_delivery_at(self, epoch_ms: u64) -> Self {
        self.with_property(properties::TIMER_DELIVER_MS, epoch_ms.to_string())
    }

    /// Sets the priority, starting at 0. Requires Trireme or RocketMQ 5.4.
    ///
    /// In a topic with the attribute `message.type=PRIORITY`, pop consumers receive higher priorities first.
    /// The topic has as many priority levels as it has queues.
    #[must_use]
    pub fn with_priority(self, priority: u32) -> Self {
        self.with_property(properties::PRIORITY, priority.to_string())
    }

    /// Sets the application-defined flag.
    #[must_use]
    pub fn with_flag(mut self, flag: i32) -> Self {
        self.flag = flag;
        self
    }

    /// The tag.
    pub fn tag(&self) -> Option<&str> {
        self.property(properties::TAGS)
    }

    /// Returns the value of a property.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.properties.get(name).map(String::as_str)
    }

    /// The client-assigned message id, if it has been set.
    pub fn unique_key(&self) -> Option<&str> {
        self.property(properties::UNIQ_KEY)
    }

    /// Validates the message and returns its encoded properties.
    ///
    /// # Errors
    /// Fails if the topic or a property is invalid, or the body is empty or longer than `body_bytes_max`.
    pub(crate) fn validate(&self, body_bytes_max: usize) -> Result<String, MessageError> {
        validate_topic(&self.topic)?;
        if self.body.is_empty() {
            return Err(MessageError::EmptyBody { topic: self.topic.clone() });
        }
        if self.body.len() > body_bytes_max {
            return Err(MessageError::TooLarge { bytes: self.body.len(), limit: body_bytes_max });
        }
        encode_properties(&self.properties)
    }

    /// Returns the reason why the message cannot be part of a batch for `topic`, if any.
    pub(crate) fn batch_violation(&self, topic: &str) -> Option<&'static str> {
        if self.topic != topic {
            Some("has a different topic from the first")
        } else if self.topic.starts_with(protocol::names::RETRY_PREFIX) {
            Some("is addressed to a retry topic")
        } else if self.property(properties::DELAY_TIME_LEVEL).is_some()
            || self.property(properties::TIMER_DELIVER_MS).is_some()
            || self.property(properties::TIMER_DELAY_MS).is_some()
            || self.property(properties::TIMER_DELAY_SEC).is_some()
        {
            Some("is delayed")
        } else {
            None
        }
    }
}

/// Validates a topic name as the brokers do.
pub(crate) fn validate_topic(topic: &str) -> Result<(), MessageError> {
    protocol::names::validate_topic(topic)
        .map_err(|error| MessageError::Name { name: topic.to_owned(), reason: error.to_string() })
}

/// Validates a group name as the brokers do.
pub(crate) fn validate_group(group: &str) -> Result<(), MessageError> {
    protocol::names::validate_group(group)
        .map_err(|error| MessageError::Name { name: group.to_owned(), reason: error.to_string() })
}

/// Encodes properties, rejecting any that the broker would drop or split.
pub(crate) fn encode_properties(map: &BTreeMap<String, String>) -> Result<String, MessageError> {
    let bytes = map.iter().map(|(name, value)| name.len() + value.len() + 2).sum();
    if bytes > PROPERTIES_BYTES_MAX {
        return Err(MessageError::PropertiesTooLarge { bytes, limit: PROPERTIES_BYTES_MAX });
    }
    for (name, value) in map {
        let invalid = |reason| MessageError::Property { name: name.clone(), reason };
        if name.is_empty() || value.is_empty() {
            return Err(invalid("the name or the value is empty"));
        }
        if [name, value]
            .iter()
            .any(|part| part.contains([properties::NAME_VALUE_SEPARATOR, properties::PROPERTY_SEPARATOR]))
        {
            return Err(invalid("it contains U+0001 or U+0002, which are reserved as separators"));
        }
    }
    Ok(properties::to_text(map.iter().map(|(name, value)| (name.as_str(), value.as_str()))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_are_written_with_their_separators() {
        let message = Message::new("T", "x").with_tag("TagA").with_keys(["a", "b"]);
        assert_eq!(message.validate(10).unwrap(), "KEYS\u{1}a b\u{2}TAGS\u{1}TagA\u{2}");
    }

    #[test]
    fn invalid_messages_are_rejected_before_sending() {
        let check = |message: Message| message.validate(4).unwrap_err();
        assert!(matches!(check(Message::new("no blanks", "x")), MessageError::Name { .. }));
        assert!(matches!(check(Message::new("T", "")), MessageError::EmptyBody { .. }));
        assert_eq!(check(Message::new("T", "12345")), MessageError::TooLarge { bytes: 5, limit: 4 });
        let big = Message::new("T", "x").with_property("p", "v".repeat(32_765));
        assert!(matches!(check(big), MessageError::PropertiesTooLarge { bytes: 32_768, .. }));
        let odd = Message::new("T", "x").with_property("p", "a\u{2}b");
        assert!(matches!(check(odd), MessageError::Property { .. }));
    }

    #[test]
    fn an_empty_value_removes_a_property() {
        let message = Message::new("T", "x").with_delay_level(3).with_delay_level(0);
        assert!(message.properties.is_empty());
    }

    #[test]
    fn batches_hold_plain_messages_of_one_topic() {
        assert!(Message::new("T", "x").batch_violation("T").is_none());
        assert!(Message::new("U", "x").batch_violation("T").is_some());
        assert!(Message::new("T", "x").with_delay_level(1).batch_violation("T").is_some());
        assert!(Message::new("T", "x").with_property("TIMER_DELAY_SEC", "1").batch_violation("T").is_some());
        assert!(Message::new("%RETRY%g", "x").batch_violation("%RETRY%g").is_some());
    }
}
