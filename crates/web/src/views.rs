//! What our nodes say of themselves over HTTP, as types: `/leader` and `/status` of a broker, `/groups/…/leader` of a
//! name server.
//!
//! Reading is lenient: what a view does not have is left at its default, what this build does not know is skipped, so
//! that builds may differ. Only [`Leader::term`] and [`Status::node`] must be there: what lacks them is not ours.

mod access;

use std::fmt;
use std::time::Duration;

use platform::Net;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::client::{self, HttpError, HttpResponse};
pub use access::{Access, Denial};

/// Why there is no view.
#[derive(Debug, thiserror::Error)]
pub enum ViewError {
    /// Nothing came.
    #[error(transparent)]
    NoResponse(#[from] HttpError),
    /// The node answered that it cannot say.
    #[error("status {status}: {}", .refusal.error)]
    Refused {
        /// Such as 503.
        status: u16,
        /// What it says instead.
        refusal: ErrorBody,
    },
    /// The answer is not the view.
    #[error("unexpected answer to {path}")]
    Malformed {
        /// What was asked for.
        path: String,
        /// What is wrong with it.
        source: serde_json::Error,
    },
}

/// What a node says that refuses; of what is not JSON, the text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ErrorBody {
    /// Why, in a sentence.
    pub error: String,
    /// The node's term.
    pub term: Option<u64>,
    /// Whom the node takes for the leader.
    #[serde(alias = "leader")]
    pub believed_leader: Option<String>,
    /// False where a majority was asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub linearizable: Option<bool>,
}

impl ErrorBody {
    /// What stands in `response`.
    pub fn from_response(response: &HttpResponse) -> Self {
        let text = || String::from_utf8_lossy(&response.body).into_owned();
        response.parse().unwrap_or_else(|_| Self { error: text(), ..Self::default() })
    }
}

async fn fetch_view<T: DeserializeOwned>(
    net: &dyn Net,
    addr: &str,
    path: &str,
    timeout: Duration,
) -> Result<T, ViewError> {
    let response = client::get(net, addr, path, timeout).await?;
    if !response.is_ok() {
        return Err(ViewError::Refused {
            status: response.status,
            refusal: ErrorBody::from_response(&response),
        });
    }
    response.parse().map_err(|source| ViewError::Malformed { path: path.to_owned(), source })
}

/// `GET /leader`: who leads a broker group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Leader {
    /// The term it leads, or the newest that the node knows.
    pub term: u64,
    /// Its name, such as `n0`; of one that is only believed there may be none.
    #[serde(default)]
    pub leader: Option<String>,
    /// Its address for clients, if the node knows it.
    #[serde(default)]
    pub addr: Option<String>,
    /// The commit index as of which it is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_index: Option<u64>,
    /// Whether the node asked may serve as the leader; not told of one that is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<bool>,
    /// Whether the node asked has no vote yet; not told of one that is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fenced: Option<bool>,
    /// Whether a majority confirmed it after the question came.
    #[serde(default)]
    pub linearizable: bool,
}

/// How `/leader` is to be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// With a majority's word.
    Quorum,
    /// With what the node believes, at once.
    Local,
}

impl Leader {
    /// Asks a node.
    ///
    /// # Errors
    /// No answer, a refusal (503: no majority confirms), or one that is not the view.
    pub async fn fetch(
        net: &dyn Net,
        addr: &str,
        fetch: Consistency,
        timeout: Duration,
    ) -> Result<Self, ViewError> {
        let path = match fetch {
            Consistency::Quorum => "/leader",
            Consistency::Local => "/leader?local=true",
        };
        fetch_view(net, addr, path, timeout).await
    }
}

/// `GET /groups/…/leader` of a name server: where clients are sent. What else it says is for people.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct RoutedLeader {
    /// Its address for clients; `None` while there is none.
    pub leader: Option<String>,
    /// The term it registered in.
    pub term: i64,
    /// What topic routes show instead of the nodes.
    #[serde(default, rename = "groupAddress")]
    pub group_address: Option<String>,
}

impl RoutedLeader {
    /// Asks a name server about a broker group.
    ///
    /// # Errors
    /// No answer, a refusal (404: no broker of it is registered), or one that is not the view.
    pub async fn fetch(net: &dyn Net, addr: &str, group: &str, timeout: Duration) -> Result<Self, ViewError> {
        fetch_view(net, addr, &format!("/groups/{group}/leader"), timeout).await
    }
}

/// A Raft role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// It proposes.
    Leader,
    /// It follows.
    Follower,
    /// It asks for votes.
    Candidate,
    /// It replicates without a vote.
    Learner,
    /// Not told, or by a word of a newer build.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Role {
    /// In lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Unknown => "unknown",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// `GET /status`: how a node stands.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// The broker cluster.
    pub cluster: String,
    /// The broker group.
    pub group: String,
    /// The node's name, such as `n0`.
    pub node: String,
    /// The build.
    pub version: String,
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: u64,
    /// Whom it takes for the leader.
    pub leader: Option<String>,
    /// It is caught up with its group, and serves clients.
    pub ready: bool,
    /// The group's random id.
    pub group_id: Option<String>,
    /// It may have forgotten something, and does not vote.
    pub fenced: bool,
    /// Why it applies nothing any more.
    pub halted: Option<String>,
    /// What it waits for before it goes on applying.
    pub waits_for: Option<String>,
    /// Why it stopped for good.
    pub fatal: Option<String>,
    /// Why the newest checkpoint is not on disk.
    pub checkpoint_error: Option<String>,
    /// How its configuration differs from the group's membership.
    pub configuration_differs: Option<String>,
    /// What it and the group can read and write.
    pub feature_level: FeatureLevel,
    /// The members as the log has them.
    pub membership: Vec<Membership>,
    /// Highest log index in its log.
    pub last_log_index: u64,
    /// Highest log index known committed.
    pub commit_index: u64,
    /// Highest log index applied.
    pub applied_index: u64,
    /// Highest log index purged.
    pub purged_index: u64,
    /// Commitlog offsets.
    pub commitlog: CommitlogOffsets,
    /// `SYNC_FLUSH` or `ASYNC_FLUSH`.
    pub flush: String,
    /// Of a leader, how long ago a majority was heard, in milliseconds.
    pub quorum_ack_age_ms: Option<u64>,
    /// Who votes.
    pub voters: Vec<String>,
    /// How the voters are, as far as this node may know.
    pub members: Vec<Member>,
    /// The second name of its group, if this node has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub second_name: Option<String>,
    /// Of a node that is about to be stopped: in how many milliseconds no client needs it any more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drained_in_ms: Option<u64>,
    /// What is wrong, a sentence each.
    pub alarms: Vec<String>,
    /// Room on the disk of the log.
    pub disk: Option<DiskSpace>,
    /// The others, as this node knows them.
    pub peers: Vec<Peer>,
    /// How many topics there are.
    pub topics: Option<u64>,
    /// How many consumer groups there are.
    pub groups: Option<u64>,
    /// Half messages that wait for a commit or a rollback.
    pub half_messages: u64,
    /// When the oldest of them was stored, in milliseconds; `None` without one.
    pub oldest_half_message_ms: Option<u64>,
    /// Sends are refused for want of room.
    pub disk_full: bool,
    /// What of consume queues and key index waits in memory for a file.
    pub unwritten: Unwritten,
    /// What is damaged of the log.
    pub damaged: Vec<Damage>,
    /// Entries mended since the start.
    pub repaired: u64,
    /// Pulls that wait for a message.
    pub held_pulls: u64,
    /// Requests that read what may not be in memory, or wait for their turn.
    pub cold_reads: u64,
    /// Client connections.
    pub connections: u64,
    /// Wall time of the start, milliseconds.
    pub started_ms: u64,
    /// Address for clients.
    pub remoting: String,
}

/// What can be read and written, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FeatureLevel {
    /// By this build.
    pub build: u16,
    /// By all members.
    pub group: u16,
}

/// A member as the log has it; what the log does not know yet is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Membership {
    /// Its name.
    pub id: String,
    /// Its address for peers.
    pub raft: Option<String>,
    /// Its address for clients.
    pub remoting: Option<String>,
    /// Its address for HTTP.
    pub http: Option<String>,
}

/// Commitlog offsets; each end is exclusive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommitlogOffsets {
    /// Where the log begins.
    pub min: u64,
    /// On disk to here.
    pub flushed: u64,
    /// Committed to here.
    pub committed: u64,
    /// Written to here.
    pub appended: u64,
}

/// How a voter is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Member {
    /// Its name.
    pub id: String,
    /// Whether it answers; `None` where it is not this node's to know.
    pub up: Option<bool>,
    /// Whether this node takes it for the leader.
    pub leads: bool,
    /// How long ago it was heard, in milliseconds.
    pub last_contact_ms: Option<u64>,
    /// Why it does not answer.
    pub error: Option<String>,
    /// Since when it does not answer, wall time in milliseconds.
    pub down_since_ms: Option<u64>,
}

/// Room on a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DiskSpace {
    /// All of it.
    pub total_bytes: u64,
    /// What is free for us.
    pub available_bytes: u64,
    /// The part in use, 0 to 100.
    pub used_percent: u64,
}

/// Another node of the group, as this one knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Peer {
    /// Its name.
    pub id: String,
    /// Its address for peers.
    pub addr: String,
    /// Its address for clients, once it has told.
    pub remoting: Option<String>,
    /// Its address for HTTP, once it has told.
    pub http: Option<String>,
    /// The highest log index that it is known to have; only a leader knows.
    pub matched_index: Option<u64>,
    /// How many entries it lacks; `None` where nobody can know.
    pub lag_entries: Option<u64>,
    /// How long ago it was heard, in milliseconds.
    pub last_contact_ms: Option<u64>,
    /// Why it does not answer.
    pub error: Option<String>,
}

/// What waits in memory for a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Unwritten {
    /// All of it.
    pub bytes: u64,
    /// Why it cannot be written out.
    pub error: Option<String>,
}

/// A damaged stretch of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Damage {
    /// Its first commitlog offset.
    pub from: u64,
    /// The commitlog offset behind it.
    pub to: u64,
    /// The first log index in it, if it is known.
    pub first_index: Option<u64>,
    /// The log index behind it, if it is known.
    pub next_index: Option<u64>,
    /// What is wrong with it.
    pub reason: String,
    /// No node has it intact.
    pub everywhere: bool,
}

impl Status {
    /// Asks a node.
    ///
    /// # Errors
    /// No answer, a refusal, or one that is not the view.
    pub async fn fetch(net: &dyn Net, addr: &str, timeout: Duration) -> Result<Self, ViewError> {
        let status: Self = fetch_view(net, addr, "/status", timeout).await?;
        if status.node.is_empty() {
            let source = serde::de::Error::custom("the node has no name");
            return Err(ViewError::Malformed { path: "/status".to_owned(), source });
        }
        Ok(status)
    }

    /// Whether it leads and may serve.
    pub fn is_ready_leader(&self) -> bool {
        self.role == Role::Leader && self.ready
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn both_forms_of_leader_round_trip() {
        for text in [
            r#"{"term":1,"leader":"n0","addr":"h:1","readIndex":5,"linearizable":true}"#,
            r#"{"term":7,"leader":null,"addr":null,"ready":false,"fenced":true,"linearizable":false}"#,
        ] {
            let leader: Leader = serde_json::from_str(text).unwrap();
            assert_eq!(serde_json::to_string(&leader).unwrap(), text);
        }
        assert!(serde_json::from_str::<Leader>(r#"{"leader":"n0"}"#).is_err(), "a term must be there");
    }

    /// Scripts and dashboards read these names.
    #[test]
    fn status_field_names_are_stable() {
        let text = concat!(
            r#"{"cluster":"C","group":"broker-a","node":"n0","version":"1","role":"leader","term":3,"leader":"n0","#,
            r#""ready":true,"groupId":"ab","fenced":false,"halted":"h","waitsFor":"w","fatal":"f","#,
            r#""checkpointError":"c","configurationDiffers":"d","featureLevel":{"build":2,"group":1},"#,
            r#""membership":[{"id":"n0","raft":"h:1","remoting":"h:2","http":"h:3"}],"lastLogIndex":9,"#,
            r#""commitIndex":8,"appliedIndex":7,"purgedIndex":1,"#,
            r#""commitlog":{"min":1,"flushed":2,"committed":3,"appended":4},"flush":"SYNC_FLUSH","#,
            r#""quorumAckAgeMs":5,"voters":["n0","n1"],"#,
            r#""members":[{"id":"n1","up":false,"leads":false,"lastContactMs":6,"error":"e","downSinceMs":7}],"#,
            r#""alarms":["a"],"disk":{"totalBytes":9,"availableBytes":8,"usedPercent":12},"#,
            r#""peers":[{"id":"n1","addr":"h:1","remoting":"h:2","http":"h:3","matchedIndex":4,"lagEntries":5,"#,
            r#""lastContactMs":6,"error":"e"}],"topics":1,"groups":2,"halfMessages":4,"oldestHalfMessageMs":5,"#,
            r#""diskFull":true,"#,
            r#""unwritten":{"bytes":3,"error":"e"},"#,
            r#""damaged":[{"from":1,"to":2,"firstIndex":3,"nextIndex":4,"reason":"r","everywhere":true}],"#,
            r#""repaired":5,"heldPulls":6,"coldReads":7,"connections":8,"startedMs":9,"remoting":"h:2"}"#,
        );
        let status: Status = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&status).unwrap(), text);
        let empty = serde_json::to_value(Status::default()).unwrap();
        assert!(empty["leader"].is_null() && empty["disk"].is_null(), "what is not known is null: {empty}");
    }

    #[test]
    fn status_tolerates_missing_and_unknown_fields() {
        let status = json!({"node": "n1", "role": "emperor", "somethingNew": [1], "peers": [{"id": "n2"}]});
        let status: Status = serde_json::from_value(status).unwrap();
        assert_eq!((&*status.node, status.role, &*status.peers[0].id), ("n1", Role::Unknown, "n2"));
        assert!(serde_json::from_value::<Status>(json!("text")).is_err());
    }

    #[test]
    fn an_error_body_is_parsed_from_either_form_or_plain_text() {
        let refusal =
            |body: &'static str| ErrorBody::from_response(&HttpResponse { status: 503, body: body.into() });
        let text = r#"{"error":"no majority","term":3,"believedLeader":"n1","linearizable":false}"#;
        let body = refusal(text);
        let expected = ErrorBody {
            error: "no majority".into(),
            term: Some(3),
            believed_leader: Some("n1".into()),
            linearizable: Some(false),
        };
        assert_eq!(body, expected);
        assert_eq!(serde_json::to_string(&body).unwrap(), text);
        assert_eq!(refusal(r#"{"error":"e","leader":"n2","term":1}"#).believed_leader.as_deref(), Some("n2"));
        assert_eq!(refusal("bad gateway").error, "bad gateway");
    }
}
