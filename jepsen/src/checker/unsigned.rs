//! C25, unsigned: while access control is enforced, no node serves an unsigned request, regardless of the
//! node's state.

use super::verdict::{Verdict, events};
use crate::history::{Function, History, Outcome};

/// Checks that no unsigned request was served, and that every node responded to some.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C25", "unsigned");
    let probes: Vec<_> = history.ops.iter().filter(|op| op.function == Function::Unsigned).collect();
    if probes.is_empty() {
        return verdict;
    }
    for probe in probes.iter().filter(|probe| probe.outcome == Outcome::Acked) {
        let node = probe.node.as_deref().unwrap_or("a node");
        let request = probe.client.as_deref().unwrap_or("request");
        verdict
            .reject(format!("{node} served an unsigned {request}"), events(probe.invoked, probe.completed));
    }
    for node in &history.start.nodes {
        if !probes.iter().any(|probe| probe.node.as_ref() == Some(node) && probe.number.is_some()) {
            verdict.mark_unknown(format!("{node} did not respond to any unsigned request"));
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Validity;
    use crate::checker::script::{Script, assert_only};

    const SERVED: Option<u64> = Some(0);
    const NO_PERMISSION: Option<u64> = Some(16);

    fn history(at_n2: Option<u64>) -> History {
        let mut script = Script::new();
        script.unsigned("n0", NO_PERMISSION).unsigned("n1", NO_PERMISSION).unsigned("n2", at_n2);
        script.acked(1, "a", 0).drain_all(&["a"]).history()
    }

    #[test]
    fn one_served_request_is_invalid() {
        assert_eq!(check(&history(NO_PERMISSION)).validity, Validity::Valid);
        let verdict = assert_only(&history(SERVED), &["C25"]);
        assert_eq!(verdict.witnesses[0].what, "n2 served an unsigned send");
    }

    #[test]
    fn a_node_that_never_responds_is_unknown() {
        assert_eq!(check(&history(None)).validity, Validity::Unknown);
    }
}
