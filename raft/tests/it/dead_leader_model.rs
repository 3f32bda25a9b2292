//! A small model of the rule by which a leader is held for gone, searched in full: whom it deposes, and whom never.
//!
//! Three nodes; node 0 leads when the story begins. Its process may end and be started again, it may step back by itself,
//! connections to it may break, and a wall may stand between it and a follower, behind which it lives. What follows after a
//! vote is `model.rs`'s matter, in which anybody may campaign at any time: nothing that is promised rests on this rule.

use stateright::{Checker, Model, Property};

const FOLLOWERS: [usize; 2] = [0, 1];

/// What the rule demands.
#[derive(Clone, Copy, Debug)]
struct Rules {
    /// The end of a connection alone is not enough: whoever lost it looks.
    probes: bool,
    /// A voter that is asked looks for itself.
    voter_probes: bool,
}

/// The rules of `raft::gone`.
const OURS: Rules = Rules { probes: true, voter_probes: true };

#[expect(clippy::struct_excessive_bools, reason = "a state to be searched, not one to be used")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Follower {
    /// Its connection with the leader has ended since it looked last.
    disconnected: bool,
    /// It holds the leader for gone.
    declared_dead: bool,
    /// Something refuses its connections to a leader that lives.
    is_firewalled: bool,
    /// There was such a wall.
    was_firewalled: bool,
    /// It has begun its one election.
    campaigned: bool,
    granted: bool,
}

#[expect(clippy::struct_excessive_bools, reason = "a state to be searched, not one to be used")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The leader's process runs.
    is_alive: bool,
    /// It leads the term; a process that is started again does not.
    is_leader: bool,
    starts: u8,
    breaks: u8,
    followers: [Follower; 2],
    /// Somebody was elected in the next term.
    elected: bool,
    /// The leader led when that happened.
    was_deposed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Step {
    Kill,
    Start,
    StepDown,
    /// A connection ends, and opens again or not.
    Break(usize),
    Firewall(usize),
    RemoveFirewall(usize),
    /// Whoever lost its connection looks where the leader was.
    Probe(usize),
    /// Whoever knows asks the other one, which may look and grant.
    PreVote(usize),
    Elect(usize),
}

struct Group(Rules);

impl Group {
    /// What a look at the leader shows.
    fn probe_finds_dead(&self, state: &State, follower: usize) -> bool {
        !self.0.probes || state.followers[follower].is_firewalled || !state.is_alive || !state.is_leader
    }
}

impl Model for Group {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            is_alive: true,
            is_leader: true,
            starts: 0,
            breaks: 0,
            followers: Default::default(),
            elected: false,
            was_deposed: false,
        }]
    }

    fn actions(&self, _: &State, steps: &mut Vec<Step>) {
        steps.extend([Step::Kill, Step::Start, Step::StepDown]);
        for id in FOLLOWERS {
            steps.extend([
                Step::Break(id),
                Step::Firewall(id),
                Step::RemoveFirewall(id),
                Step::Probe(id),
                Step::PreVote(id),
                Step::Elect(id),
            ]);
        }
    }

    fn next_state(&self, before: &State, step: Step) -> Option<State> {
        let mut state = before.clone();
        match step {
            Step::Kill => {
                (state.is_alive, state.is_leader) = (false, false);
                state.followers.iter_mut().for_each(|follower| follower.disconnected = true);
            }
            Step::Start if !before.is_alive && before.starts < 1 => {
                state.is_alive = true;
                state.starts += 1;
            }
            Step::StepDown if before.is_alive => state.is_leader = false,
            Step::Break(id) if before.breaks < 2 => {
                state.followers[id].disconnected = true;
                state.breaks += 1;
            }
            Step::Firewall(id) if !before.followers[id].was_firewalled => {
                let follower = &mut state.followers[id];
                (follower.is_firewalled, follower.was_firewalled, follower.disconnected) = (true, true, true);
            }
            Step::RemoveFirewall(id) => state.followers[id].is_firewalled = false,
            Step::Probe(id) if before.followers[id].disconnected => {
                state.followers[id].disconnected = false;
                state.followers[id].declared_dead = self.probe_finds_dead(before, id);
            }
            Step::PreVote(id) if before.followers[id].declared_dead && !before.followers[id].campaigned => {
                let other = 1 - id;
                state.followers[id].campaigned = true;
                let grants = !self.0.voter_probes
                    || before.followers[other].declared_dead
                    || self.probe_finds_dead(before, other);
                // Who has been granted a vote for the term does not grant one.
                if grants && !before.followers[other].granted {
                    state.followers[other].declared_dead = true;
                    state.followers[id].granted = true;
                }
            }
            Step::Elect(id) if before.followers[id].granted && !before.elected => {
                state.elected = true;
                state.was_deposed = before.is_leader;
            }
            _ => return None,
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(
                "a leader that leads is deposed only where both were walled off",
                |_, state: &State| {
                    !state.was_deposed || state.followers.iter().all(|follower| follower.was_firewalled)
                },
            ),
            Property::always("where nothing but connections ended, nobody is elected", |_, state: &State| {
                let only_breaks = state.is_alive
                    && state.is_leader
                    && state.starts == 0
                    && state.followers.iter().all(|follower| !follower.was_firewalled);
                !only_breaks || !state.elected
            }),
            Property::sometimes("a leader that was killed is replaced", |_, state: &State| {
                state.elected && !state.is_alive && !state.was_deposed && state.starts == 0
            }),
            Property::sometimes("one that was started again is replaced", |_, state: &State| {
                state.elected && state.is_alive && state.starts == 1
            }),
        ]
    }
}

/// Which promises the rules break.
fn violations(rules: Rules) -> Vec<&'static str> {
    let checker = Group(rules).checker().threads(2).spawn_bfs().join();
    println!("{rules:?}: {} states", checker.unique_state_count());
    let invariants = [
        "a leader that leads is deposed only where both were walled off",
        "where nothing but connections ended, nobody is elected",
    ];
    for example in ["a leader that was killed is replaced", "one that was started again is replaced"] {
        assert!(checker.discovery(example).is_some(), "never {example}");
    }
    invariants.into_iter().filter(|invariant| checker.discovery(invariant).is_some()).collect()
}

#[test]
fn a_reachable_leader_is_never_deposed() {
    assert_eq!(violations(OURS), [] as [&str; 0]);
}

/// That the search would see it.
#[test]
fn without_probes_a_live_leader_is_deposed() {
    assert!(!violations(Rules { probes: false, ..OURS }).is_empty());
    assert!(!violations(Rules { voter_probes: false, ..OURS }).is_empty());
}
