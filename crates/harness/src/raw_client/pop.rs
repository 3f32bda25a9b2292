//! Popping: messages for a time, and what their consumer says of them.

use std::time::Duration;

use anyhow::{Result, bail};
use platform::Clock;
use protocol::message::{self, properties};
use protocol::pop::{Handle, Origin, Parts};
use protocol::{Command, RequestCode, ResponseCode};

use super::{Pulled, RawClient, field, pulled};
use crate::outcome::{Outcome, of_mutation};

/// Where a group begins that is new: `ConsumeInitMode.MIN` of RocketMQ.
const FROM_FIRST: i32 = 0;

/// A message that its consumer has for a time.
#[derive(Clone, Debug)]
pub struct Popped {
    /// The message.
    pub message: Pulled,
    topic: String,
    handle: Handle,
}

impl RawClient {
    /// At most `count` messages of a topic, each for `lease`; none if there is none within `hold`.
    ///
    /// # Errors
    /// No answer, an answer that is not one to a pop, a unit that cannot be read. Messages may be taken then.
    pub async fn pop(
        &self,
        addr: &str,
        topic: &str,
        count: u32,
        lease: Duration,
        hold: Duration,
        within: Duration,
    ) -> Result<Vec<Popped>> {
        let request = Command::request(RequestCode::POP_MESSAGE)
            .with("consumerGroup", self.group())
            .with("topic", topic)
            .with("queueId", -1)
            .with("maxMsgNums", count)
            .with("invisibleTime", lease.as_millis() as u64)
            .with("pollTime", hold.as_millis() as u64)
            .with("bornTime", self.clock.wall_ms())
            .with("initMode", FROM_FIRST)
            .with("expType", "TAG")
            .with("exp", "*");
        let reply = self.call(addr, request, within).await?;
        match reply.code {
            ResponseCode::SUCCESS => popped(&reply),
            ResponseCode::POLLING_TIMEOUT | ResponseCode::PULL_NOT_FOUND => Ok(Vec::new()),
            code => bail!("pop of {topic} at {addr}: code {code} {}", reply.remark.unwrap_or_default()),
        }
    }

    /// One attempt to say that a message is done.
    pub async fn ack(&self, addr: &str, popped: &Popped, within: Duration) -> Outcome {
        let request = self.about(RequestCode::ACK_MESSAGE, popped);
        of_mutation(&self.call(addr, request, within).await)
    }

    /// One attempt to have a message come again after `lease` from now, unless it is done by then. Its handle is another one
    /// afterwards.
    pub async fn come_later(
        &self,
        addr: &str,
        popped: &mut Popped,
        lease: Duration,
        within: Duration,
    ) -> Outcome {
        let request = self.about(RequestCode::CHANGE_MESSAGE_INVISIBLETIME, popped);
        let answer = self.call(addr, request.with("invisibleTime", lease.as_millis() as u64), within).await;
        match (of_mutation(&answer), answer) {
            (Outcome::Acked, Ok(reply)) => match take_handle(&reply, &mut popped.handle) {
                Ok(()) => Outcome::Acked,
                Err(error) => Outcome::Unknown(format!("unreadable handle: {error:#}")),
            },
            (outcome, _) => outcome,
        }
    }

    fn about(&self, code: i32, popped: &Popped) -> Command {
        Command::request(code)
            .with("consumerGroup", self.group())
            .with("topic", &*popped.topic)
            .with("queueId", popped.handle.queue_id)
            .with("offset", popped.message.queue_offset)
            .with("extraInfo", popped.handle.to_string())
    }
}

fn take_handle(reply: &Command, handle: &mut Handle) -> Result<()> {
    handle.pop_ms = field(reply, "popTime")? as i64;
    handle.invisible_ms = field(reply, "invisibleTime")? as i64;
    handle.revive_queue_id = field(reply, "reviveQid")? as i32;
    Ok(())
}

/// The messages of an answer. One that comes again has its handle with it; that of others is made of the header.
fn popped(reply: &Command) -> Result<Vec<Popped>> {
    let info = |name: &str| reply.ext.get(name).unwrap_or_default();
    let parts = Parts::read(info("startOffsetInfo"), info("msgOffsetInfo"));
    let mut all = Vec::new();
    for unit in message::walk(&reply.body) {
        let view = message::parse(unit?)?;
        let handle = match view.property(properties::POP_CK) {
            Some(text) => text.parse()?,
            None => {
                let origin = Origin::of_topic(view.topic);
                let part = parts.0.get(&(origin, view.queue_id));
                let mut handle = Handle {
                    start_offset: part.map_or(view.queue_offset, |part| part.start_offset),
                    pop_ms: 0,
                    invisible_ms: 0,
                    revive_queue_id: 0,
                    origin,
                    // Only clients read it, to find the way back.
                    broker_name: "broker".to_owned(),
                    queue_id: view.queue_id,
                    offset: Some(view.queue_offset),
                };
                take_handle(reply, &mut handle)?;
                handle
            }
        };
        all.push(Popped { topic: view.topic.to_owned(), message: pulled(&view)?, handle });
    }
    Ok(all)
}
