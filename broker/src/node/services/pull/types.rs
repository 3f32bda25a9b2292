//! Types shared along the pull path: a pull in progress, its filter, its result and its errors.

use std::sync::Arc;
use std::time::Duration;

use protocol::command::pull::PullRequest;
use protocol::subscription::SubscriptionData;
use sql92::Expression;

use crate::node::confirm_error::ConfirmError;
use crate::node::rpc::Rejection;
use crate::node::services::pull::long_poll::{LongPolls, TagMatcher};
use crate::node::services::pull::read_result::ReadResult;
use crate::node::submit::SubmitError;

/// The result of a successful pull.
#[derive(Debug)]
pub struct PullResult {
    /// The messages, or the reason why there are none.
    pub read: ReadResult,
    /// The term in which this node served the pull as leader, if it did. It lets a checker order the
    /// responses of successive leaders.
    pub term: Option<u64>,
    /// Whether the pull was held for long polling.
    pub was_held: bool,
    /// The broker id that the consumer should pull from next.
    pub suggest_broker_id: i64,
    /// The consumer group's flags, if the group exists.
    pub group_sys_flag: Option<i32>,
    /// The topic's flags, if the topic exists.
    pub topic_sys_flag: Option<i32>,
}

/// The `forbiddenType` field of a `NO_PERMISSION` response. The values follow RocketMQ's `ForbiddenType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForbiddenType {
    /// The broker is not readable.
    Broker = 1,
    /// Consumption is disabled for the group.
    Group = 2,
    /// The topic is not readable.
    Topic = 3,
    /// The group may not consume in broadcast mode.
    Broadcast = 4,
    /// The group may not read this topic.
    Subscription = 5,
}

/// The reason why a pull failed validation.
#[derive(Debug)]
pub enum Invalid {
    /// A permission setting forbids the pull. The string is the remark.
    Forbidden(ForbiddenType, String),
    /// Any other validation failure.
    Rejected(Rejection),
    /// The consumer group does not exist yet.
    UnknownGroup,
}

/// The reason why a pull could not be served.
#[derive(Debug)]
pub enum PullError {
    /// The request failed validation.
    Invalid(Invalid),
    /// Creating the consumer group on its first pull failed.
    CreateGroup(SubmitError),
    /// The consumer group was created, but this node has not applied that entry yet.
    GroupNotApplied,
    /// The consumer's offset has to be corrected, which only the leader may do.
    NeedsLeader,
    /// The offset is past the end of the queue, and no quorum confirmed where the queue ends.
    ConfirmQueueEnd(ConfirmError),
    /// Committing the pickup of an offset reset failed.
    TakeReset(SubmitError),
    /// The queue of cold reads is full.
    TooManyReads,
    /// Reading the consume queue or the commitlog failed.
    Read(String),
}

/// The pulls that this node holds for long polling.
pub type HeldPulls = LongPolls<HeldPull>;

/// Completion callback, invoked once with the pull's result.
pub type PullCallback = Box<dyn FnOnce(Result<PullResult, PullError>) + Send>;

/// A pull in progress. It is a plain value, so holding it for long polling needs no task.
pub struct HeldPull {
    pub header: PullRequest,
    pub filter: Filter,
    /// The queue offset of the next read. Nothing before it matches the filter.
    pub next: i64,
    /// The monotonic time at which the long poll expires. Set when the pull is first held.
    pub deadline: Option<Duration>,
    /// Whether this node is known to have applied everything that was committed when the pull arrived.
    pub has_caught_up: bool,
    pub on_done: PullCallback,
}

impl HeldPull {
    pub fn new(header: PullRequest, filter: Filter, on_done: PullCallback) -> Self {
        Self { next: header.queue_offset, header, filter, deadline: None, has_caught_up: false, on_done }
    }
}

/// The message filter of a pull or pop.
#[derive(Clone, Debug)]
pub enum Filter {
    /// Every message. Also used for class filters, which the legacy filter server evaluates.
    All,
    /// Messages whose tag is in the subscription.
    Tags(SubscriptionData),
    /// Messages whose properties match an SQL92 expression.
    Sql(Arc<Expression>),
}

impl Filter {
    /// Whether every message matches.
    pub fn matches_all(&self) -> bool {
        match self {
            Self::All => true,
            Self::Tags(subscription) => subscription.expression() == protocol::subscription::ALL,
            Self::Sql(_) => false,
        }
    }

    /// Whether a message with this tag hash can match. An SQL92 filter must still check its properties.
    pub fn matches_tag(&self, tag_hash: i64) -> bool {
        match self {
            Self::All | Self::Sql(_) => true,
            Self::Tags(subscription) => subscription.matches(tag_hash),
        }
    }
}

impl TagMatcher for HeldPull {
    fn matches_tag(&self, tag_hash: i64) -> bool {
        self.filter.matches_tag(tag_hash)
    }
}
