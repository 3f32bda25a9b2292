//! Allocation of a topic's queues to the consumers of a group.
//!
//! Each consumer computes its own share from the same sorted lists. Matches Java's
//! `AllocateMessageQueueAveragely` and `AllocateMessageQueueAveragelyByCircle`.

/// A queue allocation strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Strategy {
    /// Each consumer gets a contiguous range of queues.
    #[default]
    Average,
    /// Queues are assigned round-robin.
    AverageByCircle,
}

impl Strategy {
    /// Looks up a strategy by its wire name, such as `AVG`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "AVG" => Some(Self::Average),
            "AVG_BY_CIRCLE" => Some(Self::AverageByCircle),
            _ => None,
        }
    }

    /// The name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Self::Average => "AVG",
            Self::AverageByCircle => "AVG_BY_CIRCLE",
        }
    }

    /// Returns the queues assigned to `client_id`, or none if it is not in `client_ids`.
    ///
    /// Every consumer must pass the same lists: `queues` in [`MessageQueue`](crate::route::MessageQueue)
    /// order and `client_ids` in lexicographic order.
    pub fn allocate<Q: Clone>(self, client_id: &str, queues: &[Q], client_ids: &[String]) -> Vec<Q> {
        let Some(index) = client_ids.iter().position(|id| id == client_id) else { return Vec::new() };
        match self {
            Self::Average => average(index, client_ids.len(), queues),
            Self::AverageByCircle => queues.iter().skip(index).step_by(client_ids.len()).cloned().collect(),
        }
    }
}

/// The first `queues % clients` consumers have one queue more than the others.
fn average<Q: Clone>(index: usize, clients: usize, queues: &[Q]) -> Vec<Q> {
    let (share, rest) = (queues.len() / clients, queues.len() % clients);
    let start = index * share + index.min(rest);
    let count = share + usize::from(index < rest);
    queues[start..start + count].to_vec()
}
