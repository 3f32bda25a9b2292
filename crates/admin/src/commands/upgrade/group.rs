//! The upgrade state of one group, and the decisions that follow from it.

/// The lowest feature level at which this version serves. As the leader, it raises a lower one despite a hold.
pub(super) const LEVEL_MIN: u16 = 10;
/// What to do about a group below [`LEVEL_MIN`].
pub(super) const LOW_LEVEL_ADVICE: &str = "once a node is upgraded, `transferLeader --to` it raises the level to 10 and keeps \
     any hold. Until then, remove any holdFeatureLevel from the nodes' files, and run `upgrade finalize`";

/// One broker group.
#[derive(Debug)]
pub(super) struct GroupState {
    pub(super) name: String,
    /// Every voter, including those that are down.
    pub(super) nodes: Vec<NodeState>,
    pub(super) confirmed: Option<Confirmed>,
    /// Why there is no confirmed state.
    pub(super) error: Option<String>,
}

/// A group's replicated state, read after a majority confirmed its leader.
#[derive(Debug)]
pub(super) struct Confirmed {
    pub(super) leader: String,
    /// The client address of the node that it was read from.
    pub(super) client_addr: String,
    /// The feature level that the group writes.
    pub(super) level: u16,
    /// Whether `upgrade hold` is in force.
    pub(super) is_held: bool,
}

/// One node. `None` means unknown.
#[derive(Debug, Default)]
pub(super) struct NodeState {
    pub(super) name: String,
    pub(super) http: String,
    /// Whether it believes that it is the leader.
    pub(super) is_leader: bool,
    pub(super) build: Option<Build>,
    /// Why something is unknown.
    pub(super) error: Option<String>,
}

/// The program that a node runs.
#[derive(Debug)]
pub(super) struct Build {
    pub(super) version: String,
    /// The highest feature level that it supports.
    pub(super) level: u16,
}

impl GroupState {
    /// The highest level that every node supports, or `None` if a build is unknown.
    pub(super) fn common_level(&self) -> Option<u16> {
        // `None` sorts first.
        self.nodes.iter().map(NodeState::level).min().flatten()
    }

    /// The highest level that any node is known to support.
    pub(super) fn highest_level(&self) -> u16 {
        self.nodes.iter().filter_map(NodeState::level).max().unwrap_or(0)
    }

    /// Whether a node runs a build above the group's level, which an older one could replace. `None` if unknown.
    pub(super) fn can_roll_back(&self) -> Option<bool> {
        let is_ahead = self.highest_level() > self.confirmed.as_ref()?.level;
        (is_ahead || self.common_level().is_some()).then_some(is_ahead)
    }

    /// Everything that could not be determined.
    pub(super) fn unknowns(&self) -> Vec<String> {
        let nodes = self.nodes.iter().filter(|node| node.build.is_none());
        let nodes = nodes.map(|node| {
            format!("{} is unknown ({})", node.name, node.error.as_deref().unwrap_or("no response"))
        });
        self.error.iter().cloned().chain(nodes).collect()
    }

    /// Why a hold would not be reliable.
    pub(super) fn hold_obstacles(&self) -> Vec<String> {
        let Some(Confirmed { level, .. }) = self.confirmed else { return self.unknowns() };
        Vec::from_iter(
            (level < LEVEL_MIN).then(|| format!("feature level {level} cannot be held; {LOW_LEVEL_ADVICE}")),
        )
    }

    /// Why the level cannot rise to that of the newest build. A node that is down counts, because it may be
    /// in the middle of a rollback. A group below [`LEVEL_MIN`] only has to reach that, so that upgraded nodes can serve.
    pub(super) fn finalize_obstacles(&self) -> Vec<String> {
        let is_low = self.confirmed.as_ref().is_some_and(|confirmed| confirmed.level < LEVEL_MIN);
        let (mut obstacles, highest) =
            (self.unknowns(), if is_low { LEVEL_MIN } else { self.highest_level() });
        for NodeState { name, build, .. } in &self.nodes {
            if let Some(Build { version, level, .. }) = build.as_ref().filter(|build| build.level < highest) {
                obstacles.push(format!(
                    "{name} runs {version}, which supports feature level {level} but not {highest}; upgrade it first"
                ));
            }
        }
        obstacles
    }
}

impl NodeState {
    fn level(&self) -> Option<u16> {
        self.build.as_ref().map(|build| build.level)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A group whose nodes support these levels. `?` is a node that is down.
    fn group(level: u16, nodes: &str) -> GroupState {
        let node = |(index, word): (usize, &str)| {
            let build = word.parse().ok().map(|level| Build { version: "v".into(), level });
            NodeState { name: format!("n{index}"), build, ..NodeState::default() }
        };
        let confirmed = Confirmed { leader: "n0".into(), client_addr: String::new(), level, is_held: true };
        let nodes = nodes.split(' ').enumerate().map(node).collect();
        GroupState { name: "g".into(), nodes, confirmed: Some(confirmed), error: None }
    }

    #[test]
    fn a_hold_is_refused_only_at_a_level_that_an_upgraded_leader_would_raise() {
        assert_eq!(group(10, "10 11 ?").hold_obstacles(), [""; 0]);
        assert_eq!(group(9, "10 10 10").hold_obstacles().len(), 1);
    }

    #[test]
    fn finalize_needs_every_node_on_one_level() {
        assert_eq!(group(10, "11 11 11").finalize_obstacles(), [""; 0]);
        assert_eq!(group(9, "11 11 10").finalize_obstacles(), [""; 0], "until then, only one node serves");
        for (nodes, reason) in [("11 11 10", "upgrade it first"), ("11 11 ?", "n2 is unknown")] {
            let obstacles = group(10, nodes).finalize_obstacles();
            assert!(matches!(&obstacles[..], [only] if only.contains(reason)), "{obstacles:?}");
        }
    }

    #[test]
    fn a_node_that_is_down_leaves_open_what_depends_on_it() {
        for (nodes, can_roll_back) in [("11 11 ?", Some(true)), ("10 10 ?", None), ("10 10 10", Some(false))]
        {
            assert_eq!(group(10, nodes).can_roll_back(), can_roll_back, "{nodes}");
        }
    }
}
