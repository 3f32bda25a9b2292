//! One network namespace per node, each with its own address, behind a router that drops the packets of cut
//! links.
//!
//! Unlike with relays, packets are really lost, so connections recover through TCP's retransmission backoff
//! or time out. Needs root and iproute2. The kernel removes an unnamed namespace when its last process exits,
//! and names left by a killed run are reclaimed by the next one.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use parking_lot::{Mutex, MutexGuard};

use crate::rig::run_tool;

/// The address range that RFC 2544 reserves for benchmarks, so no real network uses it.
const NETWORK: &str = "198.18";

/// The hosts of one cluster. Host 0 is this process, which can always reach every node.
pub(crate) struct Hosts {
    /// Distinguishes the clusters on this machine.
    number: u16,
    nodes: usize,
    cut: Mutex<BTreeSet<(usize, usize)>>,
}

impl Hosts {
    /// Creates a router, and a host for each node. `number` must be below 256 and unique among the running
    /// clusters.
    ///
    /// # Errors
    /// If namespaces or `ip` are not available.
    pub(crate) async fn build(number: u16, nodes: usize) -> Result<Self> {
        let hosts = Self { number, nodes, cut: Mutex::default() };
        hosts.tear_down();
        let built = hosts.connect().await;
        if built.is_err() {
            hosts.tear_down();
        }
        built.context("failed to create the network namespaces").map(|()| hosts)
    }

    async fn connect(&self) -> Result<()> {
        let (router, number) = (self.router(), self.number);
        ip(&format!("netns add {router}")).await?;
        ip(&format!("netns exec {router} sh -c echo\t1\t>/proc/sys/net/ipv4/ip_forward")).await?;
        let device = format!("trireme{number}");
        ip(&format!("link add {device} type veth peer name h0 netns {router}")).await?;
        self.address(0, None, &device).await?;
        ip(&format!("route add {NETWORK}.{number}.0/24 via {}", self.gateway(0))).await?;
        for node in 0..self.nodes {
            let (host, name) = (node + 1, self.namespace(node));
            ip(&format!("netns add {name}")).await?;
            ip(&format!("-n {name} link add eth0 type veth peer name h{host} netns {router}")).await?;
            ip(&format!("-n {name} link set lo up")).await?;
            self.address(host, Some(&name), "eth0").await?;
            ip(&format!("-n {name} route add default via {}", self.gateway(host))).await?;
        }
        Ok(())
    }

    /// Assigns addresses to both ends of a host's veth pair.
    async fn address(&self, host: usize, namespace: Option<&str>, device: &str) -> Result<()> {
        let (router, scope) =
            (self.router(), namespace.map(|name| format!("-n {name} ")).unwrap_or_default());
        ip(&format!("-n {router} addr add {}/30 dev h{host}", self.gateway(host))).await?;
        ip(&format!("-n {router} link set h{host} up")).await?;
        ip(&format!("{scope}addr add {}/30 dev {device}", self.host_addr(host))).await?;
        ip(&format!("{scope}link set {device} up")).await
    }

    fn router(&self) -> String {
        format!("trireme{}-router", self.number)
    }

    /// The namespace that a node runs in.
    pub(crate) fn namespace(&self, node: usize) -> String {
        format!("trireme{}-n{node}", self.number)
    }

    fn gateway(&self, host: usize) -> String {
        format!("{NETWORK}.{}.{}", self.number, 4 * host + 1)
    }

    fn host_addr(&self, host: usize) -> String {
        format!("{NETWORK}.{}.{}", self.number, 4 * host + 2)
    }

    /// The address of this process and of its children outside the namespaces.
    pub(crate) fn own_addr(&self) -> String {
        self.host_addr(0)
    }

    /// A node's address.
    pub(crate) fn addr(&self, node: usize) -> String {
        self.host_addr(node + 1)
    }

    /// Drops the packets in each `(from, to)` direction.
    ///
    /// # Errors
    /// If `ip` fails.
    pub(crate) async fn cut(&self, directions: &[(usize, usize)]) -> Result<()> {
        for (from, to) in directions {
            if self.cuts().insert((*from, *to)) {
                self.rule("add", *from, *to).await?;
            }
        }
        Ok(())
    }

    /// Restores each `(from, to)` direction.
    ///
    /// # Errors
    /// If `ip` fails.
    pub(crate) async fn restore(&self, directions: &[(usize, usize)]) -> Result<()> {
        for (from, to) in directions {
            if self.cuts().remove(&(*from, *to)) {
                self.rule("del", *from, *to).await?;
            }
        }
        Ok(())
    }

    /// Restores all links.
    ///
    /// # Errors
    /// If `ip` fails.
    pub(crate) async fn heal(&self) -> Result<()> {
        let cut: Vec<_> = self.cuts().iter().copied().collect();
        self.restore(&cut).await
    }

    async fn rule(&self, verb: &str, from: usize, to: usize) -> Result<()> {
        // A blackhole rule drops packets without notifying the sender.
        let (router, from, to) = (self.router(), self.addr(from), self.addr(to));
        ip(&format!("-n {router} rule {verb} from {from} to {to} blackhole")).await
    }

    fn cuts(&self) -> MutexGuard<'_, BTreeSet<(usize, usize)>> {
        self.cut.lock()
    }

    /// Deletes the namespaces' names. A namespace lives on until its last process exits.
    pub(crate) fn tear_down(&self) {
        for name in (0..self.nodes).map(|node| self.namespace(node)).chain([self.router()]) {
            // This fails if the namespace does not exist, which is normal before the first use.
            let _ = Command::new("ip").args(["netns", "del", &name]).stderr(Stdio::null()).status();
        }
    }
}

/// Runs `ip` with space-separated arguments. A tab stands for a space within an argument.
async fn ip(words: &str) -> Result<()> {
    let words: Vec<String> = words.split(' ').map(|word| word.replace('\t', " ")).collect();
    run_tool("ip", &words.iter().map(OsStr::new).collect::<Vec<_>>()).await
}
