//! Alarms with their kinds and severities.

use serde::{Deserialize, Serialize};

use super::Status;

/// How much an alarm matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Severity {
    /// Someone should look, but stopping a node is no riskier than usual.
    Warning,
    /// No further node should be stopped. A severity that only a newer build knows reads as this one.
    #[serde(other)]
    Unsafe,
}

/// What an alarm is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum AlarmKind {
    /// The node has failed, or has stopped applying the log.
    Halted,
    /// Raft needs attention, such as a peer with another group id or secret.
    Consensus,
    /// The node may have lost entries, and does not vote.
    Fenced,
    /// No leader is known, or none is confirmed.
    NoLeader,
    /// The node has not caught up.
    Behind,
    /// Another voter is unreachable.
    PeerDown,
    /// The node was removed, or waits to be added.
    NotAMember,
    /// The node is about to be stopped or removed.
    Draining,
    /// Part of its log is damaged, and waits for a repair.
    Damaged,
    /// It lacks old messages that the group retains.
    PartialCopy,
    /// Sends are rejected for lack of space.
    DiskFull,
    /// Its consume queues cannot be written.
    WriteFailed,
    /// A name server does not list the node, or another group has its name.
    Unregistered,
    /// The node runs with weaker or conflicting security settings.
    WeakSecurity,
    /// Its wall clock has jumped, or differs from the other members'.
    Clock,
    /// A certificate has expired or cannot be loaded.
    Tls,

    /// A certificate expires soon.
    CertificateExpiry,
    /// A disk is running out of space.
    DiskShort,
    /// A topic's sends are rejected, because it fills the disks.
    Flood,
    /// Unread messages are about to be deleted.
    UnreadAtRisk,
    /// Retention has deleted unread messages.
    DeletedUnread,
    /// Old segments cannot be deleted or archived.
    Retention,
    /// Part of the log is damaged on every node.
    LostEntries,
    /// A name server routes no producers to the group.
    WritePermWiped,
    /// `brokerPermission` turns producers or consumers away.
    BrokerPermission,
    /// A change of members is stuck or half done.
    Members,
    /// The node's file needs an edit, or a setting has no effect.
    Configuration,
    /// An older build reports no kind, and a newer one may have more.
    #[serde(other)]
    Other,
}

impl AlarmKind {
    /// An alarm of this kind.
    pub fn with(self, text: impl Into<String>) -> Finding {
        let severity = match self {
            Self::CertificateExpiry
            | Self::DiskShort
            | Self::Flood
            | Self::UnreadAtRisk
            | Self::DeletedUnread
            | Self::Retention
            | Self::LostEntries
            | Self::WritePermWiped
            | Self::BrokerPermission
            | Self::Members
            | Self::Configuration => Severity::Warning,
            Self::Halted
            | Self::Consensus
            | Self::Fenced
            | Self::NoLeader
            | Self::Behind
            | Self::PeerDown
            | Self::NotAMember
            | Self::Draining
            | Self::Damaged
            | Self::PartialCopy
            | Self::DiskFull
            | Self::WriteFailed
            | Self::Unregistered
            | Self::WeakSecurity
            | Self::Clock
            | Self::Tls
            | Self::Other => Severity::Unsafe,
        };
        Finding { kind: self, severity, text: text.into() }
    }
}

/// An active alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// What it is about.
    pub kind: AlarmKind,
    /// The reporting node's judgment, which holds even if the reader does not know the kind.
    pub severity: Severity,
    /// One sentence, in English.
    pub text: String,
}

impl Status {
    /// The node's alarms. Those of an older build, which reports only texts, count as unsafe.
    pub fn all_findings(&self) -> Vec<Finding> {
        if !self.findings.is_empty() {
            return self.findings.clone();
        }
        let texts = self.alarms.iter().chain(self.fatal.iter().filter(|_| self.alarms.is_empty()));
        // Version 0.2 keeps this alarm for as long as a consumer group is abandoned, which would block its upgrade.
        let kind = |text: &str| {
            if text.starts_with("retention deleted ") { AlarmKind::DeletedUnread } else { AlarmKind::Other }
        };
        texts.map(|text| kind(text).with(text)).collect()
    }

    /// Whether the node has an alarm of this kind.
    pub fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.findings.iter().any(|finding| finding.kind == kind)
    }

    /// Whether the node's own disk is full. An older build reports only that it rejects sends.
    pub fn is_own_disk_full(&self) -> bool {
        self.own_disk_full.unwrap_or(self.disk_full)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn an_alarm_of_another_build_is_unsafe_unless_it_is_known_not_to_be() {
        let severities = |status: Value| -> Vec<_> {
            Status::deserialize(status)
                .unwrap()
                .all_findings()
                .iter()
                .map(|finding| finding.severity)
                .collect()
        };
        let older = ["fenced", "retention deleted 3 messages of topic T that consumer group G had not read"];
        assert_eq!(severities(json!({"alarms": older})), [Severity::Unsafe, Severity::Warning]);
        let newer =
            ["dire", "warning"].map(|severity| json!({"kind": "new", "severity": severity, "text": ""}));
        assert_eq!(severities(json!({"findings": newer})), [Severity::Unsafe, Severity::Warning]);
    }
}
