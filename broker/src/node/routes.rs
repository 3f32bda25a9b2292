//! What clients may still believe of who leads, and the node that each consumer pulls from next.
//!
//! Clients look at the route every 30 s. Until then one that knew the old leader takes broker id 0 for it, dead or not. A
//! follower's id is its node number, so that a node is found under it with the old route; with the new one, which has no such id for
//! the leader, clients take any node.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raft::{NodeId, PeerHealth, PeerView, View};

/// By then every client has looked at the route.
pub const LOOKED_WITHIN: Duration = Duration::from_secs(35);
/// A node that drains is named to consumers for no longer than this: by then the leader has asked it whether it serves.
pub const ASKED_WITHIN: Duration = Duration::from_secs(12);
/// Behind a `groupAddress`: time for the load balancer to stop sending new connections to a former leader.
const BALANCER_DELAY: Duration = Duration::from_secs(2);
/// A follower that serves a queue in another one's place sends its consumer to the leader at this interval, which spreads them anew.
const SPREAD_ANEW_S: u64 = 60;
/// The broker id of the leader in every route.
const LEADER: i64 = 0;

/// What is known of routes at clients.
#[derive(Debug, Default)]
pub struct Routes(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Who leads, and since when this node has known it.
    leader: Option<(NodeId, Duration)>,
    /// The voters other than that leader, in ascending order.
    followers: Vec<NodeId>,
    /// When this node last led, or had the group's second name.
    led: Option<Duration>,
    /// When topic routes last showed the nodes rather than a `groupAddress`.
    listed_at: Option<Duration>,
    /// Whether they show a `groupAddress` now.
    is_behind_address: bool,
    /// Since when this node prepares to be stopped.
    drains: Option<Duration>,
    /// Peers that clients can be sent to, in ascending order.
    available: Vec<NodeId>,
    /// Peers that answer, whether they serve or not.
    reachable: Vec<NodeId>,
}

impl Routes {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes in how node `me` and its group stand at `now`.
    pub fn note(&self, me: NodeId, view: &View, now: Duration) {
        let mut state = self.lock();
        if let Some(leader) = view.leader {
            state.leader = state.leader.filter(|(known, _)| *known == leader).or(Some((leader, now)));
            state.followers = view.voters.iter().copied().filter(|id| *id != leader).collect();
            state.followers.sort_unstable();
        }
        if view.leader == Some(me) {
            state.led = Some(now);
        }
        let voters = || view.peers.iter().filter(|peer| view.voters.contains(&peer.id));
        let is_available = |peer: &&PeerView| peer.health.as_ref().is_some_and(PeerHealth::is_available);
        state.available = voters().filter(is_available).map(|peer| peer.id).collect();
        state.reachable = voters().filter(|peer| peer.health.is_some()).map(|peer| peer.id).collect();
    }

    /// Records whether topic routes show a `groupAddress` at `now`.
    pub fn note_address(&self, is_behind_address: bool, now: Duration) {
        let mut state = self.lock();
        state.is_behind_address = is_behind_address;
        if !is_behind_address {
            state.listed_at = Some(now);
        }
    }

    /// Peers that are caught up, have room and are not draining.
    pub fn available(&self) -> Vec<NodeId> {
        self.lock().available.clone()
    }

    /// The broker id to which this node, `me`, sends consumers while it is not caught up. `None` if no other node would do better.
    pub fn fallback(&self, me: NodeId, now: Duration) -> Option<i64> {
        let state = self.lock();
        let (leader, since) = state.leader.unzip();
        let follower = state.available.iter().find(|id| Some(**id) != leader).map(|id| *id as i64);
        if state.available.is_empty() && !state.reachable.is_empty() {
            // An election. Broker id 0 is probably the dead leader, and would keep the consumer until it refreshes its route.
            None
        } else if leader == Some(me) {
            // Clients still find this node under broker id 0.
            follower.or(state.followers.first().map(|id| *id as i64))
        } else if since.is_some_and(|since| now.saturating_sub(since) >= LOOKED_WITHIN) {
            Some(LEADER)
        } else {
            follower.or(Some(LEADER))
        }
    }

    /// Clients find this node under the group's second name.
    pub fn is_named(&self, now: Duration) {
        self.lock().led = Some(now);
    }

    /// This node is about to be stopped, or is no longer.
    pub fn drain(&self, drains: bool, now: Duration) {
        let mut state = self.lock();
        state.drains = drains.then(|| state.drains.unwrap_or(now));
    }

    /// Whether this node is about to be stopped.
    pub fn drains(&self) -> bool {
        self.lock().drains.is_some()
    }

    /// How long some client may still need this node, which is about to be stopped; `None` if it is not.
    pub fn needed_for(&self, has_readers: bool, now: Duration) -> Option<Duration> {
        let state = self.lock();
        let begun = state.drains?;
        let left = |since: Duration, within: Duration| within.saturating_sub(now.saturating_sub(since));
        let by_route = state.led.map_or(Duration::ZERO, |led| left(led, LOOKED_WITHIN));
        let direct = if has_readers { by_route.max(left(begun, ASKED_WITHIN)) } else { by_route };
        if !state.is_behind_address {
            return Some(direct);
        }
        // Only clients whose route predates the address still connect directly.
        let by_old_route = state.listed_at.map_or(Duration::ZERO, |at| left(at, LOOKED_WITHIN));
        let by_balancer = state.led.map_or(Duration::ZERO, |led| left(led, BALANCER_DELAY));
        Some(direct.min(by_old_route).max(by_balancer))
    }

    /// The broker id under which a consumer finds the node to pull from next. `me` is this node, which is caught up.
    pub fn next_for(&self, me: NodeId, (group, queue_id): (&str, i32), now: Duration) -> i64 {
        let state = self.lock();
        let Some((leader, since)) = state.leader else { return me as i64 };
        let is_known = now.saturating_sub(since) >= LOOKED_WITHIN;
        let leader_id = if is_known { LEADER } else { leader as i64 };
        let turn = hash(group).wrapping_add(queue_id as u64);
        let among = |nodes: &[NodeId]| nodes.get((turn % nodes.len().max(1) as u64) as usize).copied();
        if leader == me {
            return among(&state.available).map_or(leader_id, |reader| reader as i64);
        }
        // A pull that waits at the leader would stall with the leader's death, so no queue goes there without a reason.
        let is_spread_anew = is_known
            && among(&state.followers) != Some(me)
            && now.as_secs().wrapping_add(turn).is_multiple_of(SPREAD_ANEW_S);
        if state.drains.is_some() {
            // A client with the new route does not find the leader by its number, and may take this node instead.
            let other = state.available.iter().find(|id| **id != leader && !is_known);
            return other.map_or(leader_id, |id| *id as i64);
        }
        if is_spread_anew { leader_id } else { me as i64 }
    }
}

fn hash(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn peer(id: NodeId, is_caught_up: bool) -> PeerView {
        PeerView { id, health: Some(PeerHealth { is_caught_up, unfit: None }), ..PeerView::default() }
    }

    fn view(leader: NodeId, peers: Vec<PeerView>) -> View {
        let mut view = View::default();
        (view.leader, view.peers, view.voters) = (Some(leader), peers, vec![1, 2, 3]);
        view
    }

    fn next(routes: &Routes, me: NodeId, now: Duration) -> Vec<i64> {
        (0..4).map(|queue_id| routes.next_for(me, ("G", queue_id), now)).collect()
    }

    #[test]
    fn a_leader_spreads_the_queues_of_a_group_over_the_followers_that_have_all() {
        let routes = Routes::default();
        routes.note(1, &view(1, vec![peer(2, true), peer(3, true)]), SECOND);
        let spread = next(&routes, 1, 99 * SECOND);
        assert!(spread == [2, 3, 2, 3] || spread == [3, 2, 3, 2], "{spread:?}");
        routes.note(1, &view(1, vec![peer(2, true), peer(3, false)]), 2 * SECOND);
        assert_eq!(next(&routes, 1, 99 * SECOND), [2; 4], "the other one lags");
        let full = Some(PeerHealth { is_caught_up: true, unfit: Some("disk full".into()) });
        let peers =
            vec![PeerView { health: full, ..peer(2, true) }, PeerView { health: None, ..peer(3, true) }];
        routes.note(1, &view(1, peers), 3 * SECOND);
        assert_eq!(next(&routes, 1, 99 * SECOND), [0; 4], "nobody but the leader");
    }

    /// With the old route 0 is the dead leader.
    #[test]
    fn no_consumer_is_sent_to_0_before_every_client_has_looked_at_the_route() {
        let routes = Routes::default();
        routes.note(1, &view(1, Vec::new()), SECOND);
        assert_eq!(next(&routes, 1, 30 * SECOND), [1; 4]);
        assert_eq!(next(&routes, 1, 40 * SECOND), [0; 4]);
        routes.note(1, &view(3, vec![peer(2, true), peer(3, true)]), 50 * SECOND);
        assert_eq!(next(&routes, 1, 60 * SECOND), [1; 4], "a follower that has all goes on");
        routes.drain(true, 60 * SECOND);
        assert_eq!(next(&routes, 1, 60 * SECOND), [2; 4], "both routes have that one");
        assert_eq!(next(&routes, 1, 90 * SECOND), [0; 4]);
    }

    #[test]
    fn a_node_is_needed_until_nobody_takes_it_for_the_leader_or_reads_from_it() {
        let routes = Routes::default();
        routes.note(1, &view(1, Vec::new()), 100 * SECOND);
        assert_eq!(routes.needed_for(true, 100 * SECOND), None, "it is not to be stopped");
        routes.drain(true, 100 * SECOND);
        routes.note(1, &view(2, Vec::new()), 101 * SECOND);
        assert_eq!(routes.needed_for(false, 105 * SECOND), Some(30 * SECOND));
        assert_eq!(routes.needed_for(false, 140 * SECOND), Some(Duration::ZERO));
        let follower = Routes::default();
        follower.note(1, &view(2, Vec::new()), 100 * SECOND);
        follower.drain(true, 100 * SECOND);
        assert_eq!(follower.needed_for(false, 100 * SECOND), Some(Duration::ZERO));
        assert_eq!(follower.needed_for(true, 102 * SECOND), Some(10 * SECOND));
        follower.drain(false, 103 * SECOND);
        assert!(!follower.drains());
    }

    #[test]
    fn behind_a_group_address_a_drain_waits_only_for_the_balancer_and_for_older_routes() {
        for (address_set_at, needed_for) in [(None, 2), (Some(10), 2), (Some(90), 25)] {
            let routes = Routes::default();
            if let Some(at) = address_set_at {
                routes.note_address(false, at * SECOND);
            }
            routes.note_address(true, 100 * SECOND);
            routes.note(1, &view(1, Vec::new()), 100 * SECOND);
            routes.drain(true, 100 * SECOND);
            assert_eq!(routes.needed_for(true, 100 * SECOND), Some(needed_for * SECOND));
        }
    }

    #[test]
    fn a_follower_sends_back_only_queues_that_the_leader_gives_to_another() {
        let (follower, leader) = (Routes::default(), Routes::default());
        follower.note(1, &view(2, Vec::new()), SECOND);
        leader.note(2, &view(2, vec![peer(1, true), peer(3, true)]), SECOND);
        for (queue, reader) in next(&leader, 2, SECOND).into_iter().enumerate() {
            let sent_back = (100..160).filter(|at| next(&follower, 1, *at * SECOND)[queue] == 0).count();
            assert_eq!(sent_back, usize::from(reader != 1));
        }
    }

    /// The last leader is probably dead, and a consumer that goes there waits for its next look at the route.
    #[test]
    fn a_follower_keeps_its_consumers_during_an_election() {
        let routes = Routes::default();
        let mut view = view(2, Vec::new());
        routes.note(1, &view, 10 * SECOND);
        view.leader = None;
        routes.note(1, &view, 11 * SECOND);
        assert_eq!(next(&routes, 1, 11 * SECOND), [1; 4]);
        view.peers = vec![peer(3, false)];
        routes.note(1, &view, 20 * SECOND);
        assert_eq!(routes.fallback(1, 20 * SECOND), None, "the other follower has no leader either");
    }

    #[test]
    fn a_node_that_is_behind_sends_consumers_to_one_that_is_not() {
        let routes = Routes::default();
        assert_eq!(routes.fallback(1, SECOND), Some(0), "it has not heard from anybody");
        routes.note(1, &view(2, vec![peer(2, true), peer(3, true)]), SECOND);
        assert_eq!(routes.fallback(1, 2 * SECOND), Some(3), "the old and the new route both have it");
        assert_eq!(routes.fallback(1, 40 * SECOND), Some(0));
        routes.note(1, &view(2, vec![peer(2, true), peer(3, false)]), 3 * SECOND);
        assert_eq!(routes.fallback(1, 3 * SECOND), Some(0));
        routes.note(1, &view(1, Vec::new()), 4 * SECOND);
        assert_eq!(routes.fallback(1, 99 * SECOND), Some(2), "a leader that is cut off");
    }
}
