//! The upgrade state of one group, and the decisions that follow from it.

/// The highest feature level of any release that ignores `upgrade hold`.
const IGNORES_HOLD_LEVEL_MAX: u16 = 8;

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
    /// Whether its file sets `holdFeatureLevel`.
    pub(super) file_holds: Option<bool>,
    /// Why something is unknown.
    pub(super) error: Option<String>,
}

/// The program that a node runs.
#[derive(Debug)]
pub(super) struct Build {
    pub(super) version: String,
    /// The highest feature level that it supports.
    pub(super) level: u16,
    /// Whether it respects `upgrade hold` when it leads.
    pub(super) obeys_hold: bool,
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

    /// The nodes whose files are known to hold the level.
    pub(super) fn file_holders(&self) -> Vec<&str> {
        self.nodes
            .iter()
            .filter(|node| node.file_holds == Some(true))
            .map(|node| node.name.as_str())
            .collect()
    }

    /// Whether the level stays where it is whichever node leads, or `None` if that is unknown.
    pub(super) fn is_held(&self) -> Option<bool> {
        let confirmed = self.confirmed.as_ref()?;
        let holds = |node: &NodeState| node.holds(confirmed.level, confirmed.is_held);
        let answers: Vec<_> = self.nodes.iter().map(holds).collect();
        if answers.contains(&Some(false)) {
            Some(false)
        } else {
            answers.iter().all(Option::is_some).then_some(true)
        }
    }

    /// Whether a node runs a build above the group's level, which an older one could replace. `None` if unknown.
    pub(super) fn can_roll_back(&self) -> Option<bool> {
        let is_ahead = self.highest_level() > self.confirmed.as_ref()?.level;
        (is_ahead || self.common_level().is_some()).then_some(is_ahead)
    }

    /// Everything that could not be determined.
    pub(super) fn unknowns(&self) -> Vec<String> {
        let nodes = self.nodes.iter().filter(|node| node.build.is_none() || node.file_holds.is_none());
        let nodes = nodes.map(|node| {
            format!("{} is unknown ({})", node.name, node.error.as_deref().unwrap_or("no response"))
        });
        self.error.iter().cloned().chain(nodes).collect()
    }

    /// Why a hold would not be reliable.
    pub(super) fn hold_obstacles(&self) -> Vec<String> {
        let Some(Confirmed { level, .. }) = self.confirmed else { return self.unknowns() };
        let obstacle = |node: &NodeState| match node.holds(level, true) {
            Some(true) => None,
            Some(false) => Some(format!(
                "{} runs a build that ignores holds and could raise the feature level above {level}; set \
                 holdFeatureLevel=true in its file and restart it",
                node.name
            )),
            None => Some(format!(
                "{} is unknown, and might raise the feature level above {level}; run `status` to see why",
                node.name
            )),
        };
        self.nodes.iter().filter_map(obstacle).collect()
    }

    /// Why the level cannot rise to that of the newest build. A node that is down counts, because it may be
    /// in the middle of a rollback.
    pub(super) fn finalize_obstacles(&self) -> Vec<String> {
        let (mut obstacles, highest) = (self.unknowns(), self.highest_level());
        for NodeState { name, build, file_holds, .. } in &self.nodes {
            if let Some(Build { version, level, .. }) = build.as_ref().filter(|build| build.level < highest) {
                obstacles.push(format!(
                    "{name} runs {version}, which supports feature level {level} but not {highest}; upgrade it first"
                ));
            }
            if *file_holds == Some(true) {
                obstacles.push(format!(
                    "the file of {name} sets holdFeatureLevel=true; remove that and restart it"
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

    /// Whether it would leave the group at `level` as the leader, now and after an upgrade. `has_hold` says
    /// whether `upgrade hold` is in force. `None` if unknown.
    fn holds(&self, level: u16, has_hold: bool) -> Option<bool> {
        let is_bound = match &self.build {
            Some(build) => build.obeys_hold || build.level <= level,
            None => level >= IGNORES_HOLD_LEVEL_MAX,
        };
        if has_hold && is_bound { Some(true) } else { self.file_holds }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A group from one word for each node: its level, then `o` if it ignores holds and `f` if its file holds.
    /// `?` is a node that is down.
    fn group(level: u16, is_held: bool, nodes: &str) -> GroupState {
        let node = |(index, word): (usize, &str)| {
            let level = word.trim_end_matches(['o', 'f']).parse().ok();
            let build =
                level.map(|level| Build { version: "v".into(), level, obeys_hold: !word.contains('o') });
            let file_holds = level.map(|_| word.contains('f'));
            NodeState { name: format!("n{index}"), build, file_holds, ..NodeState::default() }
        };
        let confirmed = Confirmed { leader: "n0".into(), client_addr: String::new(), level, is_held };
        let nodes = nodes.split(' ').enumerate().map(node).collect();
        GroupState { name: "g".into(), nodes, confirmed: Some(confirmed), error: None }
    }

    #[test]
    fn a_hold_is_refused_if_any_node_could_ignore_it() {
        for (level, nodes, obstacles) in [
            (8, "8o 8o 8o", 0),
            (8, "9 8o ?", 0),
            (5, "5o 5o 9", 0),
            (1, "8of 8of 8of", 0),
            (5, "5o 8o 8o", 2),
            (5, "9 9 ?", 1),
        ] {
            assert_eq!(group(level, false, nodes).hold_obstacles().len(), obstacles, "{level}: {nodes}");
        }
    }

    #[test]
    fn finalize_needs_every_node_on_one_level_and_no_hold_in_a_file() {
        for nodes in ["9 9 9", "8o 8o 8o"] {
            assert_eq!(group(8, true, nodes).finalize_obstacles(), [""; 0]);
        }
        for (nodes, reason) in
            [("9 9 8o", "upgrade it first"), ("9 9 ?", "n2 is unknown"), ("9 9 9f", "file of n2")]
        {
            let obstacles = group(8, true, nodes).finalize_obstacles();
            assert!(matches!(&obstacles[..], [only] if only.contains(reason)), "{obstacles:?}");
        }
    }

    #[test]
    fn a_node_that_is_down_leaves_open_what_depends_on_it() {
        for (level, has_hold, nodes, is_held, can_roll_back) in [
            (8, true, "9 9 ?", Some(true), Some(true)),
            (8, false, "9f 9f 9f", Some(true), Some(true)),
            (8, false, "9f 9f 9", Some(false), Some(true)),
            (8, false, "8of 8of ?", None, None),
            (5, true, "5o 5o 8o", Some(false), Some(true)),
            (9, true, "9 9 9", Some(true), Some(false)),
        ] {
            let group = group(level, has_hold, nodes);
            assert_eq!((group.is_held(), group.can_roll_back()), (is_held, can_roll_back), "{nodes}");
        }
    }
}
