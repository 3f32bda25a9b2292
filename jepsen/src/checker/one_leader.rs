//! C14, election safety: each term has at most one leader, and a node's term never decreases, even across a
//! restart. A node whose disk was wiped or rolled back may forget its term.

use std::collections::HashMap;

use super::verdict::Verdict;
use crate::fault::FaultKind;
use crate::history::{EventTime, Function, History, StatusSample};

/// Checks the status that the nodes reported.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C14", "one-leader");
    let mut leaders: HashMap<u64, &StatusSample> = HashMap::new();
    let mut last: HashMap<&str, &StatusSample> = HashMap::new();
    for sample in &history.samples {
        if sample.is_leader {
            let first = *leaders.entry(sample.term).or_insert(sample);
            if first.node != sample.node {
                let message = format!("{} and {} both led term {}", first.node, sample.node, sample.term);
                verdict.reject(message, [first.at.event, sample.at.event]);
            }
        }
        if let Some(before) = last.insert(&sample.node, sample)
            && before.term > sample.term
            && !lost_its_disk(history, &sample.node, before.at, sample.at)
        {
            let message =
                format!("the term of {} went back from {} to {}", sample.node, before.term, sample.term);
            verdict.reject(message, [before.at.event, sample.at.event]);
        }
    }
    for op in history.ops.iter().filter(|op| op.function == Function::LocalLeader) {
        let (Some(term), Some(named)) = (op.term, &op.leader) else { continue };
        if let Some(leader) = leaders.get(&term).filter(|leader| leader.node != *named) {
            let reporter = op.node.as_deref().unwrap_or("a node");
            let message =
                format!("{reporter} named {named} as the leader of term {term}, which {} led", leader.node);
            verdict.reject(message, [leader.at.event, op.invoked.event]);
        }
    }
    if leaders.is_empty() && !history.termless_leaders.is_empty() {
        return verdict.skip("the nodes report no terms");
    }
    if leaders.is_empty() {
        verdict.mark_unknown("no leader was observed".to_owned());
    }
    verdict
}

/// The longest delay between a node reporting its status and the sample being recorded.
const SAMPLE_DELAY_NS: u64 = 2_000_000_000;

fn lost_its_disk(history: &History, node: &str, from: EventTime, to: EventTime) -> bool {
    let loses_data = |kind| matches!(kind, FaultKind::Wipe | FaultKind::DiskRollback | FaultKind::MoveMember);
    history.faults.iter().any(|fault| {
        loses_data(fault.kind)
            && fault.at.ns + SAMPLE_DELAY_NS > from.ns
            && fault.at < to
            && fault.nodes.iter().any(|hit| **hit == *node)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Validity;
    use crate::checker::script::{Script, assert_only, assert_valid};

    #[test]
    fn leaders_of_rising_terms_are_valid() {
        let mut script = Script::new();
        script.status("n0", 2, "leader").status("n1", 2, "follower").status("n1", 3, "leader");
        script.status("n0", 2, "leader").status("n0", 3, "follower").acked(1, "a", 0).drain_all(&["a"]);
        assert_valid(&script.history());
    }

    #[test]
    fn two_leaders_of_one_term_are_caught() {
        let mut script = Script::new();
        script.status("n0", 2, "leader").status("n1", 2, "leader").acked(1, "a", 0).drain_all(&["a"]);
        let verdict = assert_only(&script.history(), &["C14"]);
        assert_eq!(verdict.witnesses[0].what, "n0 and n1 both led term 2");
    }

    #[test]
    fn a_term_that_goes_back_is_caught() {
        let mut script = Script::new();
        script.status("n0", 3, "leader").status("n0", 2, "follower").acked(1, "a", 0).drain_all(&["a"]);
        let verdict = assert_only(&script.history(), &["C14"]);
        assert_eq!(verdict.witnesses[0].what, "the term of n0 went back from 3 to 2");
    }

    #[test]
    fn a_wiped_node_may_restart_from_term_zero() {
        let mut script = Script::new();
        script
            .status("n0", 3, "follower")
            .fault(FaultKind::Wipe, "n0", "installed")
            .status("n0", 0, "learner");
        script.acked(1, "a", 0).drain_all(&["a"]);
        assert_valid(&script.history());
        let mut script = Script::new();
        script
            .status("n0", 3, "follower")
            .fault(FaultKind::Wipe, "n1", "installed")
            .status("n0", 0, "learner");
        script.acked(1, "a", 0).drain_all(&["a"]);
        assert_only(&script.history(), &["C14"]);
    }

    #[test]
    fn a_node_that_names_another_leader_of_a_term_is_caught() {
        let mut script = Script::new();
        script.local_leader(7, 1, "n0").acked(1, "a", 0).drain_all(&["a"]);
        assert_valid(&script.history());
        script.local_leader(7, 1, "n1");
        let verdict = assert_only(&script.history(), &["C14"]);
        assert_eq!(verdict.witnesses[0].what, "n2 named n1 as the leader of term 1, which n0 led");
    }

    #[test]
    fn a_history_without_a_leader_is_unknown() {
        let script = Script::new();
        let mut history = script.history();
        history.samples.clear();
        assert_eq!(check(&history).validity, Validity::Unknown);
    }
}
