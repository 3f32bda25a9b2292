//! A network that reaches the group's advertised addresses directly.
//!
//! Routes contain the address from `--advertise`, such as a container's published port, which may be
//! unreachable from where `up` runs.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use platform::{Connection, Listener, Net};

use crate::up::plan::Plan;

type Pending<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

pub(super) struct LocalNet {
    net: Arc<dyn Net>,
    /// The local address for each advertised one.
    local: BTreeMap<String, String>,
}

impl LocalNet {
    pub(super) fn new(net: Arc<dyn Net>, plan: &Plan) -> Self {
        let nodes = plan.nodes.iter().map(|node| (&node.registered, node.remoting));
        let proxy = plan.proxy.iter().map(|proxy| (&proxy.advertised, proxy.remoting));
        let local = proxy.chain(nodes).map(|(advertised, local)| (advertised.to_string(), local.to_string()));
        Self { net, local: local.collect() }
    }
}

impl Net for LocalNet {
    fn listen(&self, addr: SocketAddr) -> Pending<'_, Box<dyn Listener>> {
        self.net.listen(addr)
    }

    fn connect<'a>(&'a self, addr: &'a str) -> Pending<'a, Connection> {
        self.net.connect(self.local.get(addr).map_or(addr, String::as_str))
    }
}
