//! C20, crash: no node exits unexpectedly or stops applying its log. A failed assertion counts as a crash.

use super::verdict::Verdict;
use crate::history::History;

/// Checks that no node exited on its own.
pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new("C20", "crash");
    for (at, message) in &history.exits {
        verdict.reject(message.clone(), [at.event]);
    }
    verdict
}

#[cfg(test)]
mod tests {
    use crate::checker::script::{Script, assert_only};

    #[test]
    fn an_unexpected_exit_is_reported() {
        let mut script = Script::new();
        script.acked(1, "a", 0).exit("n1", "signal: 6 (SIGABRT)").drain_all(&["a"]);
        let verdict = assert_only(&script.history(), &["C20"]);
        assert_eq!(verdict.witnesses[0].what, "n1: signal: 6 (SIGABRT)");
    }
}
