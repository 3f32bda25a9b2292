//! A pull on its way: what was asked, which messages it wants, and who is told what came of it.

use std::sync::Arc;
use std::time::Duration;

use protocol::command::pull::PullRequest;
use protocol::subscription::SubscriptionData;
use sql92::Expression;

use crate::node::confirm::ConfirmError;
use crate::node::submit::SubmitError;
use crate::pull::long_poll::{LongPolls, TagMatcher};
use crate::pull::read_result::ReadResult;
use crate::request::Rejection;

/// What a pull brought.
#[derive(Debug)]
pub struct PullResult {
    /// The messages, or why there are none.
    pub read: ReadResult,
    /// The term in which this node answered as its group's leader, if it did: a judge may compare what leaders told one
    /// after the other.
    pub term: Option<u64>,
    /// Whether it waited for a message.
    pub was_held: bool,
    /// Which broker id the group should pull from.
    pub suggest_broker_id: i64,
    /// The group's flags, if it exists.
    pub group_sys_flag: Option<i32>,
    /// The topic's flags, if it exists.
    pub topic_sys_flag: Option<i32>,
}

/// `forbiddenType` of a refusal with code 16. Source: RocketMQ `ForbiddenType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForbiddenType {
    /// By the broker's permission.
    Broker = 1,
    /// By the group's settings.
    Group = 2,
    /// By the topic's permission.
    Topic = 3,
    /// To consume as a broadcast.
    Broadcast = 4,
    /// To this group on this topic.
    Subscription = 5,
}

/// Why a pull does not begin.
#[derive(Debug)]
pub enum Invalid {
    /// What it asks for is not granted, by whom.
    Forbidden(ForbiddenType, String),
    /// Anything else that is wrong with it.
    Rejected(Rejection),
    /// The group does not exist yet.
    UnknownGroup,
}

/// A pull was not answered from what lies in the queue.
#[derive(Debug)]
pub enum PullError {
    /// It does not begin.
    Invalid(Invalid),
    /// The group that it makes by its first pull was not created.
    CreateGroup(SubmitError),
    /// The group is created, and this node has not applied that yet.
    GroupNotApplied,
    /// The consumer's offset is wrong, and only the leader may say so.
    NeedsLeader,
    /// The offset lies beyond the queue's end, and no majority has confirmed that end.
    ConfirmQueueEnd(ConfirmError),
    /// The operator's offset was not handed over.
    TakeReset(SubmitError),
    /// More pulls of old messages wait than may.
    TooManyReads,
    /// Queue or log could not be read; the text says why.
    Read(String),
}

/// The pulls of a node that wait for messages.
pub type HeldPulls = LongPolls<HeldPull>;

/// Who is told what came of a pull.
pub type PullCallback = Box<dyn FnOnce(Result<PullResult, PullError>) + Send>;

/// A pull that is under way, and may wait for a message.
pub struct HeldPull {
    pub(super) header: PullRequest,
    pub(super) filter: Filter,
    /// Where it looks next: nothing that it wants lies before.
    pub(super) next: i64,
    /// Until when it waits, once it does (monotonic).
    pub(super) deadline: Option<Duration>,
    /// Whether this node has applied all that was committed when the pull came.
    pub(super) has_caught_up: bool,
    pub(super) on_done: PullCallback,
}

impl HeldPull {
    pub(super) fn new(header: PullRequest, filter: Filter, on_done: PullCallback) -> Self {
        Self { next: header.queue_offset, header, filter, deadline: None, has_caught_up: false, on_done }
    }
}

/// Which messages a pull wants.
#[derive(Clone, Debug)]
pub enum Filter {
    /// All of them: the legacy filter server sorts them out.
    All,
    /// Those whose tag is in the subscription.
    Tags(SubscriptionData),
    /// Those whose properties fulfil an expression.
    Sql(Arc<Expression>),
}

impl Filter {
    /// Whether every message passes.
    pub fn matches_all(&self) -> bool {
        match self {
            Self::All => true,
            Self::Tags(subscription) => subscription.expression() == protocol::subscription::ALL,
            Self::Sql(_) => false,
        }
    }

    /// Whether a message with this tag hash passes, as far as that tells.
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
