//! The target of a fault, and its resolution to nodes at injection time.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde::{Deserialize, Deserializer};

/// The nodes that a fault applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The current leader.
    Leader,
    /// A random running follower.
    Follower,
    /// A random running node.
    Random,
    /// A specific node, such as `node:n2`.
    Node(usize),
    /// The smallest majority, including the leader.
    Majority,
    /// The largest minority, without the leader.
    Minority,
    /// All running nodes.
    All,
    /// All running followers.
    AllButLeader,
}

const TARGET_NAMES: &str = "leader, follower, random, node:nK, majority, minority, all, all-but-leader";

/// A target could not be parsed or resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// The name is not a known target.
    #[error("`{text}` is not a target; expected one of {TARGET_NAMES}")]
    Unknown {
        /// The name.
        text: String,
    },
    /// The target depends on the leader, and there is none.
    #[error("there is no leader")]
    NoLeader,
    /// No matching node is running.
    #[error("none of the target nodes is running")]
    NotRunning,
}

impl Target {
    fn parse(text: &str) -> Result<Self, TargetError> {
        Ok(match text {
            "leader" => Self::Leader,
            "follower" | "random-follower" => Self::Follower,
            "random" => Self::Random,
            "majority" => Self::Majority,
            "minority" => Self::Minority,
            "all" => Self::All,
            "all-but-leader" => Self::AllButLeader,
            _ => {
                let number = text.strip_prefix("node:n").and_then(|number| number.parse().ok());
                Self::Node(number.ok_or_else(|| TargetError::Unknown { text: text.to_owned() })?)
            }
        })
    }

    /// Whether the target is always one node.
    pub(super) fn is_single(self) -> bool {
        matches!(self, Self::Leader | Self::Follower | Self::Random | Self::Node(_))
    }

    pub(super) fn problem(self, nodes: usize) -> Option<String> {
        match self {
            Self::Node(node) if node >= nodes => {
                Some(format!("target node:n{node}, but the nodes are n0 to n{}", nodes.saturating_sub(1)))
            }
            _ => None,
        }
    }

    /// Whether resolving the target requires a leader.
    pub fn needs_leader(self) -> bool {
        !matches!(self, Self::Random | Self::Node(_) | Self::All)
    }

    /// Resolves the target to node indexes. `members` has each index, and whether that node is running and not
    /// paused.
    ///
    /// # Errors
    /// If no node matches.
    pub fn resolve(
        self,
        members: &[(usize, bool)],
        leader: Option<usize>,
        rng: &mut StdRng,
    ) -> Result<Vec<usize>, TargetError> {
        let leader = leader.ok_or(TargetError::NoLeader);
        let mut running: Vec<usize> =
            members.iter().filter(|(_, is_up)| *is_up).map(|(node, _)| *node).collect();
        running.shuffle(rng);
        let majority = members.len() / 2 + 1;
        let others = |leader: usize| running.iter().copied().filter(move |&node| node != leader);
        let nodes: Vec<usize> = match self {
            Self::Leader => vec![leader?],
            Self::Follower => others(leader?).take(1).collect(),
            Self::Random => running.choose(rng).copied().into_iter().collect(),
            Self::Node(node) => Some(node).filter(|node| running.contains(node)).into_iter().collect(),
            Self::Majority => {
                let leader = leader?;
                std::iter::once(leader).chain(others(leader)).take(majority).collect()
            }
            Self::Minority => others(leader?).take(members.len() - majority).collect(),
            Self::All => running,
            Self::AllButLeader => others(leader?).collect(),
        };
        if nodes.is_empty() { Err(TargetError::NotRunning) } else { Ok(nodes) }
    }
}

impl<'de> Deserialize<'de> for Target {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use platform::{RngSource, SeededRng};

    fn resolve(text: &str, up: &[bool], leader: Option<usize>) -> Result<Vec<usize>, TargetError> {
        let members: Vec<_> = up.iter().copied().enumerate().collect();
        let nodes = Target::parse(text).unwrap().resolve(&members, leader, &mut SeededRng(1).rng("target"));
        nodes.map(|mut nodes| {
            nodes.sort_unstable();
            nodes
        })
    }

    #[test]
    fn targets_become_nodes() {
        let up = [true; 3];
        assert_eq!(resolve("leader", &up, Some(2)), Ok(vec![2]));
        assert_eq!(resolve("all-but-leader", &up, Some(2)), Ok(vec![0, 1]));
        assert_eq!(resolve("all", &up, None), Ok(vec![0, 1, 2]));
        assert_eq!(resolve("node:n1", &up, None), Ok(vec![1]));
        assert_eq!(resolve("majority", &up, Some(1)).unwrap().len(), 2);
        assert!(resolve("majority", &up, Some(1)).unwrap().contains(&1));
        assert!(!resolve("minority", &up, Some(1)).unwrap().contains(&1));
        assert_ne!(resolve("follower", &up, Some(0)).unwrap(), [0]);
        assert_eq!(resolve("majority", &[true; 5], Some(1)).unwrap().len(), 3);
    }

    #[test]
    fn an_unresolvable_target_is_an_error() {
        assert_eq!(resolve("leader", &[true; 3], None), Err(TargetError::NoLeader));
        assert_eq!(resolve("node:n1", &[true, false, true], None), Err(TargetError::NotRunning));
        let error = Target::parse("leeder").unwrap_err().to_string();
        assert_eq!(error, format!("`leeder` is not a target; expected one of {TARGET_NAMES}"));
    }
}
