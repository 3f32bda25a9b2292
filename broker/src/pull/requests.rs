//! Handlers for `PULL_MESSAGE` (11) and `LITE_PULL_MESSAGE` (361).

use std::sync::Arc;
use std::time::Duration;

use protocol::command::pull::{PullRequest, PullResponse, sys_flag};
use protocol::{Command, Language, ResponseCode as code};
use remoting::Reply;

use crate::clients::{sync, view};
use crate::locks;
use crate::node::Node;
use crate::node::services::pull::types::{Invalid, PullError, PullResult};
use crate::pull;
use crate::pull::subscription;
use crate::request::execute::{LeaderQuery, query_leader};
use crate::request::{Request, ResponseSink, error_response, unknown_outcome};

/// How long a follower tries to reach the leader before it rejects the pull.
const LEADER_TIMEOUT: Duration = Duration::from_millis(500);

/// How long to delay an empty response from the leader to a long poll. The client pulls again immediately, so
/// without a delay it would spin.
const EMPTY_RESPONSE_DELAY: Duration = Duration::from_millis(200);

/// The detours that a pull has not taken yet. Each has a deadline and is taken once at most, so every pull is
/// answered.
#[derive(Clone, Copy)]
struct Detours {
    /// Querying the client for a newer subscription.
    client: bool,
    /// Forwarding the pull to the leader.
    leader: bool,
}

/// Handles one pull request.
pub fn pull(node: &Arc<Node>, request: Request, sink: ResponseSink) {
    parse_and_serve(node, request, sink, Detours { client: true, leader: true });
}

fn parse_and_serve(node: &Arc<Node>, request: Request, sink: ResponseSink, detours: Detours) {
    let mut header = match PullRequest::read(&request) {
        Ok(header) => header,
        Err(error) => return sink.send(error_response(&request, code::SYSTEM_ERROR, error.to_string())),
    };
    let key = (header.consumer_group.as_str(), header.topic.as_str(), header.queue_id);
    if header.sys_flag & sys_flag::COMMIT_OFFSET != 0
        && locks::conflicting_holder(node, &request, key).is_some()
    {
        header.sys_flag &= !sys_flag::COMMIT_OFFSET;
    }
    serve(node, request, header, sink, detours);
}

fn serve(node: &Arc<Node>, request: Request, header: PullRequest, sink: ResponseSink, detours: Detours) {
    // The node owns held pulls, so a strong reference here would form a cycle.
    let weak = Arc::downgrade(node);
    let flags = header.sys_flag;
    let on_done = move |result| match result {
        Ok(result) => match weak.upgrade().and_then(|node| throttle_delay(&node, &request, &result)) {
            None => respond(&request, result, sink),
            Some(delay) => drop(platform::spawn(async move {
                tokio::time::sleep(delay).await;
                respond(&request, PullResult { was_held: true, ..result }, sink);
            })),
        },
        Err(error)
            if detours.leader && weak.upgrade().is_some_and(|node| needs_leader(&node, &request, &error)) =>
        {
            if let Some(node) = weak.upgrade() {
                platform::spawn(forward_to_leader(node, request, flags, sink, detours));
            }
        }
        Err(error)
            if detours.client && is_subscription_stale(&error) && can_report_subscriptions(&request) =>
        {
            if let Some(node) = weak.upgrade() {
                platform::spawn(refresh_subscription(node, request, sink, detours));
            }
        }
        Err(error) => sink.send(pull_error_response(&request, error)),
    };
    pull::pull(node, header, Box::new(on_done));
}

/// Returns how long to delay a cold response in favor of sends, if at all.
fn throttle_delay(node: &Node, request: &Request, result: &PullResult) -> Option<Duration> {
    let batch = Some(&result.read.messages).filter(|batch| batch.is_cold)?;
    let (client, group) = (request.origin.connection()?.peer(), request.ext.get("consumerGroup")?);
    node.services.throttle.delay(client, group, batch.bytes, node.busy_rate()?, node.monotonic())
}

/// Whether to forward the pull to the leader, which may know a subscription that this node does not. With a
/// shared client registry, that happens only while this node's copy is incomplete. Without one, the leader
/// may redirect a consumer to a follower that has not yet received its heartbeat.
fn needs_leader(node: &Node, request: &Request, error: &PullError) -> bool {
    match error {
        PullError::Invalid(Invalid::Rejected(rejection)) => {
            let may_lack_clients = || {
                if sync::is_shared(node) {
                    !view::is_complete(node)
                } else {
                    node.config.failover.pull_from_followers
                }
            };
            rejection.code == code::SUBSCRIPTION_NOT_EXIST
                && may_lack_clients()
                && request.origin.connection().is_some()
                && !node.group.views.borrow().is_leader()
        }
        other => matches!(other, PullError::NeedsLeader),
    }
}

fn is_subscription_stale(error: &PullError) -> bool {
    matches!(error, PullError::Invalid(Invalid::Rejected(rejection)) if rejection.code == code::SUBSCRIPTION_NOT_LATEST)
}

/// Whether the client can report its subscriptions on request. Only the Java client can, and only it sends
/// pulls that are ahead of its heartbeats.
fn can_report_subscriptions(request: &Request) -> bool {
    request.origin.connection().is_some() && request.language == Language::Java
}

/// Fetches the client's current subscription, then retries the pull once.
async fn refresh_subscription(node: Arc<Node>, request: Request, sink: ResponseSink, detours: Detours) {
    if let Some((connection, group)) = request.origin.connection().zip(request.ext.get("consumerGroup")) {
        subscription::refresh(&node, connection, group).await;
    }
    parse_and_serve(&node, request, sink, Detours { client: false, ..detours });
}

/// Forwards a pull that a follower would otherwise have to correct or reject.
async fn forward_to_leader(
    node: Arc<Node>,
    request: Request,
    flags: i32,
    sink: ResponseSink,
    detours: Detours,
) {
    // The leader must not hold the pull, because a forwarded request times out sooner than a long poll.
    let forwarded = request.command.clone().with("sysFlag", flags & !sys_flag::SUSPEND);
    match query_leader(&node, &request.origin, &forwarded, LEADER_TIMEOUT, |_| true).await {
        LeaderQuery::Local => parse_and_serve(&node, request, sink, Detours { leader: false, ..detours }),
        LeaderQuery::Response(reply) => {
            if reply.code == code::PULL_NOT_FOUND && flags & sys_flag::SUSPEND != 0 {
                tokio::time::sleep(EMPTY_RESPONSE_DELAY).await;
            }
            sink.send(reply);
        }
        LeaderQuery::Unavailable => {
            let remark = "the group has no leader, and only the leader can validate this offset";
            sink.send(error_response(&request, code::SYSTEM_BUSY, remark));
        }
    }
}

fn respond(request: &Command, result: PullResult, mut sink: ResponseSink) {
    if result.was_held {
        sink.mark_held();
    }
    let read = result.read;
    let response = PullResponse {
        suggest_which_broker_id: result.suggest_broker_id,
        next_begin_offset: read.next,
        min_offset: read.min,
        max_offset: read.max,
        topic_sys_flag: result.topic_sys_flag,
        group_sys_flag: result.group_sys_flag,
        ..PullResponse::default()
    };
    let mut head =
        Command::response_to(request, read.code()).with_header(&response).with_remark(read.status.name());
    if let Some(term) = result.term {
        head = head.with("term", term);
    }
    sink.send(Reply { head, chunks: read.messages.chunks });
}

fn pull_error_response(request: &Command, error: PullError) -> Command {
    match error {
        PullError::Invalid(Invalid::Forbidden(forbidden_type, remark)) => {
            error_response(request, code::NO_PERMISSION, remark).with("forbiddenType", forbidden_type as i32)
        }
        PullError::Invalid(Invalid::Rejected(rejection)) => {
            error_response(request, rejection.code, rejection.remark)
        }
        PullError::CreateGroup(error) if error.is_definite() => {
            error_response(request, code::SERVICE_NOT_AVAILABLE, error.to_string()).with("outcome", "none")
        }
        PullError::CreateGroup(error) => unknown_outcome(request, &error.to_string()),
        // A follower may not have applied the new group yet. The client pulls again.
        PullError::Invalid(Invalid::UnknownGroup) | PullError::GroupNotApplied => {
            error_response(request, code::SYSTEM_BUSY, "the group is being created")
        }
        PullError::TakeReset(error) => error_response(request, code::SYSTEM_BUSY, error.to_string()),
        PullError::ConfirmQueueEnd(error) => error_response(request, code::SYSTEM_BUSY, error.to_string()),
        PullError::TooManyReads => {
            error_response(request, code::SYSTEM_BUSY, "too many cold reads are waiting for the disk")
        }
        PullError::NeedsLeader => error_response(
            request,
            code::SYSTEM_BUSY,
            "this node cannot validate the offset right now; pull again",
        ),
        PullError::Read(reason) => {
            error_response(request, code::SYSTEM_ERROR, format!("store getMessage return null: {reason}"))
        }
    }
}
