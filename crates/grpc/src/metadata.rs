//! The headers of a call, including its signature.
//!
//! Headers that RocketMQ's proxy sets for itself, such as `x-mq-authorization-ak`, are never read.

use std::time::Duration;

use hmac::{Hmac, Mac};
use http::HeaderMap;
use protocol::Language;
use sha1::Sha1;

/// Gateways add one of these, and no SDK does.
const FORWARDING_HEADERS: [&str; 4] = ["forwarded", "via", "x-forwarded-for", "x-forwarded-proto"];

/// What a call's headers say about its caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// `x-mq-client-id`. Empty if it is missing.
    pub client_id: String,
    /// `x-mq-language`.
    pub language: Language,
    /// `x-mq-client-version`: the SDK's version.
    pub client_version: String,
    /// `x-mq-namespace`. Empty if it is missing.
    pub namespace: String,
    /// `grpc-timeout`: how long the client waits for the response.
    pub timeout: Option<Duration>,
    /// `authorization`, if it names a user.
    pub signature: Option<Signature>,
    /// Whether a header shows that the call came through a gateway.
    pub is_forwarded: bool,
}

impl Metadata {
    /// The SDK's major, minor and patch version, if it reports them.
    pub fn sdk_version(&self) -> Option<[u32; 3]> {
        let mut parts = self.client_version.split(['.', '-']).map(|part| part.parse().ok());
        Some([parts.next()??, parts.next()??, parts.next()??])
    }

    /// Reads the headers. A malformed one counts as missing.
    pub fn read(headers: &HeaderMap) -> Self {
        // A call has about a dozen headers, so a scan is faster than a lookup, which parses and hashes the name.
        let find = |name: &str| headers.iter().find(|(other, _)| other.as_str() == name);
        let text = |name| find(name).map(|(_, value)| String::from_utf8_lossy(value.as_bytes()));
        let language = match text("x-mq-language").as_deref() {
            // Only the Node SDK sends this.
            Some("HTTP") => Language::NodeJs,
            Some("GOLANG") => Language::Go,
            name => Language::from_name(name.unwrap_or_default()),
        };
        Self {
            client_id: text("x-mq-client-id").unwrap_or_default().trim().to_owned(),
            language,
            client_version: text("x-mq-client-version").unwrap_or_default().into_owned(),
            namespace: text("x-mq-namespace").unwrap_or_default().into_owned(),
            timeout: text("grpc-timeout").and_then(|timeout| parse_timeout(&timeout)),
            signature: text("authorization")
                .and_then(|header| Signature::parse(&header, text("x-mq-date-time").as_deref())),
            is_forwarded: FORWARDING_HEADERS.into_iter().any(|name| find(name).is_some()),
        }
    }
}

/// Parses up to eight digits and a unit.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count = u64::from(digits.parse::<u32>().ok()?);
    Some(match unit {
        "H" => Duration::from_secs(count * 3_600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

/// An `MQv2-HMAC-SHA1` signature. It covers only the text of `x-mq-date-time`, which most SDKs write in local
/// time, so it cannot expire: a captured one is valid for any call. Use TLS to prevent that.
#[derive(Clone, PartialEq, Eq)]
pub struct Signature {
    user: String,
    date_time: Option<String>,
    mac: Option<Vec<u8>>,
}

impl Signature {
    /// Returns `None` unless the header names a user.
    fn parse(header: &str, date_time: Option<&str>) -> Option<Self> {
        let (_algorithm, items) = header.split_once(' ')?;
        let item = |name| {
            let mut items = items.split(',').filter_map(|item| item.trim().split_once('='));
            items.find(|(key, _)| *key == name).map(|(_, value)| value)
        };
        // Go and C++ append a region and a service.
        let user = item("Credential")?.split('/').next().filter(|user| !user.is_empty())?;
        let mac =
            item("Signature").and_then(|hex| data_encoding::HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok());
        Some(Self { user: user.to_owned(), date_time: date_time.map(str::to_owned), mac })
    }

    /// The user that the caller claims to be.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Whether the signature was made with `password`. The comparison takes constant time.
    pub fn is_made_with(&self, password: &str) -> bool {
        let (Some(date_time), Some(mac)) = (&self.date_time, &self.mac) else { return false };
        Hmac::<Sha1>::new_from_slice(password.as_bytes())
            .is_ok_and(|expected| expected.chain_update(date_time).verify_slice(mac).is_ok())
    }
}

/// Prints only the user, since the rest is as good as a password.
impl std::fmt::Debug for Signature {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Signature").field("user", &self.user).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use proptest::prelude::*;

    use super::*;

    const MAC: &str = "2e5621239cbfdccc449dbd2e028cf60e7c6a592d";
    const DATE_TIME: Option<&str> = Some("20240101T000000Z");

    fn header(credential: &str, mac: &str) -> String {
        format!("MQv2-HMAC-SHA1 Credential={credential}, SignedHeaders=x-mq-date-time, Signature={mac}")
    }

    #[test]
    fn signatures_of_every_sdk_verify() {
        for header in [header("app", &MAC.to_uppercase()), header("app//Rocketmq", MAC)] {
            let signature = Signature::parse(&header, DATE_TIME).unwrap();
            assert_eq!(signature.user(), "app");
            assert!(signature.is_made_with("secret") && !signature.is_made_with("Secret"));
        }
    }

    #[test]
    fn incomplete_signatures_never_verify() {
        for (mac, date_time) in [("", DATE_TIME), (&MAC[..2], DATE_TIME), ("zz", DATE_TIME), (MAC, None)] {
            assert!(!Signature::parse(&header("app", mac), date_time).unwrap().is_made_with("secret"));
        }
        assert_eq!(Signature::parse(&header("/region", MAC), DATE_TIME), None);
    }

    #[test]
    fn timeouts_have_a_unit() {
        assert_eq!(parse_timeout("2999m"), Some(Duration::from_millis(2_999)));
        assert_eq!(parse_timeout("99999999H"), Some(Duration::from_secs(99_999_999 * 3_600)));
        assert_eq!([parse_timeout(""), parse_timeout("5"), parse_timeout("5é")], [None; 3]);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn arbitrary_headers_never_authenticate(text in "(X Credential=|, Signature=|[0-9a-f]{1,9}|[HmS=,/ é])*") {
            let value = HeaderValue::from_bytes(text.as_bytes()).unwrap();
            let names = ["authorization", "x-mq-date-time", "grpc-timeout", "x-mq-language"];
            let headers = names.into_iter().map(|name| (name.parse().unwrap(), value.clone())).collect();
            let signature = Metadata::read(&headers).signature;
            prop_assert!(!signature.is_some_and(|signature| signature.is_made_with("secret")));
        }
    }
}
