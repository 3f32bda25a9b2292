//! Dispatching messages to the application, and retrying those that it fails to consume.

use std::sync::Arc;
use std::time::Duration;

use protocol::command::send::SendBackRequest;
use protocol::{Command, RequestCode};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::JoinSet;

use super::assigned_queue::AssignedQueue;
use super::member::Member;
use super::sink::{Consume, PolledMessage};
use crate::error::ClientError;
use crate::received::ReceivedMessage;

/// The timeout for sending a message back to the broker. Java: 5 s.
const SEND_BACK_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a message is retried locally if sending it back failed. Java: 5 s.
const LOCAL_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Forwards a queue's messages to the poller in order, until the queue is revoked.
pub(super) async fn forward_to_poller(assigned: Arc<AssignedQueue>, sender: mpsc::Sender<PolledMessage>) {
    loop {
        let slot = async {
            assigned.wait_for_message().await;
            sender.reserve().await
        };
        let slot = tokio::select! {
            biased;
            () = assigned.wait_until_revoked() => return,
            slot = slot => slot,
        };
        let Ok(slot) = slot else { return }; // the poller is gone
        if let Some(message) = assigned.next() {
            slot.send(PolledMessage { assigned: assigned.clone(), message });
        }
    }
}

/// Runs the handler on a queue's messages concurrently until the queue is revoked, then waits for the running
/// handlers.
pub(super) async fn run_concurrently(member: Arc<Member>, assigned: Arc<AssignedQueue>) {
    let mut running = JoinSet::new();
    loop {
        // Wait for a message before taking a permit, and take the message only once we have the permit,
        // because the other branches can cancel either wait.
        let slot = async {
            assigned.wait_for_message().await;
            member.acquire_permit().await
        };
        tokio::select! {
            biased;
            () = assigned.wait_until_revoked() => break,
            Some(_) = running.join_next(), if !running.is_empty() => {}
            permit = slot => {
                if let Some(message) = assigned.next() {
                    running.spawn(handle(member.clone(), assigned.clone(), message, permit));
                }
            }
        }
    }
    while running.join_next().await.is_some() {}
}

/// Retries one message until it is consumed or sent back.
async fn handle(
    member: Arc<Member>,
    assigned: Arc<AssignedQueue>,
    mut message: Arc<ReceivedMessage>,
    permit: OwnedSemaphorePermit,
) {
    let mut permit = Some(permit);
    loop {
        let outcome = member.consume(&assigned, message.clone()).await;
        drop(permit.take());
        let delay_level = match outcome {
            Consume::LaterAt { delay_level } => i32::try_from(delay_level).unwrap_or(i32::MAX),
            Consume::Success | Consume::Later => 0,
        };
        if outcome == Consume::Success || try_send_back(&member, &assigned, &message, delay_level).await {
            member.mark_consumed(&assigned, &message);
            return;
        }
        tokio::select! {
            () = assigned.wait_until_revoked() => return, // the queue's next owner starts with this message
            () = tokio::time::sleep(LOCAL_RETRY_DELAY) => {}
        }
        let retry = ReceivedMessage { reconsume_times: message.reconsume_times + 1, ..(*message).clone() };
        message = Arc::new(retry);
        permit = Some(member.acquire_permit().await);
    }
}

/// Runs the handler on a queue's messages one at a time, while we hold its lock.
pub(super) async fn run_in_order(member: Arc<Member>, assigned: Arc<AssignedQueue>) {
    loop {
        let slot = async {
            assigned.wait_for_message().await;
            assigned.wait_for_lock(|| member.core.now()).await;
            member.acquire_permit().await
        };
        let permit = tokio::select! {
            biased;
            () = assigned.wait_until_revoked() => return,
            permit = slot => permit,
        };
        if assigned.locked_until() <= member.core.now() {
            continue; // the lock expired while we waited for a permit
        }
        let Some(mut message) = assigned.next() else { continue };
        let outcome = member.consume(&assigned, message.clone()).await;
        drop(permit);
        if outcome == Consume::Success || dead_letter_if_exhausted(&member, &assigned, &message).await {
            member.mark_consumed(&assigned, &message);
            continue;
        }
        message =
            Arc::new(ReceivedMessage { reconsume_times: message.reconsume_times + 1, ..(*message).clone() });
        assigned.process().put_back(message);
        tokio::select! {
            () = assigned.wait_until_revoked() => return,
            () = tokio::time::sleep(member.settings.order_pause) => {}
        }
    }
}

/// Sends a message back for later redelivery, and returns whether the broker accepted it.
///
/// A `delay_level` of 0 means a delay that grows with each retry. A negative level dead-letters the message.
async fn try_send_back(
    member: &Member,
    assigned: &AssignedQueue,
    message: &ReceivedMessage,
    delay_level: i32,
) -> bool {
    let queue = assigned.queue.to_string();
    if member.settings.is_broadcasting() {
        tracing::warn!(
            queue,
            queue_offset = message.queue_offset,
            "dropping message; broadcasting groups do not retry"
        );
        return true;
    }
    match send_back(member, assigned, message, delay_level).await {
        Ok(()) => true,
        Err(error) => {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(
                queue,
                queue_offset = message.queue_offset,
                error,
                "failed to send message back to the broker; retrying locally"
            );
            false
        }
    }
}

/// In ordered mode, a message is retried forever unless a limit is set. Past the limit, it is dead-lettered
/// and the queue moves on.
async fn dead_letter_if_exhausted(
    member: &Member,
    assigned: &AssignedQueue,
    message: &ReceivedMessage,
) -> bool {
    let is_exhausted = member.settings.reconsume_max.is_some_and(|max| message.reconsume_times >= max);
    is_exhausted && try_send_back(member, assigned, message, -1).await
}

async fn send_back(
    member: &Member,
    assigned: &AssignedQueue,
    message: &ReceivedMessage,
    delay_level: i32,
) -> Result<(), ClientError> {
    let header = SendBackRequest {
        offset: message.commitlog_offset,
        group: member.group.clone(),
        delay_level,
        origin_msg_id: Some(message.msg_id()),
        origin_topic: Some(message.topic.clone()),
        unit_mode: false,
        max_reconsume_times: member.settings.reconsume_max,
    };
    let request = Command::request(RequestCode::CONSUMER_SEND_MSG_BACK).with_header(&header);
    let queue = &assigned.queue;
    member.core.call_leader(&queue.topic, &queue.broker_name, request, SEND_BACK_TIMEOUT).await.map(drop)
}
