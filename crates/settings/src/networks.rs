//! `clientNetworks` and `adminNetworks`: what a server lets a caller do because of its address alone.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::Reader;

/// The property that lists the addresses of applications.
pub const CLIENT_NETWORKS: &str = "clientNetworks";
/// The property that lists the addresses of operators.
pub const ADMIN_NETWORKS: &str = "adminNetworks";

/// What an address allows. Each includes the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// What applications do.
    Client,
    /// What operators do.
    Admin,
}

/// The two lists of a server. By default, each has only the server's own machine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networks {
    clients: List,
    admins: List,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct List {
    ranges: Vec<IpNet>,
    has_local: bool,
    has_subnet: bool,
    is_set: bool,
}

impl Networks {
    /// Reads both properties.
    pub fn read(reader: &mut Reader) -> Self {
        let allowed =
            "IP addresses, CIDR ranges, local or subnet, as in local;10.0.0.5;10.1.0.0/16, or else none";
        let mut read = |name| reader.parsed(name, List::default(), allowed, List::parse, List::text);
        Self { clients: read(CLIENT_NETWORKS), admins: read(ADMIN_NETWORKS) }
    }

    /// Whether `ip` has at least this standing.
    pub fn allows(&self, ip: IpAddr, standing: Standing) -> bool {
        let ip = ip.to_canonical();
        (standing == Standing::Client && self.clients.contains(ip)) || self.admins.contains(ip)
    }

    /// Whether the list for `standing` was configured.
    pub fn is_set(&self, standing: Standing) -> bool {
        self.list(standing).1.is_set
    }

    /// The line that sets the list for `standing` as it is now, without its end.
    pub fn line(&self, standing: Standing) -> String {
        let (name, list) = self.list(standing);
        format!("{name} = {}", list.text())
    }

    /// The refusal for a caller at `ip`, with the line that would give it `standing` on the `server`. It reveals no other address.
    pub fn refusal(&self, ip: IpAddr, standing: Standing, server: &str) -> String {
        let ((name, list), ip) = (self.list(standing), ip.to_canonical());
        let remedy = match (list.is_set, standing) {
            (true, _) => format!("append ;{ip} to that line of"),
            (false, Standing::Client) => format!("add the line {name}={ip} to"),
            (false, Standing::Admin) => format!("add the line {name}=local;{ip} to"),
        };
        format!(
            "{ip} is not in this {server}'s {name}. To admit it, {remedy} the {server}'s configuration, and restart it"
        )
    }

    fn list(&self, standing: Standing) -> (&'static str, &List) {
        match standing {
            Standing::Client => (CLIENT_NETWORKS, &self.clients),
            Standing::Admin => (ADMIN_NETWORKS, &self.admins),
        }
    }
}

impl Default for List {
    fn default() -> Self {
        Self { ranges: Vec::new(), has_local: true, has_subnet: false, is_set: false }
    }
}

impl List {
    fn parse(text: &str) -> Option<Self> {
        if text.trim().is_empty() {
            return Some(Self::default());
        }
        let mut list = Self { has_local: false, is_set: true, ..Self::default() };
        for item in text.split([';', ',']).map(str::trim) {
            match item {
                "" | "none" => {}
                "local" => list.has_local = true,
                "subnet" => list.has_subnet = true,
                // It would look like every address, and match none.
                "0.0.0.0" | "::" => return None,
                range => list.ranges.push(parse_range(range)?),
            }
        }
        Some(list)
    }

    fn text(&self) -> String {
        let words = [(self.has_local, "local"), (self.has_subnet, "subnet")].into_iter();
        let words = words.filter(|(is_listed, _)| *is_listed).map(|(_, word)| word.to_owned());
        let items: Vec<_> = words.chain(self.ranges.iter().map(ToString::to_string)).collect();
        if items.is_empty() { "none".to_owned() } else { items.join(";") }
    }

    fn contains(&self, ip: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(&ip))
            || (self.has_local && platform::is_own_address(ip))
            || (self.has_subnet && platform::is_in_own_subnet(ip))
    }
}

/// Parses an address or a CIDR range. An IPv4-mapped one becomes IPv4, as the address of a peer does.
pub fn parse_range(text: &str) -> Option<IpNet> {
    let (ip, prefix) = text.split_once('/').map_or((text, None), |(ip, prefix)| (ip, Some(prefix)));
    let ip: IpAddr = ip.parse().ok()?;
    let Some(prefix) = prefix else { return Some(ip.to_canonical().into()) };
    let mapped_bits = if ip.to_canonical() == ip { 0 } else { 96 };
    IpNet::new(ip.to_canonical(), prefix.parse::<u8>().ok()?.checked_sub(mapped_bits)?).ok()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::{Properties, Vocabulary};

    fn read(text: &str) -> Option<Networks> {
        let vocabulary = Vocabulary { aliases: &[], without_effect: &[], security: &[] };
        let mut reader =
            Reader::new(Properties::parse(text.as_bytes(), "").unwrap(), vocabulary, Path::new("/"));
        let networks = Networks::read(&mut reader);
        reader.finish().ok().map(|_| networks)
    }

    fn standing(networks: &Networks, ip: &str) -> Option<Standing> {
        [Standing::Admin, Standing::Client]
            .into_iter()
            .find(|standing| networks.allows(ip.parse().unwrap(), *standing))
    }

    #[test]
    fn a_list_replaces_its_default_and_an_admin_is_also_a_client() {
        let (client, admin) = (Some(Standing::Client), Some(Standing::Admin));
        for (text, ip, expected) in [
            ("", "127.0.0.2", admin),
            ("", "::1", admin),
            ("", "198.51.100.7", None),
            ("adminNetworks=", "127.0.0.1", admin),
            ("clientNetworks=198.51.100.0/24", "::ffff:198.51.100.7", client),
            ("clientNetworks=198.51.100.0/24", "198.51.101.7", None),
            ("clientNetworks=198.51.100.0/24", "127.0.0.1", admin),
            ("clientNetworks=0.0.0.0/0", "2001:db8::7", None),
            ("adminNetworks=2001:db8::/32, 198.51.100.7", "2001:db8::7", admin),
            ("adminNetworks=198.51.100.7", "127.0.0.1", client),
            ("adminNetworks=none\nclientNetworks=none", "127.0.0.1", None),
            ("adminNetworks=none\nclientNetworks=subnet", "127.9.9.9", client),
        ] {
            assert_eq!(standing(&read(text).unwrap(), ip), expected, "{text}: {ip}");
        }
    }

    #[test]
    fn the_line_in_a_refusal_admits_the_caller_and_keeps_the_local_admin() {
        for wanted in [Standing::Client, Standing::Admin] {
            let refusal = Networks::default().refusal("198.51.100.7".parse().unwrap(), wanted, "node");
            let networks = read(refusal.split(' ').find(|word| word.contains('=')).unwrap()).unwrap();
            assert_eq!(standing(&networks, "198.51.100.7"), Some(wanted));
            assert_eq!(standing(&networks, "127.0.0.1"), Some(Standing::Admin));
            assert_eq!(read(&networks.line(wanted)), Some(networks));
        }
    }

    #[test]
    fn anything_but_an_address_is_refused() {
        for text in [
            "*",
            "all",
            "0.0.0.0",
            "app.example",
            "10.0.0.0/33",
            "10.0.0.*",
            "10.0.0.1 10.0.0.2",
            "10.0.0.1:80",
            "10.0.0/8",
        ] {
            assert_eq!(read(&format!("clientNetworks={text}")), None, "{text}");
        }
    }
}
