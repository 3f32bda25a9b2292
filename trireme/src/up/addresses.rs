//! The addresses that `trireme up` listens on and advertises, from `--host` and `--advertise`.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::bail;
use settings::Endpoint;

use crate::cli::UpArgs;

/// The address that clients are routed to, which need not be reachable from this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Advertised {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// `None` if ports are not remapped.
    pub port: Option<u16>,
}

/// The hosts of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hosts {
    /// The address that the client and HTTP ports listen on.
    pub bind: IpAddr,
    /// The address at which the processes reach each other.
    pub local: IpAddr,
    /// `--advertise`.
    pub advertised: Option<Advertised>,
}

impl Hosts {
    /// `outbound` returns the machine's own address.
    ///
    /// # Errors
    /// If `--advertise` is malformed, or a wildcard `--host` leaves nothing to advertise.
    pub(crate) fn new(args: &UpArgs, outbound: impl FnOnce() -> IpAddr) -> anyhow::Result<Self> {
        // An empty value overrides the one that an image has put into the environment.
        let advertised = args.advertise.as_deref().map(str::trim).filter(|text| !text.is_empty());
        let advertised = advertised.map(Advertised::parse).transpose()?;
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let (bind, local) = match args.host {
            // Loopback, because a container's own address changes between runs.
            None if advertised.is_some() => (Ipv4Addr::UNSPECIFIED.into(), loopback),
            None => (loopback, loopback),
            Some(host) if !host.is_unspecified() => (host, host),
            Some(host) => match outbound() {
                local if !local.is_loopback() && !local.is_unspecified() => (host, local),
                _ if advertised.is_some() => (host, loopback),
                _ => bail!(
                    "--host {host} listens on every interface, but this machine has no external address to \
                     advertise; pass the address that clients will use"
                ),
            },
        };
        Ok(Self { bind, local, advertised })
    }

    /// The host that clients connect to.
    pub(crate) fn for_clients(&self) -> String {
        self.advertised.as_ref().map_or_else(|| self.local.to_string(), |advertised| advertised.host.clone())
    }

    /// The port in `--advertise`, if it has one.
    pub(crate) fn advertised_port(&self) -> Option<u16> {
        self.advertised.as_ref()?.port
    }
}

impl Advertised {
    fn parse(text: &str) -> anyhow::Result<Self> {
        let (host, port) = match Endpoint::parse(text) {
            Some(Endpoint { host, port }) => (host, Some(port)),
            None => (
                text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text).to_owned(),
                None,
            ),
        };
        let is_valid = match host.parse::<IpAddr>() {
            Ok(ip) => !ip.is_unspecified(),
            // A bare number is a port whose host was forgotten.
            Err(_) => settings::is_host_name(&host) && host.contains(|c: char| c.is_ascii_alphabetic()),
        };
        if !is_valid {
            bail!(
                "invalid value {text:?} for --advertise (TRIREME_ADVERTISE); expected HOST or HOST:PORT, with a \
                 name or an IP address that clients can connect to"
            );
        }
        Ok(Self { host, port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    /// The bind address, the local address, and the host for clients.
    fn hosts(args: &str, outbound: &str) -> anyhow::Result<String> {
        let args = ["trireme", "up"].into_iter().chain(args.split_whitespace());
        let crate::cli::Command::Up(args) = crate::cli::Cli::parse_from(args).command else { panic!() };
        let hosts = Hosts::new(&args, || outbound.parse().unwrap())?;
        Ok(format!("{} {} {}", hosts.bind, hosts.local, hosts.for_clients()))
    }

    #[test]
    fn a_wildcard_address_is_never_advertised() {
        for (args, expected) in [
            ("", "127.0.0.1 127.0.0.1 127.0.0.1"),
            ("--advertise=", "127.0.0.1 127.0.0.1 127.0.0.1"),
            ("--host 10.0.0.7", "10.0.0.7 10.0.0.7 10.0.0.7"),
            ("--host 0.0.0.0", "0.0.0.0 10.0.0.8 10.0.0.8"),
            ("--host ::", ":: 10.0.0.8 10.0.0.8"),
            ("--advertise mq:1", "0.0.0.0 127.0.0.1 mq"),
            ("--advertise mq --host 10.0.0.7", "10.0.0.7 10.0.0.7 mq"),
            ("--advertise mq --host 0.0.0.0", "0.0.0.0 10.0.0.8 mq"),
        ] {
            assert_eq!(hosts(args, "10.0.0.8").unwrap(), expected, "{args}");
        }
        let error = hosts("--host 0.0.0.0", "127.0.0.1").unwrap_err().to_string();
        assert!(error.contains("pass the address that clients will use"), "{error}");
        assert_eq!(hosts("--host 0.0.0.0 --advertise mq", "127.0.0.1").unwrap(), "0.0.0.0 127.0.0.1 mq");
    }

    #[test]
    fn the_advertised_address_is_a_reachable_host_with_an_optional_port() {
        for (text, host, port) in [
            ("mq.example.com", "mq.example.com", None),
            ("10.0.0.7:40000", "10.0.0.7", Some(40_000)),
            ("fd00::1", "fd00::1", None),
            ("[fd00::1]", "fd00::1", None),
            ("[fd00::1]:9", "fd00::1", Some(9)),
        ] {
            assert_eq!(Advertised::parse(text).unwrap(), Advertised { host: host.to_owned(), port });
        }
        for text in
            ["0.0.0.0", "[::]:1", "40000", ":1", "mq:0", "mq:65536", "mq:", "http://mq", "a;b", "a\nb=c"]
        {
            assert!(Advertised::parse(text).is_err(), "{text}");
        }
    }
}
