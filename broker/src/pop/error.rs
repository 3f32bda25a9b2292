//! Why a pop, or what follows it, is not answered as asked.

use raft::ProposeError;
use store::codec::CodecError;

use crate::node::submit::SubmitError;
use crate::pop::waiters::WaiterLimitError;
use crate::request::Rejection;
use crate::topics::group::GroupError;

/// A pop, an acknowledgement or a new time for a message was not taken.
#[derive(Debug, thiserror::Error)]
pub enum PopError {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The group that it makes by its first pop is not there.
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error("the group is being created")]
    GroupNotApplied,
    /// Nothing came in time.
    #[error("NO_MESSAGE_IN_QUEUE")]
    Timeout,
    #[error("the consumer is gone")]
    ConsumerGone,
    #[error(transparent)]
    TooManyWaiters(#[from] WaiterLimitError),
    /// Its consumers have to acknowledge some first.
    #[error(
        "consumer group {group} has {held} messages of {topic} that are not acknowledged, and at most {limit} a queue may be"
    )]
    TooManyLeases { group: String, topic: String, held: usize, limit: usize },
    /// All consumers of all groups have to acknowledge some first.
    #[error(transparent)]
    TableFull(SubmitError),
    #[error("too many pops of old messages wait for the disk")]
    TooManyReads,
    #[error("cannot read: {0}")]
    Read(String),
    /// Certainly nothing happened.
    #[error("this node does not lead")]
    NotLeader,
    /// Certainly nothing happened.
    #[error("refused: {0}")]
    NotProposed(String),
    /// It may have happened.
    #[error("{0}")]
    Unknown(String),
    /// A member of the group cannot read what popping writes into the log.
    #[error("not before every member of the group is upgraded: {0}")]
    FeatureLevel(CodecError),
}

impl From<CodecError> for PopError {
    fn from(error: CodecError) -> Self {
        match error {
            CodecError::Level { .. } => Self::FeatureLevel(error),
            error => Self::NotProposed(error.to_string()),
        }
    }
}

impl From<ProposeError> for PopError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { .. } => Self::NotLeader,
            ProposeError::Unknown => Self::Unknown(error.to_string()),
            error => Self::NotProposed(error.to_string()),
        }
    }
}
