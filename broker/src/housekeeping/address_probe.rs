//! Probes the `groupAddress`, so that a dead proxy or load balancer raises an alarm.
//!
//! The address belongs to the clients' network, which a node need not reach. Unless it has worked before, a failure
//! therefore counts only if it proves that clients fail too.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use platform::{Net, watch};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use crate::node::Node;
use crate::node::ticks::Ticks;

const INTERVAL: Duration = Duration::from_secs(2);
/// For connecting, and again for closing.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Refused,
    /// It accepts connections, but does nothing with them.
    Hung,
    Unreachable,
}

/// The probes of one address.
#[derive(Default)]
struct History {
    address: String,
    has_worked: bool,
    /// A single failure may be a restart.
    has_just_failed: bool,
}

impl History {
    /// Records a result, and returns the alarm. `has_only_local_clients` says that this node listens on loopback.
    fn record(&mut self, result: Result<(), Fault>, has_only_local_clients: bool) -> Option<String> {
        self.has_worked |= result.is_ok();
        let is_repeated = std::mem::replace(&mut self.has_just_failed, result.is_err());
        // A loopback address may be a container's published port, or a proxy on each client's machine.
        let is_same_server = has_only_local_clients || !is_loopback(&self.address);
        let fault = match result.err().filter(|_| is_repeated)? {
            Fault::Refused if self.has_worked || is_same_server => "refuses connections",
            Fault::Hung if self.has_worked || is_same_server => "does not respond",
            Fault::Unreachable if self.has_worked => "is no longer reachable",
            _ => return None,
        };
        Some(format!(
            "clients are routed to {}, which {fault}; check the proxy or load balancer",
            self.address
        ))
    }
}

/// Keeps `Services::address_alarm` up to date until shutdown.
pub async fn run(node: Arc<Node>, mut shutdown: watch::Receiver<bool>) {
    let mut ticks = Ticks::new(node.timer, INTERVAL, shutdown.clone());
    let (mut history, is_local) = (History::default(), node.config.network.listen.ip().is_loopback());
    while ticks.next().await {
        let address = node.live().network.group_address.clone().unwrap_or_default();
        if address != history.address {
            history = History { address, ..History::default() };
            *node.services.address_alarm.lock() = None;
        }
        if history.address.is_empty() {
            continue;
        }
        let result = tokio::select! {
            biased;
            result = probe(&*node.platform.net, &history.address) => result,
            _ = shutdown.wait_for(|stop| *stop) => return,
        };
        *node.services.address_alarm.lock() = history.record(result, is_local);
    }
}

/// Connects, closes, and waits for the server to close too. Unlike a request, this needs no credentials.
async fn probe(net: &dyn Net, address: &str) -> Result<(), Fault> {
    let mut connection = match timeout(TIMEOUT, net.connect(address)).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => return Err(Fault::Refused),
        _ => return Err(Fault::Unreachable),
    };
    let close = async {
        connection.writer.shutdown().await?;
        tokio::io::copy(&mut connection.reader, &mut tokio::io::sink()).await
    };
    timeout(TIMEOUT, close).await.map(drop).map_err(|_| Fault::Hung)
}

fn is_loopback(address: &str) -> bool {
    ["127.", "localhost:", "[::1]:"].iter().any(|prefix| address.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_failure_counts_if_clients_fail_too_or_the_address_has_worked() {
        for (address, fault, is_local, is_proof) in [
            ("lb:1", Fault::Refused, false, true),
            ("lb:1", Fault::Hung, false, true),
            ("lb:1", Fault::Unreachable, false, false),
            ("localhost:1", Fault::Refused, false, false),
            ("localhost:1", Fault::Refused, true, true),
        ] {
            let mut history = History { address: address.to_owned(), ..History::default() };
            let alarms = [Err(fault), Err(fault), Ok(()), Err(fault), Err(fault)]
                .map(|result| history.record(result, is_local).is_some());
            assert_eq!(alarms, [false, is_proof, false, false, true], "{address} {fault:?}");
        }
    }
}
