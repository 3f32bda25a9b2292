//! Rewrites the store host in the messages for old C++ clients, such as Python's `rocketmq` 0.4.4.
//!
//! They send a failed message back to its store host, and commit past it even if that fails. After a failover, that
//! would be the dead leader.

use std::net::{SocketAddr, SocketAddrV4};

use bytes::Bytes;
use protocol::message::{self, STORE_TIMESTAMP_AT, V6_EXTRA_BYTES, sys_flag};
use protocol::{Command, Language};

use crate::node::Node;

/// The version that the 1.x cores of the C++ client report. Later ones look the broker up by name.
const OLD_CPP_VERSION: i32 = 63;

/// Returns the address to which the sender of `request` should send failed messages back, if it is such a client.
pub fn for_client(node: &Node, request: &Command) -> Option<SocketAddrV4> {
    if request.language != Language::Cpp || request.version > OLD_CPP_VERSION {
        return None;
    }
    let group_address = node.live().network.group_address.as_ref().and_then(|address| address.parse().ok());
    match group_address.unwrap_or(node.config.network.store_host) {
        SocketAddr::V4(host) => Some(host),
        SocketAddr::V6(_) => None, // they cannot parse it
    }
}

/// Copies the units in `chunks`, with `host` in place of each IPv4 store host.
pub fn replace(chunks: &[Bytes], host: SocketAddrV4) -> Bytes {
    let field = [host.ip().octets(), u32::from(host.port()).to_be_bytes()].concat();
    let (mut units, mut start) = (chunks.concat(), 0);
    let layout = |unit: &[u8]| Some((unit.len(), message::parse(unit).ok()?.sys_flag));
    while let Some((bytes, flags)) = message::walk(&units[start..]).next().and_then(|unit| layout(unit.ok()?))
    {
        if flags & sys_flag::STORE_HOST_V6 == 0 {
            let born_extra = if flags & sys_flag::BORN_HOST_V6 == 0 { 0 } else { V6_EXTRA_BYTES };
            let at = start + STORE_TIMESTAMP_AT + born_extra + size_of::<i64>();
            units[at..at + field.len()].copy_from_slice(&field);
        }
        start += bytes;
    }
    units.into()
}
