//! Mutual authentication with the peer secret, which precedes the handshake.
//!
//! ```text
//! caller                                                listener
//!   Challenge: from, to, caller's nonce             ->
//!                                                   <-  Auth: listener's nonce, HMAC(2, from, to, both nonces)
//!   Auth: no nonce, HMAC(1, from, to, both nonces)  ->
//!   Hello, and everything else                      ->
//! ```
//!
//! Each MAC is an HMAC-SHA256 (RFC 2104) of the side, both node ids, both nonces and the TLS channel key. It
//! therefore cannot be replayed on another connection, between other nodes or in the other direction, and a
//! man in the middle cannot relay it.

use bytes::Bytes;
use hmac::{Hmac, Mac};
use platform::Platform;
use rand::Rng;
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use store::codec::{self, CodecError, Record};
use tls::ChannelKey;
use tokio::io::AsyncWrite;

use super::frame::{FrameError, FrameKind, FrameReader, OutboundFrames};
use crate::config::PeerSecret;
use crate::{NodeId, node_name};

type Nonce = [u8; 32];

/// The first message from a caller that has a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Challenge {
    from: NodeId,
    to: NodeId,
    nonce: Nonce,
}

impl Record for Challenge {
    const KIND: u16 = 0x020b;
    const NAME: &'static str = "challenge";
    const BYTES_MAX: usize = 128;
}

/// Proof that the sender knows the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AuthResponse {
    /// All zeros from the caller, whose nonce is in its challenge.
    nonce: Nonce,
    mac: [u8; 32],
}

impl Record for AuthResponse {
    const KIND: u16 = 0x020c;
    const NAME: &'static str = "proof";
    const BYTES_MAX: usize = 128;
}

/// The secret, and the channel key that only the two ends of the connection know.
pub(super) type Credentials<'a> = (&'a PeerSecret, &'a ChannelKey);

/// The side that computes a MAC.
#[derive(Clone, Copy)]
enum Side {
    Caller = 1,
    Listener = 2,
}

fn mac((secret, channel): Credentials<'_>, side: Side, challenge: &Challenge, nonce: &Nonce) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret.bytes()).expect("HMAC takes a key of any length");
    mac.update(&[side as u8]);
    mac.update(&challenge.from.to_be_bytes());
    mac.update(&challenge.to.to_be_bytes());
    mac.update(&challenge.nonce);
    mac.update(nonce);
    mac.update(channel);
    mac
}

fn nonce(platform: &Platform) -> Nonce {
    platform.rng.rng("nonce").random()
}

async fn send<R: Record>(
    writer: &mut (dyn AsyncWrite + Send + Unpin),
    kind: FrameKind,
    record: &R,
) -> Result<(), AuthError> {
    let bytes = Bytes::from(codec::encode(record)?);
    Ok(OutboundFrames::new(kind, 0, [bytes]).write_to(writer).await.map_err(FrameError::Io)?)
}

async fn receive<R: Record>(reader: &mut FrameReader, kind: FrameKind) -> Result<R, AuthError> {
    let frame = reader.next(&[kind, FrameKind::Rejection]).await?;
    if frame.kind == FrameKind::Rejection {
        return Err(AuthError::Rejected(String::from_utf8_lossy(&frame.body).into_owned()));
    }
    Ok(codec::decode(&frame.body)?)
}

/// Why authentication failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthError {
    /// The connection broke or delivered an invalid frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// A record could not be encoded or decoded.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The other side rejected the connection for the given reason.
    #[error("{0}")]
    Rejected(String),
    /// The listener does not know the secret.
    #[error("{} does not know this node's peerSecret", node_name(*.0))]
    Listener(NodeId),
    /// The caller does not know the secret.
    #[error("it claims to be {} but does not know the peerSecret", node_name(*.0))]
    Caller(NodeId),
    /// The caller meant to reach a different node.
    #[error("the caller expected {}", node_name(*.0))]
    WrongNode(NodeId),
}

/// Runs the caller's side of the exchange.
///
/// # Errors
/// If the connection breaks, or the listener does not know the secret.
pub(super) async fn authenticate_as_caller(
    platform: &Platform,
    credentials: Credentials<'_>,
    (from, to): (NodeId, NodeId),
    reader: &mut FrameReader,
    writer: &mut (dyn AsyncWrite + Send + Unpin),
) -> Result<(), AuthError> {
    let challenge = Challenge { from, to, nonce: nonce(platform) };
    send(writer, FrameKind::Challenge, &challenge).await?;
    let theirs: AuthResponse = receive(reader, FrameKind::Auth).await?;
    mac(credentials, Side::Listener, &challenge, &theirs.nonce)
        .verify_slice(&theirs.mac)
        .map_err(|_| AuthError::Listener(to))?;
    let ours = mac(credentials, Side::Caller, &challenge, &theirs.nonce).finalize().into_bytes().into();
    send(writer, FrameKind::Auth, &AuthResponse { nonce: [0; 32], mac: ours }).await
}

/// Runs the listener's side of the exchange, and returns the authenticated node. An unauthenticated caller
/// learns only that a secret is required.
///
/// # Errors
/// If the connection breaks, or the caller does not know the secret.
pub(super) async fn authenticate_as_listener(
    platform: &Platform,
    credentials: Credentials<'_>,
    own_id: NodeId,
    reader: &mut FrameReader,
    writer: &mut (dyn AsyncWrite + Send + Unpin),
) -> Result<NodeId, AuthError> {
    let challenge: Challenge = receive(reader, FrameKind::Challenge).await?;
    if challenge.to != own_id {
        return Err(AuthError::WrongNode(challenge.to));
    }
    let nonce = nonce(platform);
    let ours = mac(credentials, Side::Listener, &challenge, &nonce).finalize().into_bytes().into();
    send(writer, FrameKind::Auth, &AuthResponse { nonce, mac: ours }).await?;
    let theirs: AuthResponse = receive(reader, FrameKind::Auth).await?;
    mac(credentials, Side::Caller, &challenge, &nonce)
        .verify_slice(&theirs.mac)
        .map_err(|_| AuthError::Caller(challenge.from))?;
    Ok(challenge.from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::golden;

    #[test]
    fn auth_records_match_the_golden_bytes() {
        golden(&[Challenge { from: 1, to: 2, nonce: [7; 32] }], &[]);
        golden(&[AuthResponse { nonce: [8; 32], mac: [9; 32] }], &[]);
    }

    const SECRET: &str = "three banks of oars";

    /// Runs the exchange, and returns the result on each side.
    async fn authenticate(
        caller: (&str, ChannelKey),
        listener: (&str, ChannelKey),
        to: NodeId,
    ) -> (Result<(), AuthError>, Result<NodeId, AuthError>) {
        let platform = Platform::os();
        let (one, other) = tokio::io::duplex(4096);
        let ((one_reads, mut one_writes), (other_reads, mut other_writes)) =
            (tokio::io::split(one), tokio::io::split(other));
        let (mut one_reader, mut other_reader) =
            (FrameReader::new(Box::new(one_reads)), FrameReader::new(Box::new(other_reads)));
        let secrets = (PeerSecret::new(caller.0), PeerSecret::new(listener.0));
        let (caller, listener) = ((&secrets.0, &caller.1), (&secrets.1, &listener.1));
        tokio::join!(
            async {
                let result =
                    authenticate_as_caller(&platform, caller, (1, to), &mut one_reader, &mut one_writes)
                        .await;
                drop((one_reader, one_writes));
                result
            },
            async {
                let result =
                    authenticate_as_listener(&platform, listener, 2, &mut other_reader, &mut other_writes)
                        .await;
                drop((other_reader, other_writes));
                result
            },
        )
    }

    #[tokio::test]
    async fn both_sides_must_know_the_secret() {
        let (caller, listener) = authenticate((SECRET, [1; 32]), (SECRET, [1; 32]), 2).await;
        caller.unwrap();
        assert_eq!(listener.unwrap(), 1);
        let (caller, listener) = authenticate((SECRET, [1; 32]), ("two banks of oars", [1; 32]), 2).await;
        assert!(caller.unwrap_err().to_string().contains("does not know this node's peerSecret"));
        assert!(listener.is_err());
        let (_, listener) = authenticate((SECRET, [1; 32]), (SECRET, [1; 32]), 3).await;
        assert!(listener.unwrap_err().to_string().contains("expected n2"));
    }

    /// A relay has a separate TLS connection to each node, so the channel keys differ.
    #[tokio::test]
    async fn a_man_in_the_middle_is_detected() {
        let (caller, _) = authenticate((SECRET, [1; 32]), (SECRET, [1; 32]), 2).await;
        caller.unwrap();
        let (caller, listener) = authenticate((SECRET, [1; 32]), (SECRET, [2; 32]), 2).await;
        assert!(caller.is_err() && listener.is_err());
    }

    #[test]
    fn a_mac_is_valid_for_one_connection_and_direction_only() {
        let secret = PeerSecret::new("three banks of oars");
        let challenge = Challenge { from: 1, to: 2, nonce: [7; 32] };
        let compute_mac = |challenge: &Challenge, side, nonce: Nonce| {
            mac((&secret, &[1; 32]), side, challenge, &nonce).finalize().into_bytes()
        };
        let expected = compute_mac(&challenge, Side::Caller, [8; 32]);
        assert_ne!(expected, compute_mac(&challenge, Side::Listener, [8; 32]), "reflected");
        assert_ne!(expected, compute_mac(&challenge, Side::Caller, [9; 32]), "replayed");
        assert_ne!(
            expected,
            compute_mac(&Challenge { from: 3, ..challenge }, Side::Caller, [8; 32]),
            "by another node"
        );
        assert_ne!(
            expected,
            compute_mac(&Challenge { to: 3, ..challenge }, Side::Caller, [8; 32]),
            "to another node"
        );
    }
}
