//! Why nothing came of talking to a peer.

use std::time::Duration;

use store::codec::CodecError;

use super::auth::AuthError;
use super::call::LaneError;
use super::frame::{self, FrameError};
use super::messages::{Mismatch, UnexpectedResponse};
use crate::membership::identity::Rollback;
use crate::{NodeId, node_name};

/// Why there is no connection to a peer, or no answer over one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    /// No connection.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The connection is of no more use.
    #[error("{}", frame::describe_close(.0))]
    Frame(#[from] FrameError),
    /// A record that cannot be read or written.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// Nobody greeted back.
    #[error("no welcome: {0}")]
    NoWelcome(#[source] FrameError),
    /// The peer refused, in these words.
    #[error("{0}")]
    Rejected(String),
    /// It speaks no TLS.
    #[error("it does not speak TLS ({0}); all members need the same peerSecret")]
    Tls(#[source] std::io::Error),
    /// One of the two does not know the secret.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// The two do not fit.
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    /// Another node is there.
    #[error("{} answered", node_name(*.0))]
    WrongNode(NodeId),
    /// This node has stepped back.
    #[error("{} remembers more of this node: {step_back}", node_name(*.peer))]
    RolledBack {
        /// Who remembers.
        peer: NodeId,
        /// How it shows.
        step_back: Rollback,
    },
    /// The peer has stepped back.
    #[error("{}: {step_back}; it is to be fenced and filled again", node_name(*.peer))]
    PeerRolledBack {
        /// Which.
        peer: NodeId,
        /// How it shows.
        step_back: Rollback,
    },
    /// What the peer said of itself cannot be kept.
    #[error("cannot remember {}: {source}", node_name(*.peer))]
    SaveRecord {
        /// Which.
        peer: NodeId,
        /// Why.
        source: std::io::Error,
    },
    /// This node's place in the group cannot be written down.
    #[error("cannot join the group: {0}")]
    Join(#[source] std::io::Error),
    /// The call did not get through.
    #[error(transparent)]
    Lane(#[from] LaneError),
    /// The answer does not fit the question.
    #[error(transparent)]
    UnexpectedResponse(#[from] UnexpectedResponse),
    /// No address is known.
    #[error("no address is known for {}", node_name(*.0))]
    Unknown(NodeId),
    /// It took too long.
    #[error("no connection within {0:?}")]
    ConnectTimeout(Duration),
    /// Nothing came while something was owed.
    #[error("{} silent for {silence_max:?} with entries on the way", node_name(*.peer))]
    Silent {
        /// Who.
        peer: NodeId,
        /// For how long.
        silence_max: Duration,
    },
    /// The connection is not wanted any more; the text says why.
    #[error("{0}")]
    Moved(String),
    /// An answer that is not the next one.
    #[error("acknowledgement {found} where {expected:?} was due")]
    OutOfOrder {
        /// What came.
        found: u64,
        /// What was due.
        expected: Option<u64>,
    },
    /// This node is stopped.
    #[error("the node is stopped")]
    Stopped,
    /// Where it happened.
    #[error("{addr}: {source}")]
    At {
        /// The peer's address.
        addr: String,
        /// What.
        source: Box<PeerError>,
    },
}
