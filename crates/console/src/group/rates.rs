//! Combines the nodes' samples into evenly spaced values for a chart.

use web::views::Sample;

use super::snapshot::Node;
use super::terms::Term;

/// The most values in a chart.
const STEPS_MAX: u64 = 150;
/// Nodes sample about once a second, so a shorter step could miss one of them.
const STEP_MS_MIN: u64 = 2_000;
/// The latest samples of other nodes have not arrived yet, so a sum over them would be too low.
const SETTLE_MS: u64 = 2_000;

/// The period of a chart.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    pub from_ms: u64,
    pub step_ms: u64,
    steps: usize,
}

impl Window {
    /// The last `minutes`. Steps are aligned to the clock, so that a refresh shifts a chart without
    /// reshaping it.
    pub fn last(minutes: u64, now_ms: u64) -> Self {
        let step_ms = (minutes * 60_000 / STEPS_MAX).max(STEP_MS_MIN);
        let steps = minutes * 60_000 / step_ms;
        let from_ms = (now_ms.saturating_sub(SETTLE_MS) / step_ms).saturating_sub(steps) * step_ms;
        Self { from_ms, step_ms, steps: steps as usize }
    }

    /// Adds up the nodes' average rates in each step. The sum is unknown if the leader of the time has no
    /// sample, as when it has restarted since. `terms` are newest first.
    pub fn sum(self, nodes: &[Node], terms: &[Term<'_>], value: impl Fn(&Sample) -> f64) -> Vec<Option<f64>> {
        let (mut sums, mut lacks_leader) = (vec![None; self.steps], vec![false; self.steps]);
        let leader_in = |step: usize| {
            let end_ms = self.from_ms + (step as u64 + 1) * self.step_ms;
            terms.iter().find(|term| term.started_ms < end_ms).map(|term| term.leader)
        };
        for node in nodes {
            let mut totals = vec![(0.0, 0.0); self.steps];
            for sample in node.samples.iter() {
                if let Some((total, count)) = self.step_of(sample).and_then(|step| totals.get_mut(step)) {
                    (*total, *count) = (*total + value(sample), *count + 1.0);
                }
            }
            for (step, (total, count)) in totals.into_iter().enumerate() {
                if count > 0.0 {
                    *sums[step].get_or_insert(0.0) += total / count;
                } else if leader_in(step) == Some(&node.id) {
                    lacks_leader[step] = true;
                }
            }
        }
        sums.into_iter().zip(lacks_leader).map(|(sum, lacks_leader)| sum.filter(|_| !lacks_leader)).collect()
    }

    /// The highest value that any node measured in each step.
    pub fn max(self, nodes: &[Node], value: impl Fn(&Sample) -> Option<f64>) -> Vec<Option<f64>> {
        let mut maxima = vec![None::<f64>; self.steps];
        for sample in nodes.iter().flat_map(|node| node.samples.iter()) {
            if let (Some(max), Some(value)) =
                (self.step_of(sample).and_then(|step| maxima.get_mut(step)), value(sample))
            {
                *max = Some(max.map_or(value, |max| max.max(value)));
            }
        }
        maxima
    }

    fn step_of(self, sample: &Sample) -> Option<usize> {
        usize::try_from(sample.at_ms.checked_sub(self.from_ms)? / self.step_ms).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn rates_are_averaged_per_node_and_added_across_nodes() {
        let node = |samples: &[(u64, f64)]| {
            let samples = samples.iter().map(|&(at_ms, messages_in)| Sample {
                at_ms,
                messages_in,
                ..Sample::default()
            });
            Node { samples: Arc::new(samples.collect()), ..Node::default() }
        };
        let mut nodes =
            [node(&[(9_000, 99.0), (10_000, 10.0), (11_000, 30.0)]), node(&[(11_500, 5.0), (14_000, 1.0)])];
        let window = Window { from_ms: 10_000, step_ms: 2_000, steps: 3 };
        assert_eq!(window.sum(&nodes, &[], |sample| sample.messages_in), [Some(25.0), None, Some(1.0)]);
        assert_eq!(window.max(&nodes, |sample| Some(sample.messages_in)), [Some(30.0), None, Some(1.0)]);

        nodes[0].id = "n0".to_owned();
        let terms = [Term {
            number: 1,
            leader: "n0",
            started_ms: 0,
            is_start_exact: true,
            failover: None,
            cause: None,
        }];
        assert_eq!(window.sum(&nodes, &terms, |sample| sample.messages_in), [Some(25.0), None, None]);
    }
}
