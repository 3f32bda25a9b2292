//! A topic's step in a move, and the change that follows it.

use client::protocol::perm::{READ, WRITE};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    NotStarted,
    /// Consumers read the target's queues, but producers do not use them yet.
    Prepared,
    /// Both sides take sends.
    Open,
    /// The target takes sends, but delivers nothing until the source has drained.
    Held,
    /// The source takes no sends. A topic that was read-only before the move goes straight here.
    Closed,
}

impl Step {
    /// Derives the step from the topic's permissions.
    pub fn of(source: i32, target: Option<i32>) -> Self {
        match target {
            None => Self::NotStarted,
            Some(target) if target & READ == 0 => Self::Held,
            Some(_) if source & WRITE == 0 => Self::Closed,
            Some(target) if target & WRITE == 0 => Self::Prepared,
            Some(_) => Self::Open,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::NotStarted => "not started",
            Self::Prepared => "prepared",
            Self::Open => "open",
            Self::Held => "held",
            Self::Closed => "closed",
        }
    }
}

/// The next thing to do for a topic that exists on both sides, once the routes show its permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    SetTarget(i32),
    SetSource(i32),
    /// Wait until the source's queues have stopped growing.
    AwaitQuiet,
    /// Also wait until they are consumed, and then give the target this permission.
    Release(i32),
    Done,
}

pub(super) fn next_action(source: i32, target: i32, is_ordered: bool, is_closing: bool) -> Action {
    let step = Step::of(source, Some(target));
    let is_ordered = is_ordered || step == Step::Held;
    match step {
        Step::Prepared if is_ordered => Action::SetTarget((target | WRITE) & !READ),
        Step::Prepared => Action::SetTarget(target | WRITE),
        _ if !is_ordered && !is_closing => Action::Done,
        _ if source & WRITE != 0 => Action::SetSource(source & !WRITE),
        _ if is_ordered => Action::Release(target | READ),
        _ => Action::AwaitQuiet,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The permissions that a topic goes through.
    fn path(mut perms: (i32, i32), is_ordered: bool, is_closing: bool) -> Vec<(i32, i32)> {
        let mut path = Vec::new();
        while path.last() != Some(&perms) {
            path.push(perms);
            match next_action(perms.0, perms.1, is_ordered, is_closing) {
                Action::SetTarget(perm) | Action::Release(perm) => perms.1 = perm,
                Action::SetSource(perm) => perms.0 = perm,
                Action::AwaitQuiet | Action::Done => {}
            }
        }
        path
    }

    #[test]
    fn one_side_always_takes_sends() {
        assert_eq!(path((6, 4), false, false), [(6, 4), (6, 6)]);
        assert_eq!(path((7, 5), false, true), [(7, 5), (7, 7), (5, 7)]);
        assert_eq!(path((6, 4), true, false), [(6, 4), (6, 2), (4, 2), (4, 6)]);
    }

    #[test]
    fn a_held_topic_resumes_without_its_flag() {
        assert_eq!(path((6, 2), false, false), [(6, 2), (4, 2), (4, 6)]);
    }

    #[test]
    fn a_read_only_topic_stays_read_only() {
        for is_ordered in [false, true] {
            assert_eq!(path((4, 4), is_ordered, true), [(4, 4)]);
        }
    }
}
