//! TLS between nodes that share a secret, with no certificates to manage.
//!
//! Builds below [`TLS_SINCE`] support only plaintext. While the group may still contain one, a node accepts
//! both transports, and falls back to the other one if a handshake fails. From that feature level on, it
//! uses and accepts only TLS. With `peerSecretOptional`, which lets an operator roll out the secret one node
//! at a time, nodes without the secret are accepted too.

use std::sync::Arc;

use platform::Connection;
use store::codec::TLS_SINCE;
use tls::{ChannelKey, FIRST_BYTE, peek_first_byte};

use super::error::PeerError;
use super::peer::Peer;
use super::state::Network;

/// The transport for an outbound connection.
#[derive(Clone, Copy)]
pub(super) enum Transport {
    Tls,
    /// For builds without TLS.
    Plain,
    /// For nodes that do not have the secret yet.
    Unauthenticated,
}

/// How the caller authenticates.
pub(super) enum AuthMode {
    /// With the secret, bound to this connection's channel key if it uses TLS.
    Secret(Option<ChannelKey>),
    Skip,
}

/// Why an inbound connection was dropped.
#[derive(Debug, thiserror::Error)]
pub(super) enum AcceptError {
    #[error("the connection closed before sending any data")]
    Silent,
    #[error("TLS handshake failed: {0}")]
    Tls(std::io::Error),
    #[error("it uses plaintext, but this group requires TLS")]
    Plain,
}

impl Network {
    /// The transports that an outbound connection may use, the most likely one first.
    pub(super) fn transports(&self, peer: Option<&Peer>) -> Vec<Transport> {
        if self.tls.is_none() {
            return vec![Transport::Plain];
        }
        let mut candidates = vec![Transport::Tls];
        if self.level.group() < TLS_SINCE {
            let is_old = peer.is_some_and(|peer| (1..TLS_SINCE).contains(&peer.feature_level()));
            candidates.insert(usize::from(!is_old), Transport::Plain);
        }
        if self.secret_is_optional {
            candidates.push(Transport::Unauthenticated);
        }
        candidates
    }

    /// Sets up `transport` on an outbound connection, and returns how to authenticate on it.
    ///
    /// # Errors
    /// If the TLS handshake fails.
    pub(super) async fn secure_outbound(
        &self,
        transport: Transport,
        connection: Connection,
    ) -> Result<(Connection, AuthMode), PeerError> {
        match (transport, &self.tls) {
            (Transport::Plain, _) | (_, None) => Ok((connection, AuthMode::Secret(None))),
            (Transport::Unauthenticated, _) => Ok((connection, AuthMode::Skip)),
            (Transport::Tls, Some(tls)) => {
                let (connection, key) = tls.connect(connection).await.map_err(PeerError::Tls)?;
                Ok((connection, AuthMode::Secret(Some(key))))
            }
        }
    }

    /// Sets up the transport on an inbound connection.
    ///
    /// # Errors
    /// See [`AcceptError`].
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

    /// Reopens all connections once every member supports TLS.
    pub(crate) async fn upgrade_to_tls(self: Arc<Self>) {
        if self.tls.is_some() && self.level.group() < TLS_SINCE {
            self.level.reached(TLS_SINCE).await;
            self.reconnect_all();
        }
    }
}
