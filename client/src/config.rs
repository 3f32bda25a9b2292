//! Configuration shared by producers, consumers and the admin client.

use std::time::Duration;

use platform::Platform;
use tls::{ClientSettings as Tls, TlsError};

use crate::error::ClientError;

/// Name server addresses, timeouts and the client's identity.
#[derive(Clone)]
pub struct ClientConfig {
    /// Name servers, as `host:port`. The client sticks with one until it fails, then tries the next.
    pub namesrv: Vec<String>,
    /// The part of the client id that distinguishes clients on one host. If empty, a unique name is
    /// generated.
    pub instance_name: String,
    /// The timeout for establishing a connection.
    pub connect_timeout: Duration,
    /// The timeout for requests other than sends and pulls.
    pub call_timeout: Duration,
    /// The timeout for one request to one name server.
    pub namesrv_timeout: Duration,
    /// How often routes are refreshed. A failed request also triggers an immediate refresh.
    pub route_poll_interval: Duration,
    /// How often heartbeats are sent. Brokers expire a client after 120 s without one.
    pub heartbeat_interval: Duration,
    /// The network, disk, clock and random number generator to use.
    pub platform: Platform,
}

impl ClientConfig {
    /// Creates the default configuration for a list of name servers (`host:port`, separated by `;`).
    pub fn new(namesrv: &str) -> Self {
        Self {
            namesrv: parse_addresses(namesrv),
            instance_name: String::new(),
            connect_timeout: Duration::from_secs(3),
            call_timeout: Duration::from_secs(3),
            namesrv_timeout: Duration::from_secs(1),
            route_poll_interval: Duration::from_secs(30),
            heartbeat_interval: Duration::from_secs(30),
            platform: Platform::os(),
        }
    }

    /// Enables TLS for all connections, to both name servers and brokers.
    ///
    /// # Errors
    /// Fails if a certificate or key file cannot be loaded.
    pub fn with_tls(mut self, settings: &Tls) -> Result<Self, TlsError> {
        self.platform.net = tls::wrap_client(self.platform.net.clone(), settings, &self.platform)?;
        Ok(self)
    }

    pub(crate) fn validate(&self) -> Result<(), ClientError> {
        if self.namesrv.is_empty() { Err(ClientError::NoNameServer) } else { Ok(()) }
    }
}

impl From<&str> for ClientConfig {
    fn from(namesrv: &str) -> Self {
        Self::new(namesrv)
    }
}

impl From<String> for ClientConfig {
    fn from(namesrv: String) -> Self {
        Self::new(&namesrv)
    }
}

impl From<&ClientConfig> for ClientConfig {
    fn from(config: &ClientConfig) -> Self {
        config.clone()
    }
}

/// Splits `a:1;b:2`, ignoring whitespace, empty items, and the `http://` prefix that some clients use.
fn parse_addresses(namesrv: &str) -> Vec<String> {
    namesrv
        .split([';', ','])
        .map(|addr| addr.trim().trim_start_matches("http://").trim_end_matches('/'))
        .filter(|addr| !addr.is_empty())
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_split_at_semicolons() {
        assert_eq!(parse_addresses("a:9876; b:9876;;"), ["a:9876", "b:9876"]);
        assert_eq!(parse_addresses("http://a:9876/"), ["a:9876"]);
        assert!(ClientConfig::new(" ; ").validate().is_err());
    }
}
