//! The addresses of this machine's network interfaces.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use if_addrs::IfAddr;
use ipnet::IpNet;
use parking_lot::Mutex;

/// An address that is added or removed, such as a floating one, is noticed within this time.
const MAX_AGE: Duration = Duration::from_secs(1);

/// Whether `ip` is an address of this machine.
pub fn is_own_address(ip: IpAddr) -> bool {
    ip.is_loopback() || any_interface(|interface| interface.addr() == ip)
}

/// Whether `ip` is in the subnet of one of this machine's interfaces.
pub fn is_in_own_subnet(ip: IpAddr) -> bool {
    any_interface(|interface| interface.contains(&ip))
}

/// Nothing matches while the interfaces cannot be listed.
#[expect(clippy::disallowed_methods, reason = "this is the platform layer")]
fn any_interface(matches: impl Fn(&IpNet) -> bool) -> bool {
    static KNOWN: Mutex<Option<(Instant, Vec<IpNet>)>> = Mutex::new(None);
    let mut known = KNOWN.lock();
    known.take_if(|(listed_at, _)| listed_at.elapsed() >= MAX_AGE);
    known.get_or_insert_with(|| (Instant::now(), list())).1.iter().any(matches)
}

fn list() -> Vec<IpNet> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default().into_iter();
    let nets = interfaces.map(|interface| match interface.addr {
        IfAddr::V4(addr) => IpNet::new(addr.ip.into(), addr.prefixlen),
        IfAddr::V6(addr) => IpNet::new(addr.ip.into(), addr.prefixlen),
    });
    nets.flatten().collect()
}
