//! Handshakes with clients whose server name (SNI) is not a host name.
//!
//! RocketMQ's Go SDK sends its whole list of endpoints as the name. The server has no use for the name, but
//! rustls 0.23 has no option to ignore an invalid one. So the extension is given a private type before rustls
//! parses the `ClientHello`, and gets its own type back on the way into the transcript hash. Both sides then hash
//! the bytes that were on the wire, and the handshake is authenticated as usual.

use std::io;
use std::sync::{Arc, LazyLock};

use platform::Connection;
use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::pki_types::ServerName;
use rustls::{CipherSuite, NamedGroup, SupportedCipherSuite, Tls13CipherSuite};
use tokio::io::AsyncReadExt;

use crate::stream::with_prefix;

const RECORD_HEADER_BYTES: usize = 5;
const RECORD_BYTES_MAX: usize = 1 << 14;
const CLIENT_HELLO: u8 = 1;
/// The message's type and length, the version, and the random value.
const HELLO_PREFIX_BYTES: usize = 4 + 2 + 32;
/// The extension types `server_name`, and one that is reserved for private use.
const SERVER_NAME: [u8; 2] = [0x00, 0x00];
const HIDDEN: [u8; 2] = [0xff, 0x53];
/// The list's length, and the first name's type and length.
const NAME_PREFIX_BYTES: usize = 2 + 1 + 2;

/// Reads the first TLS record and puts it back, with its server name hidden if that is invalid. Returns whether
/// it was, in which case the handshake must use [`provider`].
pub(crate) async fn hide(mut connection: Connection) -> io::Result<(bool, Connection)> {
    let mut record = vec![0; RECORD_HEADER_BYTES];
    connection.reader.read_exact(&mut record).await?;
    let length = usize::from(u16::from_be_bytes([record[3], record[4]]));
    if length <= RECORD_BYTES_MAX {
        record.resize(RECORD_HEADER_BYTES + length, 0);
        connection.reader.read_exact(&mut record[RECORD_HEADER_BYTES..]).await?;
    }
    let hello = &mut record[RECORD_HEADER_BYTES..];
    let is_invalid = has_invalid_name(hello);
    if is_invalid {
        toggle(hello);
    }
    Ok((is_invalid, with_prefix(connection, record)))
}

/// Returns a provider whose transcript hash undoes [`hide`]. It has only the mandatory cipher suite of
/// TLS 1.3, and only the group for which Go sends a key share: any other would take a second `ClientHello`.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    static SUITE: LazyLock<Tls13CipherSuite> = LazyLock::new(|| {
        let standard = standard_suite();
        let common = CipherSuiteCommon { hash_provider: &RestoringHash, ..standard.common };
        Tls13CipherSuite { common, ..*standard }
    });
    let mut provider = CryptoProvider::clone(&crate::provider());
    provider.cipher_suites = vec![SupportedCipherSuite::Tls13(&SUITE)];
    provider.kx_groups.retain(|group| group.name() == NamedGroup::X25519);
    Arc::new(provider)
}

fn standard_suite() -> &'static Tls13CipherSuite {
    let provider = crate::provider();
    let suite =
        provider.cipher_suites.iter().find(|suite| suite.suite() == CipherSuite::TLS13_AES_128_GCM_SHA256);
    suite.and_then(SupportedCipherSuite::tls13).expect("every provider has the mandatory cipher suite")
}

fn has_invalid_name(hello: &[u8]) -> bool {
    find_extension(hello).is_some_and(|(at, content)| {
        let name = content.get(NAME_PREFIX_BYTES..).unwrap_or_default();
        hello[at..].starts_with(&SERVER_NAME) && ServerName::try_from(name).is_err()
    })
}

/// Swaps the extension's type between [`SERVER_NAME`] and [`HIDDEN`].
fn toggle(hello: &mut [u8]) {
    if let Some((at, _)) = find_extension(hello) {
        let kind = &mut hello[at..at + 2];
        let other = if *kind == SERVER_NAME { HIDDEN } else { SERVER_NAME };
        kind.copy_from_slice(&other);
    }
}

/// Returns the offset and content of the first extension with either type, if `hello` is a `ClientHello`.
fn find_extension(hello: &[u8]) -> Option<(usize, &[u8])> {
    if hello.first() != Some(&CLIENT_HELLO) {
        return None;
    }
    let (_session_id, rest) = split_vector::<1>(hello.get(HELLO_PREFIX_BYTES..)?)?;
    let (_cipher_suites, rest) = split_vector::<2>(rest)?;
    let (_compression_methods, rest) = split_vector::<1>(rest)?;
    // The extensions must end where the input does. Otherwise the message continues in another record.
    let (mut extensions, []) = split_vector::<2>(rest)? else { return None };
    loop {
        let (kind, rest) = extensions.split_first_chunk()?;
        let (content, rest) = split_vector::<2>(rest)?;
        if [SERVER_NAME, HIDDEN].contains(kind) {
            return Some((hello.len() - extensions.len(), content));
        }
        extensions = rest;
    }
}

/// Splits off a vector that is prefixed with its length in `N` bytes.
fn split_vector<const N: usize>(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<N>()?;
    rest.split_at_checked(length.iter().fold(0, |length, &byte| (length << 8) | usize::from(byte)))
}

/// The standard hash, except that a transcript gets the `ClientHello` as the client sent it.
struct RestoringHash;

impl Hash for RestoringHash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(Transcript(standard_suite().common.hash_provider.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        standard_suite().common.hash_provider.hash(data)
    }

    fn output_len(&self) -> usize {
        standard_suite().common.hash_provider.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        standard_suite().common.hash_provider.algorithm()
    }
}

struct Transcript(Box<dyn Context>);

impl Context for Transcript {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, message: &[u8]) {
        let mut message = message.to_vec();
        toggle(&mut message);
        self.0.update(&message);
    }
}

#[cfg(test)]
mod tests {
    use rustls::sign::SingleCertAndKey;
    use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};

    use super::*;

    const NAME: &str = "node-a.example";

    /// A client that has written its first record, and a server whose certificate it trusts.
    fn start(server_provider: Arc<CryptoProvider>) -> (ClientConnection, Vec<u8>, ServerConnection) {
        let created = rcgen::generate_simple_self_signed([NAME.to_owned()]).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(created.cert.der().clone()).unwrap();
        // Like Go, it supports several groups but has a key share only for X25519.
        let mut client_provider = CryptoProvider::clone(&crate::provider());
        client_provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
        let client = ClientConfig::builder_with_provider(Arc::new(client_provider))
            .with_safe_default_protocol_versions();
        let client = client.unwrap().with_root_certificates(roots).with_no_client_auth();
        let mut client = ClientConnection::new(Arc::new(client), NAME.try_into().unwrap()).unwrap();
        let mut record = Vec::new();
        client.write_tls(&mut record).unwrap();

        let key = created.signing_key.serialize_der().try_into().unwrap();
        let key =
            rustls::sign::CertifiedKey::from_der(vec![created.cert.der().clone()], key, &server_provider);
        let server =
            ServerConfig::builder_with_provider(server_provider).with_safe_default_protocol_versions();
        let resolver = Arc::new(SingleCertAndKey::from(key.unwrap()));
        let server = server.unwrap().with_no_client_auth().with_cert_resolver(resolver);
        (client, record, ServerConnection::new(Arc::new(server)).unwrap())
    }

    #[test]
    fn a_hidden_name_is_restored_in_the_transcript() {
        for (server_provider, agrees) in [(provider(), true), (crate::provider(), false)] {
            let (mut client, mut record, mut server) = start(server_provider);
            toggle(&mut record[RECORD_HEADER_BYTES..]);
            server.read_tls(&mut record.as_slice()).unwrap();
            server.process_new_packets().unwrap();
            assert_eq!(server.server_name(), None);

            let mut flight = Vec::new();
            while server.wants_write() {
                server.write_tls(&mut flight).unwrap();
            }
            client.read_tls(&mut flight.as_slice()).unwrap();
            assert_eq!(client.process_new_packets().is_ok() && !client.is_handshaking(), agrees);
        }
    }

    #[test]
    fn only_a_complete_hello_with_an_invalid_name_is_changed() {
        let mut hello = start(provider()).1.split_off(RECORD_HEADER_BYTES);
        assert!(!has_invalid_name(&hello));

        let at = hello.windows(NAME.len()).position(|window| window == NAME.as_bytes()).unwrap();
        hello[at..at + NAME.len()].copy_from_slice(b"a:8081;bb:8081");
        assert!(has_invalid_name(&hello));
        assert!((0..hello.len()).all(|length| !has_invalid_name(&hello[..length])));
    }
}
