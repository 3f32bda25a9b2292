//! The task that keeps pulling one assigned queue.

use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::ResponseCode;

use super::assigned_queue::AssignedQueue;
use super::member::Member;
use super::pull::{Pull, PullResult, PullStatus};
use crate::error::ClientError;
use crate::route_cache::MissingTopic;

/// The first backoff after a failed pull. It doubles with each further failure.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// The longest backoff while the failures may be due to an election. Waiting longer would only prolong the
/// outage.
const ELECTION_BACKOFF_MAX: Duration = Duration::from_millis(80);
/// The number of failures that an election can explain. With backoff and the broker's own wait for a leader,
/// they span at least 3 s.
const ELECTION_FAILURES: u32 = 40;

/// State carried from one pull to the next.
#[derive(Default)]
struct PullState {
    /// The broker id that the last response suggested; 0 is the leader.
    node_id: i64,
    failed_node: Option<String>,
    failures: u32,
}

/// Pulls until the queue is revoked, or until the broker corrects the offset, in which case it returns the
/// new one.
pub(super) async fn run(member: &Member, assigned: &AssignedQueue) -> Option<i64> {
    let mut state = PullState::default();
    loop {
        tokio::select! {
            biased;
            () = assigned.wait_until_revoked() => return None,
            moved_to = step(member, assigned, &mut state) => {
                if moved_to.is_some() {
                    return moved_to;
                }
            }
        }
    }
}

/// Pulls once and buffers the messages. Returns the new offset if the broker corrected it.
async fn step(member: &Member, assigned: &AssignedQueue, state: &mut PullState) -> Option<i64> {
    assigned.wait_for_capacity(member.settings.cached_messages_max, member.settings.cached_bytes_max).await;
    if member.settings.locks_queues() {
        assigned.wait_for_lock(|| member.core.now()).await;
    }
    match pull(member, assigned, state).await {
        Ok(None) => None, // the subscription has changed
        Ok(Some(result)) => {
            *state = PullState { node_id: result.suggested_node, ..PullState::default() };
            assigned.activity.pulled_ms.store(member.core.wall_ms(), Ordering::Relaxed);
            accept_result(member, assigned, result)
        }
        Err(error) => {
            state.node_id = 0;
            state.failures += 1;
            let queue = assigned.queue.to_string();
            let failures = state.failures;
            tracing::debug!(
                queue,
                failures,
                error = &error as &dyn std::error::Error,
                "pull failed; retrying"
            );
            tokio::time::sleep(backoff(failures)).await;
            None
        }
    }
}

/// Pulls once. Returns `None` if a subscription change canceled the pull.
async fn pull(
    member: &Member,
    assigned: &AssignedQueue,
    state: &mut PullState,
) -> Result<Option<PullResult>, ClientError> {
    let queue = &assigned.queue;
    let route = member.core.route(&queue.topic).await?;
    let suggested = if state.node_id == 0 { None } else { route.node(&queue.broker_name, state.node_id) };
    let node = suggested
        .or_else(|| route.write_target(&queue.broker_name, state.failed_node.as_deref(), state.failures + 1))
        .ok_or_else(|| ClientError::NoLeader { broker_name: queue.broker_name.clone() });
    let node = match node {
        Ok(node) => node.to_owned(),
        Err(error) => {
            member.core.routes.refresh(&queue.topic, MissingTopic::Fail).await?;
            return Err(error);
        }
    };
    let mut subscriptions = member.subscriptions.subscribe();
    let subscribed = subscriptions.borrow_and_update().clone();
    let Some(filter) = subscribed.filter(&queue.topic) else {
        return std::future::pending().await; // the queue is about to be revoked
    };
    let offset = assigned.process().next_pull();
    let pull = Pull {
        group: &member.group,
        queue,
        offset,
        messages_max: member.settings.pull_messages_max,
        filter,
        sub_version: subscribed.version(),
        hold: member.settings.hold,
    };
    let outcome = tokio::select! {
        biased;
        outcome = pull.send(&member.core, &node) => outcome,
        _ = subscriptions.changed() => return Ok(None),
        () = member.core.wait_for_leader_change(&queue.topic, &queue.broker_name, &node), if state.node_id == 0 => {
            Err(ClientError::NoLeader { broker_name: queue.broker_name.clone() })
        }
    };
    let error = match outcome {
        Ok(mut result) => {
            if state.node_id == 0 && route.leader(&queue.broker_name) != Some(&node) {
                member.core.routes.mark_stale(&queue.topic);
            }
            result.messages.retain(|message| filter.matches(message));
            return Ok(Some(result));
        }
        Err(error) => error,
    };
    if is_unknown_subscription(&error) {
        member.request_heartbeat();
    }
    // Report the pull's error, not the refresh's.
    let _ = member
        .core
        .routes
        .refresh_after_failure(&queue.topic, &queue.broker_name, &node, MissingTopic::Fail)
        .await;
    state.failed_node = Some(node);
    Err(error)
}

/// Whether the broker rejected the pull because its copy of our subscription is missing or stale.
fn is_unknown_subscription(error: &ClientError) -> bool {
    matches!(error.code(), Some(ResponseCode::SUBSCRIPTION_NOT_EXIST | ResponseCode::SUBSCRIPTION_NOT_LATEST))
}

fn accept_result(member: &Member, assigned: &AssignedQueue, result: PullResult) -> Option<i64> {
    if result.status == PullStatus::OffsetMoved {
        let queue = assigned.queue.to_string();
        tracing::warn!(
            queue,
            from = assigned.process().next_pull(),
            to = result.next_offset,
            min_offset = result.min_offset,
            max_offset = result.max_offset,
            "offset out of range; continuing at the broker's offset"
        );
        return Some(result.next_offset);
    }
    let consumed_to = assigned.put(result.messages, result.next_offset);
    member.offsets().advance(&assigned.queue, consumed_to);
    None
}

fn backoff(failures: u32) -> Duration {
    let longest = if failures <= ELECTION_FAILURES { ELECTION_BACKOFF_MAX } else { BACKOFF_MAX };
    platform::backoff(failures, BACKOFF_MIN, longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_grows_to_its_limit() {
        let backoffs: Vec<_> =
            [1, 2, 3, 7, 40, 41, 100].map(|failures| backoff(failures).as_millis()).to_vec();
        assert_eq!(backoffs, [10, 20, 40, 80, 80, 1_000, 1_000]);
    }
}
