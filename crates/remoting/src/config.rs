//! Server and client connection settings.

use std::sync::Arc;
use std::time::Duration;

use crate::shared::SharedLimits;

/// The limits of one connection, on either a server or a client.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    pub idle_timeout: Duration,
    pub frame_timeout: Duration,
    pub shared: Arc<SharedLimits>,
    pub in_flight_bytes_max: usize,
    pub in_flight_requests_max: usize,
    pub outbound_bytes_max: usize,
}

/// Connection settings for a [`Server`](crate::Server).
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// A connection without traffic in either direction for this long is closed.
    /// RocketMQ: `serverChannelMaxIdleTimeSeconds`, 120.
    pub idle_timeout: Duration,
    /// A connection is closed if a frame takes longer than this from its first byte to its last.
    pub frame_timeout: Duration,
    /// Limits shared with the connections of other servers.
    pub shared: Arc<SharedLimits>,
    /// Connections beyond this number are closed as soon as they are accepted.
    pub connections_max: usize,
    /// Reading from a connection pauses while its unanswered requests and unwritten replies hold at least
    /// this many bytes. The last frame read may exceed the limit.
    pub in_flight_bytes_max: usize,
    /// Reading from a connection pauses while this many of its requests are in flight. The default is large
    /// because a consumer holds one long poll per queue.
    pub in_flight_requests_max: usize,
    /// While this many bytes are queued for the peer, outgoing calls wait and one-way requests are rejected.
    pub outbound_bytes_max: usize,
    /// How long [`Server::shutdown`](crate::Server::shutdown) lets requests in flight finish.
    pub drain_timeout: Duration,
}

/// Long enough for the largest frame on a slow link.
const FRAME_TIMEOUT: Duration = Duration::from_secs(60);

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            idle_timeout: Duration::from_secs(120),
            frame_timeout: FRAME_TIMEOUT,
            shared: Arc::new(SharedLimits::for_this_process()),
            connections_max: 65_536,
            in_flight_bytes_max: 64 << 20,
            in_flight_requests_max: 65_536,
            outbound_bytes_max: 64 << 20,
            drain_timeout: Duration::from_millis(500),
        }
    }
}

impl ServerConfig {
    pub(crate) fn limits(&self) -> Limits {
        Limits {
            idle_timeout: self.idle_timeout,
            frame_timeout: self.frame_timeout,
            shared: Arc::clone(&self.shared),
            in_flight_bytes_max: self.in_flight_bytes_max,
            in_flight_requests_max: self.in_flight_requests_max,
            outbound_bytes_max: self.outbound_bytes_max,
        }
    }
}

/// Connection settings for a [`Client`](crate::Client), which keeps one connection per address.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// The time limit for establishing a connection. RocketMQ: 3 s.
    pub connect_timeout: Duration,
    /// As in [`ServerConfig`].
    pub idle_timeout: Duration,
    /// As in [`ServerConfig`], for the requests that the server sends to us.
    pub in_flight_bytes_max: usize,
    /// As in [`ServerConfig`], for the requests that the server sends to us.
    pub in_flight_requests_max: usize,
    /// As in [`ServerConfig`].
    pub outbound_bytes_max: usize,
}

impl Default for ClientConfig {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(3),
            idle_timeout: Duration::from_secs(120),
            in_flight_bytes_max: 64 << 20,
            in_flight_requests_max: 65_536,
            outbound_bytes_max: 64 << 20,
        }
    }
}

impl ClientConfig {
    /// `shared` covers all connections of one client.
    pub(crate) fn limits(&self, shared: &Arc<SharedLimits>) -> Limits {
        Limits {
            idle_timeout: self.idle_timeout,
            frame_timeout: FRAME_TIMEOUT,
            shared: Arc::clone(shared),
            in_flight_bytes_max: self.in_flight_bytes_max,
            in_flight_requests_max: self.in_flight_requests_max,
            outbound_bytes_max: self.outbound_bytes_max,
        }
    }
}
