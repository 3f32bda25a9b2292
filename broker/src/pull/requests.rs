//! The requests that pull: codes 11 and 361.

use std::sync::Arc;
use std::time::Duration;

use protocol::command::pull::{PullRequest, PullResponse, sys_flag};
use protocol::{Command, Language, ResponseCode as code};
use remoting::Reply;

use crate::clients::{sync, view};
use crate::locks;
use crate::node::Node;
use crate::pull;
use crate::pull::held::{PullError, Pulled, Unfit};
use crate::pull::pace::Paces;
use crate::pull::subscription;
use crate::request::place::{Heard, ask_leader};
use crate::request::{Answer, Request, refuse, unknown};

/// How long a node that may not judge an offset looks for the leader.
const LEADER_WITHIN: Duration = Duration::from_millis(500);

/// Delay of the leader's empty answer to a pull that wanted to wait: its client asks again at once.
const EMPTY_PAUSE: Duration = Duration::from_millis(200);

/// The detours that a pull has not taken yet. Each has a deadline and is taken once at most, so every pull is answered.
#[derive(Clone, Copy)]
struct Detours {
    /// Asking the client for a subscription that is newer than the known one.
    client: bool,
    /// Having the leader judge the pull.
    leader: bool,
}

/// Takes one pull.
pub fn pull(node: &Arc<Node>, request: Request, answer: Answer) {
    parse_and_serve(node, request, answer, Detours { client: true, leader: true });
}

fn parse_and_serve(node: &Arc<Node>, request: Request, answer: Answer, detours: Detours) {
    let mut header = match PullRequest::read(&request) {
        Ok(header) => header,
        Err(error) => return answer.send(refuse(&request, code::SYSTEM_ERROR, error.to_string())),
    };
    let place = (header.consumer_group.as_str(), header.topic.as_str(), header.queue_id);
    if header.sys_flag & sys_flag::COMMIT_OFFSET != 0
        && locks::held_by_another(node, &request, place).is_some()
    {
        header.sys_flag &= !sys_flag::COMMIT_OFFSET;
    }
    serve(node, request, header, answer, detours);
}

fn serve(node: &Arc<Node>, request: Request, header: PullRequest, answer: Answer, detours: Detours) {
    // A pull that waits is held by the node, which must not be held by it.
    let weak = Arc::downgrade(node);
    let flags = header.sys_flag;
    let then = move |pulled| match pulled {
        Ok(pulled) => match weak.upgrade().and_then(|node| delay_of(&node, &request, &pulled)) {
            None => told(&request, pulled, answer),
            Some(delay) => drop(platform::spawn(async move {
                tokio::time::sleep(delay).await;
                told(&request, Pulled { was_held: true, ..pulled }, answer);
            })),
        },
        Err(error)
            if detours.leader
                && weak.upgrade().is_some_and(|node| leader_knows_better(&node, &request, &error)) =>
        {
            if let Some(node) = weak.upgrade() {
                platform::spawn(judge(node, request, flags, answer, detours));
            }
        }
        Err(error) if detours.client && is_not_latest(&error) && can_tell(&request) => {
            if let Some(node) = weak.upgrade() {
                platform::spawn(ask_client(node, request, answer, detours));
            }
        }
        Err(error) => answer.send(not_pulled(&request, error)),
    };
    pull::pull(node, header, Box::new(then));
}

/// How long the answer gives way to sends, if it does.
fn delay_of(node: &Node, request: &Request, pulled: &Pulled) -> Option<Duration> {
    let found = Some(&pulled.look.found).filter(|found| found.is_cold)?;
    let (client, group) = (request.origin.connection()?.peer(), request.ext.get("consumerGroup")?);
    node.own::<Paces>().delay(client, group, found.bytes, node.busy_rate()?, node.monotonic())
}

/// Whether the pull goes to the leader, which may know a subscription that this node lacks. With a shared registry that happens
/// only while this node's copy is incomplete. Without one, the leader may send a consumer to a follower before its first heartbeat there.
fn leader_knows_better(node: &Node, request: &Request, error: &PullError) -> bool {
    match error {
        PullError::Unfit(Unfit::Refused(refusal)) => {
            let may_lack_clients = || {
                if sync::is_shared(node) {
                    !view::is_complete(node)
                } else {
                    node.config.failover.pull_from_followers
                }
            };
            refusal.code == code::SUBSCRIPTION_NOT_EXIST
                && may_lack_clients()
                && request.origin.connection().is_some()
                && !node.group.views.borrow().is_leader()
        }
        other => matches!(other, PullError::LeaderMustJudge),
    }
}

fn is_not_latest(error: &PullError) -> bool {
    matches!(error, PullError::Unfit(Unfit::Refused(refusal)) if refusal.code == code::SUBSCRIPTION_NOT_LATEST)
}

/// Whether the client can tell its subscriptions: others than Java's do not, and send none of such pulls.
fn can_tell(request: &Request) -> bool {
    request.origin.connection().is_some() && request.language == Language::Java
}

/// The client has a newer subscription than this node was told: it is asked for it, once.
async fn ask_client(node: Arc<Node>, request: Request, answer: Answer, detours: Detours) {
    if let Some((connection, group)) = request.origin.connection().zip(request.ext.get("consumerGroup")) {
        subscription::ask(&node, connection, group).await;
    }
    parse_and_serve(&node, request, answer, Detours { client: false, ..detours });
}

/// A node that does not lead would have to move or refuse the consumer: the leader decides.
async fn judge(node: Arc<Node>, request: Request, flags: i32, answer: Answer, detours: Detours) {
    // Not held at the leader: a forwarded request has to be answered sooner than a long poll.
    let there = request.command.clone().with("sysFlag", flags & !sys_flag::SUSPEND);
    match ask_leader(&node, &request.origin, &there, LEADER_WITHIN, |_| true).await {
        Heard::Here => parse_and_serve(&node, request, answer, Detours { leader: false, ..detours }),
        Heard::Leader(reply) => {
            if reply.code == code::PULL_NOT_FOUND && flags & sys_flag::SUSPEND != 0 {
                tokio::time::sleep(EMPTY_PAUSE).await;
            }
            answer.send(reply);
        }
        Heard::Nobody => {
            let remark = "no leader serves this broker group now, and this node may not judge the offset";
            answer.send(refuse(&request, code::SYSTEM_BUSY, remark));
        }
    }
}

fn told(request: &Command, pulled: Pulled, mut answer: Answer) {
    if pulled.was_held {
        answer.is_held();
    }
    let look = pulled.look;
    let response = PullResponse {
        suggest_which_broker_id: pulled.suggest_broker_id,
        next_begin_offset: look.next,
        min_offset: look.min,
        max_offset: look.max,
        topic_sys_flag: pulled.topic_sys_flag,
        group_sys_flag: pulled.group_sys_flag,
        ..PullResponse::default()
    };
    let mut head =
        Command::response_to(request, look.code()).with_header(&response).with_remark(look.status.name());
    if let Some(term) = pulled.term {
        head = head.with("term", term);
    }
    answer.send(Reply { head, chunks: look.found.chunks });
}

fn not_pulled(request: &Command, error: PullError) -> Command {
    match error {
        PullError::Unfit(Unfit::Forbidden(by, remark)) => {
            refuse(request, code::NO_PERMISSION, remark).with("forbiddenType", by as i32)
        }
        PullError::Unfit(Unfit::Refused(refusal)) => refuse(request, refusal.code, refusal.remark),
        PullError::NotCreated(error) if error.is_none() => {
            refuse(request, code::SERVICE_NOT_AVAILABLE, error.to_string()).with("outcome", "none")
        }
        PullError::NotCreated(error) => unknown(request, &error.to_string()),
        // A follower may not have applied the group yet; the client pulls again.
        PullError::Unfit(Unfit::NewGroup) | PullError::NotAppliedYet => {
            refuse(request, code::SYSTEM_BUSY, "the group is being created")
        }
        PullError::NotReset(error) => refuse(request, code::SYSTEM_BUSY, error.to_string()),
        PullError::EndUnknown(error) => refuse(request, code::SYSTEM_BUSY, error.to_string()),
        PullError::TooManyReads => {
            refuse(request, code::SYSTEM_BUSY, "too many pulls of old messages wait for the disk")
        }
        PullError::LeaderMustJudge => {
            refuse(request, code::SYSTEM_BUSY, "this node may not judge the offset now; pull again")
        }
        PullError::Failed(reason) => {
            refuse(request, code::SYSTEM_ERROR, format!("store getMessage return null: {reason}"))
        }
    }
}
