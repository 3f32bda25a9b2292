//! The fence of a node that may have forgotten what it once promised: its directory is new, its disk was put back to an
//! older state, its log ends before something it knew, or it was in async mode when its machine lost power.
//!
//! Without the fence, such a node and one lagging follower could elect a leader that misses acknowledged
//! entries. So a fenced node starts no election and grants no vote until one of these holds:
//!
//! 1. It has taken in what a leader of its term has committed, or has become that leader by 2. It may then do everything again.
//! 2. It has heard the last entry and the term of every other voter. It may then vote, but only for a
//!    candidate that has at least the highest entry of them, in a term that none of them has seen yet, and
//!    campaign if it has that entry itself. This is for the day on which all nodes are fenced, and the
//!    first election needs all of them; the very first start of a group is such a day.
//!
//! A node that is not [`Standing::Intact`] has forgotten its votes too. Another leader than the one it follows may have
//! been elected with one of them, and may have committed entries that only the two of them had. So it is not
//! let out by 1 before 2 holds as well, and it forms no group before it knows that there is none. Nor does it
//! *acknowledge* an entry before 2 holds, and then none of a term below the highest it heard of
//! ([`Network::may_acknowledge`]): a deposed leader and it would be a majority. `tests/it/model.rs` searches these
//! rules in full, and shows what goes wrong without each of them.
//!
//! A group is founded by one member only, once all of them are there and empty, or once a majority is and the operator
//! has said so. The others learn its id from whoever has it; an id alone makes no group, since its founder may have died
//! before the first entry. The decisions are here, what follows from them is in
//! [`crate::housekeeping::fence_task`].
//!
//! [`Standing::Intact`]: crate::membership::identity::Standing::Whole
//! [`Network::may_acknowledge`]: crate::network::Network::may_acknowledge

use std::collections::{BTreeMap, BTreeSet};

use platform::mutants::is_active;
use store::LogPoint;

use crate::NodeId;
use crate::membership::identity::{GroupId, PeerRecord, founder};

/// Who may be voted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fence {
    /// Whoever raft allows.
    Open,
    /// Nobody.
    Closed,
    /// A candidate whose last entry is at or above `last`, in a term above `term`.
    Above { last: Option<LogPoint>, term: u64 },
}

/// What a peer told of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerReport {
    pub(crate) last: Option<LogPoint>,
    pub(crate) term: u64,
    pub(crate) is_new_directory: bool,
    /// The group it belongs to, if it knows of one.
    pub(crate) group_id: Option<GroupId>,
    /// Its operator has said that members which are not there may be left out.
    pub(crate) is_forced: bool,
    /// Those with a vote, as its log has it; empty before it has a group.
    pub(crate) voters: BTreeSet<NodeId>,
    /// What it remembers of the node that asks.
    pub(crate) record_of_caller: PeerRecord,
}

impl PeerReport {
    /// Whether it never belonged to a group, or to one that has nothing in it but its membership.
    fn is_new(&self) -> bool {
        self.is_new_directory && self.last.is_none_or(|last| last.log_index == 0)
    }
}

impl PeerReport {
    /// Whether its directory is new, and there is no entry in it.
    pub(crate) fn is_empty(&self) -> bool {
        self.is_new_directory && self.last.is_none()
    }
}

impl Fence {
    /// Whether a candidate for `term` with this last entry may be voted for.
    pub(crate) fn admits(self, candidate_term: u64, candidate_last: Option<LogPoint>) -> bool {
        match self {
            _ if is_active("no-fence") => true,
            Self::Open => true,
            Self::Closed => false,
            Self::Above { last, term } => candidate_last >= last && candidate_term > term,
        }
    }
}

/// What a closed fence is judged from.
pub(crate) struct FenceInputs<'a> {
    /// This node.
    pub(crate) own_id: NodeId,
    /// The group it belongs to, if it knows of one.
    pub(crate) group_id: Option<GroupId>,
    /// Its directory is new and empty, and it is one of those who form the group.
    pub(crate) may_bootstrap: bool,
    /// The operator has said that members which are not there may be left out.
    pub(crate) is_forced: bool,
    pub(crate) voters: &'a BTreeSet<NodeId>,
    pub(crate) reports: &'a BTreeMap<NodeId, PeerReport>,
}

/// What follows from what was heard so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FenceDecision {
    /// Nothing yet: these members were not heard.
    Missing(Vec<NodeId>),
    /// Nothing yet: there is no group, and it is for this member to found it.
    AwaitFounder(NodeId),
    /// Members belong to different groups: one of the addresses, or of the disks, is of another cluster.
    ConflictingGroups(BTreeSet<GroupId>),
    /// There is no group, and it is for this node to found it.
    Bootstrap {
        /// The id that was made for it before, by a founder that died before the group's first entry.
        group_id: Option<GroupId>,
        fence: Fence,
    },
    /// It belongs to this group.
    Join(GroupId, Fence),
}

/// What follows from what was heard so far.
pub(crate) fn decide(inputs: &FenceInputs<'_>) -> FenceDecision {
    let FenceInputs { own_id, voters, reports, .. } = *inputs;
    let others = || voters.iter().copied().filter(|id| *id != own_id);
    let missing: Vec<_> = others().filter(|id| !reports.contains_key(id)).collect();
    if voters.is_empty() || (!missing.is_empty() && !may_skip_missing(inputs)) {
        return FenceDecision::Missing(missing);
    }
    let voter_reports = || others().filter_map(|id| reports.get(&id));
    let groups: BTreeSet<_> =
        voter_reports().filter_map(|report| report.group_id).chain(inputs.group_id).collect();
    if groups.len() > 1 {
        return FenceDecision::ConflictingGroups(groups);
    }
    let none = (None, 0);
    let (last, term) =
        voter_reports().fold(none, |(last, term), report| (report.last.max(last), report.term.max(term)));
    let fence = Fence::Above { last, term };
    let founder = founder(voters.iter().copied());
    let is_founder = inputs.may_bootstrap && (inputs.is_forced || founder == Some(own_id));
    // There is an id, and no group yet: nobody else would make it.
    let has_no_entries = missing.is_empty() && voter_reports().all(PeerReport::is_empty);
    match groups.first().copied() {
        Some(group_id) if is_founder && has_no_entries => {
            FenceDecision::Bootstrap { group_id: Some(group_id), fence }
        }
        Some(group_id) => FenceDecision::Join(group_id, fence),
        None if is_founder => FenceDecision::Bootstrap { group_id: None, fence },
        None => FenceDecision::AwaitFounder(founder.unwrap_or(own_id)),
    }
}

/// The operator's word stands for members that are not there, where a majority is. To found a group, none of it may hold
/// anything, and the word of one is enough for all. A node that joins one needs its own: what it forgot may have made a
/// majority with a member that is not there, and the operator alone knows that this one is lost for good.
fn may_skip_missing(inputs: &FenceInputs<'_>) -> bool {
    let FenceInputs { voters, reports, .. } = *inputs;
    let is_bootstrap_forced = inputs.is_forced || reports.values().any(|report| report.is_forced);
    let is_majority = (reports.len() + 1) * 2 > voters.len();
    let are_all_new = inputs.group_id.is_none() && reports.values().all(PeerReport::is_new);
    is_majority && if are_all_new { is_bootstrap_forced } else { inputs.is_forced }
}

/// Who has to be heard: those that this node knows of, and those in the logs of the members that have a group. A
/// configuration that was shortened does not make the group smaller: the log is the truth.
pub(crate) fn required_voters(
    known: &BTreeSet<NodeId>,
    reports: &BTreeMap<NodeId, PeerReport>,
) -> BTreeSet<NodeId> {
    let with_group = reports.values().filter(|report| report.group_id.is_some());
    known.iter().chain(with_group.flat_map(|report| &report.voters)).copied().collect()
}

/// The generation of a directory that has none: above all that its peers remember of this node.
pub(crate) fn next_generation(reports: &BTreeMap<NodeId, PeerReport>) -> u64 {
    reports.values().map(|report| report.record_of_caller.incarnation.generation).max().unwrap_or(0) + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::identity::Incarnation;

    #[expect(clippy::unnecessary_wraps, reason = "every use wants an option")]
    fn point(term: u64, log_index: u64) -> Option<LogPoint> {
        Some(LogPoint { term, log_index })
    }

    fn new() -> PeerReport {
        PeerReport {
            last: None,
            term: 0,
            is_new_directory: true,
            group_id: None,
            is_forced: false,
            voters: BTreeSet::new(),
            record_of_caller: PeerRecord::default(),
        }
    }

    fn member(last: Option<LogPoint>, term: u64) -> PeerReport {
        PeerReport { last, term, is_new_directory: false, group_id: Some(GroupId(7)), ..new() }
    }

    fn decide_for(
        own_id: NodeId,
        may_bootstrap: bool,
        is_forced: bool,
        reports: &[(NodeId, PeerReport)],
    ) -> FenceDecision {
        let (voters, reports) = (BTreeSet::from([1, 2, 3]), reports.iter().cloned().collect());
        decide(&FenceInputs {
            own_id,
            group_id: None,
            may_bootstrap,
            is_forced,
            voters: &voters,
            reports: &reports,
        })
    }

    #[test]
    fn a_fenced_node_votes_only_above_its_bound() {
        assert!(Fence::Open.admits(1, None));
        assert!(!Fence::Closed.admits(10, point(9, 9)));
        let fence = Fence::Above { last: point(2, 7), term: 4 };
        assert!(fence.admits(5, point(2, 7)) && fence.admits(9, point(3, 1)));
        assert!(!fence.admits(5, point(2, 6)) && !fence.admits(5, point(1, 9)) && !fence.admits(5, None));
        assert!(!fence.admits(4, point(2, 7)), "in that term it may have voted for another");
    }

    #[test]
    fn no_decision_until_every_other_voter_has_reported() {
        let one = (2, member(point(1, 5), 4));
        assert_eq!(decide_for(1, true, false, std::slice::from_ref(&one)), FenceDecision::Missing(vec![3]));
        let fence = Fence::Above { last: point(2, 1), term: 4 };
        let both = [one.clone(), (3, member(point(2, 1), 2))];
        assert_eq!(decide_for(1, true, false, &both), FenceDecision::Join(GroupId(7), fence));
        let joined = FenceDecision::Join(GroupId(7), Fence::Above { last: point(1, 5), term: 4 });
        assert_eq!(decide_for(1, true, true, &[one]), joined, "the operator says that n2 is lost for good");
        assert_eq!(
            decide_for(1, true, true, &[]),
            FenceDecision::Missing(vec![2, 3]),
            "alone it is not a majority"
        );
        let by_another = PeerReport { is_forced: true, ..member(point(1, 5), 4) };
        assert_eq!(
            decide_for(1, true, false, &[(2, by_another)]),
            FenceDecision::Missing(vec![3]),
            "not said of this node"
        );
        let (voters, reports) = (BTreeSet::new(), BTreeMap::new());
        let inputs = FenceInputs {
            own_id: 1,
            group_id: None,
            may_bootstrap: true,
            is_forced: true,
            voters: &voters,
            reports: &reports,
        };
        assert_eq!(decide(&inputs), FenceDecision::Missing(vec![]));
    }

    /// S6: who founds a group, and when.
    #[test]
    fn one_member_bootstraps_once_all_are_empty_or_the_operator_forces_it() {
        let bootstrap =
            FenceDecision::Bootstrap { group_id: None, fence: Fence::Above { last: None, term: 0 } };
        assert_eq!(decide_for(1, true, false, &[(2, new())]), FenceDecision::Missing(vec![3]));
        assert_eq!(decide_for(1, true, false, &[(2, new()), (3, new())]), bootstrap);
        assert_eq!(decide_for(2, true, false, &[(1, new()), (3, new())]), FenceDecision::AwaitFounder(1));
        assert_eq!(decide_for(1, false, false, &[(2, new()), (3, new())]), FenceDecision::AwaitFounder(1));
        let founded = PeerReport { group_id: Some(GroupId(7)), last: point(0, 0), ..new() };
        let joined = FenceDecision::Join(GroupId(7), Fence::Above { last: point(0, 0), term: 0 });
        assert_eq!(decide_for(2, true, false, &[(1, founded.clone()), (3, new())]), joined);
        // By force, on any of them, and the others follow it.
        assert_eq!(decide_for(3, true, true, &[(2, new())]), bootstrap);
        assert_eq!(
            decide_for(3, true, true, &[]),
            FenceDecision::Missing(vec![1, 2]),
            "alone it is not a majority"
        );
        assert_eq!(
            decide_for(2, true, false, &[(3, PeerReport { is_forced: true, ..founded.clone() })]),
            joined
        );
        assert_eq!(decide_for(2, true, false, &[(3, founded)]), FenceDecision::Missing(vec![1]));
    }

    /// The founder made an id and died before the first entry: found by the simulation, in which nobody ever led then.
    #[test]
    fn a_group_with_an_id_but_no_entries_is_bootstrapped_once_all_report() {
        let joined = PeerReport { group_id: Some(GroupId(7)), ..new() };
        let fence = Fence::Above { last: None, term: 0 };
        let bootstrap = FenceDecision::Bootstrap { group_id: Some(GroupId(7)), fence };
        let decide_with_group_id = |reports: &[(NodeId, PeerReport)]| {
            let (voters, reports) = (BTreeSet::from([1, 2, 3]), reports.iter().cloned().collect());
            let group_id = Some(GroupId(7));
            decide(&FenceInputs {
                own_id: 1,
                group_id,
                may_bootstrap: true,
                is_forced: false,
                voters: &voters,
                reports: &reports,
            })
        };
        assert_eq!(decide_with_group_id(&[(2, new()), (3, joined.clone())]), bootstrap);
        assert_eq!(
            decide_for(1, true, false, &[(2, joined.clone()), (3, new())]),
            bootstrap,
            "its own disk is a new one"
        );
        assert_eq!(
            decide_for(2, true, false, &[(1, joined.clone()), (3, new())]),
            FenceDecision::Join(GroupId(7), fence),
            "it is for another to found it"
        );
        let with_an_entry = PeerReport { last: point(0, 0), ..joined.clone() };
        assert!(matches!(decide_with_group_id(&[(2, with_an_entry), (3, new())]), FenceDecision::Join(..)));
        let not_new = PeerReport { is_new_directory: false, ..joined.clone() };
        assert!(matches!(decide_with_group_id(&[(2, not_new), (3, new())]), FenceDecision::Join(..)));
        assert_eq!(decide_with_group_id(&[(2, joined)]), FenceDecision::Missing(vec![3]));
    }

    /// S7: a configuration that was shortened.
    #[test]
    fn a_shortened_configuration_makes_the_group_no_smaller() {
        let known = BTreeSet::from([1, 2]);
        let report = PeerReport { voters: BTreeSet::from([1, 2, 3]), ..member(point(1, 5), 4) };
        assert_eq!(required_voters(&known, &BTreeMap::from([(2, report)])), BTreeSet::from([1, 2, 3]));
        assert_eq!(required_voters(&known, &BTreeMap::from([(2, new())])), known);
    }

    /// S6: a node of another cluster.
    #[test]
    fn members_of_different_groups_are_detected() {
        let other = PeerReport { group_id: Some(GroupId(8)), ..member(point(3, 9), 3) };
        let ids = BTreeSet::from([GroupId(7), GroupId(8)]);
        let both = [(2, member(point(1, 5), 4)), (3, other)];
        assert_eq!(decide_for(1, true, false, &both), FenceDecision::ConflictingGroups(ids));
    }

    #[test]
    fn a_new_directory_gets_a_generation_above_all_recorded_ones() {
        assert_eq!(next_generation(&BTreeMap::from([(2, new())])), 1);
        let record = PeerRecord {
            incarnation: Incarnation { generation: 4, starts: 9, directory: 1 },
            last_acknowledged: None,
        };
        assert_eq!(
            next_generation(&BTreeMap::from([
                (2, new()),
                (3, PeerReport { record_of_caller: record, ..new() })
            ])),
            5
        );
    }
}
