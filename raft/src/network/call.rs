//! A small call to a peer, on its way to the task that has the connection.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::frame::FrameKind;

/// Why a call got no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LaneError {
    /// It never left this node.
    #[error("not sent: {0}")]
    NotSent(String),
    /// It left; nobody knows what became of it.
    #[error("no answer: {0}")]
    NoResponse(String),
}

/// One call on its way to the lane's task.
pub(crate) struct LaneCall {
    pub(super) kind: FrameKind,
    pub(super) body: Vec<Bytes>,
    pub(super) responder: oneshot::Sender<Result<Bytes, LaneError>>,
}

/// A call that has its place on the lane.
pub(crate) struct PendingCall(oneshot::Receiver<Result<Bytes, LaneError>>);

/// Calls, and waits for the answer.
pub(crate) async fn call(
    lane: &mpsc::Sender<LaneCall>,
    kind: FrameKind,
    body: Vec<Bytes>,
    time_limit: Duration,
) -> Result<Bytes, LaneError> {
    enqueue(lane, kind, body)?.response(time_limit).await
}

/// Puts a call behind those that are on the lane already.
///
/// # Errors
/// `NotSent` if too many calls are waiting, or the node is stopped.
pub(crate) fn enqueue(
    lane: &mpsc::Sender<LaneCall>,
    kind: FrameKind,
    body: Vec<Bytes>,
) -> Result<PendingCall, LaneError> {
    let (responder, receiver) = oneshot::channel();
    lane.try_send(LaneCall { kind, body, responder }).map_err(|error| {
        LaneError::NotSent(match error {
            mpsc::error::TrySendError::Full(_) => "too many calls are waiting".into(),
            mpsc::error::TrySendError::Closed(_) => "the node is stopped".into(),
        })
    })?;
    Ok(PendingCall(receiver))
}

impl PendingCall {
    /// Waits for the answer.
    ///
    /// # Errors
    /// As [`LaneError`] says.
    pub(crate) async fn response(self, time_limit: Duration) -> Result<Bytes, LaneError> {
        match timeout(time_limit, self.0).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(LaneError::NoResponse("the node is stopped".into())),
            Err(_) => Err(LaneError::NoResponse(format!("nothing within {time_limit:?}"))),
        }
    }
}
