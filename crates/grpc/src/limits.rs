//! The limits on a client's requests and connections.

use std::time::Duration;

/// The largest `SendMessage` request.
pub const SEND_BYTES_MAX: usize = 16 << 20;
/// The largest request of any other call, and the largest `Telemetry` command.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The most messages in one `SendMessage` request.
pub const SEND_MESSAGES_MAX: usize = 8_192;
/// The most fields in one request, counting each entry of a list.
pub const FIELDS_MAX: usize = 131_072;
/// The largest header list of a call, as HTTP/2 counts it.
pub const HEADER_BYTES_MAX: u32 = 8 << 10;

/// The most calls in progress on one connection. Clients learn this from SETTINGS and queue further calls.
pub const CALLS_MAX: u32 = 4_096;
/// The most `ReceiveMessage` and `Telemetry` calls on one connection. It is below [`CALLS_MAX`], so that
/// acknowledgments never queue behind long polls.
pub const STREAMING_CALLS_MAX: usize = 2_048;
/// The most PING, SETTINGS, PRIORITY and `RST_STREAM` frames in one [`CHECK_INTERVAL`], beyond those that
/// responses can account for.
pub const CONTROL_FRAMES_MAX: usize = 10_000;
/// A connection takes on no more work while this many bytes of responses are unsent.
pub const UNSENT_BYTES_MAX: usize = 16 << 20;
/// While all connections together have too much unsent, one that accepts next to nothing for this long is closed.
pub const HOG_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a request waits for the node's memory before it is refused.
pub const MEMORY_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a client may pause within the connection preface or within a request.
pub const PAUSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a request may take from its first byte to its last.
pub const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a connection is quiet before the server pings the client.
pub const PING_INTERVAL: Duration = Duration::from_secs(30);
/// A connection is closed if the client sends nothing, or accepts no response, for this long.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// A connection without calls for this long is sent GOAWAY.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How often a connection is checked for stalls and idleness.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long calls may go on after [`Link::go_away`](crate::Link::go_away). It is the SDKs' request timeout.
pub const GO_AWAY_GRACE: Duration = Duration::from_secs(3);
/// How long calls may go on after [`Server::shutdown`](crate::Server::shutdown).
pub const SHUTDOWN_GRACE: Duration = Duration::from_millis(500);
