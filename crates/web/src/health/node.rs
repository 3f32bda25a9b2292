//! A node's alarms and disk, read from the status of any build.

use crate::views::{AlarmKind, Finding, Status};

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
    use serde::Deserialize;
    use serde_json::{Value, json};

    use super::*;
    use crate::views::Severity;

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
