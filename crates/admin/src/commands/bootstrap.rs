//! `bootstrap --force`: lets a node create its group, or rejoin it with an empty disk, while some members are
//! missing.

use std::time::Duration;

use anyhow::bail;
use web::views::ErrorBody;

use super::leader::post;
use crate::command::AdminCommand;
use crate::context::Context;

use crate::report::Report;

/// The node responds immediately.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of `bootstrap`.
#[derive(Debug, clap::Args)]
pub(crate) struct Bootstrap {
    /// HTTP address of the waiting node, as host:port
    #[arg(short = 'a', long = "http", value_name = "ADDRESS")]
    http: String,
    /// Confirm that the missing members have no data or are permanently lost. If one returns with data, it
    /// will conflict with a group that was created without it, and anything that only it and this node's old
    /// disk held is lost
    #[arg(long)]
    force: bool,
}

impl AdminCommand for Bootstrap {
    const NAME: &'static str = "bootstrap";
    const ABOUT: &'static str = "Let an empty node proceed without its missing peers";
    const EXAMPLES: &'static [&'static str] = &["-a 127.0.0.1:30913 --force"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        if !self.force {
            bail!(
                "a new or emptied node waits until it has reached every member. With --force, a majority \
                 is enough; first make sure that the missing members have no data or are permanently lost"
            );
        }
        let response = post(context, &self.http, "/group/found?force=true", REQUEST_TIMEOUT).await?;
        if !response.is_ok() {
            bail!("{}: {}", self.http, ErrorBody::from_response(&response).error);
        }
        Ok(Report::Done(format!(
            "{} has stopped waiting for the missing members; it will create or rejoin the group once a \
             majority is reachable",
            self.http
        )))
    }
}
