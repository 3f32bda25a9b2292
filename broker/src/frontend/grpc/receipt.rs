//! Receipt handles, and the requests that act on the leases that they name.
//!
//! A receipt handle is the handle of a pop, with the message's queue offset. All of it is replicated state, so it
//! works at any node and after a failover. The time in it is never compared with a clock: only the lease table says
//! whether a lease has ended.

use std::fmt::Write;

use grpc::messages::{Code, Status};
use protocol::command::pop::{AckRequest, ChangeInvisibleRequest, ChangeInvisibleResponse};
use protocol::pop::Handle;
use protocol::{Command, RequestCode, ResponseCode as code};

use super::caller::Caller;
use super::status;
use crate::pop::ack::queue_of;
use crate::pop::requests::ATTEMPTS_FIELD;
use crate::state::{LeaseHandle, PoppedQueue};

/// The longest invisible time, as in RocketMQ's proxy.
pub const INVISIBLE_MS_MAX: i64 = 12 * 3_600_000;

/// Identifies the lease of one message.
#[derive(Clone, Debug)]
pub struct Receipt {
    pub handle: Handle,
    /// The message's queue offset.
    pub offset: i64,
}

impl Receipt {
    pub fn new(handle: Handle, offset: i64) -> Self {
        Self { handle: Handle { offset: Some(offset), ..handle }, offset }
    }

    /// The receipt handle. Unlike `to_string`, this allocates only once.
    pub fn text(&self) -> String {
        let mut text = String::with_capacity(self.handle.broker_name.len() + 64);
        let _ = write!(text, "{}", self.handle);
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
        let receipt = handle.and_then(|handle| Some(Receipt { offset: handle.offset?, handle }));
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

    /// Acknowledges a message. Like the other requests here, this starts at once, and runs to its end even if the
    /// future is dropped.
    ///
    /// # Errors
    /// Returns `INVALID_RECEIPT_HANDLE` if no retry can succeed.
    pub fn ack(&self, receipt: &Receipt) -> impl Future<Output = Result<(), Status>> + use<> {
        self.settle(Command::request(RequestCode::ACK_MESSAGE), receipt)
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
        self.settle(Command::request(RequestCode::DEAD_LETTER_POPPED).with(ATTEMPTS_FIELD, attempts), receipt)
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
        let AckRequest { consumer_group, topic, queue_id, offset, handle } = self.header(&receipt);
        let header =
            ChangeInvisibleRequest { consumer_group, topic, queue_id, handle, offset, invisible_ms, suspend };
        let response =
            self.request(Command::request(RequestCode::CHANGE_MESSAGE_INVISIBLETIME).with_header(&header));
        async move {
            let changed = ChangeInvisibleResponse::read(&response.await?).map_err(status::malformed_reply)?;
            Ok(Receipt::new(Handle { pop_ms: changed.pop_ms, invisible_ms, ..receipt.handle }, offset))
        }
    }

    fn settle(
        &self,
        request: Command,
        receipt: &Receipt,
    ) -> impl Future<Output = Result<(), Status>> + use<> {
        let response = self.request(request.with_header(&self.header(receipt)));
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
                    let text = format!("INVALID_RECEIPT_HANDLE: {}", response.remark.unwrap_or_default());
                    Err(Status::new(Code::InvalidReceiptHandle, text))
                }
                code::REQUEST_CODE_NOT_SUPPORTED => Err(Status::new(
                    Code::TooManyRequests,
                    "the leader runs an older release; finish the upgrade",
                )),
                _ => Err(status::of_response(&response)),
            }
        }
    }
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
