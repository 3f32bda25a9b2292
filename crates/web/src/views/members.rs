//! `GET /members` and `POST /members`: a group's members, and changes to them.

use std::collections::BTreeMap;
use std::time::Duration;

use platform::Net;
use serde::{Deserialize, Serialize};

use super::change::Change;
use super::{Role, ViewError, fetch_view};

/// The response to `GET /members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Members {
    /// The broker group.
    pub group: String,
    /// The node that responded.
    pub node: String,
    /// Whether a leader vouches for the list. If not, it may be out of date.
    pub current: bool,
    /// The leader, as far as it is known.
    pub leader: Option<String>,
    /// The voters and learners, ordered by id.
    pub members: Vec<GroupMember>,
    /// The names of former members, which can never be used again.
    pub removed: Vec<String>,
    /// The change in progress.
    pub change: Option<Change>,
    /// How many more voters can fail without the loss of the majority. `None` if it is already lost.
    pub tolerance: Option<u64>,
    /// The value of `dLegerPeers` that lists these members.
    #[serde(rename = "dLegerPeers")]
    pub peer_list: String,
}

/// A voter or a learner.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupMember {
    /// The node's name, such as `n0`.
    pub id: String,
    /// The peer address.
    pub raft: Option<String>,
    /// The client address, once it has reported it.
    pub remoting: Option<String>,
    /// The HTTP address, once it has reported it.
    pub http: Option<String>,
    /// Its Raft role, which is unknown if it does not respond.
    pub role: Role,
    /// Whether it is a voter, and not a learner.
    pub voter: bool,
    /// How many committed entries it lacks; `None` if unknown.
    pub lag_entries: Option<u64>,
    /// The build's version; `None` if it does not respond.
    pub version: Option<String>,
    /// Whether it responds, has caught up, and is fit to serve.
    pub healthy: bool,
    /// Why it is not healthy.
    pub problem: Option<String>,
    /// When it became unreachable, in milliseconds since the epoch.
    pub down_since_ms: Option<u64>,
}

/// The response to `POST /members`: what the change does.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ChangePlan {
    /// The state of the change when the request arrived.
    pub status: PlanStatus,
    /// The leader that decided.
    pub leader: String,
    /// The voters now.
    pub voters_before: Vec<String>,
    /// The voters once the change is complete.
    pub voters_after: Vec<String>,
    /// The voters that are not healthy now, each with the reason.
    pub unavailable: BTreeMap<String, String>,
    /// How many more voters can fail during the change.
    pub tolerance_during: u64,
    /// How many more voters can fail afterward.
    pub tolerance_after: u64,
    /// Whether the change needs `confirm`, because it leaves the group unable to survive a failure.
    pub needs_confirmation: bool,
    /// Why the joining node cannot be added now.
    pub newcomer_error: Option<String>,
    /// The parts of the admission check, if the joining node has just passed it.
    #[serde(default)]
    pub passed_checks: Vec<String>,
    /// The messages that the change gives up, if any. It then needs a confirmation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<String>,
    /// The size of the leader's log, which a node with an empty store has to copy.
    pub log_bytes: u64,
}

/// Whether a requested change has already been made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PlanStatus {
    /// It had not begun.
    New,
    /// An earlier request began it.
    InProgress,
    /// It is complete.
    Done,
    /// Not reported, or a state that only a newer build knows.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The body of a failed `POST /members`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangeRefusal {
    /// The reason, as a sentence.
    pub error: String,
    /// The command that helps, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl Members {
    /// Fetches the view from a node.
    ///
    /// # Errors
    /// If there is no response, an error status, or a malformed body.
    pub async fn fetch(net: &dyn Net, addr: &str, timeout: Duration) -> Result<Self, ViewError> {
        let members: Self = fetch_view(net, addr, "/members", timeout).await?;
        if members.node.is_empty() {
            let source = serde::de::Error::custom("the node has no name");
            return Err(ViewError::Malformed { path: "/members".to_owned(), source });
        }
        Ok(members)
    }

    /// The member named `id`.
    pub fn get(&self, id: &str) -> Option<&GroupMember> {
        self.members.iter().find(|member| member.id == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scripts read these names.
    #[test]
    fn field_names_are_stable() {
        let text = concat!(
            r#"{"group":"g","node":"n0","current":true,"leader":"n0","members":[{"id":"n3","raft":"h:1","#,
            r#""remoting":"h:2","http":"h:3","role":"learner","voter":false,"lagEntries":4,"version":"1","#,
            r#""healthy":false,"problem":"p","downSinceMs":5}],"removed":["n2"],"change":{"add":"n3","#,
            r#""remove":"n1","stage":"copying","startedMs":6,"copiedBytes":7,"totalBytes":8,"waitsFor":"w"},"#,
            r#""tolerance":1,"dLegerPeers":"n3-h:1"}"#,
        );
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Members>(text).unwrap()).unwrap(), text);
        let text = concat!(
            r#"{"status":"inProgress","leader":"n0","votersBefore":["n0"],"votersAfter":["n1"],"#,
            r#""unavailable":{"n2":"u"},"toleranceDuring":1,"toleranceAfter":2,"needsConfirmation":true,"#,
            r#""newcomerError":"e","passedChecks":["c"],"logBytes":3}"#,
        );
        assert_eq!(serde_json::to_string(&serde_json::from_str::<ChangePlan>(text).unwrap()).unwrap(), text);
    }
}
