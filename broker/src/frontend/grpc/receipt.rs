//! Receipt handles, and the requests that act on the leases that they name.
//!
//! A receipt handle is the handle of a pop, with the message's queue offset. All of it is replicated state, so it
//! works at any node and after a failover. The time in it is never compared with a clock: only the lease table says
//! whether a lease has ended. A lite topic's handle ends with its name, and has the lease's id in place of that time.

use std::fmt::Write;

use broker_core::consume::lite::wire::{LiteRequest, SettleRequest};
use broker_core::consume::pop::ack::queue_of;
use broker_core::consume::pop::requests::ATTEMPTS_FIELD;
use broker_tables::state::lite::change as lite;
use broker_tables::state::lite::change::Settlement;
use broker_tables::state::{LeaseHandle, PoppedQueue};
use grpc::messages::{Code, Status};
use protocol::command::pop::{AckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse};
use protocol::pop::Handle;
use protocol::{Command, RequestCode, ResponseCode as code};
use rand::Rng;

use super::caller::Caller;
use super::status;

/// The longest invisible time, as in RocketMQ's proxy.
pub const INVISIBLE_MS_MAX: i64 = 12 * 3_600_000;
/// The fields of a pop's handle.
const HANDLE_WORDS: usize = 8;

/// Identifies the lease of one message.
#[derive(Clone, Debug)]
pub struct Receipt {
    pub handle: Handle,
    /// The message's queue offset.
    pub offset: i64,
    pub lite_topic: Option<String>,
}

impl Receipt {
    pub fn new(handle: Handle, offset: i64) -> Self {
        Self { handle: Handle { offset: Some(offset), ..handle }, offset, lite_topic: None }
    }

    /// The receipt handle. Unlike `to_string`, this allocates only once.
    pub fn text(&self) -> String {
        let mut text = String::with_capacity(self.handle.broker_name.len() + 64);
        let _ = write!(text, "{}", self.handle);
        text.extend(self.lite_topic.iter().flat_map(|name| [" ", name]));
        text
    }

    /// The lease's key in the table.
    pub fn lease(&self) -> LeaseHandle {
        LeaseHandle { offset: self.offset, pop_ms: self.handle.pop_ms }
    }
}

/// A client, as a consumer of one topic in one group.
#[derive(Clone)]
pub struct Consumer {
    pub caller: Caller,
    pub group: String,
    pub topic: String,
}

impl Consumer {
    pub fn new(caller: &Caller, group: &str, topic: &str) -> Self {
        Self { caller: caller.clone(), group: group.to_owned(), topic: topic.to_owned() }
    }

    /// Parses a receipt handle that the client presents.
    ///
    /// # Errors
    /// Fails if it is malformed, or was issued by another broker group.
    pub fn parse(&self, text: &str) -> Result<Receipt, Status> {
        let invalid = |reason: &str| Status::new(Code::InvalidReceiptHandle, reason);
        let handle: Option<Handle> = text.parse().ok();
        let lite_topic = text.split(' ').nth(HANDLE_WORDS).map(str::to_owned);
        let receipt = handle.and_then(|handle| Some(Receipt { offset: handle.offset?, handle, lite_topic }));
        let receipt = receipt.ok_or_else(|| invalid("the receipt handle is malformed"))?;
        if receipt.handle.broker_name != self.caller.node.group.name() {
            return Err(invalid("the receipt handle was issued by another broker group"));
        }
        Ok(receipt)
    }

    /// Whether the topic is the group's own dead-letter topic.
    pub fn reads_own_dead_letters(&self) -> bool {
        protocol::names::group_of_dlq_topic(&self.topic) == Some(&self.group)
    }

    /// The queue that stores the message.
    pub fn queue_of(&self, receipt: &Receipt) -> PoppedQueue {
        queue_of(&self.group, &self.topic, receipt.handle.queue_id, &receipt.handle)
    }

    /// The lease's key in the table of lite topics, if it is there.
    pub fn lite_handle(&self, receipt: &Receipt) -> Option<lite::Handle> {
        let name = lite::hash(&self.topic, receipt.lite_topic.as_ref()?);
        Some(lite::Handle { name, offset: receipt.offset as u64, lease_id: receipt.handle.pop_ms as u64 })
    }

    pub fn lite_command(&self, request: &impl LiteRequest) -> Command {
        request.to_command(&self.topic, &self.group)
    }

    /// A new id for a lease in a lite topic.
    fn new_lease_id(&self) -> u64 {
        self.caller.node.rng.lock().random::<u64>() >> 1
    }

    /// Acknowledges a message. Like the other requests here, this starts at once, and runs to its end even if the
    /// future is dropped.
    ///
    /// # Errors
    /// Returns `INVALID_RECEIPT_HANDLE` if no retry can succeed.
    pub fn ack(&self, receipt: &Receipt) -> impl Future<Output = Result<(), Status>> + use<> {
        self.settle(match self.lite_handle(receipt) {
            Some(handle) => self.lite_command(&SettleRequest::Settle(Settlement::Ack, vec![handle])),
            None => Command::request(RequestCode::ACK_MESSAGE).with_header(&self.header(receipt)),
        })
    }

    /// Moves a message to the group's dead-letter topic. The letter records `attempts`, if that is positive.
    ///
    /// # Errors
    /// See [`ack`](Self::ack).
    pub fn dead_letter(
        &self,
        receipt: &Receipt,
        attempts: i32,
    ) -> impl Future<Output = Result<(), Status>> + use<> {
        self.settle(match self.lite_handle(receipt) {
            Some(handle) => self.lite_command(&SettleRequest::DeadLetter { handle, attempts }),
            None => Command::request(RequestCode::DEAD_LETTER_POPPED)
                .with(ATTEMPTS_FIELD, attempts)
                .with_header(&self.header(receipt)),
        })
    }

    /// Has a message redelivered in `invisible_ms`, and returns its new receipt. With `suspend`, the delivery that
    /// ends then does not count as an attempt.
    ///
    /// # Errors
    /// See [`ack`](Self::ack).
    pub fn change_invisible(
        &self,
        receipt: Receipt,
        invisible_ms: i64,
        suspend: bool,
    ) -> impl Future<Output = Result<Receipt, Status>> + use<> {
        let lite = self.lite_handle(&receipt).map(|handle| (handle, self.new_lease_id()));
        let response = self.request(if let Some((handle, lease_id)) = lite {
            let settlement = Settlement::Postpone {
                invisible_ms: invisible_ms as u64,
                lease_id,
                counts_as_attempt: !suspend,
            };
            self.lite_command(&SettleRequest::Settle(settlement, vec![handle]))
        } else {
            let AckRequest { consumer_group, topic, queue_id, offset, handle } = self.header(&receipt);
            let header = ChangeInvisibleRequest {
                consumer_group,
                topic,
                queue_id,
                handle,
                offset,
                invisible_ms,
                suspend,
            };
            Command::request(RequestCode::CHANGE_MESSAGE_INVISIBLETIME).with_header(&header)
        });
        async move {
            let response = response.await?;
            let pop_ms = match lite {
                Some((_, lease_id)) => lease_id as i64,
                None => ChangeInvisibleResponse::read(&response).map_err(status::malformed_reply)?.pop_ms,
            };
            Ok(Receipt { handle: Handle { pop_ms, invisible_ms, ..receipt.handle }, ..receipt })
        }
    }

    fn settle(&self, request: Command) -> impl Future<Output = Result<(), Status>> + use<> {
        let response = self.request(request);
        async { response.await.map(drop) }
    }

    fn header(&self, receipt: &Receipt) -> AckRequest {
        AckRequest {
            consumer_group: self.group.clone(),
            topic: self.topic.clone(),
            queue_id: receipt.handle.queue_id,
            offset: receipt.offset,
            handle: receipt.text(),
        }
    }

    fn request(&self, request: Command) -> impl Future<Output = Result<Command, Status>> + use<> {
        let reply = self.caller.call(request);
        async {
            let response = reply.await?.head;
            match response.code {
                code::SUCCESS => Ok(response),
                // Push consumers retry after every other status, without a limit.
                code::NO_MESSAGE | code::TOPIC_NOT_EXIST | code::MESSAGE_ILLEGAL => {
                    Err(lease_ended(&response.remark.unwrap_or_default()))
                }
                _ => Err(status::of_response(&response)),
            }
        }
    }
}

/// The status for a request about a lease that no retry can make succeed.
pub fn lease_ended(reason: &str) -> Status {
    Status::new(Code::InvalidReceiptHandle, format!("INVALID_RECEIPT_HANDLE: {reason}"))
}

/// Checks an invisible time.
///
/// # Errors
/// Fails if it is below `min_ms` or above [`INVISIBLE_MS_MAX`].
pub fn check_invisible_time(duration: Option<grpc::messages::Duration>, min_ms: i64) -> Result<i64, Status> {
    let ms = duration.map_or(0, grpc::messages::Duration::as_ms);
    if (min_ms..=INVISIBLE_MS_MAX).contains(&ms) {
        return Ok(ms);
    }
    // Applications look for the start of this text.
    let size = if ms < min_ms { "small" } else { "large" };
    let reason = format!(
        "the invisibleTime is too {size}: {ms} ms is outside the range of {min_ms} to {INVISIBLE_MS_MAX} ms"
    );
    Err(Status::new(Code::IllegalInvisibleTime, reason))
}
