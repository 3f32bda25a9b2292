//! A client's in-flight request, and the responses that the proxy generates itself.

use std::sync::atomic::Ordering;
use std::time::Duration;

use protocol::command::pop::{NotificationResponse, PopResponse};
use protocol::command::pull::{PullRequest, PullResponse, sys_flag};
use protocol::{Command, Language, RequestCode as code, ResponseCode};
use remoting::Responder;
use tokio::time::Instant;

use crate::group::Counters;

/// How long a request waits for a leader: less than the 3 s after which clients give up.
const LEADER_TIMEOUT: Duration = Duration::from_millis(2_500);
/// The leader timeout for requests whose senders wait longer, or do not wait at all.
const EXTENDED_LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// A query older than this is not resent.
const QUERY_AGE_MAX: Duration = Duration::from_secs(30);
/// A resent long poll is held for its full duration again, and the client of a poll older than this would not
/// wait that long.
const POLL_REPEAT_AGE_MAX: Duration = Duration::from_secs(5);

/// A request that the client is still waiting for.
pub(crate) struct OpenRequest {
    /// The request. It is never one-way, so that the proxy learns when it completes. Its opaque is its
    /// sequence number on the last upstream connection.
    pub request: Command,
    pub responder: Responder,
    pub arrived: Instant,
    /// A log index that the leader had applied before the request was sent.
    pub applied_index: i64,
}

impl OpenRequest {
    pub fn new(mut request: Command, responder: Responder, arrived: Instant) -> Self {
        // Outside a session, a node would withhold an error. The proxy needs it, and `responder` withholds it instead.
        if responder.withholds_errors() {
            request.language = Language::Other;
        }
        Self { request: Command { flag: 0, ..request }, responder, arrived, applied_index: 0 }
    }

    /// Returns when the request fails, if the connection has been without a leader since `since`.
    pub fn deadline(&self, since: Instant) -> Instant {
        if self.is_long_poll() {
            since.max(self.arrived) + EXTENDED_LEADER_TIMEOUT
        } else if self.responder.is_oneway() {
            self.arrived + EXTENDED_LEADER_TIMEOUT
        } else if self.is_idempotent() {
            // A client that is slow to read may have waited a long time, and a late response is harmless.
            (since.max(self.arrived) + LEADER_TIMEOUT).min(self.arrived + QUERY_AGE_MAX)
        } else {
            self.arrived + LEADER_TIMEOUT
        }
    }

    pub fn is_long_poll(&self) -> bool {
        let ext = &self.request.ext;
        match self.request.code {
            code::PULL_MESSAGE | code::LITE_PULL_MESSAGE => {
                ext.i32("sysFlag").is_ok_and(|flag| flag.unwrap_or(0) & sys_flag::SUSPEND != 0)
            }
            code::POP_MESSAGE | code::NOTIFICATION => ext.i64("pollTime").is_ok_and(|ms| ms.unwrap_or(0) > 0),
            _ => false,
        }
    }

    /// Whether the request can be resent without first resolving its outcome. This matters only for brokers
    /// without sessions; others decide for themselves.
    pub fn is_idempotent(&self) -> bool {
        matches!(
            self.request.code,
            code::PULL_MESSAGE
                | code::LITE_PULL_MESSAGE
                | code::POP_MESSAGE
                | code::NOTIFICATION
                | code::HEART_BEAT
                | code::UNREGISTER_CLIENT
                | code::GET_CONSUMER_LIST_BY_GROUP
                | code::QUERY_ASSIGNMENT
                | code::QUERY_CONSUMER_OFFSET
                | code::GET_MAX_OFFSET
                | code::GET_MIN_OFFSET
        )
    }

    /// Returns a no-message response for a long poll that is too old to be resent.
    pub fn timeout_response(&self, now: Instant) -> Option<Command> {
        if now < self.arrived + POLL_REPEAT_AGE_MAX || !self.is_long_poll() {
            return None;
        }
        let response = |code| Command::response_to(&self.request, code);
        Some(match self.request.code {
            code::POP_MESSAGE => response(ResponseCode::POLLING_TIMEOUT).with_header(&PopResponse::default()),
            code::NOTIFICATION => {
                response(ResponseCode::SUCCESS).with_header(&NotificationResponse::default())
            }
            _ => {
                let offset = PullRequest::read(&self.request).ok()?.queue_offset;
                let header =
                    PullResponse { next_begin_offset: offset, max_offset: offset, ..PullResponse::default() };
                response(ResponseCode::PULL_NOT_FOUND).with_header(&header)
            }
        })
    }

    /// Fails a request that had no effect.
    pub fn refuse(self, counters: &Counters, reason: &str) {
        counters.refused.fetch_add(1, Ordering::Relaxed);
        // Some clients interpret any error as "no offset stored", and skip messages.
        if self.request.code == code::QUERY_CONSUMER_OFFSET {
            return self.responder.connection().close();
        }
        let response = Command::response_to(&self.request, ResponseCode::SERVICE_NOT_AVAILABLE);
        self.responder.send(response.with_remark(reason).with("outcome", "none"));
    }

    /// Fails a request that was sent to a node.
    pub fn abandon(self, counters: &Counters, reason: &str) {
        if self.is_idempotent() {
            return self.refuse(counters, reason);
        }
        counters.unknown.fetch_add(1, Ordering::Relaxed);
        let response = Command::response_to(&self.request, ResponseCode::SYSTEM_ERROR);
        self.responder
            .send(response.with_remark(format!("outcome unknown: {reason}")).with("outcome", "unknown"));
    }
}
