//! The differences between the SDKs. No other code looks at a caller's language or version.

use grpc::Metadata;
use protocol::Language;

use super::backoff::Dialect;

/// The lists of addresses that an SDK can fail over between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressLists {
    None,
    /// IPv4 addresses, which it joins and passes to its gRPC library without a scheme.
    Ipv4WithoutScheme,
    /// IP addresses of one family.
    OneFamily,
    /// It resolves each host, whatever the scheme says.
    Any,
}

/// The behavior of one SDK release.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a column of the table")]
pub struct Sdk {
    pub address_lists: AddressLists,
    pub backoff: Dialect,
    /// The others just join host and port with a colon.
    pub brackets_ipv6: bool,
    /// It uses all addresses in turn, so each one that is down fails its share of the calls.
    pub spreads_calls: bool,
    /// When a node turns it away, it tries the other addresses and stays with the one that it finds.
    pub can_move: bool,
    /// It replaces a `Telemetry` stream within seconds, with its current credentials.
    pub reopens_stream: bool,
    pub understands_reconnect: bool,
    /// It recognizes a zlib body that is labeled `GZIP`.
    pub reads_zlib: bool,
    /// It fails the whole call on a gRPC message over 4 MiB, and has no setting for that.
    pub has_small_limit: bool,
    /// It rejects a whole route that lists the message type `PRIORITY`.
    pub rejects_priority: bool,
    /// It panics on a status code that is newer than itself.
    pub rejects_new_codes: bool,
    /// A restarted container has the same client id as its predecessor.
    pub reuses_client_id: bool,
    /// Its FIFO listeners can run message groups in parallel, and a shutdown waits for them.
    pub takes_fifo_batches: bool,
    /// It subscribes to a lite topic by listing each character of the name.
    pub splits_lite_names: bool,
    /// After a receive has timed out, the next one has the same attempt id.
    pub repeats_attempt_id: bool,
    /// It cannot start if a route has a dead endpoint, and its sends carry the id of the queue that it chose.
    pub takes_stand_ins: bool,
    /// A push consumer's receives keep their first filter. Only its settings, every five minutes, show a new one.
    pub keeps_first_filter: bool,
}

/// What an SDK is assumed to do unless the table says otherwise.
const BASE: Sdk = Sdk {
    address_lists: AddressLists::None,
    backoff: Dialect::Both,
    brackets_ipv6: false,
    spreads_calls: false,
    can_move: false,
    reopens_stream: false,
    understands_reconnect: false,
    reads_zlib: false,
    has_small_limit: false,
    rejects_priority: false,
    rejects_new_codes: false,
    reuses_client_id: false,
    takes_fifo_batches: false,
    splits_lite_names: false,
    repeats_attempt_id: false,
    takes_stand_ins: false,
    keeps_first_filter: false,
};

impl Sdk {
    pub fn of(metadata: &Metadata) -> Self {
        let version = || metadata.sdk_version();
        let node = Self {
            backoff: Dialect::ExponentialOnly,
            reopens_stream: true,
            has_small_limit: true,
            repeats_attempt_id: true,
            ..BASE
        };
        let cpp = Self { address_lists: AddressLists::OneFamily, can_move: true, ..BASE };
        match metadata.language {
            Language::Java => Self {
                address_lists: AddressLists::Any,
                can_move: true,
                reopens_stream: true,
                understands_reconnect: version() >= Some([5, 2, 2]),
                reads_zlib: true,
                repeats_attempt_id: true,
                takes_fifo_batches: version() >= Some([5, 0, 8]),
                rejects_priority: version() < Some([5, 2, 0]),
                keeps_first_filter: true,
                takes_stand_ins: true,
                ..BASE
            },
            // Go reads zlib from 5.1.2 on, but that reports the same version as its predecessor.
            Language::Go => Self {
                address_lists: AddressLists::Any,
                brackets_ipv6: true,
                takes_fifo_batches: true,
                keeps_first_filter: true,
                can_move: true,
                ..BASE
            },
            Language::Cpp => cpp,
            Language::Python => {
                Self { backoff: Dialect::ListOnly, splits_lite_names: true, repeats_attempt_id: true, ..cpp }
            }
            Language::NodeJs if version().is_some_and(|version| version <= [1, 0, 8]) => Self {
                address_lists: AddressLists::Ipv4WithoutScheme,
                backoff: Dialect::ExponentialInMs,
                ..node
            },
            Language::NodeJs => node,
            Language::Rust => Self {
                address_lists: AddressLists::Any,
                spreads_calls: true,
                has_small_limit: true,
                rejects_new_codes: true,
                reuses_client_id: true,
                takes_stand_ins: true,
                ..BASE
            },
            Language::Dotnet => Self {
                has_small_limit: true,
                rejects_priority: version() < Some([5, 2, 1]),
                takes_stand_ins: true,
                ..BASE
            },
            _ => BASE,
        }
    }
}
