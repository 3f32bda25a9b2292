//! Each time without an acknowledgement, split into its parts by the words of the node that took over.

use crate::node_events::NodeEvent;
use crate::report::Window;

/// How far a change of leader may lie outside of what clients saw of it.
const MATCH_TOLERANCE_MS: f64 = 1_000.0;

/// A change of leader, as the new one tells it, in milliseconds.
#[derive(Clone, Debug, PartialEq)]
pub struct Failover {
    /// When it could serve, on the clock of the run.
    pub ready_at: f64,
    /// Who took over, and in which term.
    pub new_leader: String,
    /// From the last word of the old leader until it was missed.
    pub detect: f64,
    /// Until the new one was elected.
    pub elect: f64,
    /// Until it could serve.
    pub ready: f64,
    /// From then on, until it acknowledged the first send.
    pub first_ack: Option<f64>,
}

impl Failover {
    fn from_event(event: &NodeEvent) -> Option<Self> {
        let part = |name: &str| event.event[name].as_f64();
        // It is told when the last of its parts is over.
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

/// All changes of leader.
pub fn failovers(events: &[NodeEvent]) -> Vec<Failover> {
    events.iter().filter(|event| event.kind() == "failover").filter_map(Failover::from_event).collect()
}

/// For each outage the change of leader that ended it, if one did. Each change ends one outage, the nearest.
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
