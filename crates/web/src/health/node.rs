//! A node's alarms.

use crate::views::{AlarmKind, Finding, Status};

impl Status {
    /// The node's alarms. One without a kind counts as unsafe, as does the reason why the node has stopped.
    pub fn all_findings(&self) -> Vec<Finding> {
        if !self.findings.is_empty() {
            return self.findings.clone();
        }
        let texts = self.alarms.iter().chain(self.fatal.iter().filter(|_| self.alarms.is_empty()));
        texts.map(|text| AlarmKind::Other.with(text)).collect()
    }

    /// Whether the node has an alarm of this kind.
    pub fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.findings.iter().any(|finding| finding.kind == kind)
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
        assert_eq!(severities(json!({"alarms": ["fenced"]})), [Severity::Unsafe]);
        let newer =
            ["dire", "warning"].map(|severity| json!({"kind": "new", "severity": severity, "text": ""}));
        assert_eq!(severities(json!({"findings": newer})), [Severity::Unsafe, Severity::Warning]);
    }
}
