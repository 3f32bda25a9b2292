//! A `host:port` property value.

use std::fmt;

/// The description of this format in error messages.
pub const HOST_AND_PORT: &str = "host:port";

/// `host:port`, with an IPv6 host written in brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// Never 0.
    pub port: u16,
}

impl Endpoint {
    /// Parses `host:port`. Returns `None` if `text` has another form.
    pub fn parse(text: &str) -> Option<Self> {
        let (host, port) = text.trim().rsplit_once(':')?;
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_valid = match bare {
            Some(bare) => bare.parse::<std::net::Ipv6Addr>().is_ok(),
            None => !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || ":;,/[]".contains(c)),
        };
        let port = port.parse().ok().filter(|port| *port > 0)?;
        is_valid.then(|| Self { host: bare.unwrap_or(host).to_owned(), port })
    }
}

/// Whether `text` has only the characters of a DNS name or an IPv4 address. Container engines also allow `_`.
pub fn is_host_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}
