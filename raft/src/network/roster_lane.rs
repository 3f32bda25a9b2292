//! The roster lane: a short connection that checks who is listening, and passes on the roster or a probe.
//!
//! It is the only lane that accepts a caller that the listener has never heard of, because a node learns of
//! new members this way. Neither side records anything about the other.

use std::time::Duration;

use bytes::Bytes;
use store::codec;
use tokio::io::AsyncWrite;
use tokio::time::timeout;

use super::error::PeerError;
use super::frame::{FrameError, FrameKind, FrameReader, OutboundFrames};
use super::handshake::Link;
use super::messages::{Hello, Lane, Response};
use super::state::Network;
use crate::NodeId;
use crate::membership::roster::Roster;
use crate::peer_handler::PeerHandler;

/// Timeout for a whole exchange.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a probe, during which the other node makes calls of its own.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

impl Network {
    /// Checks that a compatible node `id` listens at `addr`, and returns its handshake.
    pub(crate) async fn inspect(&self, id: NodeId, addr: &str) -> Result<Hello, PeerError> {
        let inspecting = async { Ok(self.dial(id, Lane::Roster, addr).await?.theirs) };
        timeout(EXCHANGE_TIMEOUT, inspecting)
            .await
            .unwrap_or(Err(PeerError::ConnectTimeout(EXCHANGE_TIMEOUT)))
    }

    /// Like [`Network::inspect`], for a node that is to become a member.
    pub(crate) async fn inspect_newcomer(&self, id: NodeId, addr: &str) -> Result<Hello, PeerError> {
        let hello = self.inspect(id, addr).await?;
        let theirs = String::from_utf8_lossy(&hello.metadata).into_owned();
        if theirs != self.shared_settings {
            return Err(PeerError::Settings { theirs, ours: self.shared_settings.clone() });
        }
        Ok(hello)
    }

    /// Sends `roster` to a node, and waits until it has been adopted.
    pub(crate) async fn send_roster(&self, id: NodeId, addr: &str, roster: &Roster) -> Result<(), PeerError> {
        let sending = async {
            let Link { mut reader, mut writer, .. } = self.dial(id, Lane::Roster, addr).await?.link;
            let body = Bytes::from(codec::encode(roster)?);
            OutboundFrames::new(FrameKind::Call, 1, [body]).write_to(&mut *writer).await?;
            match codec::decode(&reader.next(&[FrameKind::Response]).await?.body)? {
                Response::RosterAdopted => Ok(()),
                other => Err(other.into_unexpected().into()),
            }
        };
        timeout(EXCHANGE_TIMEOUT, sending).await.unwrap_or(Err(PeerError::ConnectTimeout(EXCHANGE_TIMEOUT)))
    }

    /// See [`crate::Node::probe`].
    pub(crate) async fn send_probe(
        &self,
        id: NodeId,
        addr: &str,
        request: Bytes,
    ) -> Result<Bytes, PeerError> {
        let probing = async {
            let Link { mut reader, mut writer, .. } = self.dial(id, Lane::Roster, addr).await?.link;
            OutboundFrames::new(FrameKind::AppCall, 1, [request]).write_to(&mut *writer).await?;
            Ok(reader.next(&[FrameKind::AppResponse]).await?.body)
        };
        timeout(PROBE_TIMEOUT, probing).await.unwrap_or(Err(PeerError::ConnectTimeout(PROBE_TIMEOUT)))
    }

    /// The listener's side, after it has accepted the caller's `hello`.
    pub(super) async fn serve_roster_lane(
        &self,
        (hello, ours): (&Hello, &Hello),
        handler: &dyn PeerHandler,
        mut reader: FrameReader,
        writer: &mut (dyn AsyncWrite + Send + Unpin),
    ) {
        let serving = async {
            OutboundFrames::new(FrameKind::Welcome, 0, [Bytes::from(codec::encode(ours)?)])
                .write_to(writer)
                .await?;
            let frame = reader.next(&[FrameKind::Call, FrameKind::AppCall]).await?;
            let (kind, response) = match frame.kind {
                FrameKind::AppCall => (FrameKind::AppResponse, handler.probe(frame.body).await),
                _ => {
                    (FrameKind::Response, self.receive_roster(hello, &codec::decode(&frame.body)?).to_bytes())
                }
            };
            OutboundFrames::new(kind, frame.id, [response]).write_to(writer).await?;
            Ok::<(), FrameError>(())
        };
        // A caller that only inspects this node closes the connection after the handshake.
        let _ = timeout(PROBE_TIMEOUT, serving).await;
    }

    fn receive_roster(&self, hello: &Hello, roster: &Roster) -> Response {
        if hello.group_id.is_none() || hello.group_id != roster.group_id {
            return Response::Rejected("the roster is not from the caller's group".into());
        }
        match self.files.upgrade().map(|files| files.adopt_roster(roster)) {
            Some(Ok(())) => Response::RosterAdopted,
            Some(Err(error)) => Response::Rejected(format!("failed to save the roster: {error}")),
            None => Response::Rejected(PeerError::Stopped.to_string()),
        }
    }
}
