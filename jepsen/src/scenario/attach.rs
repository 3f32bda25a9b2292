//! The settings of `trireme chaos attach`: where the group is, and the commands that stop and start its
//! nodes.

use clap::Args;
use serde::Deserialize;

/// `[attach]` of a scenario, and the options of `trireme chaos attach`, which come first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct AttachSpec {
    /// A name server that knows the group; several with `;` between them
    #[arg(short, long, value_name = "HOST:PORT")]
    pub namesrv: Option<String>,
    /// The broker group (brokerName); needed where the name server knows several
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// Ends a node at once, as `kill -9` does
    #[arg(long, value_name = "COMMAND")]
    pub kill: Option<String>,
    /// Starts it again; without it, it has to come back by itself
    #[arg(long, value_name = "COMMAND")]
    pub start: Option<String>,
    /// Ends a node in order; without it, rolling restarts use `kill`
    #[arg(long, value_name = "COMMAND")]
    pub stop: Option<String>,
    /// Holds a node, as SIGSTOP does
    #[arg(long, value_name = "COMMAND")]
    pub pause: Option<String>,
    /// Lets it go on
    #[arg(long, value_name = "COMMAND")]
    pub resume: Option<String>,
}

impl AttachSpec {
    /// Fills in the unset fields from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            namesrv: self.namesrv.or(other.namesrv),
            group: self.group.or(other.group),
            kill: self.kill.or(other.kill),
            start: self.start.or(other.start),
            stop: self.stop.or(other.stop),
            pause: self.pause.or(other.pause),
            resume: self.resume.or(other.resume),
        }
    }
}
