//! An exhaustively checked model of ordered sends. A node must get its clients' sends into the log once and
//! in order, while leaders fail and streams break.
//!
//! There is one node with a few sends, and one leader per term. The node packs sends into frames and writes
//! them to a stream to the leader. If the stream breaks within the term, the node opens a new one and resends
//! every frame without a response. When the term ends, the node *settles*: it looks up its sends in the log
//! and resubmits the missing ones.
//!
//! A frame that is resent in the same term keeps its sequence numbers and its `previous`. A frame that has
//! expired is resent too, but marked as *given up*. A leader that has not accepted those numbers consumes
//! them and responds "not stored", and one that has repeats its earlier response. If the node skipped the
//! frame, every later frame of the term would wait for its numbers.
//!
//! Each step may happen at any time or never, so the search covers every pause. [`Limits`] bounds the number
//! of failures, and `TRIREME_MODEL_DEEP=1` raises those bounds.

use stateright::{Checker, HasDiscoveries, Model, Property};

const LIMITS: Limits =
    Limits { terms: 3, sends: 3, breaks: 2, invalid: 1, refusals: 1, snapshots: 1, aged: 1, failures: 3 };

/// Takes about a minute on two cores, and 500 MiB of memory.
const DEEP_LIMITS: Limits =
    Limits { terms: 4, sends: 3, breaks: 2, invalid: 2, refusals: 2, snapshots: 2, aged: 2, failures: 3 };

/// Enough for every [`Fault`].
const FAULT_LIMITS: Limits =
    Limits { terms: 3, sends: 2, breaks: 1, invalid: 1, refusals: 1, snapshots: 1, aged: 1, failures: 2 };

const FRAME_SENDS_MAX: usize = 2;

const ONCE: &str = "the log has each send at most once";
const IN_ORDER: &str = "the log has the sends in order";
const ACKNOWLEDGED: &str = "the log has every acknowledged send";
const REFUSED: &str = "the log has no refused send";
const NO_GAP: &str = "the newest stream has every frame that the leader needs next";
const ANSWERED: &str = "every send gets an answer once nothing more fails";

/// A rule that the node or the leader breaks on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The node settles a term as soon as it hears of a later one, without waiting to apply an entry from it.
    SettleEarly,
    /// The node assigns new sequence numbers when it resends within a term.
    Renumber,
    /// The node settles as if it had seen the entries that a snapshot skipped.
    SettleAcrossSnapshot,
    /// The node sends in the new term while frames of the old one are still unanswered.
    BypassSequencer,
    /// The leader proposes a rejected entry again, after a later one.
    RefusedBehindLater,
    /// The leader accepts a frame without having accepted the previous one.
    IgnorePrevious,
    /// The node drops an expired frame instead of resending it as given up.
    SkipAged,
}

/// Bit `n` represents sequence number `n`. Sequence numbers start at 1.
type Numbers = u16;

fn iter_numbers(numbers: Numbers) -> impl Iterator<Item = u32> {
    (1..Numbers::BITS).filter(move |number| numbers & (1 << number) != 0)
}

/// The highest sequence number; 0 if there is none.
fn last(numbers: Numbers) -> u32 {
    numbers.checked_ilog2().unwrap_or(0)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Entry {
    term: u8,
    /// Empty in the first entry of a term.
    numbers: Numbers,
}

fn numbers_in<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Numbers {
    entries.into_iter().fold(0, |all, entry| all | entry.numbers)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Frame {
    term: u8,
    /// The last sequence number of the node's previous frame in this term; 0 if there is none.
    previous: u32,
    numbers: Numbers,
    is_given_up: bool,
}

/// The leader of one term.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
struct Leader {
    /// Cleared when the committed log conflicts with it: this leader can no longer commit anything.
    log: Vec<Entry>,
    taken: Numbers,
    /// The last sequence number that the leader has accepted.
    last_taken: u32,
    appended: Numbers,
    /// Entries that Raft rejected. The leader holds them back.
    held: Vec<Numbers>,
}

impl Leader {
    fn has_accepted(&self, frame: Frame) -> bool {
        self.taken & frame.numbers != 0
    }

    fn append(&mut self, term: u8, numbers: Numbers) {
        self.appended |= numbers;
        self.log.push(Entry { term, numbers });
    }
}

/// The node's response to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Response {
    /// The leader reported the send as stored.
    Stored,
    /// The node found the send in the log.
    Found,
    /// The send is not stored.
    Refused,
    /// The node cannot know whether the send is stored.
    Unknown,
}

/// A frame that has been sent and has no response yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct OpenFrame {
    frame: Frame,
    /// The node has installed a snapshot since it sent the frame.
    is_blind: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The committed log. The node has applied all of it.
    committed: Vec<Entry>,
    /// The leader of term 1 comes first.
    leaders: Vec<Leader>,
    /// The response to each send. The first send has sequence number 1.
    answers: Vec<Option<Response>>,
    /// Sends that are queued in the sequencer.
    waiting: Numbers,
    open: Vec<OpenFrame>,
    /// The term in which the node last sent.
    sent_term: u8,
    /// The last sequence number that the node sent in that term.
    last_sent: u32,
    /// Frames on the newest stream that the leader has not read.
    stream: Vec<Frame>,
    /// Frames on older streams. The leader may still read them, in any order.
    late: Vec<Frame>,
    /// How many committed entries the node has not seen, because a snapshot skipped them.
    skipped: usize,
    /// The highest sequence number that is too old to be resent.
    too_old: u32,
    left: Limits,
}

impl State {
    fn leader(&self, term: u8) -> &Leader {
        &self.leaders[usize::from(term) - 1]
    }

    fn leader_mut(&mut self, term: u8) -> &mut Leader {
        &mut self.leaders[usize::from(term) - 1]
    }

    /// Whether this leader's log may still become the committed one.
    fn is_live(&self, term: u8) -> bool {
        self.leader(term).log.starts_with(&self.committed)
    }

    /// The index of the send with this sequence number. Only [`Fault::Renumber`] gives a send a second one.
    fn send_of(&self, number: u32) -> usize {
        (number as usize - 1) % self.answers.len()
    }

    /// The sends in the committed log, in log order.
    fn stored(&self) -> impl Iterator<Item = usize> {
        self.committed.iter().flat_map(|entry| iter_numbers(entry.numbers)).map(|number| self.send_of(number))
    }

    fn answer(&mut self, number: u32, answer: Response) {
        let send = self.send_of(number);
        self.answers[send] = Some(answer);
    }

    /// Whether the oldest send of a frame is too old.
    fn is_too_old(&self, frame: Frame) -> bool {
        iter_numbers(frame.numbers).any(|number| self.send_of(number) < self.too_old as usize)
    }

    /// Removes state that cannot affect later steps, to shrink the search space.
    fn normalize(&mut self) {
        for term in 1..=self.leaders.len() as u8 {
            if !self.is_live(term) {
                self.leader_mut(term).log.clear();
                if self.sent_term != term && self.open.iter().all(|open| open.frame.term != term) {
                    *self.leader_mut(term) = Leader::default();
                }
            }
        }
        while self.stream.first().is_some_and(|frame| self.leader(frame.term).has_accepted(*frame)) {
            self.stream.remove(0);
        }
        let mut late = std::mem::take(&mut self.late);
        late.retain(|frame| self.is_live(frame.term) && !self.leader(frame.term).has_accepted(*frame));
        late.sort_unstable();
        late.dedup();
        self.late = late;
        if self.open.is_empty() {
            (self.skipped, self.too_old) = (0, 0);
        }
    }
}

/// The size of the model, and how often each failure may occur.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Limits {
    terms: u8,
    sends: u8,
    /// Streams that break within a term.
    breaks: u8,
    /// Sends that the leader rejects, such as oversized ones.
    invalid: u8,
    /// Entries that Raft rejects.
    refusals: u8,
    /// Snapshots that the node installs.
    snapshots: u8,
    /// Sends that become too old.
    aged: u8,
    /// The total across all of these failures.
    failures: u8,
}

impl Limits {
    fn sum(self) -> u8 {
        self.breaks + self.invalid + self.refusals + self.snapshots + self.aged
    }
}

/// What the leader does with the sends in a frame that it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Acceptance {
    Append,
    /// The leader rejects the send with this sequence number and appends the others.
    AppendWithout(u32),
    /// Raft rejects the entry, and the leader holds it back.
    Hold,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    /// The node sends the oldest queued sends as one frame.
    Send {
        term: u8,
        count: usize,
    },
    /// The leader reads the next frame of the newest stream, or a late one.
    Read {
        late: Option<usize>,
        acceptance: Acceptance,
    },
    /// The leader retries proposing an entry that it held back.
    ProposeAgain {
        term: u8,
        held: usize,
    },
    /// The leader answers a frame.
    Answer {
        open: usize,
    },
    BreakStream,
    /// The new leader starts with this much of an older leader's log.
    Elect {
        older: usize,
        length: usize,
    },
    /// The newest leader commits its next entry.
    Commit,
    Settle,
    InstallSnapshot,
    /// The oldest unanswered send becomes too old.
    Age,
}

struct Sends {
    fault: Option<Fault>,
    limits: Limits,
}

impl Sends {
    fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    /// The term that the node has reached. It settles all older ones, and sends in none of them.
    fn reached(&self, state: &State) -> u8 {
        if self.has(Fault::SettleEarly) {
            return state.leaders.len() as u8;
        }
        state.committed.last().map_or(1, |entry| entry.term)
    }

    fn accepts(&self, state: &State, frame: Frame) -> bool {
        let leader = state.leader(frame.term);
        let is_next = frame.previous == leader.last_taken || self.has(Fault::IgnorePrevious);
        is_next && !leader.has_accepted(frame)
    }

    fn read(&self, state: &mut State, frame: Frame, acceptance: Acceptance) {
        if !self.accepts(state, frame) {
            return;
        }
        let leader = state.leader_mut(frame.term);
        leader.taken |= frame.numbers;
        leader.last_taken = last(frame.numbers);
        if frame.is_given_up {
            return;
        }
        match acceptance {
            Acceptance::Append => leader.append(frame.term, frame.numbers),
            Acceptance::AppendWithout(number) => {
                let valid = frame.numbers & !(1 << number);
                if valid != 0 {
                    leader.append(frame.term, valid);
                }
                state.left.invalid -= 1;
            }
            Acceptance::Hold => {
                leader.held.push(frame.numbers);
                state.left.refusals -= 1;
            }
        }
    }

    /// The leader's response for one accepted sequence number, once the outcome is known.
    fn answer(state: &State, term: u8, number: u32) -> Option<Response> {
        let leader = state.leader(term);
        let stored = numbers_in(state.committed.iter().filter(|entry| entry.term == term));
        let has = |numbers: Numbers| numbers & (1 << number) != 0;
        if has(stored) {
            return Some(Response::Stored);
        }
        let is_held = leader.held.iter().any(|held| has(*held));
        let is_behind = last(stored) > number;
        let is_in_flight = has(leader.appended) || (is_held && !is_behind);
        (!is_in_flight).then_some(Response::Refused)
    }

    /// Resolves every frame of a finished term, or returns its sends to the sequencer.
    fn settle(&self, state: &mut State) {
        let reached = self.reached(state);
        let seen = numbers_in(&state.committed[state.skipped..]);
        for OpenFrame { frame, is_blind } in std::mem::take(&mut state.open) {
            if frame.term >= reached {
                state.open.push(OpenFrame { frame, is_blind });
                continue;
            }
            for number in iter_numbers(frame.numbers) {
                if seen & (1 << number) != 0 {
                    state.answer(number, Response::Found);
                } else if is_blind && !self.has(Fault::SettleAcrossSnapshot) {
                    state.answer(number, Response::Unknown);
                } else if last(seen) > number || number <= state.too_old {
                    state.answer(number, Response::Refused);
                } else {
                    state.waiting |= 1 << number;
                }
            }
        }
    }

    /// Resends every unanswered frame on a new stream.
    fn resend(&self, state: &mut State) {
        for OpenFrame { mut frame, is_blind } in std::mem::take(&mut state.open) {
            if frame.term == state.sent_term {
                frame.is_given_up = state.is_too_old(frame);
                if frame.is_given_up && self.has(Fault::SkipAged) {
                    iter_numbers(frame.numbers).for_each(|number| state.answer(number, Response::Unknown));
                    continue;
                }
                if self.has(Fault::Renumber) {
                    frame.numbers <<= state.answers.len();
                    frame.previous = std::mem::replace(&mut state.last_sent, last(frame.numbers));
                }
                state.stream.push(frame);
            }
            state.open.push(OpenFrame { frame, is_blind });
        }
    }

    /// Whether every send gets a response if nothing else fails and no late frame arrives.
    fn terminates(&self, state: &State) -> bool {
        let mut state = state.clone();
        let mut steps = Vec::new();
        while state.answers.contains(&None) {
            steps.clear();
            self.actions(&state, &mut steps);
            let newest = state.leaders.len() as u8;
            let next = steps.iter().find_map(|step| {
                let is_progress = match step {
                    Step::Send { term, .. } => *term == newest,
                    Step::Read { late, acceptance } => late.is_none() && *acceptance == Acceptance::Append,
                    Step::ProposeAgain { .. } | Step::Answer { .. } | Step::Commit | Step::Settle => true,
                    _ => false,
                };
                is_progress.then(|| self.next_state(&state, *step)).flatten()
            });
            let Some(next) = next else { return false };
            state = next;
        }
        true
    }
}

impl Model for Sends {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let log = vec![Entry { term: 1, numbers: 0 }];
        vec![State {
            committed: log.clone(),
            leaders: vec![Leader { log, ..Leader::default() }],
            answers: vec![None; usize::from(self.limits.sends)],
            waiting: (1..=self.limits.sends).fold(0, |all, number| all | 1 << number),
            open: Vec::new(),
            sent_term: 1,
            last_sent: 0,
            stream: Vec::new(),
            late: Vec::new(),
            skipped: 0,
            too_old: 0,
            left: self.limits,
        }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        for term in state.sent_term.max(self.reached(state))..=state.leaders.len() as u8 {
            let is_shut = state.open.iter().any(|open| open.frame.term != term);
            if !is_shut || self.has(Fault::BypassSequencer) {
                let count_max = iter_numbers(state.waiting).count().min(FRAME_SENDS_MAX);
                steps.extend((1..=count_max).map(|count| Step::Send { term, count }));
            }
        }
        let next = state.stream.first().map(|frame| (None, *frame));
        let late = state.late.iter().enumerate().map(|(at, frame)| (Some(at), *frame));
        for (late, frame) in next.into_iter().chain(late) {
            steps.push(Step::Read { late, acceptance: Acceptance::Append });
            if !self.accepts(state, frame) || frame.is_given_up {
                continue;
            }
            if state.left.refusals > 0 {
                steps.push(Step::Read { late, acceptance: Acceptance::Hold });
            }
            if state.left.invalid > 0 {
                let takings = iter_numbers(frame.numbers).map(Acceptance::AppendWithout);
                steps.extend(takings.map(|acceptance| Step::Read { late, acceptance }));
            }
        }
        for (leader, term) in state.leaders.iter().zip(1..) {
            steps.extend((0..leader.held.len()).map(|held| Step::ProposeAgain { term, held }));
        }
        steps.extend((0..state.open.len()).map(|open| Step::Answer { open }));
        if state.leaders.len() < usize::from(self.limits.terms) {
            let mut logs: Vec<&[Entry]> = Vec::new();
            for (older, leader) in state.leaders.iter().enumerate() {
                if !leader.log.starts_with(&state.committed) {
                    continue;
                }
                for length in state.committed.len()..=leader.log.len() {
                    if !logs.contains(&&leader.log[..length]) {
                        logs.push(&leader.log[..length]);
                        steps.push(Step::Elect { older, length });
                    }
                }
            }
        }
        steps.push(Step::Commit);
        if !state.open.is_empty() {
            steps.push(Step::Settle);
            if state.left.breaks > 0 {
                steps.push(Step::BreakStream);
            }
            if state.left.snapshots > 0 && state.skipped < state.committed.len() {
                steps.push(Step::InstallSnapshot);
            }
        }
        if state.left.aged > 0 {
            steps.push(Step::Age);
        }
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let mut state = before.clone();
        match step {
            Step::Send { term, count } => {
                if state.sent_term != term {
                    state.late.append(&mut state.stream);
                    (state.sent_term, state.last_sent) = (term, 0);
                }
                let numbers =
                    iter_numbers(state.waiting).take(count).fold(0, |all, number| all | 1 << number);
                state.waiting &= !numbers;
                let previous = std::mem::replace(&mut state.last_sent, last(numbers));
                let frame = Frame { term, previous, numbers, is_given_up: false };
                state.open.push(OpenFrame { frame, is_blind: false });
                state.stream.push(frame);
            }
            Step::Read { late, acceptance } => {
                let frame = match late {
                    Some(at) => state.late.remove(at),
                    None => state.stream.remove(0),
                };
                self.read(&mut state, frame, acceptance);
            }
            Step::ProposeAgain { term, held } => {
                let leader = state.leader_mut(term);
                let numbers = leader.held.remove(held);
                if last(leader.appended) > last(numbers) && !self.has(Fault::RefusedBehindLater) {
                    return None;
                }
                leader.append(term, numbers);
            }
            Step::Answer { open } => {
                let frame = state.open.remove(open).frame;
                if !before.leader(frame.term).has_accepted(frame) {
                    return None;
                }
                for number in iter_numbers(frame.numbers) {
                    state.answer(number, Self::answer(before, frame.term, number)?);
                }
            }
            Step::BreakStream => {
                state.left.breaks -= 1;
                state.late.append(&mut state.stream);
                self.resend(&mut state);
            }
            Step::Elect { older, length } => {
                let mut log = state.leaders[older].log[..length].to_vec();
                log.push(Entry { term: state.leaders.len() as u8 + 1, numbers: 0 });
                state.leaders.push(Leader { log, ..Leader::default() });
            }
            Step::Commit => {
                // A leader commits by counting replicas only for entries of its own term (Raft paper, 5.4.2).
                let newest = state.leaders.len() as u8;
                let log = &state.leader(newest).log;
                let next = (state.committed.len()..log.len()).find(|at| log[*at].term == newest)?;
                state.committed = log[..=next].to_vec();
            }
            Step::Settle => self.settle(&mut state),
            Step::InstallSnapshot => {
                state.left.snapshots -= 1;
                state.skipped = state.committed.len();
                state.open.iter_mut().for_each(|open| open.is_blind = true);
            }
            Step::Age => {
                let oldest = state.answers.iter().position(Option::is_none)? as u32 + 1;
                state.left.aged -= 1;
                state.too_old = oldest;
                if state.waiting & (1 << oldest) != 0 {
                    // The log does not have this send, and no leader can still store it.
                    state.waiting &= !(1 << oldest);
                    state.answer(oldest, Response::Refused);
                }
            }
        }
        if self.limits.sum() - state.left.sum() > self.limits.failures {
            return None;
        }
        state.normalize();
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONCE, |_, state: &State| {
                let mut seen = vec![false; state.answers.len()];
                state.stored().all(|send| !std::mem::replace(&mut seen[send], true))
            }),
            Property::always(IN_ORDER, |_, state: &State| state.stored().is_sorted()),
            Property::always(ACKNOWLEDGED, |_, state: &State| {
                let is_stored = |send| state.stored().any(|stored| stored == send);
                (0..state.answers.len()).all(|send| match state.answers[send] {
                    Some(Response::Stored | Response::Found) => is_stored(send),
                    _ => true,
                })
            }),
            Property::always(REFUSED, |_, state: &State| {
                state.stored().all(|send| state.answers[send] != Some(Response::Refused))
            }),
            Property::always(NO_GAP, |_, state: &State| {
                state.stream.first().is_none_or(|frame| frame.previous == state.leader(frame.term).last_taken)
            }),
            Property::always(ANSWERED, |model: &Self, state: &State| model.terminates(state)),
            Property::sometimes("the node finds all sends in the log", |_, state: &State| {
                state.answers.iter().all(|answer| *answer == Some(Response::Found))
            }),
            Property::sometimes("a send is refused and the next one is stored", |_, state: &State| {
                state.answers.starts_with(&[Some(Response::Refused), Some(Response::Stored)])
            }),
            Property::sometimes("the node gives up a frame that is stored", |_, state: &State| {
                let stored = numbers_in(&state.committed);
                state.open.iter().any(|open| open.frame.is_given_up && open.frame.numbers & stored != 0)
            }),
            Property::sometimes(
                "the leader takes a given up frame, and then a later one",
                |_, state: &State| {
                    state.open.iter().any(|OpenFrame { frame, .. }| {
                        let leader = state.leader(frame.term);
                        let is_dropped = leader.taken & !leader.appended & frame.numbers == frame.numbers;
                        frame.is_given_up && is_dropped && leader.last_taken > last(frame.numbers)
                    })
                },
            ),
        ]
    }
}

#[test]
#[ignore = "slow"]
fn our_rules_break_no_invariant() {
    let is_deep = std::env::var_os("TRIREME_MODEL_DEEP").is_some();
    let limits = if is_deep { DEEP_LIMITS } else { LIMITS };
    let checker = Sends { fault: None, limits }
        .checker()
        .threads(2)
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join();
    println!("{} states, depth {}", checker.unique_state_count(), checker.max_depth());
    checker.assert_properties();
}

/// Searches until the fault breaks this invariant. One thread finds the shortest path.
fn assert_breaks(fault: Fault, invariant: &'static str) {
    let checker = Sends { fault: Some(fault), limits: FAULT_LIMITS }
        .checker()
        .finish_when(HasDiscoveries::AnyOf([invariant].into()))
        .spawn_bfs()
        .join();
    let path = checker.discovery(invariant).map(stateright::Path::into_actions);
    println!("{fault:?}: {} states, {path:?}", checker.unique_state_count());
    assert!(path.is_some(), "{fault:?} does not break \"{invariant}\"");
}

#[test]
fn a_node_that_settles_before_it_applies_the_later_term_stores_a_send_twice() {
    assert_breaks(Fault::SettleEarly, ONCE);
}

#[test]
fn a_node_that_sends_again_with_new_numbers_stores_a_send_twice() {
    assert_breaks(Fault::Renumber, ONCE);
}

#[test]
fn a_node_that_settles_across_a_snapshot_stores_a_send_twice() {
    assert_breaks(Fault::SettleAcrossSnapshot, ONCE);
}

#[test]
fn a_send_that_bypasses_the_closed_sequencer_overtakes_an_older_one() {
    assert_breaks(Fault::BypassSequencer, IN_ORDER);
}

#[test]
fn a_refused_entry_that_the_leader_proposes_behind_a_later_one_is_out_of_order() {
    assert_breaks(Fault::RefusedBehindLater, IN_ORDER);
}

#[test]
fn a_leader_that_ignores_previous_stores_sends_out_of_order() {
    assert_breaks(Fault::IgnorePrevious, IN_ORDER);
}

#[test]
fn a_node_that_skips_a_frame_that_is_too_old_leaves_a_gap() {
    assert_breaks(Fault::SkipAged, NO_GAP);
}
