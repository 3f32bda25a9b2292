//! The settings of `trireme chaos attach`: where the group is, and the commands that stop and start its
//! nodes.

use clap::Args;
use serde::Deserialize;

/// The `[attach]` table of a scenario, and the equivalent command-line options, which take precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct AttachSpec {
    /// Name server address; separate several with `;`
    #[arg(short, long, value_name = "HOST:PORT")]
    pub namesrv: Option<String>,
    /// Broker group (brokerName); required if the name server knows several
    #[arg(long, value_name = "NAME")]
    pub group: Option<String>,
    /// Command that kills a node immediately, like `kill -9`
    #[arg(long, value_name = "COMMAND")]
    pub kill: Option<String>,
    /// Command that starts a node; omit it if nodes restart on their own
    #[arg(long, value_name = "COMMAND")]
    pub start: Option<String>,
    /// Command that shuts a node down cleanly, for rolling restarts [default: the --kill command]
    #[arg(long, value_name = "COMMAND")]
    pub stop: Option<String>,
    /// Command that pauses a node, like SIGSTOP
    #[arg(long, value_name = "COMMAND")]
    pub pause: Option<String>,
    /// Command that resumes a paused node, like SIGCONT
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
