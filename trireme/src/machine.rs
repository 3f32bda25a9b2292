//! The host: its limits, and the facts that supply configuration defaults, which are read once at startup.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::PathBuf;

use broker::config::Machine;

/// A broker needs a file per queue and a socket per client, so the usual soft limit of 1,024 is too low.
pub(crate) fn raise_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::debug!(%error, "failed to raise the open file limit");
    }
}

/// Makes the files that this process and its children create readable only by their owner.
pub(crate) fn create_private_files() {
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
}

pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Reads the host name, home directory, local address and `NAMESRV_ADDR`.
pub(crate) fn detect() -> Machine {
    Machine {
        host_name: host_name(),
        home: home(),
        local_ip: local_ip(),
        namesrv_addr: std::env::var("NAMESRV_ADDR").ok().filter(|addrs| !addrs.trim().is_empty()),
    }
}

/// `$HOME`, or the current directory if it is not set.
pub(crate) fn home() -> PathBuf {
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty());
    home.map_or_else(|| PathBuf::from("."), PathBuf::from)
}

/// The source address of local connections to `local`, an address of this machine. It is not always `local`
/// itself: Linux reaches 127.0.0.2 from 127.0.0.1, and a secondary address from the primary one.
pub(crate) fn source_address(local: IpAddr) -> IpAddr {
    let probe = || -> io::Result<IpAddr> {
        let target = UdpSocket::bind((local, 0))?;
        let any =
            if local.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(target.local_addr()?)?;
        Ok(socket.local_addr()?.ip())
    };
    // An address that cannot be bound is reported when the ports are checked.
    probe().unwrap_or(local)
}

/// The address at which other hosts reach this one: the outbound address, else any non-loopback address, else
/// loopback.
fn local_ip() -> IpAddr {
    outbound_ip()
        .or_else(|| first_local_ip(&std::fs::read_to_string("/proc/net/fib_trie").unwrap_or_default()))
        .unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// Queries the routing table. Connecting a UDP socket sends nothing, and the target is reserved for
/// documentation.
fn outbound_ip() -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect("192.0.2.1:9").ok()?;
    let ip = socket.local_addr().ok()?.ip();
    (!ip.is_loopback() && !ip.is_unspecified()).then_some(ip)
}

/// The first non-loopback local address in Linux's routing trie, for hosts without a default route. Each
/// address line is followed by its type: `|-- 10.0.0.7`, then `/32 host LOCAL`.
fn first_local_ip(fib_trie: &str) -> Option<IpAddr> {
    let lines: Vec<_> = fib_trie.lines().map(str::trim).collect();
    lines.windows(2).filter(|pair| pair[1].ends_with("host LOCAL")).find_map(|pair| {
        let ip: Ipv4Addr = pair[0].strip_prefix("|-- ")?.parse().ok()?;
        (!ip.is_loopback()).then_some(IpAddr::V4(ip))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_address_is_the_one_that_a_listener_sees() {
        let listener = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let _client = std::net::TcpStream::connect(addr).unwrap();
        assert_eq!(source_address(addr.ip()), listener.accept().unwrap().1.ip());
    }

    #[test]
    fn the_routing_trie_names_local_addresses() {
        let trie = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 10.0.0.0\n        /24 link UNICAST\n     \
                    |-- 127.0.0.1\n        /32 host LOCAL\n     |-- 10.0.0.7\n        /32 host LOCAL\n";
        assert_eq!(first_local_ip(trie), Some("10.0.0.7".parse().unwrap()));
        assert_eq!(first_local_ip(""), None);
    }
}
