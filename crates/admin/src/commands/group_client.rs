//! Finding a group's nodes and reading from their HTTP ports as the operator, for commands outside this crate.

use std::time::Duration;

use ::client::protocol::signature::HttpProof;
use web::client::{self, HttpError, HttpResponse};

use super::leader::NodeSelector;
use crate::context::{Context, NAMESRV_DEFAULT, Output};

/// The timeout for each request to a name server.
const TIMEOUT_MS: u64 = 3_000;

/// Options that select the nodes of one group.
#[derive(Debug, clap::Args)]
#[command(mut_arg("http", NodeSelector::one_address_each))]
pub struct GroupArgs {
    /// Name servers as host:port, separated by semicolons
    #[arg(short = 'n', long = "namesrvAddr", value_name = "ADDRS", env = "NAMESRV_ADDR", default_value = NAMESRV_DEFAULT)]
    namesrv: String,
    #[command(flatten)]
    nodes: NodeSelector,
    /// Broker group, if there are several
    #[arg(short = 'g', long = "group", value_name = "GROUP")]
    pub group: Option<String>,
}

/// An HTTP client with the credentials and the TLS settings of `tools.yml`.
pub struct GroupClient {
    context: Context,
}

impl GroupClient {
    /// Reads `tools.yml`, but does not connect yet.
    ///
    /// # Errors
    /// If the file is unreadable or invalid.
    pub fn new(args: &GroupArgs) -> anyhow::Result<Self> {
        Ok(Self { context: Context::new(&args.namesrv, TIMEOUT_MS, Output::Tables)? })
    }

    /// Returns each node's HTTP address and its broker group, which is empty for an address given with `-a`.
    ///
    /// # Errors
    /// If no name server responds, or none has a node.
    pub async fn find(&self, args: &GroupArgs) -> anyhow::Result<Vec<(String, String)>> {
        args.nodes.find(&self.context).await
    }

    /// Sends a signed `GET` request.
    ///
    /// # Errors
    /// If no complete response of up to `bytes_max` bytes arrives in time.
    pub async fn get(
        &self,
        addr: &str,
        path: &str,
        bytes_max: usize,
        timeout: Duration,
    ) -> Result<HttpResponse, HttpError> {
        let (net, now_ms) = (self.context.config().platform.net, self.context.now_ms() as u64);
        let signature =
            self.context.credentials().map(|user| HttpProof::new(&user, "GET", path, now_ms).to_string());
        client::download(&*net, addr, path, signature.as_deref(), bytes_max, timeout).await
    }
}
