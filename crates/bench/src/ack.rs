//! The acknowledgments of `--ack`, and the consumer groups that such a run creates for itself.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use harness::raw_client::Queue;
use protocol::message::{MessageView, properties};
use protocol::pop::{Handle, Origin};
use protocol::{Command, RequestCode};

use crate::cli::{GROUP, Options};
use crate::target::Target;

/// The default of RocketMQ's consumers.
pub(crate) const BATCH_MESSAGES: u32 = 32;
/// The same.
pub(crate) const INVISIBLE_MS: i64 = 60_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The opaques below this are those of pulls and pops.
const OPAQUE_MIN: i32 = 1 << 30;

/// What the statistics need to know about a received message.
#[derive(Clone, Copy)]
pub(crate) struct Received {
    pub flag: i32,
    pub born_ms: i64,
    pub body_bytes: u64,
}

impl Received {
    pub fn of(message: &MessageView<'_>) -> Self {
        Self { flag: message.flag, born_ms: message.born_timestamp_ms, body_bytes: message.body.len() as u64 }
    }
}

/// The acknowledgments in flight on one connection.
#[derive(Default)]
pub(crate) struct PendingAcks {
    by_opaque: BTreeMap<i32, (Command, Vec<Received>)>,
    count: i32,
}

impl PendingAcks {
    pub fn next_opaque(&mut self) -> i32 {
        self.count = (self.count + 1) % OPAQUE_MIN;
        OPAQUE_MIN + self.count
    }

    pub fn add(&mut self, request: Command, messages: Vec<Received>) {
        self.by_opaque.insert(request.opaque, (request, messages));
    }

    /// The requests to repeat on a new connection.
    pub fn requests(&self) -> impl Iterator<Item = &Command> {
        self.by_opaque.values().map(|(request, _)| request)
    }

    pub fn is_empty(&self) -> bool {
        self.by_opaque.is_empty()
    }

    pub fn take(&mut self, opaque: i32) -> Option<Vec<Received>> {
        self.by_opaque.remove(&opaque).map(|(_, messages)| messages)
    }
}

/// The handle that the messages of a pop's `response` share, unless they are redelivered.
pub(crate) fn shared_handle(response: &Command, queue_id: u32) -> anyhow::Result<Handle> {
    let number = |name: &str| response.ext.i64(name)?.with_context(|| format!("the response has no {name}"));
    let start = response.ext.get("startOffsetInfo").and_then(|info| info.rsplit(' ').next()?.parse().ok());
    Ok(Handle {
        start_offset: start.unwrap_or_default(),
        pop_ms: number("popTime")?,
        invisible_ms: number("invisibleTime")?,
        revive_queue_id: number("reviveQid")? as i32,
        origin: Origin::Topic,
        // Only clients use this, to route the acknowledgment.
        broker_name: "broker".to_owned(),
        queue_id: queue_id as i32,
        offset: None,
    })
}

/// The acknowledgment of a popped message, without its group and topic.
pub(crate) fn request(shared: &mut Handle, message: &MessageView<'_>) -> Command {
    shared.offset = Some(message.queue_offset);
    let handle = message.property(properties::POP_CK).map_or_else(|| shared.to_string(), str::to_owned);
    Command::request(RequestCode::ACK_MESSAGE)
        .with("queueId", message.queue_id)
        .with("offset", message.queue_offset)
        .with("extraInfo", handle)
}

/// The names of the consumer groups. A run that acknowledges has its own, so that it inherits no leases.
pub(crate) fn group_names(options: &Options, run: u64) -> Vec<String> {
    let first = if options.ack.is_some() { format!("{GROUP}-{run}") } else { GROUP.to_owned() };
    let others = (1..options.groups).map(|number| format!("{first}-{number}"));
    std::iter::once(first.clone()).chain(others).collect()
}

/// Creates the groups, at the end of every queue.
pub(crate) async fn create_groups(
    options: &Options,
    target: &Target,
    groups: &[String],
) -> anyhow::Result<()> {
    for group in groups {
        let client = target.client.for_group(group);
        for endpoint in target.endpoints.iter().filter(|endpoint| endpoint.is_readable) {
            client.create_group(&endpoint.addr, group, REQUEST_TIMEOUT).await?;
            for queue_id in 0..endpoint.queues {
                let queue = Queue { topic: options.topic.as_str().into(), queue_id };
                let end = client.max_offset(&endpoint.addr, &queue, REQUEST_TIMEOUT).await?;
                client.store_offset(&endpoint.addr, &queue, end, REQUEST_TIMEOUT).await?;
            }
        }
    }
    Ok(())
}

/// Deletes the groups with their offsets.
pub(crate) async fn delete_groups(target: &Target, groups: &[String]) -> anyhow::Result<()> {
    for endpoint in target.fetch_endpoints().await?.iter().filter(|endpoint| endpoint.is_readable) {
        for group in groups {
            let request = Command::request(RequestCode::DELETE_SUBSCRIPTIONGROUP);
            let request = request.with("groupName", group).with("cleanOffset", true);
            target.client.call_ok(&endpoint.addr, request, REQUEST_TIMEOUT).await?;
        }
    }
    Ok(())
}
