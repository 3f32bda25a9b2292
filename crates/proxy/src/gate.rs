//! The proxy's own `clientNetworks` and `adminNetworks`. Without them, its callers would share its address.

use std::net::SocketAddr;

use protocol::{Command, ResponseCode};
use remoting::LogLimit;
use settings::{Networks, Standing};
use tracing::warn;

pub(crate) struct Gate {
    pub networks: Networks,
    log_limit: LogLimit,
}

impl Gate {
    pub fn new(networks: Networks) -> Self {
        Self { networks, log_limit: LogLimit::default() }
    }

    /// Returns and logs the reason if `caller` lacks this standing.
    pub fn refusal(&self, caller: SocketAddr, standing: Standing) -> Option<String> {
        if self.networks.allows(caller.ip(), standing) {
            return None;
        }
        let refusal = self.networks.refusal(caller.ip(), standing, "proxy");
        if let Some(suppressed) = self.log_limit.admit() {
            warn!(target: "audit", suppressed, "refused a request: {refusal}");
        }
        Some(refusal)
    }
}

pub(crate) fn refuse(request: &Command, refusal: &str) -> Command {
    Command::response_to(request, ResponseCode::NO_PERMISSION).with_remark(refusal)
}
