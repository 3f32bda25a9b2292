//! Turns a phase into a list of timed faults, as a pure function of the phase and the seed.
//!
//! Times and durations are drawn here. Targets are resolved only when a fault is injected, because the leader
//! at that time is not known in advance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use platform::RngSource;
use rand::Rng;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

use super::{Phase, Shape, Target};
use crate::fault::FaultKind;
use crate::history::{Event, FaultState, Function};

/// A fault that is scheduled to be injected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedFault {
    /// The time after the start of the phase.
    pub at: Duration,
    /// The kind of fault.
    pub kind: FaultKind,
    /// The target, to be resolved at injection time.
    pub target: Option<Target>,
    /// How long a node stays down or paused.
    pub duration: Duration,
    /// The size of a clock jump or the added delay of a link, in milliseconds.
    pub by_ms: i64,
    /// The links to cut.
    pub shape: Shape,
    /// Whether a change of members is interrupted. A replay has the recorded kills instead.
    pub interrupts: bool,
    /// For a replayed fault, the exact nodes, which override `target`.
    pub nodes: Vec<Arc<str>>,
}

/// The faults of a phase in chronological order. None starts after the end of the phase.
pub fn plan(phase: &Phase, name: &str, rng: &dyn RngSource) -> Vec<PlannedFault> {
    let end = Duration::from_secs(phase.secs.unwrap_or(0));
    let mut planned = Vec::new();
    for (number, fault) in phase.fault.iter().enumerate() {
        let mut rng = rng.rng(&format!("plan {name} {number} {}", fault.kind.as_str()));
        let mut at = Duration::ZERO;
        let times: Vec<Duration> = match (fault.every, fault.at) {
            (Some(every), _) => std::iter::from_fn(|| {
                at += every.draw(&mut rng);
                (at < end).then_some(at)
            })
            .collect(),
            (None, Some(at)) => Some(at.draw(&mut rng)).filter(|at| *at < end).into_iter().collect(),
            (None, None) => Vec::new(),
        };
        let is_active = active_intervals(phase, &mut rng);
        for at in times.into_iter().filter(|at| is_active(*at)) {
            let duration = fault.down.or(fault.lasts).map_or(Duration::ZERO, |span| span.draw(&mut rng));
            let by_ms = fault.by.map_or(0, |jump| jump.ms);
            let shape = fault.shape.unwrap_or_default();
            planned.push(PlannedFault {
                at,
                kind: fault.kind,
                target: fault.target,
                duration,
                by_ms,
                shape,
                interrupts: fault.interrupt == Some(true),
                nodes: Vec::new(),
            });
        }
    }
    planned.sort_by_key(|planned| planned.at);
    planned
}

/// Decides in which intervals of a mixed phase a fault is active: each with a probability of one half.
fn active_intervals(phase: &Phase, rng: &mut StdRng) -> impl Fn(Duration) -> bool + use<> {
    let length = phase.mix.map(|mix| mix.mean);
    let all = length.map_or(0, |length| phase.secs.unwrap_or(0) / length.as_secs() + 1);
    let drawn: Vec<bool> = (0..all).map(|_| rng.random()).collect();
    move |at| length.is_none_or(|length| drawn.get((at.as_secs() / length.as_secs()) as usize) == Some(&true))
}

/// The faults of each phase, by phase name.
pub type Schedule = BTreeMap<String, Vec<PlannedFault>>;

/// The parameters that the history records for a fault, so that it can be replayed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FaultParams {
    /// The affected nodes.
    pub nodes: Vec<Arc<str>>,
    /// The planned duration, in milliseconds.
    pub lasts_ms: u64,
    /// The size of a clock jump or the added delay of a link, in milliseconds.
    #[serde(skip_serializing_if = "is_zero")]
    pub by_ms: i64,
    /// The links that were cut.
    #[serde(skip_serializing_if = "is_default")]
    pub shape: Shape,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_zero(number: &i64) -> bool {
    *number == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
fn is_default(shape: &Shape) -> bool {
    *shape == Shape::default()
}

/// The faults that a run injected, with their actual nodes and times.
pub fn recorded(events: &[Event]) -> Schedule {
    let mut schedule = Schedule::new();
    let mut phase = (String::new(), 0);
    for event in events {
        if event.function == Function::Phase {
            let name = event.fields.value.as_ref().and_then(|value| value.as_str());
            phase = (name.unwrap_or_default().to_owned(), event.time_ns);
        }
        let (Function::Fault(kind), Some(FaultState::Installed)) = (event.function, event.fields.state)
        else {
            continue;
        };
        let params = event.fields.value.clone().and_then(|value| serde_json::from_value(value).ok());
        let params: FaultParams = params.unwrap_or_default();
        schedule.entry(phase.0.clone()).or_default().push(PlannedFault {
            at: Duration::from_nanos(event.time_ns - phase.1),
            kind,
            target: None,
            duration: Duration::from_millis(params.lasts_ms),
            by_ms: params.by_ms,
            shape: params.shape,
            interrupts: false,
            nodes: params.nodes,
        });
    }
    schedule
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::scenario::Scenario;
    use platform::SeededRng;

    const TEXT: &str = r#"
        name = "x"
        workload = [{ use = "log", rate = 10 }]
        phase = [
          { name = "chaos", secs = 60, fault = [
            { do = "kill", target = "leader", every = "10s+-2s", down = "2s+-1s" },
            { do = "kill-all", at = "30s" } ] },
        ]
    "#;

    #[test]
    fn the_template_never_takes_two_nodes_down_at_once() {
        let scenario = Scenario::parse(crate::scenario::TEMPLATE, "my-scenario.toml").unwrap();
        for seed in 0..100 {
            let faults = plan(&scenario.phase[1], "chaos", &SeededRng(seed));
            assert!(faults.len() > 1);
            assert!(faults.windows(2).all(|pair| pair[0].at + pair[0].duration < pair[1].at), "{faults:?}");
        }
    }

    #[test]
    fn a_recorded_fault_can_be_replayed() {
        let lines = concat!(
            r#"{"i":1,"t":5000000000,"p":"harness","type":"info","f":"phase","v":"chaos"}"#,
            "\n",
            r#"{"i":2,"t":7000000000,"p":"nemesis","type":"info","f":"partition","v":{"nodes":["n1"],"lastsMs":900,"shape":"bridge"},"st":"installed"}"#,
            "\n",
            r#"{"i":3,"t":7900000000,"p":"nemesis","type":"info","f":"partition","v":{"nodes":["n1"]},"st":"healed"}"#,
            "\n",
            r#"{"i":4,"t":8000000000,"p":"nemesis","type":"info","f":"kill","v":{"nodes":[]},"st":"skipped"}"#,
            "\n",
        );
        let schedule = recorded(&crate::history::from_jsonl(lines).unwrap());
        let expected = PlannedFault {
            at: Duration::from_secs(2),
            kind: FaultKind::Partition,
            target: None,
            duration: Duration::from_millis(900),
            by_ms: 0,
            shape: Shape::Bridge,
            interrupts: false,
            nodes: vec!["n1".into()],
        };
        assert_eq!(schedule, Schedule::from([("chaos".to_owned(), vec![expected])]));
    }

    #[test]
    fn a_mixed_phase_has_different_faults_in_each_interval() {
        let text = TEXT.replace("secs = 60", "secs = 600, mix = \"60s\"");
        let scenario = Scenario::parse(&text, "x.toml").unwrap();
        let faults = plan(&scenario.phase[0], "chaos", &SeededRng(7));
        let interval = |fault: &PlannedFault| fault.at.as_secs() / 60;
        let with_kills: BTreeSet<u64> =
            faults.iter().filter(|fault| fault.kind == FaultKind::Kill).map(interval).collect();
        assert!((1..10).contains(&with_kills.len()), "{with_kills:?}");
        for interval_with_kills in with_kills {
            let kills = faults.iter().filter(|fault| interval(fault) == interval_with_kills).count();
            assert!(kills >= 4, "a fault is active for a whole interval or not at all: {faults:?}");
        }
    }

    #[test]
    fn a_plan_follows_the_seed_and_stays_within_the_phase() {
        let scenario = Scenario::parse(TEXT, "x.toml").unwrap();
        let plan = |seed| plan(&scenario.phase[0], "chaos", &SeededRng(seed));
        let faults = plan(7);
        assert_eq!(faults, plan(7));
        assert_ne!(faults, plan(8));
        assert!(faults.is_sorted_by_key(|fault| fault.at));
        let kills: Vec<_> = faults.iter().filter(|fault| fault.kind == FaultKind::Kill).collect();
        assert!((4..=7).contains(&kills.len()), "{kills:?}");
        assert!(kills.iter().all(|kill| (1_000..=3_000).contains(&kill.duration.as_millis())));
        let all: Vec<_> = faults.iter().filter(|fault| fault.kind == FaultKind::KillAll).collect();
        assert_eq!((all.len(), all[0].at.as_secs(), all[0].duration), (1, 30, Duration::ZERO));
        assert!(faults.iter().all(|fault| fault.at.as_secs() < 60), "{faults:?}");
    }
}
