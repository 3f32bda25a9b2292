//! Nodes that share a secret speak TLS, without certificates to manage: see [`tls::Peers`].
//!
//! Builds below [`TLS_SINCE`] speak plain text only. As long as the group may have one, a node accepts both, and tries the other one
//! after a greeting that failed. From that level on it speaks and accepts TLS only. While an operator gives the secret to one node after the
//! other (`peerSecretOptional`), nodes without it are let in as well.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use platform::Connection;
use store::codec::TLS_SINCE;
use tls::{ChannelKey, FIRST_BYTE, peek_first_byte};

use super::error::PeerError;
use super::peer::Peer;
use super::state::Network;
use crate::NodeId;

/// How a connection begins.
#[derive(Clone, Copy)]
enum Transport {
    Tls,
    /// For a build that speaks no TLS.
    Plain,
    /// For a node that has no secret yet.
    Unauthenticated,
}

/// What the caller proves.
pub(super) enum AuthMode {
    /// That it knows the secret, and over TLS that it is at the end of this very connection.
    Secret(Option<ChannelKey>),
    Skip,
}

/// Why a connection that came in is of no use.
#[derive(Debug, thiserror::Error)]
pub(super) enum AcceptError {
    #[error("a connection without a word")]
    Silent,
    #[error("no TLS: {0}")]
    Tls(std::io::Error),
    #[error("it speaks plain text, and the members of this group speak TLS")]
    Plain,
}

impl Network {
    /// How the next greeting of a peer is tried: the likeliest way first, and after each failure the next one.
    fn transport(&self, peer: &Peer) -> Transport {
        let mut candidates = vec![Transport::Tls];
        if self.level.group() < TLS_SINCE {
            let is_old = (1..TLS_SINCE).contains(&peer.feature_level());
            candidates.insert(usize::from(!is_old), Transport::Plain);
        }
        if self.secret_is_optional {
            candidates.push(Transport::Unauthenticated);
        }
        candidates[peer.failed_handshakes.load(Ordering::Relaxed) as usize % candidates.len()]
    }

    /// The caller's side: the connection as it is to be used, and what is to be proved on it.
    ///
    /// # Errors
    /// If the peer does not speak TLS.
    pub(super) async fn secure_outbound(
        &self,
        peer: &Peer,
        connection: Connection,
    ) -> Result<(Connection, AuthMode), PeerError> {
        let Some(tls) = &self.tls else { return Ok((connection, AuthMode::Secret(None))) };
        match self.transport(peer) {
            Transport::Plain => Ok((connection, AuthMode::Secret(None))),
            Transport::Unauthenticated => Ok((connection, AuthMode::Skip)),
            Transport::Tls => {
                let (connection, key) = tls.connect(connection).await.map_err(PeerError::Tls)?;
                Ok((connection, AuthMode::Secret(Some(key))))
            }
        }
    }

    /// The listener's side.
    ///
    /// # Errors
    /// As [`AcceptError`] says.
    pub(super) async fn secure_inbound(
        &self,
        connection: Connection,
    ) -> Result<(Connection, Option<ChannelKey>), AcceptError> {
        let Some(tls) = &self.tls else { return Ok((connection, None)) };
        let (first, connection) = peek_first_byte(connection).await.map_err(|_| AcceptError::Silent)?;
        if first != FIRST_BYTE {
            let may_be_old = self.level.group() < TLS_SINCE || self.secret_is_optional;
            return if may_be_old { Ok((connection, None)) } else { Err(AcceptError::Plain) };
        }
        let (connection, key) = tls.accept(connection).await.map_err(AcceptError::Tls)?;
        Ok((connection, Some(key)))
    }

    /// Connections from before all members could speak TLS are made anew.
    pub(crate) async fn upgrade_to_tls(self: Arc<Self>) {
        if self.tls.is_some() && self.level.group() < TLS_SINCE {
            self.level.reached(TLS_SINCE).await;
            self.reconnect_all();
        }
    }

    /// Takes note of how greeting a peer went.
    pub(super) fn record_handshake_result(&self, id: NodeId, succeeded: bool) {
        let Some(peer) = self.peer(id) else { return };
        if succeeded {
            peer.failed_handshakes.store(0, Ordering::Relaxed);
        } else {
            peer.failed_handshakes.fetch_add(1, Ordering::Relaxed);
        }
    }
}
