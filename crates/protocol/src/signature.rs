//! Request signatures, with which clients authenticate. Source: RocketMQ's `AclClientRPCHook` and `AclUtils`.
//!
//! A signature is the HMAC-SHA1 of all header field values, sorted by name, followed by the body. It covers
//! no timestamp or nonce, so a captured request can be replayed. Use TLS to prevent that.

use hmac::{Hmac, Mac};
use sha1::Sha1;

use crate::Command;
use crate::base64::{from_base64, to_base64};
use crate::version::V4_9_3;

/// The field with the user's name.
pub const ACCESS_KEY: &str = "AccessKey";
/// The field with a session token. It is signed, but servers ignore it.
pub const SECURITY_TOKEN: &str = "SecurityToken";
/// The field with the signature.
pub const SIGNATURE: &str = "Signature";
/// A field that old clients add after signing.
const UNIQUE_KEY_QUERY: &str = "_UNIQUE_KEY_QUERY";
/// Enough capacity for the field values of a typical send.
const VALUES_BYTES: usize = 256;

/// A user's name and password. `Debug` does not print the password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    access_key: String,
    secret_key: String,
    security_token: Option<String>,
}

impl Credentials {
    /// Creates credentials for the user `access_key` with the password `secret_key`.
    pub fn new(access_key: impl Into<String>, secret_key: impl Into<String>) -> Self {
        Self { access_key: access_key.into(), secret_key: secret_key.into(), security_token: None }
    }

    /// Parses a Basic `Authorization` header (RFC 7617), as sent by `curl -u`. Returns `None` for other
    /// schemes.
    pub fn from_basic(header: &str) -> Option<Self> {
        let (_, encoded) =
            header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("Basic"))?;
        let text = String::from_utf8(from_base64(encoded.trim())?).ok()?;
        text.split_once(':').map(|(name, password)| Self::new(name, password))
    }

    /// Adds a session token.
    #[must_use]
    pub fn with_security_token(self, token: impl Into<String>) -> Self {
        Self { security_token: Some(token.into()), ..self }
    }

    /// The user's name.
    pub fn access_key(&self) -> &str {
        &self.access_key
    }

    /// Signs a request. Only its opaque may change afterwards.
    #[must_use]
    pub fn sign(&self, request: Command) -> Command {
        let mut request = request.with(ACCESS_KEY, &self.access_key);
        if let Some(token) = &self.security_token {
            request.ext.insert(SECURITY_TOKEN, token);
        }
        let signature = to_base64(&self.key().mac(&request).finalize().into_bytes());
        request.with(SIGNATURE, signature)
    }

    /// Prepares the password for signing many requests.
    pub fn key(&self) -> Key {
        Key::new(&self.secret_key)
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}

/// The scheme of [`HttpProof`] in an `Authorization` header.
pub const HTTP_SCHEME: &str = "Trireme-HMAC-SHA1";

/// The signature of an HTTP request, a Trireme extension. It includes a timestamp, so a captured signature is
/// valid only for a few minutes and for the same request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpProof {
    /// The user's name.
    pub access_key: String,
    /// Wall time of the signature, in milliseconds.
    pub signed_ms: u64,
    signature: String,
}

impl HttpProof {
    /// Signs a request. `path` includes the query string.
    pub fn new(user: &Credentials, method: &str, path: &str, now_ms: u64) -> Self {
        let signature = to_base64(&http_mac(method, path, now_ms, &user.secret_key).finalize().into_bytes());
        Self { access_key: user.access_key.clone(), signed_ms: now_ms, signature }
    }

    /// Parses an `Authorization` header. Returns `None` for other schemes.
    pub fn read(header: &str) -> Option<Self> {
        let mut parts = header.strip_prefix(HTTP_SCHEME)?.trim().splitn(3, ':');
        let (signed_ms, signature) = (parts.next()?.parse().ok()?, parts.next()?.to_owned());
        Some(Self { access_key: parts.next()?.to_owned(), signed_ms, signature })
    }

    /// Whether the signature is valid for this request and secret.
    pub fn is_of(&self, method: &str, path: &str, secret_key: &str) -> bool {
        let mac = http_mac(method, path, self.signed_ms, secret_key);
        from_base64(&self.signature).is_some_and(|signature| mac.verify_slice(&signature).is_ok())
    }
}

/// The value of the header.
impl std::fmt::Display for HttpProof {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{HTTP_SCHEME} {}:{}:{}", self.signed_ms, self.signature, self.access_key)
    }
}

fn http_mac(method: &str, path: &str, signed_ms: u64, secret_key: &str) -> Hmac<Sha1> {
    let mut mac = keyed(secret_key);
    mac.update(format!("{method} {path} {signed_ms}").as_bytes());
    mac
}

fn keyed(secret_key: &str) -> Hmac<Sha1> {
    Hmac::<Sha1>::new_from_slice(secret_key.as_bytes()).expect("HMAC takes a key of any length")
}

/// Whether `request` was signed with this secret. The comparison runs in constant time.
pub fn is_signed_with(request: &Command, secret_key: &str) -> bool {
    Key::new(secret_key).has_signed(request)
}

/// A precomputed HMAC key, for signing or verifying many requests.
pub struct Key {
    keyed: Hmac<Sha1>,
    /// The concatenated field values. Hashing one long string is faster than hashing a dozen short ones.
    values: String,
    /// The last request's field indexes, sorted by name. A client uses the same order for all of its sends.
    order: Vec<usize>,
}

impl Key {
    /// Creates a key from a user's password.
    pub fn new(secret_key: &str) -> Self {
        Self { keyed: keyed(secret_key), values: String::with_capacity(VALUES_BYTES), order: Vec::new() }
    }

    /// See [`is_signed_with`].
    pub fn has_signed(&mut self, request: &Command) -> bool {
        let signature = request.ext.get(SIGNATURE).and_then(from_base64);
        signature.is_some_and(|signature| self.mac(request).verify_slice(&signature).is_ok())
    }

    /// Signs a request that the caller encodes itself. `values` are its field values, sorted by name.
    pub fn signature_of<'a>(&mut self, values: impl IntoIterator<Item = &'a str>, body: &[u8]) -> String {
        to_base64(&self.mac_of(values, body).finalize().into_bytes())
    }

    fn mac(&mut self, request: &Command) -> Hmac<Sha1> {
        let is_signed =
            |name: &str| name != SIGNATURE && !(name == UNIQUE_KEY_QUERY && request.version <= V4_9_3);
        let (ext, mut order) = (&request.ext, std::mem::take(&mut self.order));
        if order.len() != ext.len() {
            order = (0..ext.len()).collect();
        }
        // Most names differ in the first byte, which can be compared without a function call.
        let name = |index: &usize| {
            let (name, _) = ext.at(*index);
            (name.bytes().next(), name)
        };
        if !order.iter().is_sorted_by_key(name) {
            order.sort_unstable_by_key(name);
        }
        let fields = order.iter().map(|index| ext.at(*index)).filter(|(name, _)| is_signed(name));
        let mac = self.mac_of(fields.map(|(_, value)| value), &request.body);
        self.order = order;
        mac
    }

    fn mac_of<'a>(&mut self, values: impl IntoIterator<Item = &'a str>, body: &[u8]) -> Hmac<Sha1> {
        self.values.clear();
        self.values.extend(values);
        self.keyed.clone().chain_update(&self.values).chain_update(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two signatures recorded from RocketMQ 4.9.7, 5.3.3 and 5.5.0.
    #[test]
    fn signatures_match_java() {
        let pull =
            Command::request(11).with("topic", "TopicTest").with("queueId", 0).with("consumerGroup", "g1");
        let send = Command::request(310).with_body("hello");
        let fields =
            ["pg", "TopicTest", "TBW102", "4", "0", "0", "1700000000000", "0", "UNIQ_KEY\u{1}X\u{2}", "0"];
        let fields = fields
            .into_iter()
            .chain(["false", "false", "broker-a"])
            .zip(["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "m", "n"]);
        let send = fields.fold(send, |send, (value, name)| send.with(name, value));
        let user = Credentials::new("rocketmq2", "12345678");
        let mut key = user.key();
        for (user, request, signature) in [
            (user.clone().with_security_token("tok"), pull, "EDHX3wpbXz2TZa2OeYA53I19oKs="),
            (user, send, "w6HHufH9MCk7wJPpOtErG2G2uMY="),
        ] {
            let signed = user.sign(request);
            assert_eq!(signed.ext.get(SIGNATURE), Some(signature));
            assert!(is_signed_with(&signed, "12345678") && !is_signed_with(&signed, "12345679"));
            assert!(
                !key.has_signed(&signed.clone().with_body("other")) && key.has_signed(&signed),
                "one key for all"
            );
            assert_eq!(user.sign(signed.clone()), signed, "a second time");
            assert!(!is_signed_with(&signed.clone().with("queueId", 1), "12345678"), "modified in transit");
            assert!(!is_signed_with(&signed.with(SIGNATURE, "x"), "12345678"));
        }
        assert!(!is_signed_with(&Command::request(11), ""));
    }

    #[test]
    fn one_key_checks_fields_in_any_order() {
        let user = Credentials::new("u", "secret");
        let mut key = user.key();
        for names in ["abc", "cab", "abc", "Zx", "xyzab", "bazyx"] {
            let request = names
                .chars()
                .fold(Command::request(12), |request, name| request.with(&name.to_string(), name));
            assert!(key.has_signed(&user.sign(request)), "{names}");
        }
    }

    #[test]
    fn a_field_that_old_clients_add_after_signing_is_ignored() {
        let signed = Credentials::new("u", "secret").sign(Command::request(12).with("topic", "T"));
        let added = signed.with(UNIQUE_KEY_QUERY, true);
        assert!(!is_signed_with(&added, "secret"));
        assert!(is_signed_with(&Command { version: V4_9_3, ..added }, "secret"));
    }

    #[test]
    fn an_http_signature_covers_the_path_and_time() {
        let proof = HttpProof::new(&Credentials::new("a:b", "secret"), "POST", "/drain?off=true", 17);
        let read = HttpProof::read(&proof.to_string()).unwrap();
        assert_eq!((&read, &*read.access_key), (&proof, "a:b"));
        assert!(read.is_of("POST", "/drain?off=true", "secret"));
        assert!(!read.is_of("POST", "/drain", "secret") && !read.is_of("POST", "/drain?off=true", "other"));
        assert!(!HttpProof { signed_ms: 18, ..read }.is_of("POST", "/drain?off=true", "secret"));
        assert_eq!(HttpProof::read("Basic YTpi"), None);
    }

    #[test]
    fn no_secret_is_shown() {
        assert!(!format!("{:?}", Credentials::new("user", "hidden")).contains("hidden"));
    }
}
