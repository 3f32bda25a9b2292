//! The `trustedProxies` property.

use std::fmt;
use std::net::IpAddr;

use settings::Reader;

/// The addresses from which a PROXY header is accepted. Empty by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies(Vec<Cidr>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cidr {
    ip: IpAddr,
    prefix_bits: u32,
}

impl TrustedProxies {
    /// Reads `trustedProxies`.
    pub fn read(reader: &mut Reader) -> Self {
        let allowed = "a list of IP addresses or CIDR ranges, such as 10.0.0.5;10.1.0.0/16";
        reader.parsed("trustedProxies", Self::default(), allowed, Self::parse, Self::to_string)
    }

    /// Parses addresses and CIDR ranges, separated by `;` or `,`.
    pub fn parse(text: &str) -> Option<Self> {
        let items = text.split([';', ',']).map(str::trim).filter(|item| !item.is_empty());
        items.map(Cidr::parse).collect::<Option<_>>().map(Self)
    }

    /// Whether `ip` is listed.
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.0.iter().any(|range| range.contains(ip.to_canonical()))
    }
}

impl fmt::Display for TrustedProxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges: Vec<_> =
            self.0.iter().map(|range| format!("{}/{}", range.ip, range.prefix_bits)).collect();
        f.write_str(&ranges.join(";"))
    }
}

impl Cidr {
    fn parse(text: &str) -> Option<Self> {
        let (ip, prefix) = text.split_once('/').map_or((text, None), |(ip, prefix)| (ip, Some(prefix)));
        let ip: IpAddr = ip.parse().ok()?;
        let width: u32 = if ip.is_ipv4() { 32 } else { 128 };
        let prefix_bits =
            prefix.map_or(Some(width), |bits| bits.parse().ok().filter(|bits| *bits <= width))?;
        // Peers with an IPv4-mapped address appear as IPv4.
        if ip.to_canonical() != ip {
            return Some(Self { ip: ip.to_canonical(), prefix_bits: prefix_bits.checked_sub(96)? });
        }
        Some(Self { ip, prefix_bits })
    }

    fn contains(&self, ip: IpAddr) -> bool {
        let common_bits = match (self.ip, ip) {
            (IpAddr::V4(ours), IpAddr::V4(theirs)) => (ours.to_bits() ^ theirs.to_bits()).leading_zeros(),
            (IpAddr::V6(ours), IpAddr::V6(theirs)) => (ours.to_bits() ^ theirs.to_bits()).leading_zeros(),
            _ => return false,
        };
        common_bits >= self.prefix_bits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_ranges_match_exactly_what_they_cover() {
        let trusted = TrustedProxies::parse("10.0.0.5; 10.1.0.0/16, fd00::/8;::ffff:10.2.0.1;").unwrap();
        for ip in ["10.0.0.5", "10.1.255.1", "::ffff:10.1.0.1", "fd12::1", "10.2.0.1"] {
            assert!(trusted.contains(ip.parse().unwrap()), "{ip}");
        }
        for ip in ["10.0.0.4", "10.2.0.0", "127.0.0.1", "fe00::1", "::10.0.0.5"] {
            assert!(!trusted.contains(ip.parse().unwrap()), "{ip}");
        }
        assert_eq!(TrustedProxies::parse(&trusted.to_string()), Some(trusted));
        assert_eq!(TrustedProxies::parse(""), Some(TrustedProxies::default()));
    }

    #[test]
    fn anything_else_is_refused() {
        for text in
            ["lb.example", "10.0.0.0/33", "::/129", "10.0.0.1/", "10.0.0.1:80", "*", "::ffff:10.0.0.0/8"]
        {
            assert_eq!(TrustedProxies::parse(text), None, "{text}");
        }
    }
}
