//! The `trustedProxies` property.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use settings::Reader;

/// The addresses from which a PROXY header is accepted. Empty by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies(Vec<IpNet>);

impl TrustedProxies {
    /// Reads `trustedProxies`.
    pub fn read(reader: &mut Reader) -> Self {
        let allowed = "a list of IP addresses or CIDR ranges, such as 10.0.0.5;10.1.0.0/16";
        reader.parsed("trustedProxies", Self::default(), allowed, Self::parse, Self::to_string)
    }

    /// Parses addresses and CIDR ranges, separated by `;` or `,`.
    pub fn parse(text: &str) -> Option<Self> {
        let items = text.split([';', ',']).map(str::trim).filter(|item| !item.is_empty());
        items.map(settings::parse_range).collect::<Option<_>>().map(Self)
    }

    /// Whether `ip` is listed.
    pub fn contains(&self, ip: IpAddr) -> bool {
        self.0.iter().any(|range| range.contains(&ip.to_canonical()))
    }
}

impl fmt::Display for TrustedProxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges: Vec<_> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&ranges.join(";"))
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
