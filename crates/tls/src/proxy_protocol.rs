//! The PROXY protocol, which a load balancer uses to pass on the client's address ahead of any TLS handshake.
//!
//! A header is optional on connections from [`TrustedProxies`]. A header from any other address closes the
//! connection.

mod header;
mod trusted;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use platform::{Connection, Net};
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout};
use tracing::warn;

pub use header::v2_header;
pub use trusted::TrustedProxies;

use crate::handshake::{self, FIRST_BYTE_TIMEOUT, Handshaker};
use crate::stream::with_prefix;
use header::HeaderError;

/// Timeout for the rest of a header after its first byte. Proxies send the header in one write.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum interval between two log lines about rejected headers.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Wraps `net` so that accepted connections report the client in their PROXY header as their peer. Put TLS on
/// top of the result.
pub fn wrap(net: Arc<dyn Net>, trusted: TrustedProxies) -> Arc<dyn Net> {
    handshake::wrap(net, Arc::new(Acceptor { trusted, logged_at: Mutex::new(None) }))
}

struct Acceptor {
    trusted: TrustedProxies,
    logged_at: Mutex<Option<Instant>>,
}

#[derive(Debug, thiserror::Error)]
enum Rejection {
    #[error("it sent a PROXY header, but its address is not in trustedProxies")]
    Untrusted,
    #[error("its PROXY header is invalid: {0}")]
    Invalid(#[from] HeaderError),
    #[error("its PROXY header was incomplete after {:?}", HEADER_TIMEOUT)]
    Timeout,
    #[error(transparent)]
    Closed(#[from] io::Error),
}

impl Handshaker for Acceptor {
    fn handshake(&self, mut connection: Connection) -> BoxFuture<'_, Option<(Connection, bool)>> {
        Box::pin(async move {
            let first = timeout(FIRST_BYTE_TIMEOUT, connection.reader.read_u8()).await.ok()?.ok()?;
            let from = connection.peer;
            let accepted = timeout(HEADER_TIMEOUT, self.accept(connection, vec![first])).await;
            match accepted.unwrap_or(Err(Rejection::Timeout)) {
                Ok(connection) => Some((connection, false)),
                Err(Rejection::Closed(_)) => None,
                Err(rejection) => {
                    self.log(from, &rejection);
                    None
                }
            }
        })
    }
}

impl Acceptor {
    /// Consumes the header, if there is one. `input` is what has been read so far.
    async fn accept(&self, mut connection: Connection, mut input: Vec<u8>) -> Result<Connection, Rejection> {
        loop {
            match header::has_signature(&input) {
                Some(false) => return Ok(with_prefix(connection, input)),
                Some(true) if !self.trusted.contains(connection.peer.ip()) => {
                    return Err(Rejection::Untrusted);
                }
                Some(true) => {
                    if let Some(header) = header::parse(&input)? {
                        connection.peer = client_address(connection.peer, header.source);
                        return Ok(with_prefix(connection, input.split_off(header.bytes)));
                    }
                }
                None => {}
            }
            if connection.reader.read_buf(&mut input).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }

    fn log(&self, from: SocketAddr, rejection: &Rejection) {
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            warn!(target: "audit", %from, "closed a connection: {rejection}");
        }
    }
}

/// The address of a client that `proxy` reports as `source`. A loopback address reported by another machine
/// refers to that machine, and must not get the privileges of a local caller.
fn client_address(proxy: SocketAddr, source: Option<SocketAddr>) -> SocketAddr {
    match source {
        Some(source) if source.ip().to_canonical().is_loopback() && !proxy.ip().is_loopback() => {
            SocketAddr::new(proxy.ip(), source.port())
        }
        Some(source) => source,
        None => proxy,
    }
}

#[cfg(test)]
mod tests {
    use platform::{Listener, Platform, TokioNet};
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::client::wrap_client;
    use crate::server::Server;
    use crate::settings::{ClientSettings, Mode, ServerSettings};

    const HEADER: &[u8] = b"PROXY TCP4 192.0.2.7 192.0.2.1 4097 10911\r\n";

    /// Connects, and writes these bytes first.
    struct Prepend(Vec<u8>);

    impl Net for Prepend {
        fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
            TokioNet.listen(addr)
        }

        fn connect<'a>(&'a self, addr: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
            Box::pin(async move {
                let mut connection = TokioNet.connect(addr).await?;
                connection.writer.write_all(&self.0).await?;
                Ok(connection)
            })
        }
    }

    async fn listen(trusted: &str, mode: Mode) -> (Box<dyn Listener>, String) {
        let tls = Server::new(ServerSettings { mode, ..ServerSettings::default() }, &Platform::os()).unwrap();
        let net = tls.wrap(wrap(Arc::new(TokioNet), TrustedProxies::parse(trusted).unwrap()));
        let listener = net.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let addr = listener.local_addr().to_string();
        (listener, addr)
    }

    #[tokio::test]
    async fn a_header_is_optional_and_a_slow_one_delays_no_other_connection() {
        let (listener, addr) = listen("127.0.0.0/8", Mode::Permissive).await;
        let _slow = Prepend(HEADER[..9].to_vec()).connect(&addr).await.unwrap();
        for (header, ip) in [(HEADER, "192.0.2.7"), (b"", "127.0.0.1"), (b"PROXY UNKNOWN\r\n", "127.0.0.1")] {
            let _client = Prepend([header, b"POST"].concat()).connect(&addr).await.unwrap();
            let mut accepted = timeout(HEADER_TIMEOUT, listener.accept()).await.unwrap().unwrap();
            let mut payload = [0; 4];
            accepted.reader.read_exact(&mut payload).await.unwrap();
            assert_eq!((&payload, accepted.peer.ip().to_string().as_str()), (b"POST", ip));
        }
    }

    #[test]
    fn the_loopback_of_another_machine_is_that_machine() {
        for (proxy, source, client) in [
            ("192.0.2.1:1", "127.0.0.1:2", "192.0.2.1:2"),
            ("192.0.2.1:1", "[::1]:2", "192.0.2.1:2"),
            ("192.0.2.1:1", "[::ffff:127.0.0.1]:2", "192.0.2.1:2"),
            ("192.0.2.1:1", "192.0.2.7:2", "192.0.2.7:2"),
            ("127.0.0.1:1", "127.0.0.7:2", "127.0.0.7:2"),
        ] {
            assert_eq!(client_address(proxy.parse().unwrap(), source.parse().ok()).to_string(), client);
        }
    }

    #[tokio::test]
    async fn the_header_precedes_the_tls_handshake() {
        let (listener, addr) = listen("127.0.0.1", Mode::Enforcing).await;
        let source = "[2001:db8::7]:4097".parse().unwrap();
        let net = Arc::new(Prepend(v2_header(source, listener.local_addr())));
        let net = wrap_client(net, &ClientSettings::default(), &Platform::os()).unwrap();
        let (client, accepted) = tokio::join!(net.connect(&addr), listener.accept_with_encryption());
        let (accepted, is_encrypted) = accepted.unwrap();
        assert!(client.is_ok() && is_encrypted);
        assert_eq!(accepted.peer, source);
    }

    #[tokio::test]
    async fn untrusted_invalid_and_unfinished_headers_close_the_connection() {
        for (trusted, header) in [
            ("", HEADER),
            ("10.0.0.0/8", HEADER),
            ("127.0.0.1", b"PROXY TCP5\r\n"),
            ("127.0.0.1", &HEADER[..9]),
        ] {
            let (listener, addr) = listen(trusted, Mode::Disabled).await;
            let mut client = Prepend(header.to_vec()).connect(&addr).await.unwrap();
            tokio::select! {
                _ = listener.accept() => panic!("accepted {header:?} with trustedProxies={trusted}"),
                read = timeout(4 * HEADER_TIMEOUT, client.reader.read_u8()) => assert!(read.unwrap().is_err()),
            }
        }
    }
}
