//! Submitted forms and their results, so that a double click or a reload runs an action only once.

use std::collections::VecDeque;
use std::rc::Rc;

use tokio::sync::OnceCell;

use crate::page::Page;

const SUBMISSIONS_MAX: usize = 256;

/// The result of an action, which is set when the action ends.
pub type Outcome = Rc<OnceCell<Page>>;

struct Submission {
    id: String,
    user: String,
    issued_ms: u64,
    outcome: Outcome,
}

/// The latest submissions, oldest first.
#[derive(Default)]
pub struct Submissions {
    latest: VecDeque<Submission>,
    /// A form that was issued at or before this time may have been submitted and forgotten.
    forgotten_until_ms: u64,
}

impl Submissions {
    /// Returns the outcome of an earlier submission with this id, or else a new one. Returns `None` if the
    /// form is too old to tell.
    pub fn submit(&mut self, id: &str, user: &str, issued_ms: u64) -> Option<Outcome> {
        if let Some(outcome) = self.find(id, user) {
            return Some(outcome);
        }
        if issued_ms <= self.forgotten_until_ms {
            return None;
        }
        if self.latest.len() == SUBMISSIONS_MAX
            && let Some(oldest) = self.latest.pop_front()
        {
            self.forgotten_until_ms = self.forgotten_until_ms.max(oldest.issued_ms);
        }
        let outcome = Outcome::default();
        let (id, user) = (id.to_owned(), user.to_owned());
        self.latest.push_back(Submission { id, user, issued_ms, outcome: Rc::clone(&outcome) });
        Some(outcome)
    }

    pub fn find(&self, id: &str, user: &str) -> Option<Outcome> {
        let submission =
            self.latest.iter().find(|submission| submission.id == id && submission.user == user)?;
        Some(Rc::clone(&submission.outcome))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_is_never_accepted_as_new_twice() {
        let mut submissions = Submissions::default();
        let first = submissions.submit("first", "ann", 10).unwrap();
        assert!(Rc::ptr_eq(&first, &submissions.submit("first", "ann", 10).unwrap()));
        assert!(submissions.find("first", "bob").is_none());
        for number in 0..SUBMISSIONS_MAX {
            submissions.submit(&number.to_string(), "ann", 20).unwrap();
        }
        assert!(submissions.submit("first", "ann", 10).is_none());
    }
}
