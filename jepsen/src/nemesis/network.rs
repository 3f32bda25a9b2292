//! Network faults between the nodes, and name server faults.
//!
//! With the `proxy` backend, a cut link buffers its data, as if TCP were retransmitting. With `netns`,
//! packets are dropped. Overlapping faults are not reference-counted: a link is restored as soon as the first
//! of them ends.

use std::time::Duration;

use anyhow::Result;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use tokio::time::{Instant, sleep, sleep_until};

use super::Nemesis;
use crate::fault::FaultKind;
use crate::history::FaultState;
use crate::scenario::Shape;

/// How long a flapping link stays up or down, and the time between two resets of a link.
const FLAP_MS: std::ops::RangeInclusive<u64> = 100..=900;

/// The directions that a partition of this shape cuts, as (from, to).
fn cuts(shape: Shape, targets: &[usize], size: usize) -> Vec<(usize, usize)> {
    let pairs =
        (0..size).flat_map(|from| (0..size).map(move |to| (from, to))).filter(|(from, to)| from != to);
    let is_cut = |&(from, to): &(usize, usize)| {
        let (from_target, to_target) = (targets.contains(&from), targets.contains(&to));
        match shape {
            Shape::Isolate => from_target != to_target,
            Shape::OneWayIn => to_target && !from_target,
            Shape::OneWayOut => from_target && !to_target,
            Shape::Bridge => !from_target && !to_target,
            Shape::Ring => !matches!(from.abs_diff(to), 1) && from.abs_diff(to) != size - 1,
        }
    };
    pairs.filter(is_cut).collect()
}

impl Nemesis {
    pub(super) async fn partition(&self, nodes: &[usize], shape: Shape, duration: Duration) -> Result<()> {
        let cluster = self.group.started()?;
        let cuts = cuts(shape, nodes, self.nodes.size());
        cluster.cut_links(&cuts).await?;
        let links =
            cuts.iter().map(|(from, to)| format!("{}→{}", self.nodes.name(*from), self.nodes.name(*to)));
        let links = links.collect::<Vec<_>>().join(" ");
        self.record(FaultKind::Partition, nodes, FaultState::Installed, Some(format!("cut {links}")));
        sleep(duration).await;
        cluster.restore_links(&cuts).await?;
        self.record(FaultKind::Partition, nodes, FaultState::Healed, None);
        Ok(())
    }

    pub(super) async fn flap(&self, nodes: &[usize], duration: Duration, mut rng: StdRng) -> Result<()> {
        let cluster = self.group.started()?;
        let cuts = cuts(Shape::Isolate, nodes, self.nodes.size());
        self.record(FaultKind::Flap, nodes, FaultState::Installed, None);
        let end = Instant::now() + duration;
        let mut times = 0;
        while Instant::now() < end {
            cluster.cut_links(&cuts).await?;
            sleep(Duration::from_millis(rng.random_range(FLAP_MS))).await;
            cluster.restore_links(&cuts).await?;
            times += 1;
            sleep(Duration::from_millis(rng.random_range(FLAP_MS))).await;
        }
        self.record(FaultKind::Flap, nodes, FaultState::Healed, Some(format!("{times} times")));
        Ok(())
    }

    pub(super) async fn reset_links(
        &self,
        nodes: &[usize],
        duration: Duration,
        mut rng: StdRng,
    ) -> Result<()> {
        let cluster = self.group.started()?;
        let end = Instant::now() + duration;
        cluster.reset_links(nodes)?;
        self.record(FaultKind::ResetLinks, nodes, FaultState::Installed, None);
        while Instant::now() < end {
            sleep_until(end.min(Instant::now() + Duration::from_millis(rng.random_range(FLAP_MS)))).await;
            cluster.reset_links(nodes)?;
        }
        self.record(FaultKind::ResetLinks, nodes, FaultState::Healed, None);
        Ok(())
    }

    pub(super) async fn swizzle(&self, nodes: &[usize], duration: Duration, mut rng: StdRng) -> Result<()> {
        let cluster = self.group.started()?;
        let size = self.nodes.size();
        let mut pairs: Vec<_> =
            (0..size).flat_map(|one| (one + 1..size).map(move |other| (one, other))).collect();
        let step = duration / (2 * pairs.len() as u32).max(1);
        self.record(FaultKind::Swizzle, nodes, FaultState::Installed, None);
        pairs.shuffle(&mut rng);
        for (one, other) in &pairs {
            cluster.cut_links(&[(*one, *other), (*other, *one)]).await?;
            sleep(step).await;
        }
        pairs.shuffle(&mut rng);
        for (one, other) in &pairs {
            cluster.restore_links(&[(*one, *other), (*other, *one)]).await?;
            sleep(step).await;
        }
        self.record(FaultKind::Swizzle, nodes, FaultState::Healed, None);
        Ok(())
    }

    pub(super) async fn slow_links(&self, nodes: &[usize], duration: Duration, by_ms: i64) -> Result<()> {
        let cluster = self.group.started()?;
        let slow = cuts(Shape::Isolate, nodes, self.nodes.size());
        let delay = Duration::from_millis(by_ms.max(0) as u64);
        cluster.delay_links(&slow, delay)?;
        self.record(FaultKind::SlowLink, nodes, FaultState::Installed, Some(format!("by {by_ms} ms")));
        sleep(duration).await;
        cluster.delay_links(&slow, Duration::ZERO)?;
        self.record(FaultKind::SlowLink, nodes, FaultState::Healed, None);
        Ok(())
    }

    pub(super) async fn kill_namesrv(&self, down: Duration) -> Result<()> {
        let cluster = self.group.started()?;
        cluster.kill_namesrv().await?;
        self.record(FaultKind::KillNamesrv, &[], FaultState::Installed, None);
        sleep(down).await;
        cluster.start_namesrv().await?;
        self.record(FaultKind::KillNamesrv, &[], FaultState::Healed, None);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shape_cuts_the_expected_links() {
        assert_eq!(cuts(Shape::Isolate, &[0], 3), [(0, 1), (0, 2), (1, 0), (2, 0)]);
        assert_eq!(cuts(Shape::OneWayIn, &[0], 3), [(1, 0), (2, 0)]);
        assert_eq!(cuts(Shape::OneWayOut, &[0], 3), [(0, 1), (0, 2)]);
        assert_eq!(cuts(Shape::Bridge, &[0], 3), [(1, 2), (2, 1)]);
        assert_eq!(
            cuts(Shape::Isolate, &[0, 1], 3),
            [(0, 2), (1, 2), (2, 0), (2, 1)],
            "two of three still see each other"
        );
        let ring = cuts(Shape::Ring, &[], 5);
        assert_eq!(ring.len(), 10);
        assert!(!ring.contains(&(0, 4)) && !ring.contains(&(1, 2)) && ring.contains(&(0, 2)));
    }
}
