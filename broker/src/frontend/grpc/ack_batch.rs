//! Merges the acknowledgments that arrive together into one request. The SDKs make a call for each message.

use std::sync::Arc;

use broker_core::consume::pop::ack_leases::{self, HELD, LEASES_MAX, Lease};
use broker_core::consume::pop::requests::LEASE_ENDED;
use grpc::messages::Status;
use parking_lot::Mutex;
use protocol::{Command, ResponseCode as code};
use tokio::sync::SetOnce;

use super::receipt::{Consumer, Receipt, lease_ended};
use super::status;

type PendingResponse = Arc<SetOnce<Result<Command, Status>>>;

/// The acknowledgments of one connection that have yet to be submitted.
#[derive(Default)]
pub struct AckBatcher(Mutex<Option<Batch>>);

struct Batch {
    consumer: Consumer,
    leases: Vec<Lease>,
    response: PendingResponse,
}

impl AckBatcher {
    /// Like [`Consumer::ack`], but the request starts at the next [`flush`](Self::flush) at the latest.
    pub async fn ack(&self, consumer: &Consumer, receipt: &Receipt) -> Result<(), Status> {
        if receipt.lite_topic.is_none() {
            let (response, position) = self.add(consumer, receipt);
            let response = response.wait().await.as_ref().map_err(Status::clone)?;
            match response.code {
                code::SUCCESS if response.body.get(position) == Some(&HELD) => return Ok(()),
                code::SUCCESS => return Err(lease_ended(LEASE_ENDED)),
                // The leader has yet to be upgraded.
                code::REQUEST_CODE_NOT_SUPPORTED => {}
                _ => return Err(status::of_response(response)),
            }
        }
        consumer.ack(receipt).await
    }

    /// Returns the response of the batch that has taken the lease, and its position there.
    fn add(&self, consumer: &Consumer, receipt: &Receipt) -> (PendingResponse, usize) {
        let mut open = self.0.lock();
        if let Some(batch) = open.take_if(|batch| !batch.takes(consumer)) {
            batch.submit();
        }
        let batch = open.get_or_insert_with(|| Batch {
            consumer: consumer.clone(),
            leases: Vec::new(),
            response: Arc::default(),
        });
        batch.leases.push(Lease::new(&receipt.handle, receipt.offset));
        (Arc::clone(&batch.response), batch.leases.len() - 1)
    }

    pub fn flush(&self) {
        if let Some(batch) = self.0.lock().take() {
            batch.submit();
        }
    }
}

impl Batch {
    /// The request is authorized once, so all of its calls must have the same credentials.
    fn takes(&self, other: &Consumer) -> bool {
        let Consumer { caller, group, topic } = &self.consumer;
        self.leases.len() < LEASES_MAX
            && (group, topic) == (&other.group, &other.topic)
            && caller.metadata.client_id == other.caller.metadata.client_id
            && caller.metadata.signature == other.caller.metadata.signature
    }

    fn submit(self) {
        let Self { consumer: Consumer { caller, group, topic }, leases, response } = self;
        let reply = caller.call(ack_leases::request(&group, &topic, &leases));
        platform::spawn(async move { drop(response.set(reply.await.map(|reply| reply.head))) });
    }
}
