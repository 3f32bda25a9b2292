//! `abandonObject`: gives up a missing or damaged object of the archive.

use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::leader::{NodeSelector, post_to_leader};
use crate::command::AdminCommand;
use crate::context::Context;
use crate::report::Report;

/// The leader downloads the object, and responds within 50 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(55);

/// Options of `abandonObject`.
#[derive(Debug, clap::Args)]
#[command(mut_arg("http", NodeSelector::one_address_each))]
pub(crate) struct AbandonObject {
    /// The object's name or URL, from the alarm
    #[arg(value_name = "OBJECT")]
    object: String,
    /// Confirm that its unreadable messages are lost for good; without this, they are only shown
    #[arg(long)]
    force: bool,
    /// Broker group, if there are several
    #[arg(short = 'g', long = "group", value_name = "GROUP", conflicts_with = "http")]
    group: Option<String>,
    #[command(flatten)]
    nodes: NodeSelector,
}

impl AdminCommand for AbandonObject {
    const NAME: &'static str = "abandonObject";
    const ABOUT: &'static str = "Let consumers skip a lost object of the archive";
    const EXAMPLES: &'static [&'static str] = &["NAME.part", "NAME.part --force"];

    async fn run(self, context: &Context) -> anyhow::Result<Report> {
        let name = self.object.rsplit('/').next().unwrap_or_default().trim_end_matches(',');
        ensure!(
            name.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c)),
            "{name:?} is not the name of an object"
        );
        let members = self.nodes.members(context, self.group.as_deref()).await?;
        let path = format!("/archive/abandon?object={name}&force={}", self.force);
        let response = post_to_leader(context, &members, &path, REQUEST_TIMEOUT).await?;
        let result = response["result"].as_str().context("unexpected response from the leader")?;
        ensure!(self.force, "{result}. This cannot be undone; repeat the command with --force");
        Ok(Report::Done(result.to_owned()))
    }
}
