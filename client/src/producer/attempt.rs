//! The send loop: choosing a target, retrying, and following leader changes.

use std::sync::Arc;
use std::time::Duration;

use protocol::command::send::SendRequest;
use protocol::{Command, RequestCode, ResponseCode, names};
use remoting::{NotSent, Unknown};

use super::prepare::PreparedSend;
use super::result::{self, SendResult};
use super::select::{self, QueueChoice};
use super::{SendOptions, Sender};
use crate::error::{ClientError, Outcome, SendError};
use crate::queue::MessageQueue;
use crate::retry::{self, RetryDecision, RetryPolicy};
use crate::route::TopicRoute;

/// How long a send waits for a response before it checks whether the leader has changed.
const LEADER_CHECK_DELAY: Duration = Duration::from_millis(250);
/// A live leader that transfers leadership responds to its pending sends within this time.
const TRANSFER_GRACE_PERIOD: Duration = Duration::from_millis(50);

/// After a failure, how long to wait for a new leader before trying followers. Measured from the start of the
/// send.
const ELECTION_WAIT: Duration = Duration::from_millis(1_200);
/// The first intervals for polling the name servers during that wait. They are short because a crashed leader
/// is replaced almost immediately.
const FIRST_POLL_DELAYS_MS: [u64; 4] = [5, 10, 15, 20];
const ROUTE_POLL_INTERVAL: Duration = Duration::from_millis(30);

/// The queue of the last attempt, and its node if that should be avoided.
struct FailedAttempt {
    queue: MessageQueue,
    node: Option<String>,
}

/// The destination of one attempt.
struct Target {
    queue: MessageQueue,
    node: String,
    /// The leader according to the route that was used.
    leader: Option<String>,
    /// The route had no usable leader, or came from the template topic, so it should be refreshed before the
    /// next send.
    is_provisional: bool,
}

impl Target {
    /// Records a failure for the next attempt. The node is avoided unless it responded with a code other than
    /// `SERVICE_NOT_AVAILABLE`, or our own queue for it was full.
    fn into_failure(self, error: &ClientError) -> FailedAttempt {
        let is_alive = match error {
            ClientError::NotSent { source: NotSent::Overloaded { .. }, .. } => true,
            error => error.code().is_some_and(|code| code != ResponseCode::SERVICE_NOT_AVAILABLE),
        };
        FailedAttempt { queue: self.queue, node: (!is_alive).then_some(self.node) }
    }
}

/// The result of a successful attempt.
#[expect(clippy::large_enum_variant, reason = "matched immediately and never stored")]
enum Delivery {
    /// The broker acknowledged the message.
    Stored(SendResult),
    /// A oneway message was queued for the connection.
    Queued,
}

/// Whether a send waits for a response.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SendMode {
    AwaitResponse,
    OneWay,
}

impl Sender {
    /// Tries until the message is stored, the error is final, or the deadline has passed.
    pub(super) async fn deliver(
        &self,
        prepared: PreparedSend,
        options: &SendOptions,
    ) -> Result<SendResult, SendError> {
        match self.deliver_as(&prepared, options, SendMode::AwaitResponse).await? {
            Delivery::Stored(result) => Ok(result),
            Delivery::Queued => unreachable!("only oneway sends are merely queued"),
        }
    }

    /// Queues a oneway message for a connection, retrying as long as it has certainly not been sent.
    pub(super) async fn deliver_oneway(
        &self,
        prepared: PreparedSend,
        options: &SendOptions,
    ) -> Result<String, SendError> {
        self.deliver_as(&prepared, options, SendMode::OneWay).await?;
        Ok(prepared.msg_id)
    }

    async fn deliver_as(
        &self,
        prepared: &PreparedSend,
        options: &SendOptions,
        mode: SendMode,
    ) -> Result<Delivery, SendError> {
        let policy = options.retry.unwrap_or(self.retry);
        let start = self.core.now();
        let mut outcome = Outcome::Failed;
        let mut failed: Option<FailedAttempt> = None;
        let mut attempts = 0;
        loop {
            attempts += 1;
            let elapsed = self.core.now().saturating_sub(start);
            let result = match policy.attempt_time(elapsed) {
                None => Err((
                    ClientError::Deadline { deadline_ms: policy.deadline.as_millis() as u64 },
                    Outcome::Failed,
                )),
                Some(timeout) => self.try_once(prepared, options, mode, &mut failed, attempts, timeout).await,
            };
            let (error, last_outcome) = match result {
                Ok(sent) => return Ok(sent),
                Err(failure) => failure,
            };
            outcome = retry::combine_outcomes(outcome, last_outcome);
            let elapsed = self.core.now().saturating_sub(start);
            // Retrying a reply cannot bring back a requester that has disconnected.
            let is_requester_gone = prepared.is_reply && error.code() == Some(ResponseCode::SYSTEM_ERROR);
            let is_final_denial = !self.retries_denials && retry::is_denial(&error);
            let next = if self.core.is_stopped() || is_requester_gone || is_final_denial {
                RetryDecision::GiveUp
            } else {
                policy.after_failure(&error, attempts, elapsed)
            };
            let remaining = policy.deadline.saturating_sub(elapsed);
            self.refresh_route_after(&prepared.topic, failed.as_ref(), &error, next, remaining).await;
            // A node that rejected the send is alive, and may serve again shortly.
            let is_dead = matches!(error, ClientError::NotSent { .. } | ClientError::NoAnswer { .. });
            if is_dead && matches!(next, RetryDecision::Retry { .. }) {
                let max_wait = ELECTION_WAIT.saturating_sub(elapsed).min(remaining);
                self.await_leader(&prepared.topic, &options.queue, &mut failed, max_wait).await;
            }
            let RetryDecision::Retry { backoff } = next else {
                let msg_id = prepared.msg_id.clone();
                return Err(SendError { attempts, outcome, msg_id, source: Box::new(error) });
            };
            tracing::debug!(
                topic = prepared.topic,
                attempts,
                error = &error as &dyn std::error::Error,
                "send failed; retrying"
            );
            tokio::time::sleep(backoff).await;
        }
    }

    /// Makes one attempt. `failed` describes the previous attempt, and is updated if this one fails.
    async fn try_once(
        &self,
        prepared: &PreparedSend,
        options: &SendOptions,
        mode: SendMode,
        failed: &mut Option<FailedAttempt>,
        attempt: u32,
        timeout: Duration,
    ) -> Result<Delivery, (ClientError, Outcome)> {
        let target = self.choose_target(&prepared.topic, options, failed.as_ref(), attempt, timeout).await;
        // However the route lookup failed, the message was not sent.
        let target = target.map_err(|error| (error, Outcome::Failed))?;
        let sent = match mode {
            SendMode::AwaitResponse => {
                let policy = options.retry.unwrap_or(self.retry);
                self.send_and_wait(prepared, &target, policy, timeout, attempt).await.map(Delivery::Stored)
            }
            SendMode::OneWay => {
                let request = self.build_request(prepared, &target.queue);
                self.core.transport.oneway(&target.node, request).await.map(|()| Delivery::Queued)
            }
        };
        sent.map_err(|error| {
            *failed = Some(target.into_failure(&error));
            let outcome = error.outcome();
            (error, outcome)
        })
    }

    /// Chooses the queue and node, fetching the route within `timeout` if it is not cached.
    async fn choose_target(
        &self,
        topic: &str,
        options: &SendOptions,
        failed: Option<&FailedAttempt>,
        attempt: u32,
        timeout: Duration,
    ) -> Result<Target, ClientError> {
        let lookup =
            tokio::time::timeout(timeout, self.core.routes.get(topic, self.missing_topic_policy())).await;
        let deadline = |_| ClientError::Deadline { deadline_ms: timeout.as_millis() as u64 };
        let route: Arc<TopicRoute> = lookup.map_err(deadline)??;
        let queues = route.write_queues(topic);
        let no_queue = || ClientError::NoQueue { topic: topic.to_owned(), what: "send to" };
        let queue = match &options.queue {
            QueueChoice::RoundRobin => {
                let failed_group = failed.map(|failed| failed.queue.broker_name.as_str());
                select::round_robin(&queues, &route, self.next_turn(), failed_group).ok_or_else(no_queue)?
            }
            QueueChoice::Key(key) => select::by_key(&queues, key).ok_or_else(no_queue)?,
            QueueChoice::Queue(queue) => queue,
        };
        let leader = route.leader(&queue.broker_name).map(str::to_owned);
        let failed_node = failed.and_then(|failed| failed.node.as_deref());
        let node = match &options.via {
            Some(node) => Some(node.as_str()),
            None => route.write_target(&queue.broker_name, failed_node, attempt),
        };
        match node {
            Some(node) => {
                let is_provisional =
                    route.from_template || (options.via.is_none() && leader.as_deref() != Some(node));
                Ok(Target { queue: queue.clone(), node: node.to_owned(), leader, is_provisional })
            }
            None => Err(ClientError::NoLeader { broker_name: queue.broker_name.clone() }),
        }
    }

    /// Sends one request and waits for its response.
    async fn send_and_wait(
        &self,
        prepared: &PreparedSend,
        target: &Target,
        policy: RetryPolicy,
        timeout: Duration,
        attempt: u32,
    ) -> Result<SendResult, ClientError> {
        let request = self.build_request(prepared, &target.queue);
        let code = request.code;
        let call = self.core.transport.call_raw(&target.node, request, timeout);
        // A follower forwards the send and finds the new leader itself. Abandoning it would only store the
        // message twice.
        let is_leader = target.leader.as_ref() == Some(&target.node);
        let response = if policy.retries_max == Some(0) || !is_leader {
            call.await?
        } else {
            tokio::select! {
                biased;
                response = call => response?,
                waited = self.wait_until_deposed(&prepared.topic, target) => {
                    return Err(ClientError::NoAnswer {
                        addr: target.node.clone(),
                        request: crate::transport::request_name(code),
                        source: Unknown::Timeout(waited),
                    });
                }
            }
        };
        if target.is_provisional {
            self.core.routes.mark_stale(&prepared.topic);
        }
        result::parse_response(&response, code, &target.node, &target.queue, &prepared.msg_id, attempt)
    }

    /// Waits until another node has led for [`TRANSFER_GRACE_PERIOD`]. The old leader may never respond after
    /// that, and waiting for it would prolong the outage.
    async fn wait_until_deposed(&self, topic: &str, target: &Target) -> Duration {
        let start = self.core.now();
        let (mut pause, mut deposed_at) = (LEADER_CHECK_DELAY, None);
        loop {
            tokio::time::sleep(pause).await;
            pause = ROUTE_POLL_INTERVAL;
            // Concurrent sends share one refresh.
            let lookup =
                self.core.routes.recent(topic, ROUTE_POLL_INTERVAL / 2, self.missing_topic_policy()).await;
            let Ok(route) = lookup else { continue };
            let leader = route.leader(&target.queue.broker_name);
            if leader.is_none_or(|leader| leader == target.node) {
                deposed_at = None;
                continue;
            }
            let now = self.core.now();
            let deposed_for = now.saturating_sub(*deposed_at.get_or_insert(now));
            if deposed_for >= TRANSFER_GRACE_PERIOD {
                return now.saturating_sub(start);
            }
            pause = TRANSFER_GRACE_PERIOD.saturating_sub(deposed_for);
        }
    }

    /// Refreshes the route after a retryable error: before the next attempt, or else in the background for
    /// the next send.
    async fn refresh_route_after(
        &self,
        topic: &str,
        failed: Option<&FailedAttempt>,
        error: &ClientError,
        next: RetryDecision,
        remaining: Duration,
    ) {
        if !retry::is_retryable(error) {
            return;
        }
        let (core, missing, topic) = (self.core.clone(), self.missing_topic_policy(), topic.to_owned());
        let failed = failed.and_then(|failed| Some((failed.queue.broker_name.clone(), failed.node.clone()?)));
        let refresh = async move {
            let refreshed = match &failed {
                Some((broker_name, node)) => {
                    core.routes.refresh_after_failure(&topic, broker_name, node, missing).await
                }
                None => core.routes.refresh(&topic, missing).await,
            };
            if let Err(error) = refreshed {
                tracing::debug!(topic, error = &error as &dyn std::error::Error, "failed to refresh route");
            }
        };
        match next {
            RetryDecision::Retry { .. } => drop(tokio::time::timeout(remaining, refresh).await),
            RetryDecision::GiveUp => drop(tokio::spawn(refresh)),
        }
    }

    /// Waits until the broker group that just failed has a new leader, or its old one returns.
    ///
    /// Sending to a follower would be no faster, since it has to wait too, and is slower if it is still
    /// waiting for the dead leader. Returns early if `max_wait` expires, another broker group can take the
    /// message, or no name server responds.
    async fn await_leader(
        &self,
        topic: &str,
        choice: &QueueChoice,
        failed: &mut Option<FailedAttempt>,
        max_wait: Duration,
    ) {
        let Some(FailedAttempt { queue, node: Some(node) }) = failed else { return };
        let start = self.core.now();
        let mut was_leaderless = false;
        let mut pauses = FIRST_POLL_DELAYS_MS.into_iter().map(Duration::from_millis);
        while self.core.now().saturating_sub(start) < max_wait && !self.core.is_stopped() {
            let pause = pauses.next().unwrap_or(ROUTE_POLL_INTERVAL);
            let Ok(route) = self.core.routes.recent(topic, pause / 2, self.missing_topic_policy()).await
            else {
                return;
            };
            match route.leader(&queue.broker_name) {
                Some(leader) if leader != node => return,
                // A `groupAddress`, or a standalone node: a new leader would not show in the route.
                Some(_) if route.nodes(&queue.broker_name).len() == 1 => return,
                Some(_) if was_leaderless => {
                    *failed = None; // the old leader is back
                    return;
                }
                leader => was_leaderless |= leader.is_none(),
            }
            if *choice == QueueChoice::RoundRobin && route.has_other_leader(&queue.broker_name) {
                return;
            }
            tokio::time::sleep(pause).await;
        }
    }

    fn build_request(&self, prepared: &PreparedSend, queue: &MessageQueue) -> Command {
        let header = SendRequest {
            producer_group: self.group.clone(),
            topic: prepared.topic.clone(),
            default_topic: names::AUTO_CREATE_TOPIC.to_owned(),
            default_topic_queue_nums: self.new_topic_queues,
            queue_id: queue.queue_id,
            sys_flag: prepared.sys_flag,
            born_timestamp_ms: self.core.wall_ms(),
            flag: prepared.flag,
            properties: prepared.properties.clone(),
            reconsume_times: 0,
            unit_mode: false,
            max_reconsume_times: None,
            batch: prepared.is_batch,
        };
        let code = match prepared {
            PreparedSend { is_batch: true, .. } => RequestCode::SEND_BATCH_MESSAGE,
            PreparedSend { is_reply: true, .. } => RequestCode::SEND_REPLY_MESSAGE_V2,
            _ => RequestCode::SEND_MESSAGE_V2,
        };
        header.to_command(code).with_body(prepared.body.clone())
    }
}
