//! A host of its own for each node, on one machine: a network namespace with its own address, behind a router that drops
//! what a test cuts.
//!
//! Other than behind a proxy, packets are lost: connections go on by their own retransmissions, which come ever more rarely,
//! or are found dead by whoever waits for them. Needs root and iproute2. The system takes a namespace away with the last
//! process in it once its name is gone; names that a killed run has left are taken over by the next one.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard};

use anyhow::{Context, Result};

use crate::rig::run_tool;

/// The networks are parts of this one, which no real network uses: it is set aside for measurements (RFC 2544).
const NETWORK: &str = "198.18";

/// The hosts of one group. Host 0 is this process' own: it reaches all nodes, whatever is cut between them.
pub(crate) struct Hosts {
    /// Which of the groups on this machine.
    number: u16,
    nodes: usize,
    cut: Mutex<BTreeSet<(usize, usize)>>,
}

impl Hosts {
    /// Makes a router and a host for each node. `number`, below 256, is no other running group's.
    ///
    /// # Errors
    /// If the machine has no namespaces for us, or no `ip`.
    pub(crate) async fn build(number: u16, nodes: usize) -> Result<Self> {
        let hosts = Self { number, nodes, cut: Mutex::default() };
        hosts.tear_down();
        let built = hosts.connect().await;
        if built.is_err() {
            hosts.tear_down();
        }
        built.context("a host for each node").map(|()| hosts)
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

    /// Gives both ends of a host's cable their addresses.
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

    /// The namespace that a node is to run in.
    pub(crate) fn namespace(&self, node: usize) -> String {
        format!("trireme{}-n{node}", self.number)
    }

    fn gateway(&self, host: usize) -> String {
        format!("{NETWORK}.{}.{}", self.number, 4 * host + 1)
    }

    fn host_addr(&self, host: usize) -> String {
        format!("{NETWORK}.{}.{}", self.number, 4 * host + 2)
    }

    /// The address of this process and what it starts on its own host.
    pub(crate) fn own_addr(&self) -> String {
        self.host_addr(0)
    }

    /// A node's address.
    pub(crate) fn addr(&self, node: usize) -> String {
        self.host_addr(node + 1)
    }

    /// From now on packets from the first to the second of each pair are lost.
    ///
    /// # Errors
    /// As `ip` says.
    pub(crate) async fn cut(&self, directions: &[(usize, usize)]) -> Result<()> {
        for (from, to) in directions {
            if self.cuts().insert((*from, *to)) {
                self.rule("add", *from, *to).await?;
            }
        }
        Ok(())
    }

    /// They pass again.
    ///
    /// # Errors
    /// As `ip` says.
    pub(crate) async fn restore(&self, directions: &[(usize, usize)]) -> Result<()> {
        for (from, to) in directions {
            if self.cuts().remove(&(*from, *to)) {
                self.rule("del", *from, *to).await?;
            }
        }
        Ok(())
    }

    /// Everything passes again.
    ///
    /// # Errors
    /// As `ip` says.
    pub(crate) async fn heal(&self) -> Result<()> {
        let cut: Vec<_> = self.cuts().iter().copied().collect();
        self.restore(&cut).await
    }

    async fn rule(&self, verb: &str, from: usize, to: usize) -> Result<()> {
        // A packet that meets a blackhole is dropped without a word to who sent it.
        let (router, from, to) = (self.router(), self.addr(from), self.addr(to));
        ip(&format!("-n {router} rule {verb} from {from} to {to} blackhole")).await
    }

    fn cuts(&self) -> MutexGuard<'_, BTreeSet<(usize, usize)>> {
        self.cut.lock().expect("nothing panics under this lock")
    }

    /// Takes the names away. What still runs in a namespace keeps it until it ends.
    pub(crate) fn tear_down(&self) {
        for name in (0..self.nodes).map(|node| self.namespace(node)).chain([self.router()]) {
            // Before the first use there is mostly nothing to take away, and at the end nobody to be told.
            let _ = Command::new("ip").args(["netns", "del", &name]).stderr(Stdio::null()).status();
        }
    }
}

/// Runs `ip` with these words. A tab is a space within a word.
async fn ip(words: &str) -> Result<()> {
    let words: Vec<String> = words.split(' ').map(|word| word.replace('\t', " ")).collect();
    run_tool("ip", &words.iter().map(OsStr::new).collect::<Vec<_>>()).await
}
