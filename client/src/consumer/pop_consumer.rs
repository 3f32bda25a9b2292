//! The pop consumer, which leases individual messages from the broker and acknowledges each one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::command::pop::{
    AckRequest, BatchAck, BatchAckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse,
    NotificationRequest, PopRequest, PopResponse,
};
use protocol::message::properties;
use protocol::pop::{Handle, Origin, Parts};
use protocol::signature::Credentials;
use protocol::{Command, RequestCode, ResponseCode};

use super::filter::{Filter, Selector};
use super::start::ConsumeFrom;
use crate::config::ClientConfig;
use crate::core::{ClientCore, Tasks};
use crate::error::ClientError;
use crate::message::validate_group;
use crate::queue::MessageQueue;
use crate::received::ReceivedMessage;
use crate::route_cache::MissingTopic;
use crate::transport::{invalid_response, rejection_error};

/// How long a popped message stays invisible by default.
const DEFAULT_INVISIBLE_TIME: Duration = Duration::from_secs(60);
/// How long to wait for a response beyond the time for which the broker may hold the pop.
const RESPONSE_MARGIN: Duration = Duration::from_secs(10);

/// Identifies one queue's share of one pop: topic, queue id, origin, pop time and start offset.
type BatchAckKey<'a> = (&'a str, i32, &'a str, i64, i64);

/// Configures and starts a [`PopConsumer`].
pub struct PopConsumerBuilder {
    group: String,
    config: ClientConfig,
    credentials: Option<Credentials>,
    selector: Selector,
    messages_max: i32,
    invisible: Duration,
    consume_from: ConsumeFrom,
}

/// A consumer that leases messages from any queue of a topic. A message that is not acknowledged within its
/// invisible time is redelivered, to any member of the group.
///
/// Queues are not assigned to members, so members can join and leave without a rebalance, and a slow member
/// does not block the others.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
/// use client::PopConsumer;
///
/// let consumer = PopConsumer::builder("my_workers", "127.0.0.1:9876").start().await?;
/// for message in consumer.pop("TopicTest", Duration::from_secs(5)).await? {
///     println!("{:?}", message.body);
///     consumer.ack(&message).await?;
/// }
/// consumer.shutdown().await;
/// # Ok(())
/// # }
/// ```
pub struct PopConsumer {
    core: Arc<ClientCore>,
    group: String,
    selector: Selector,
    messages_max: i32,
    invisible: Duration,
    consume_from: ConsumeFrom,
    /// With [`ConsumeFrom::Timestamp`], the queues in which the group is known to have a start.
    started: Mutex<BTreeSet<MessageQueue>>,
    tasks: Tasks,
}

/// A message that is leased to this consumer until its invisible time expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoppedMessage {
    message: ReceivedMessage,
    handle: Handle,
}

impl std::ops::Deref for PoppedMessage {
    type Target = ReceivedMessage;

    fn deref(&self) -> &ReceivedMessage {
        &self.message
    }
}

impl PopConsumerBuilder {
    /// Signs every request with these credentials, for brokers that require authentication.
    #[must_use]
    pub fn credentials(mut self, credentials: impl Into<Option<Credentials>>) -> Self {
        self.credentials = credentials.into();
        self
    }

    /// Selects messages by tags (`*`, `TagA || TagB`) or with [`Selector::sql`].
    #[must_use]
    pub fn selector(mut self, selector: impl Into<Selector>) -> Self {
        self.selector = selector.into();
        self
    }

    /// Sets the maximum number of messages per pop. Brokers return at most 32.
    #[must_use]
    pub fn messages_max(mut self, messages: i32) -> Self {
        self.messages_max = messages;
        self
    }

    /// Sets how long the consumer has to acknowledge each message. The default is one minute.
    #[must_use]
    pub fn invisible_for(mut self, time: Duration) -> Self {
        self.invisible = time;
        self
    }

    /// Sets where the group starts in a queue that it has never consumed.
    #[must_use]
    pub fn consume_from(mut self, from: ConsumeFrom) -> Self {
        self.consume_from = from;
        self
    }

    /// Starts the consumer. The cluster does not need to be running.
    ///
    /// # Errors
    /// Fails if the group name or selector is invalid, or no name server is configured.
    pub async fn start(self) -> Result<PopConsumer, ClientError> {
        let Self { group, config, credentials, selector, messages_max, invisible, consume_from } = self;
        validate_group(&group)?;
        Filter::new("", &selector)?;
        let core = ClientCore::start(config, credentials, None).await?;
        let tasks = Tasks::new(vec![core.spawn_route_poll()]);
        Ok(PopConsumer {
            core,
            group,
            selector,
            messages_max,
            invisible,
            consume_from,
            started: Mutex::default(),
            tasks,
        })
    }
}

impl PopConsumer {
    /// Returns a builder for a consumer in `group`.
    ///
    /// `config` is a [`ClientConfig`], or a list of name servers (`host:port`, separated by `;`).
    pub fn builder(group: impl Into<String>, config: impl Into<ClientConfig>) -> PopConsumerBuilder {
        PopConsumerBuilder {
            group: group.into(),
            config: config.into(),
            credentials: None,
            selector: Selector::from("*"),
            messages_max: protocol::pop::MESSAGES_MAX,
            invisible: DEFAULT_INVISIBLE_TIME,
            consume_from: ConsumeFrom::default(),
        }
    }

    /// Pops messages from a topic, waiting up to `hold` for the first one. Returns an empty list if none
    /// arrives. Successive calls rotate through the topic's broker groups.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or rejects the request; the next call uses a refreshed route. If a
    /// response was lost, its messages are redelivered after their invisible time.
    pub async fn pop(&self, topic: &str, hold: Duration) -> Result<Vec<PoppedMessage>, ClientError> {
        let filter = Filter::new(topic, &self.selector)?;
        let route = self.core.route(topic).await?;
        let mut brokers: Vec<_> =
            route.read_queues(topic).into_iter().map(|queue| queue.broker_name).collect();
        brokers.dedup();
        if brokers.is_empty() {
            return Err(ClientError::NoQueue { topic: topic.to_owned(), what: "read from" });
        }
        let broker_name = brokers.swap_remove(self.core.next_id() as usize % brokers.len());
        let node = route.write_target(&broker_name, None, 1).map(str::to_owned);
        let node = node.ok_or_else(|| ClientError::NoLeader { broker_name: broker_name.clone() })?;
        if let ConsumeFrom::Timestamp(ms) = self.consume_from {
            for queue in route.read_queues(topic).into_iter().filter(|queue| queue.broker_name == broker_name)
            {
                self.start_at(queue, ms).await?;
            }
        }
        let result = tokio::select! {
            biased;
            result = self.pop_from(topic, &filter, &node, &broker_name, hold) => result,
            () = self.core.wait_for_leader_change(topic, &broker_name, &node), if !hold.is_zero() => {
                Err(ClientError::NoLeader { broker_name: broker_name.clone() })
            }
        };
        let messages = match result {
            Ok(messages) => messages,
            Err(error) => {
                // Report the pop's error, not the refresh's.
                let missing = MissingTopic::Fail;
                let _ = self.core.routes.refresh_after_failure(topic, &broker_name, &node, missing).await;
                return Err(error);
            }
        };
        let (wanted, collisions): (Vec<_>, Vec<_>) =
            messages.into_iter().partition(|message: &PoppedMessage| filter.matches(message));
        // These matched only by a tag hash collision. Acknowledge them so that they are not redelivered.
        self.ack_all(&collisions).await?;
        Ok(wanted)
    }

    /// A pop can only start at either end of a queue, so a time has to become a stored offset first.
    async fn start_at(&self, queue: MessageQueue, timestamp_ms: i64) -> Result<(), ClientError> {
        if self.started.lock().contains(&queue) {
            return Ok(());
        }
        let (core, timeout) = (&self.core, self.core.config.call_timeout);
        if core.stored_offset(&self.group, &queue).await?.is_none() {
            // This creates the group as a pop would, but leases nothing.
            let header = NotificationRequest {
                consumer_group: self.group.clone(),
                topic: queue.topic.clone(),
                queue_id: queue.queue_id,
                born_ms: Some(core.wall_ms()),
                ..NotificationRequest::default()
            };
            core.call_leader(
                &queue.topic,
                &queue.broker_name,
                Command::request(RequestCode::NOTIFICATION).with_header(&header),
                timeout,
            )
            .await?;
            core.store_offset(&self.group, &queue, core.offset_at(&queue, timestamp_ms).await?, timeout)
                .await?;
        }
        self.started.lock().insert(queue);
        Ok(())
    }

    async fn pop_from(
        &self,
        topic: &str,
        filter: &Filter,
        node: &str,
        broker_name: &str,
        hold: Duration,
    ) -> Result<Vec<PoppedMessage>, ClientError> {
        let header = PopRequest {
            consumer_group: self.group.clone(),
            topic: topic.to_owned(),
            queue_id: -1,
            max_msg_nums: self.messages_max,
            invisible_ms: self.invisible.as_millis() as i64,
            poll_ms: hold.as_millis() as i64,
            born_ms: Some(self.core.wall_ms()),
            init_mode: i32::from(self.consume_from == ConsumeFrom::Last),
            expression_type: Some(filter.expression_type().to_owned()),
            expression: Some(filter.expression().to_owned()),
            ..PopRequest::default()
        };
        let code = RequestCode::POP_MESSAGE;
        let request = Command::request(code).with_header(&header);
        let timeout = if hold.is_zero() { self.core.config.call_timeout } else { hold + RESPONSE_MARGIN };
        let response = self.core.transport.call_raw(node, request, timeout).await?;
        match response.code {
            ResponseCode::SUCCESS => parse_response(&response, node, broker_name),
            ResponseCode::POLLING_TIMEOUT | ResponseCode::PULL_NOT_FOUND => Ok(Vec::new()),
            _ => Err(rejection_error(node, code, &response)),
        }
    }

    /// Acknowledges a message. Once this succeeds, the message is never redelivered.
    ///
    /// # Errors
    /// Fails if the leader is unreachable or the invisible time has expired. The message is then redelivered.
    pub async fn ack(&self, message: &PoppedMessage) -> Result<(), ClientError> {
        let header = AckRequest {
            consumer_group: self.group.clone(),
            topic: self.topic_of(message),
            queue_id: message.handle.queue_id,
            offset: message.queue_offset,
            handle: message.handle.to_string(),
        };
        let request = Command::request(RequestCode::ACK_MESSAGE).with_header(&header);
        let (topic, timeout) = (&message.topic, self.core.config.call_timeout);
        self.core.call_leader(topic, &message.handle.broker_name, request, timeout).await.map(drop)
    }

    /// Acknowledges messages with one request per broker group.
    ///
    /// This is much faster than [`PopConsumer::ack`], but does not report which messages had already expired.
    /// Those are redelivered.
    ///
    /// # Errors
    /// Fails if a leader is unreachable. Messages from other broker groups may have been acknowledged.
    pub async fn ack_all(&self, messages: &[PoppedMessage]) -> Result<(), ClientError> {
        let mut requests: BTreeMap<&str, BTreeMap<BatchAckKey<'_>, BatchAck>> = BTreeMap::new();
        for message in messages {
            let handle = &message.handle;
            let Ok(position) = u16::try_from(message.queue_offset - handle.start_offset) else {
                self.ack(message).await?;
                continue;
            };
            let part = (
                message.topic.as_str(),
                handle.queue_id,
                handle.origin.word(),
                handle.pop_ms,
                handle.start_offset,
            );
            let parts = requests.entry(&handle.broker_name).or_default();
            parts.entry(part).or_insert_with(|| self.batch_ack(message)).mark(position);
        }
        for (broker_name, parts) in requests {
            let Some((topic, ..)) = parts.keys().next().copied() else { continue };
            let body = BatchAckRequest { acks: parts.into_values().collect() }.to_json(broker_name);
            let request = Command::request(RequestCode::BATCH_ACK_MESSAGE).with_body(body);
            self.core.call_leader(topic, broker_name, request, self.core.config.call_timeout).await?;
        }
        Ok(())
    }

    /// Creates an empty acknowledgment for the pop and queue that `message` came from.
    fn batch_ack(&self, message: &PoppedMessage) -> BatchAck {
        let handle = &message.handle;
        BatchAck {
            consumer_group: self.group.clone(),
            topic: message.topic.clone(),
            retry: handle.origin.word().to_owned(),
            start_offset: handle.start_offset,
            queue_id: handle.queue_id,
            revive_queue_id: handle.revive_queue_id,
            pop_ms: handle.pop_ms,
            invisible_ms: handle.invisible_ms,
            bits: Vec::new(),
        }
    }

    /// Changes a message's invisible time, so that it is redelivered `time` from now unless it is
    /// acknowledged. This can shorten or extend the lease.
    ///
    /// # Errors
    /// Fails like [`PopConsumer::ack`].
    pub async fn postpone(&self, message: &mut PoppedMessage, time: Duration) -> Result<(), ClientError> {
        let header = ChangeInvisibleRequest {
            consumer_group: self.group.clone(),
            topic: self.topic_of(message),
            queue_id: message.handle.queue_id,
            handle: message.handle.to_string(),
            offset: message.queue_offset,
            invisible_ms: time.as_millis() as i64,
            suspend: false,
        };
        let code = RequestCode::CHANGE_MESSAGE_INVISIBLETIME;
        let request = Command::request(code).with_header(&header);
        let (topic, timeout) = (&message.topic, self.core.config.call_timeout);
        let broker_name = &message.handle.broker_name;
        let (node, response) = self.core.call_leader(topic, broker_name, request, timeout).await?;
        let changed = ChangeInvisibleResponse::read(&response);
        let changed = changed.map_err(|error| invalid_response(&node, code, "header", error))?;
        // The old handle is no longer valid.
        message.handle.pop_ms = changed.pop_ms;
        message.handle.invisible_ms = changed.invisible_ms;
        message.handle.revive_queue_id = changed.revive_queue_id;
        Ok(())
    }

    fn topic_of(&self, message: &PoppedMessage) -> String {
        message.handle.origin.real_topic(&self.group, &message.topic)
    }

    /// Stops the consumer. Unacknowledged messages are redelivered after their invisible time.
    pub async fn shutdown(self) {
        self.core.shutdown().await;
        self.tasks.join().await;
    }
}

impl Drop for PopConsumer {
    fn drop(&mut self) {
        self.core.stop();
        self.tasks.abort();
    }
}

/// Parses the messages of a pop response. A redelivered message carries its handle in a property. For the
/// others, the handle is built from the response header.
fn parse_response(
    response: &Command,
    node: &str,
    broker_name: &str,
) -> Result<Vec<PoppedMessage>, ClientError> {
    let code = RequestCode::POP_MESSAGE;
    let header =
        PopResponse::read(response).map_err(|error| invalid_response(node, code, "header", error))?;
    let parts =
        Parts::read(header.start_offsets.as_deref().unwrap_or(""), header.offsets.as_deref().unwrap_or(""));
    let messages = ReceivedMessage::decode_all(&response.body, broker_name)
        .map_err(|error| invalid_response(node, code, "messages", error))?;
    let popped = |message: ReceivedMessage| {
        if let Some(handle) = message.property(properties::POP_CK) {
            let handle =
                handle.parse::<Handle>().map_err(|error| invalid_response(node, code, "handle", error))?;
            return Ok(PoppedMessage { message, handle });
        }
        let origin = Origin::of_topic(&message.queue.topic);
        let part = parts.0.get(&(origin, message.queue.queue_id));
        let handle = Handle {
            start_offset: part.map_or(message.queue_offset, |part| part.start_offset),
            pop_ms: header.pop_ms,
            invisible_ms: header.invisible_ms,
            revive_queue_id: header.revive_queue_id,
            origin,
            broker_name: broker_name.to_owned(),
            queue_id: message.queue.queue_id,
            offset: Some(message.queue_offset),
        };
        Ok(PoppedMessage { message, handle })
    };
    messages.into_iter().map(popped).collect()
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use protocol::message::{UnitFields, encode_unit, seal_unit};

    use super::*;

    fn unit(properties: &str, queue_offset: i64) -> BytesMut {
        let host = "10.0.0.1:10911".parse().unwrap();
        let fields = UnitFields {
            topic: "T",
            queue_id: 3,
            flag: 0,
            sys_flag: 0,
            born_timestamp_ms: 1,
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: b"x",
            properties,
        };
        let mut unit = BytesMut::new();
        encode_unit(&fields, &mut unit).unwrap();
        seal_unit(&mut unit, queue_offset, 48, 2);
        unit
    }

    #[test]
    fn handles_come_from_the_property_or_the_header() {
        let header = PopResponse {
            pop_ms: 9,
            invisible_ms: 60_000,
            start_offsets: Some("0 3 120".into()),
            offsets: Some("0 3 121".into()),
            ..PopResponse::default()
        };
        let mut body = unit("", 121);
        body.extend_from_slice(&unit("POP_CK\u{1}7 8 60000 0 2 b 0 7\u{2}", 7));
        let response = Command::request(0).with_header(&header).with_body(body.freeze());
        let popped = parse_response(&response, "n", "b").unwrap();
        let handles: Vec<_> = popped.iter().map(|message| message.handle.to_string()).collect();
        assert_eq!(handles, ["120 9 60000 0 0 b 3 121", "7 8 60000 0 2 b 0 7"]);
    }
}
