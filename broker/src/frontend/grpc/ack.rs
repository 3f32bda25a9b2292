//! `AckMessage`, `ChangeInvisibleDuration` and `ForwardMessageToDeadLetterQueue`.

use futures_util::future::join_all;
use grpc::messages::{
    AckMessageEntry, AckMessageRequest, AckMessageResponse, AckMessageResultEntry,
    ChangeInvisibleDurationRequest, ChangeInvisibleDurationResponse, Code,
    ForwardMessageToDeadLetterQueueRequest, Resource, Status,
};

use super::ack_batch::AckBatcher;
use super::caller::Caller;
use super::receipt::{Consumer, check_invisible_time};
use super::{names, status};

/// The most messages that one call acknowledges. They are all in flight together, and so share their commits.
const ENTRIES_MAX: usize = 1_024;
/// How soon a group gets a message again that it has given up on, if no dead letter is stored.
const LETTER_RETRY_MS: i64 = 10_000;

/// Acknowledges messages, with one result for each.
///
/// # Errors
/// Fails if a name is invalid or there are too many entries.
pub async fn ack(
    caller: &Caller,
    batcher: &AckBatcher,
    request: AckMessageRequest,
) -> Result<AckMessageResponse, Status> {
    let consumer = consumer(caller, request.group.as_ref(), request.topic.as_ref())?;
    let count = request.entries.len();
    if count > ENTRIES_MAX {
        return Err(Status::new(
            Code::BadRequest,
            format!("{count} entries exceed the limit of {ENTRIES_MAX} entries"),
        ));
    }
    let started =
        request.entries.into_iter().map(|AckMessageEntry { message_id, receipt_handle, .. }| async {
            let acked = async { batcher.ack(&consumer, &consumer.parse(&receipt_handle)?).await };
            let status = acked.await.err().unwrap_or_else(Status::ok);
            AckMessageResultEntry { message_id, receipt_handle, status: Some(status) }
        });
    let entries: Vec<_> = join_all(started).await;
    let status = status::combined(entries.iter().filter_map(|entry| entry.status.as_ref()));
    Ok(AckMessageResponse { status: Some(status), entries })
}

/// Sets when a message is redelivered, and replaces its receipt handle.
///
/// # Errors
/// Fails if the request is invalid or the lease has ended.
pub async fn change_invisible(
    caller: &Caller,
    request: ChangeInvisibleDurationRequest,
) -> Result<ChangeInvisibleDurationResponse, Status> {
    let consumer = consumer(caller, request.group.as_ref(), request.topic.as_ref())?;
    let invisible_ms = check_invisible_time(request.invisible_duration, 0)?;
    let receipt = consumer.parse(&request.receipt_handle)?;
    let receipt = consumer.change_invisible(receipt, invisible_ms, request.suspend()).await?;
    Ok(ChangeInvisibleDurationResponse { status: Some(Status::ok()), receipt_handle: receipt.text() })
}

/// Moves a message to its group's dead-letter topic. If the lease has ended or the disks have no room, the message
/// is redelivered instead: push consumers retry after any error here, and block the message's queue meanwhile.
///
/// # Errors
/// Fails if the request is invalid or the dead letter cannot be stored.
pub async fn dead_letter(
    caller: &Caller,
    request: ForwardMessageToDeadLetterQueueRequest,
) -> Result<(), Status> {
    let consumer = consumer(caller, request.group.as_ref(), request.topic.as_ref())?;
    let receipt = consumer.parse(&request.receipt_handle)?;
    let postpone =
        async || consumer.change_invisible(receipt.clone(), LETTER_RETRY_MS, false).await.map(drop);
    let result = if consumer.reads_own_dead_letters() {
        // A copy in the same topic would fail again, and be copied again.
        postpone().await
    } else {
        // A FIFO push consumer retries on its own, so only it knows the number of attempts.
        match consumer.dead_letter(&receipt, request.delivery_attempt).await {
            Err(status) if status.code() == Code::TooManyRequests => postpone().await,
            result => result,
        }
    };
    match result {
        Err(status) if status.code() == Code::InvalidReceiptHandle => Ok(()),
        result => result,
    }
}

fn consumer(caller: &Caller, group: Option<&Resource>, topic: Option<&Resource>) -> Result<Consumer, Status> {
    let topic = names::topic(topic)?;
    Ok(Consumer::new(caller, names::group(group)?, topic))
}
