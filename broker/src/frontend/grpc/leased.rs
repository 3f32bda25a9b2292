//! The messages that a `ReceiveMessage` call has leased, on their way to the client.
//!
//! They are converted one at a time as the connection has room, so at most one decompressed body is in memory.

use std::time::Duration;
use std::vec;

use bytes::Bytes;
use grpc::messages::Message;
use tracing::warn;

use super::arrival::PushReceive;
use super::delivered::{self, ConvertError};
use super::receipt::{Consumer, Receipt};
use super::renewal::Renewals;
use super::sdk::Sdk;

/// gRPC's default limit on a received message, less room for the envelope.
const SMALL_LIMIT_BYTES: usize = (4 << 20) - 8;

/// A stored message and its lease.
pub struct LeasedMessage {
    pub unit: Bytes,
    pub receipt: Receipt,
    /// Counts from 1.
    pub attempt: i32,
}

/// Yields the messages of one call. If it is dropped before its end, it gives them all back without using up an
/// attempt.
pub struct Leased {
    consumer: Consumer,
    sdk: Sdk,
    pending: vec::IntoIter<LeasedMessage>,
    /// With their attempts.
    yielded: Vec<(Receipt, i32)>,
    /// Takes over the leases of a push consumer.
    renewals: Option<(Renewals, PushReceive)>,
    /// Monotonic.
    granted_at: Duration,
}

#[derive(Debug, thiserror::Error)]
enum Undeliverable {
    #[error(transparent)]
    Convert(#[from] ConvertError),
    #[error("message of {0} bytes exceeds the SDK's limit of {SMALL_LIMIT_BYTES} bytes")]
    TooLarge(usize),
}

impl Leased {
    pub fn new(
        consumer: Consumer,
        messages: Vec<LeasedMessage>,
        renewals: Option<(Renewals, PushReceive)>,
    ) -> Self {
        let granted_at = consumer.caller.node.monotonic();
        let (sdk, yielded) = (consumer.caller.sdk(), Vec::with_capacity(messages.len()));
        Self { consumer, sdk, pending: messages.into_iter(), yielded, renewals, granted_at }
    }

    fn convert(&self, leased: &LeasedMessage) -> Result<Message, Undeliverable> {
        let mut message = delivered::message(&leased.unit, &self.consumer.topic, self.sdk)?;
        let system = message.system_properties.get_or_insert_default();
        system.receipt_handle = Some(leased.receipt.text());
        system.delivery_attempt = Some(leased.attempt);
        if self.sdk.has_small_limit && message.wire_bytes() > SMALL_LIMIT_BYTES {
            return Err(Undeliverable::TooLarge(message.wire_bytes()));
        }
        Ok(message)
    }

    /// Dead-letters a message that this client could never be given. If that fails, or if it is already in the
    /// group's dead-letter topic, it is redelivered when its lease expires.
    fn set_aside(&self, leased: &LeasedMessage, reason: &Undeliverable) {
        let Consumer { group, topic, .. } = &self.consumer;
        let (queue_id, offset) = (leased.receipt.handle.queue_id, leased.receipt.offset);
        if self.consumer.reads_own_dead_letters() {
            warn!(group, topic, queue_id, offset, %reason, "cannot deliver a dead letter; leaving it for a retry");
        } else {
            warn!(group, topic, queue_id, offset, %reason, "cannot deliver a message; dead-lettering it");
            drop(self.consumer.dead_letter(&leased.receipt, leased.attempt));
        }
    }
}

impl Iterator for Leased {
    type Item = Message;

    fn next(&mut self) -> Option<Message> {
        while let Some(leased) = self.pending.next() {
            match self.convert(&leased) {
                Ok(message) => {
                    self.yielded.push((leased.receipt, leased.attempt));
                    return Some(message);
                }
                Err(reason) => self.set_aside(&leased, &reason),
            }
        }
        let delivered = std::mem::take(&mut self.yielded);
        if let Some((renewals, receive)) = self.renewals.take() {
            renewals.add(&self.consumer, delivered, receive, self.granted_at);
        }
        None
    }
}

impl Drop for Leased {
    fn drop(&mut self) {
        let pending = self.pending.by_ref().map(|leased| leased.receipt);
        for receipt in self.yielded.drain(..).map(|(receipt, _)| receipt).chain(pending) {
            // If this fails, the lease expires instead.
            drop(self.consumer.change_invisible(receipt, 0, true));
        }
    }
}
