//! An exhaustive model check of dead leader detection, to establish which leaders it can depose.
//!
//! There are three nodes, one of which starts as the leader. The leader can be killed, restart or step down,
//! its connections can break, and a firewall can refuse a follower's connections to it. Safety after a vote
//! is covered by `model.rs`, in which any node may campaign at any time, so it does not depend on these
//! rules.

use stateright::{Checker, Model, Property};

const FOLLOWERS: [usize; 2] = [0, 1];

/// The rules under test.
#[derive(Clone, Copy, Debug)]
struct Rules {
    /// A follower probes the leader after a disconnect, instead of declaring it dead right away.
    probes: bool,
    /// A voter runs its own probe before it grants a pre-vote.
    voter_probes: bool,
}

/// The rules that `election/dead_leader.rs` implements.
const OURS: Rules = Rules { probes: true, voter_probes: true };

#[expect(clippy::struct_excessive_bools, reason = "the flags are independent parts of the model's state")]
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Follower {
    /// Its connection to the leader has closed since its last probe.
    disconnected: bool,
    /// It has declared the leader dead.
    declared_dead: bool,
    /// A firewall refuses its connections to the leader.
    is_firewalled: bool,
    /// A firewall has done so at some point.
    was_firewalled: bool,
    /// It has started its one election.
    campaigned: bool,
    granted: bool,
}

#[expect(clippy::struct_excessive_bools, reason = "the flags are independent parts of the model's state")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The leader's process is running.
    is_alive: bool,
    /// It is the leader of the term. A restarted process is not.
    is_leader: bool,
    starts: u8,
    breaks: u8,
    followers: [Follower; 2],
    /// A leader was elected in the next term.
    elected: bool,
    /// The old leader was still leading at that point.
    was_deposed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Step {
    Kill,
    Start,
    Resign,
    /// A connection closes.
    Break(usize),
    Firewall(usize),
    RemoveFirewall(usize),
    /// A disconnected follower probes the leader.
    Probe(usize),
    /// A follower that has declared the leader dead sends a pre-vote to the other one.
    PreVote(usize),
    Elect(usize),
}

struct Group(Rules);

impl Group {
    /// Whether this follower's probe finds the leader dead.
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
        steps.extend([Step::Kill, Step::Start, Step::Resign]);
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
            Step::Resign if before.is_alive => state.is_leader = false,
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
                // A follower that has won a vote in this term does not grant one.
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
                "an active leader is deposed only if both followers were firewalled",
                |_, state: &State| {
                    !state.was_deposed || state.followers.iter().all(|follower| follower.was_firewalled)
                },
            ),
            Property::always("closed connections alone never cause an election", |_, state: &State| {
                let only_breaks = state.is_alive
                    && state.is_leader
                    && state.starts == 0
                    && state.followers.iter().all(|follower| !follower.was_firewalled);
                !only_breaks || !state.elected
            }),
            Property::sometimes("a leader that was killed is replaced", |_, state: &State| {
                state.elected && !state.is_alive && !state.was_deposed && state.starts == 0
            }),
            Property::sometimes("a leader that restarted is replaced", |_, state: &State| {
                state.elected && state.is_alive && state.starts == 1
            }),
        ]
    }
}

/// The invariants that `rules` violate.
fn violations(rules: Rules) -> Vec<&'static str> {
    let checker = Group(rules).checker().threads(2).spawn_bfs().join();
    println!("{rules:?}: {} states", checker.unique_state_count());
    let invariants = [
        "an active leader is deposed only if both followers were firewalled",
        "closed connections alone never cause an election",
    ];
    for example in ["a leader that was killed is replaced", "a leader that restarted is replaced"] {
        assert!(checker.discovery(example).is_some(), "never {example}");
    }
    invariants.into_iter().filter(|invariant| checker.discovery(invariant).is_some()).collect()
}

#[test]
fn a_reachable_leader_is_never_deposed() {
    assert_eq!(violations(OURS), [] as [&str; 0]);
}

/// Shows that the model check can find a violation.
#[test]
fn without_probes_a_live_leader_is_deposed() {
    assert!(!violations(Rules { probes: false, ..OURS }).is_empty());
    assert!(!violations(Rules { voter_probes: false, ..OURS }).is_empty());
}
