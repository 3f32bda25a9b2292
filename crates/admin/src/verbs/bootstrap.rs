//! `bootstrap --force`: lets a node create its group, or rejoin it with an empty disk, while some members are
//! missing.

use std::time::Duration;

use anyhow::bail;
use web::views::ErrorBody;

use super::leader::post;
use crate::context::Context;
use crate::verb::Verb;

use crate::report::Report;

/// A node answers this at once.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Flags of `bootstrap`.
#[derive(Debug, clap::Args)]
pub(crate) struct Bootstrap {
    /// HTTP address of the node that waits for the missing ones, host:port
    #[arg(short = 'a', long = "http", value_name = "ADDRESS")]
    http: String,
    /// Say that the missing members hold nothing, or are lost for good. If one of them comes back with data,
    /// a group that was founded without it will contradict it; and what only it and this node's old disk had
    /// is gone
    #[arg(long)]
    force: bool,
}

impl Verb for Bootstrap {
    const NAME: &'static str = "bootstrap";
    const ABOUT: &'static str =
        "Let a new or emptied node go on although members are missing (a majority has to be there)";
    const EXAMPLES: &'static [&'static str] = &["-a 127.0.0.1:30913 --force"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        if !self.force {
            bail!(
                "a new or emptied node waits until it has heard every member once. With --force a majority is enough; be \
                 certain that the missing ones never held anything, or are lost for good"
            );
        }
        let response = post(context, &self.http, "/group/found?force=true", REQUEST_TIMEOUT).await?;
        if !response.is_ok() {
            bail!("{}: {}", self.http, ErrorBody::from_response(&response).error);
        }
        Ok(Report::Done(format!(
            "{} waits for the missing members no longer: it founds the group, or comes back to it, as soon as a majority is there",
            self.http
        )))
    }
}
