//! The proxy's properties.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use settings::{
    EffectiveValue, Endpoint, HOST_AND_PORT, Networks, Notice, Properties, Reader, SettingErrors, Vocabulary,
};
use tls::{ClientAuth, ClientSettings, Mode, ServerSettings, TrustedProxies};

/// Clients with the VIP channel enabled connect this many ports below the address in the route.
pub(crate) const VIP_PORT_OFFSET: u16 = 2;

const VOCABULARY: Vocabulary =
    Vocabulary { aliases: &[], without_effect: &[], security: &["tls.*", "trustedProx*", "grpcTerm*"] };

/// The configuration of a proxy.
#[derive(Clone, Debug)]
pub struct Config {
    /// `namesrvAddr`: the real name servers.
    pub namesrv_addrs: Vec<String>,
    /// `bindAddress`, for all ports. Default `127.0.0.1`.
    pub bind: IpAddr,
    /// `listenPort`: the port on which the proxy acts as a name server. Default 9876; `None` if set to 0.
    pub namesrv_port: Option<u16>,
    /// `httpPort`: the port for `/readyz` and `/metrics`. Default 9878; `None` if set to 0.
    pub http_port: Option<u16>,
    /// `httpNames`: the host names of the HTTP API. Default none.
    pub http_names: Vec<String>,
    /// `advertiseHost`: the host in routes. Default: the address at which the client reached the proxy.
    pub advertise_host: Option<String>,
    /// `groupPorts`: the port of each listed broker group.
    pub group_ports: BTreeMap<String, u16>,
    /// `groupPortRange`: the range from which other groups get their ports; `None` if they are not served.
    pub group_port_range: Option<RangeInclusive<u16>>,
    /// `grpcPorts`: the gRPC port of each listed broker group. Default none.
    pub grpc_ports: BTreeMap<String, u16>,
    /// `grpcTerminateTls`: whether the TLS settings apply to the gRPC ports too. Default false.
    pub terminates_grpc_tls: bool,
    /// `maxBufferedBytes`: the limit on the in-flight requests of all clients and, separately, on their
    /// unwritten responses.
    pub buffered_bytes_max: usize,
    /// `serverChannelMaxIdleTimeSeconds`: a client connection without traffic for this long is closed.
    /// Default 120 s.
    pub idle_close: Duration,
    /// `trustedProxies`: load balancers in front of this proxy, from which it accepts a PROXY protocol
    /// header.
    pub trusted_proxies: TrustedProxies,
    /// `clientNetworks` and `adminNetworks`: the callers that the proxy relays for. It cannot verify credentials.
    pub networks: Networks,
    /// TLS settings for client connections.
    pub tls: ServerSettings,
    /// TLS settings for connections to nodes and name servers; `None` for plaintext.
    pub upstream_tls: Option<ClientSettings>,
    /// A line to print once all ports are open.
    pub started_line: Option<&'static str>,
    /// Every property with its value, sorted by name.
    pub effective: Vec<EffectiveValue>,
}

impl Config {
    /// Reads the properties, expanding `$HOME` to `home`. Also returns the warnings.
    ///
    /// # Errors
    /// Returns every invalid value with its location.
    pub fn read(properties: Properties, home: &Path) -> Result<(Self, Vec<Notice>), SettingErrors> {
        let mut reader = Reader::new(properties, VOCABULARY, home);
        let allowed = format!("{HOST_AND_PORT};{HOST_AND_PORT}");
        let namesrv_addrs =
            reader.parsed("namesrvAddr", Vec::new(), &allowed, parse_addrs, |addrs| addrs.join(";"));
        if reader.raw_value("namesrvAddr").is_none_or(|addrs| items(addrs).next().is_none()) {
            reader.reject(&["namesrvAddr"], "the proxy needs a name server: pass -n host:port");
        }
        let mut port = |name, default| {
            Some(reader.integer(name, default, 0..=65_535, "") as u16).filter(|port| *port > 0)
        };
        let (namesrv_port, http_port) = (port("listenPort", 9_876), port("httpPort", 9_878));
        let mut config = Self {
            namesrv_addrs,
            bind: reader.ip("bindAddress", Ipv4Addr::LOCALHOST.into()),
            namesrv_port,
            http_port,
            http_names: reader.host_names("httpNames"),
            advertise_host: reader.parsed(
                "advertiseHost",
                None,
                "a host name or IP address that clients can reach, without a port",
                |text| if text.is_empty() { Some(None) } else { parse_host(text).map(Some) },
                |host| host.clone().unwrap_or_default(),
            ),
            group_ports: read_group_ports(&mut reader, "groupPorts"),
            grpc_ports: read_group_ports(&mut reader, "grpcPorts"),
            terminates_grpc_tls: reader.safety_switch("grpcTerminateTls", false),
            group_port_range: reader.parsed(
                "groupPortRange",
                Some(20_000..=20_999),
                "first-last with at least four ports, or none",
                |text| if text == "none" { Some(None) } else { parse_range(text).map(Some) },
                |range| {
                    range.as_ref().map_or("none".into(), |range| format!("{}-{}", range.start(), range.end()))
                },
            ),
            buffered_bytes_max: reader.integer(
                "maxBufferedBytes",
                (platform::memory_bytes() / 8).clamp(32 << 20, 256 << 20),
                32 << 20..=1 << 40,
                "bytes",
            ) as usize,
            idle_close: Duration::from_secs(reader.integer(
                "serverChannelMaxIdleTimeSeconds",
                120,
                1..=86_400,
                "s",
            )),
            trusted_proxies: TrustedProxies::read(&mut reader),
            networks: Networks::read(&mut reader),
            tls: ServerSettings::read(&mut reader),
            upstream_tls: ClientSettings::read(&mut reader),
            started_line: None,
            effective: Vec::new(),
        };
        config.check(&mut reader);
        let values = reader.finish()?;
        config.effective = values.effective;
        config.effective.sort_by_key(|property| property.name);
        Ok((config, values.notices))
    }

    /// The ports that are configured explicitly.
    pub(crate) fn fixed_ports(&self) -> impl Iterator<Item = u16> {
        let group_ports = self.group_ports.values().flat_map(|port| [*port, port - VIP_PORT_OFFSET]);
        let grpc_ports = self.grpc_ports.values().copied();
        self.namesrv_port.into_iter().chain(self.http_port).chain(group_ports).chain(grpc_ports)
    }

    fn has_client_certificate(&self) -> bool {
        self.upstream_tls.as_ref().is_some_and(|tls| tls.identity.is_some())
    }

    /// Every client reaches the nodes with the proxy's certificate. The defaults admit anyone, so a proxy that
    /// other machines can reach must be told whom to admit.
    fn check_admission(reader: &mut Reader) {
        if !reader.is_set("tls.server.need.client.auth") {
            let reason = "any client could reach the nodes with the proxy's certificate: set \
                 tls.server.need.client.auth=require and tls.server.mode=enforcing, or allow that with \
                 tls.server.need.client.auth=none";
            reader.reject(&["tls.client.certPath"], reason);
        }
    }

    fn check_grpc_tls(&self, reader: &mut Reader) {
        let reason = match (self.tls.mode, self.tls.client_auth) {
            (Mode::Disabled, _) => "the proxy's TLS is off: check tls.server.mode and tls.server.certPath",
            (Mode::Enforcing, ClientAuth::Require) => return,
            _ if self.has_client_certificate() => {
                "any client could reach the nodes with the proxy's certificate: set \
                 tls.server.need.client.auth=require and tls.server.mode=enforcing"
            }
            _ => return,
        };
        reader.reject(&["grpcTerminateTls"], reason);
    }

    fn check(&self, reader: &mut Reader) {
        let mut seen = BTreeSet::new();
        if let Some(port) = self.fixed_ports().find(|port| !seen.insert(*port)) {
            let reason = format!(
                "port {port} is used twice; a group also takes the port {VIP_PORT_OFFSET} below its own"
            );
            reader.reject(&["listenPort", "httpPort", "groupPorts", "grpcPorts"], reason);
        }
        if self.terminates_grpc_tls {
            self.check_grpc_tls(reader);
        } else if self.has_client_certificate() && !self.bind.is_loopback() {
            Self::check_admission(reader);
        }
        let is_served =
            |name: &String| self.group_port_range.is_some() || self.group_ports.contains_key(name);
        if let Some(name) = self.grpc_ports.keys().find(|name| !is_served(name)) {
            reader.reject(
                &["grpcPorts"],
                format!("the group {name:?} is not served: list it in groupPorts too"),
            );
        }
        if self.group_ports.is_empty()
            && self.group_port_range.is_none()
            && reader.raw_value("groupPorts").is_none_or(str::is_empty)
        {
            reader.reject(&["groupPortRange"], "no broker group would be served: list some in groupPorts");
        }
        let is_own = |addr: &String| {
            let Some(Endpoint { host, port }) = Endpoint::parse(addr) else { return false };
            let ip = if host == "localhost" {
                Some(Ipv4Addr::LOCALHOST.into())
            } else {
                host.parse::<IpAddr>().ok()
            };
            Some(port) == self.namesrv_port
                && ip.is_some_and(|ip| ip == self.bind || (ip.is_loopback() && self.bind.is_unspecified()))
        };
        if let Some(addr) = self.namesrv_addrs.iter().find(|addr| is_own(addr)) {
            let reason = format!(
                "the proxy cannot listen on {addr}, the address of its name server: choose another port with --port"
            );
            reader.reject(&["namesrvAddr", "listenPort"], reason);
        }
    }
}

fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(';').map(str::trim).filter(|item| !item.is_empty())
}

fn parse_addrs(text: &str) -> Option<Vec<String>> {
    items(text).map(|item| Endpoint::parse(item).map(|addr| addr.to_string())).collect()
}

fn parse_host(text: &str) -> Option<String> {
    let host = match text.parse::<IpAddr>() {
        Ok(_) => text.to_owned(),
        Err(_) => Endpoint::parse(&format!("{text}:1"))?.host,
    };
    (!host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())).then_some(host)
}

fn read_group_ports(reader: &mut Reader, name: &'static str) -> BTreeMap<String, u16> {
    let allowed = "brokerName=port;brokerName=port, each name once";
    reader.parsed(name, BTreeMap::new(), allowed, parse_group_ports, |ports| {
        ports.iter().map(|(name, port)| format!("{name}={port}")).collect::<Vec<_>>().join(";")
    })
}

fn parse_group_ports(text: &str) -> Option<BTreeMap<String, u16>> {
    let mut ports = BTreeMap::new();
    for item in items(text) {
        let (name, port) = item.split_once('=')?;
        let port = port.trim().parse().ok().filter(|port| *port > VIP_PORT_OFFSET)?;
        if name.trim().is_empty() || ports.insert(name.trim().to_owned(), port).is_some() {
            return None;
        }
    }
    Some(ports)
}

fn parse_range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-')?;
    let range = first.trim().parse().ok()?..=last.trim().parse().ok()?;
    (*range.start() > 0 && range.len() >= 4).then_some(range)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn read(text: &str) -> Result<Config, SettingErrors> {
        let properties = Properties::parse(text.as_bytes(), "proxy.conf").unwrap();
        Config::read(properties, Path::new("/")).map(|(config, _)| config)
    }

    #[test]
    fn reads_groups_and_disabled_ports() {
        let config =
            read("namesrvAddr=a:1; b:2\nlistenPort=0\ngroupPorts=x=10911; y = 10921\ngroupPortRange=none")
                .unwrap();
        assert_eq!(config.namesrv_addrs, ["a:1", "b:2"]);
        assert_eq!(config.fixed_ports().collect::<Vec<_>>(), [9_878, 10_911, 10_909, 10_921, 10_919]);
        assert_eq!(config.group_port_range, None);
    }

    #[test]
    fn other_machines_share_the_certificate_only_by_choice() {
        let base = "namesrvAddr=a:1\ntls.enable=true\ntls.client.certPath=c\ntls.client.keyPath=k\n\
                    tls.server.authClient=true\ntls.server.trustCertPath=t";
        assert!(read(base).is_ok(), "a sidecar");
        for (admission, starts) in [
            ("", false),
            ("tls.server.mode=enforcing", false),
            ("tls.server.need.client.auth=require", false),
            ("tls.server.need.client.auth=require\ntls.server.mode=enforcing", true),
            ("tls.server.need.client.auth=require\ntls.server.mode=permissive", false),
            ("tls.server.need.client.auth=none", true),
        ] {
            let config = read(&format!("{base}\nbindAddress=0.0.0.0\n{admission}"));
            assert_eq!(config.is_ok(), starts, "{admission}");
        }
    }

    #[test]
    fn names_the_cause_of_each_mistake() {
        for (text, cause) in [
            ("", "needs a name server"),
            ("namesrvAddr=127.0.0.1:9876", "the address of its name server"),
            ("namesrvAddr=a:1\ngroupPorts=x=10911;y=10913", "port 10911 is used twice"),
            ("namesrvAddr=a:1\ngroupPorts=x=10911;x=10921", "each name once"),
            ("namesrvAddr=a:1\ngroupPorts=x=10911,y=10921", "brokerName=port;"),
            ("namesrvAddr=a:1\ngroupPorts=x=1", "brokerName=port"),
            ("namesrvAddr=a:1\ngroupPortRange=none", "no broker group would be served"),
            ("namesrvAddr=a:1\ngrpcPorts=8081", "brokerName=port"),
            ("namesrvAddr=a:1\ngrpcPorts=x=8081;y=8081", "port 8081 is used twice"),
            (
                "namesrvAddr=a:1\ngroupPorts=x=10911\ngroupPortRange=none\ngrpcPorts=y=8081",
                "\"y\" is not served",
            ),
            ("namesrvAddr=a:1\ngrpcTerminateTls=true\ntls.server.mode=disabled", "TLS is off"),
            (
                "namesrvAddr=a:1\ngrpcTerminateTls=true\ntls.enable=true\ntls.client.certPath=c\ntls.client.keyPath=k",
                "with the proxy's certificate",
            ),
            ("namesrvAddr=a:1\ngroupPortRange=9-1", "first-last"),
            ("namesrvAddr=a:1\nadvertiseHost=h:1", "without a port"),
            ("namesrvAddr=a:1\nadvertiseHost=0.0.0.0", "that clients can reach"),
        ] {
            let error = read(text).unwrap_err().to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
