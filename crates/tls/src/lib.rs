//! TLS over [`platform::Net`], so that code that listens and connects there needs no change.
//!
//! | file | is for |
//! |---|---|
//! | `server.rs` | ports that take TLS and plain text, told apart by their first byte |
//! | `proxy_protocol.rs` | the header that a load balancer sends ahead of TLS |
//! | `handshake.rs` | the listener that runs both of these handshakes |
//! | `client.rs` | connections to such ports |
//! | `peers.rs` | nodes of one group, which need no certificates and may have some |
//! | `certificate.rs` | certificates and keys: from files, and made for the moment |
//! | `advice.rs` | why a certificate or key cannot be used, and how to get a good one |
//! | `settings.rs` | RocketMQ's properties for all that |

mod advice;
mod certificate;
mod client;
mod handshake;
mod peers;
pub mod proxy_protocol;
mod server;
mod settings;
mod stream;

use std::io;
use std::sync::{Arc, OnceLock};

use rustls::crypto::CryptoProvider;

pub use client::{Client, wrap_client};
pub use peers::{ChannelKey, PeerSettings, Peers};
pub use proxy_protocol::TrustedProxies;
pub use server::Server;
pub use settings::{ClientAuth, ClientSettings, Identity, Mode, ServerSettings};
pub use stream::{FIRST_BYTE, peek_first_byte};

/// Why TLS cannot be had as it is configured.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {path}")]
    File {
        /// Which.
        path: String,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A file has no certificate or key in PEM form.
    #[error("{path} has no {what} in PEM form: {reason}")]
    Pem {
        /// Which.
        path: String,
        /// `certificate` or `private key`.
        what: &'static str,
        /// What the reader says.
        reason: String,
    },
    /// Certificate and key are there, and cannot be used together.
    #[error("{path} cannot be used: {source}")]
    Unusable {
        /// The certificate's file.
        path: String,
        /// Why.
        #[source]
        source: rustls::Error,
    },
    /// A certificate or key is of a kind that is not supported.
    #[error("{path} cannot be used: {cause}. {remedy}")]
    Unsupported {
        /// The file.
        path: String,
        /// What is wrong with it.
        cause: String,
        /// How to get one that works.
        remedy: String,
    },
    /// A certificate for the moment cannot be made.
    #[error("no certificate can be made: {0}")]
    NotMade(#[from] rcgen::Error),
    /// The parts do not go together.
    #[error(transparent)]
    Setup(#[from] rustls::Error),
}

#[expect(deprecated, reason = "the other provider takes cmake and minutes to build")]
fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    Arc::clone(PROVIDER.get_or_init(|| Arc::new(rustls::crypto::ring::default_provider())))
}
