//! The rate of acknowledgements over time, and the longest gap between them after each fault.
//!
//! All times are on the monotonic clock. Time in which the load was not running is neither a rate of zero nor
//! a gap.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::up::control::{Action, Change};

/// The resolution of the rate, which is fine enough to show a failover.
pub(super) const BUCKET: Duration = Duration::from_millis(100);
/// How many buckets are kept: half a minute.
pub(super) const BUCKETS: u64 = 300;
const FAULTS_MAX: usize = 32;

/// A change to a node, and what the producer saw of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    pub change: Change,
    /// The longest time without an acknowledgement between this fault and the next. A gap that spans several
    /// faults counts for each of them, but a repair gets only the part after it. `None` if nothing was being sent.
    pub longest_gap: Option<Duration>,
}

/// The time from when the load starts until it stops.
#[derive(Clone, Copy, Debug)]
struct Run {
    started_at: Duration,
    /// The first bucket that is not filled in yet.
    next_bucket: u64,
    /// The time of the last acknowledgement, or else of the start.
    quiet_since: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    /// The acknowledgements in each recent bucket during the whole of which the load ran.
    buckets: BTreeMap<u64, u32>,
    run: Option<Run>,
    /// Oldest first.
    faults: VecDeque<Fault>,
}

fn bucket_of(time: Duration) -> u64 {
    (time.as_millis() / BUCKET.as_millis()) as u64
}

impl Meter {
    /// Records that the load is running.
    pub(super) fn on_tick(&mut self, now: Duration) {
        let current = bucket_of(now);
        let oldest = current.saturating_sub(BUCKETS);
        let run = self.run.get_or_insert(Run { started_at: now, next_bucket: current + 1, quiet_since: now });
        if run.next_bucket <= current {
            self.buckets.extend((run.next_bucket.max(oldest)..=current).map(|bucket| (bucket, 0)));
            run.next_bucket = current + 1;
            self.buckets = self.buckets.split_off(&oldest);
        }
        // The gap counts for the last fault, and for the earlier ones that happened during it.
        let gap = now.saturating_sub(run.quiet_since);
        let newest_first = self.faults.iter_mut().rev().enumerate();
        let affected = newest_first.take_while(|(age, fault)| *age == 0 || fault.change.at > run.quiet_since);
        for (_, fault) in affected.filter(|(_, fault)| fault.change.at >= run.started_at) {
            let is_repair = matches!(fault.change.action, Some(Action::Resume | Action::Start));
            let gap = if is_repair { gap.min(now.saturating_sub(fault.change.at)) } else { gap };
            fault.longest_gap = fault.longest_gap.max(Some(gap));
        }
    }

    /// Records that the load has stopped.
    pub(super) fn on_stop(&mut self, now: Duration) {
        if self.run.take().is_some() {
            self.buckets.remove(&bucket_of(now));
        }
    }

    /// Records an acknowledgement.
    pub(super) fn on_ack(&mut self, now: Duration) {
        if self.run.is_some() {
            self.on_tick(now);
        }
        if let Some(run) = &mut self.run {
            run.quiet_since = now;
            self.buckets.entry(bucket_of(now)).and_modify(|count| *count += 1);
        }
    }

    /// Records a fault.
    pub(super) fn on_change(&mut self, change: Change) {
        if self.faults.len() == FAULTS_MAX {
            self.faults.pop_front();
        }
        self.faults.push_back(Fault { change, longest_gap: None });
    }

    /// The recent faults, oldest first.
    pub(super) fn faults(&self) -> Vec<Fault> {
        self.faults.iter().copied().collect()
    }

    /// Acknowledgements per second in the last [`BUCKETS`] complete buckets, oldest first, and the time at
    /// which the last of them ends.
    pub(super) fn rates(&self, now: Duration) -> (Vec<Option<f64>>, Duration) {
        let current = bucket_of(now);
        let count = |age| self.buckets.get(&current.checked_sub(age)?);
        let rates = (1..=BUCKETS).rev().map(|age| Some(f64::from(*count(age)?) / BUCKET.as_secs_f64()));
        (rates.collect(), Duration::from_millis(current * BUCKET.as_millis() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn fault(meter: &mut Meter, at_ms: u64) {
        meter.on_change(Change { at: ms(at_ms), node: 0, action: None, was_leader: true });
    }

    fn gaps_ms(meter: &Meter) -> Vec<Option<u128>> {
        meter.faults().iter().map(|fault| fault.longest_gap.map(|gap| gap.as_millis())).collect()
    }

    #[test]
    fn a_repair_is_not_blamed_for_the_outage_before_it() {
        let mut meter = Meter::default();
        meter.on_tick(ms(0));
        fault(&mut meter, 5);
        meter.on_change(Change { at: ms(20_000), node: 0, action: Some(Action::Start), was_leader: false });
        meter.on_ack(ms(20_300));
        assert_eq!(gaps_ms(&meter), [Some(20_300), Some(300)]);
    }

    #[test]
    fn a_gap_counts_for_every_fault_during_it_and_grows_while_it_lasts() {
        let mut meter = Meter::default();
        meter.on_tick(ms(0));
        fault(&mut meter, 5);
        meter.on_ack(ms(10));
        meter.on_ack(ms(300));
        fault(&mut meter, 301);
        fault(&mut meter, 400);
        meter.on_tick(ms(1_300));
        assert_eq!(gaps_ms(&meter), [Some(290), Some(1_000), Some(1_000)]);
    }

    /// The few milliseconds since the last acknowledgement belong to the new fault, however long the gap gets.
    #[test]
    fn an_outage_is_not_blamed_on_the_fault_before_its_cause() {
        let mut meter = Meter::default();
        meter.on_tick(ms(0));
        fault(&mut meter, 0);
        meter.on_ack(ms(10));
        fault(&mut meter, 11);
        meter.on_ack(ms(900));
        assert_eq!(gaps_ms(&meter), [Some(10), Some(890)]);
    }

    #[test]
    fn a_stopped_load_has_no_rate_and_no_gap() {
        let mut meter = Meter::default();
        meter.on_tick(ms(50));
        for at_ms in [75, 125, 175] {
            meter.on_ack(ms(at_ms));
        }
        meter.on_tick(ms(325));
        meter.on_stop(ms(325));
        fault(&mut meter, 350);
        let (rates, end) = meter.rates(ms(525));
        assert_eq!((&rates[295..], end), (&[None, Some(20.0), Some(0.0), None, None][..], ms(500)));
        meter.on_tick(ms(5_000));
        meter.on_ack(ms(5_010));
        assert_eq!(gaps_ms(&meter), [None]);
    }

    #[test]
    fn memory_is_bounded() {
        let mut meter = Meter::default();
        for at_ms in (0..200_000).step_by(100).chain([900_000_000]) {
            fault(&mut meter, at_ms);
            meter.on_tick(ms(at_ms));
        }
        assert_eq!((meter.buckets.len() as u64, meter.faults.len()), (BUCKETS + 1, FAULTS_MAX));
    }
}
