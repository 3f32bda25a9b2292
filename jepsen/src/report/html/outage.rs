//! Breaks each outage down into the stages of a failover, as reported by the new leader.

use crate::node_events::NodeEvent;
use crate::report::Window;

/// How far a failover may be from the outage that clients saw, and still be matched to it.
const MATCH_TOLERANCE_MS: f64 = 1_000.0;

/// A failover as reported by the new leader. All times are in milliseconds.
#[derive(Clone, Debug, PartialEq)]
pub struct Failover {
    /// When the new leader was ready, on the run's clock.
    pub ready_at: f64,
    /// The new leader and its term.
    pub new_leader: String,
    /// From the old leader's last message until its failure was detected.
    pub detect: f64,
    /// From then until the election was won.
    pub elect: f64,
    /// From then until the new leader was ready.
    pub ready: f64,
    /// From then until it acknowledged the first send.
    pub first_ack: Option<f64>,
}

impl Failover {
    fn from_event(event: &NodeEvent) -> Option<Self> {
        let part = |name: &str| event.event[name].as_f64();
        // The event is emitted when its last stage ends.
        let reported_after = part("registeredMs").into_iter().chain(part("firstAckMs")).fold(0.0, f64::max);
        Some(Self {
            ready_at: event.time_ns as f64 / 1e6 - reported_after,
            new_leader: format!("{} in term {}", event.node, event.event["term"]),
            detect: part("detectMs")?,
            elect: part("electMs")?,
            ready: part("readyMs")?,
            first_ack: part("firstAckMs"),
        })
    }
}

/// All failovers among the nodes' events.
pub fn failovers(events: &[NodeEvent]) -> Vec<Failover> {
    events.iter().filter(|event| event.kind() == "failover").filter_map(Failover::from_event).collect()
}

/// For each outage, the failover that ended it, if any. Each failover is matched to the nearest outage.
pub fn ended_by<'a>(windows: &[Window], failovers: &'a [Failover]) -> Vec<Option<&'a Failover>> {
    let mut ended = vec![None; windows.len()];
    for failover in failovers {
        let distance = |window: &Window| {
            let (from, to) = (window.from_ms, window.from_ms + window.ms);
            (from - failover.ready_at).max(failover.ready_at - to).max(0.0)
        };
        let near = windows.iter().enumerate().filter(|(_, window)| distance(window) < MATCH_TOLERANCE_MS);
        if let Some((at, _)) = near.min_by(|(_, one), (_, other)| distance(one).total_cmp(&distance(other))) {
            ended[at] = Some(failover);
        }
    }
    ended
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_finds_the_change_of_leader_that_ended_it() {
        let document = serde_json::json!({"kind": "failover", "term": 4, "detectMs": 310, "electMs": 40, "readyMs": 5,
            "registeredMs": 3, "firstAckMs": 20});
        let event = NodeEvent { time_ns: 12_020_000_000, node: "n1".into(), event: document };
        let other = NodeEvent { event: serde_json::json!({"kind": "boot"}), ..event.clone() };
        let failovers = failovers(&[other, event]);
        assert_eq!(
            (failovers.len(), failovers[0].ready_at, &*failovers[0].new_leader),
            (1, 12_000.0, "n1 in term 4")
        );
        let window = |from_ms| Window { from_ms, ms: 500.0, during: Vec::new() };
        let ended = ended_by(&[window(11_600.0), window(12_200.0), window(20_000.0)], &failovers);
        assert_eq!(ended.iter().map(Option::is_some).collect::<Vec<_>>(), [true, false, false]);
    }
}
