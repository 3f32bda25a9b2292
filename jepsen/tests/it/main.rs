//! Short end-to-end runs against real processes.

use harness::{binary, files, seed};
use jepsen::checker::{Validity, check_all, overall};
use jepsen::history::History;
use jepsen::progress::Console;
use jepsen::report::{Results, render};
use jepsen::runner::{GroupSource, RunOptions, run};
use jepsen::scenario::{BUILTIN_SCENARIOS, Scenario};
use platform::{Disk, OsDisk};

const SCENARIO: &str = r#"
name = "short"
cluster = { nodes = 3, namesrv = 1, flush = "sync" }
workload = [{ use = "log", topics = 2, queues = 2, groups = 1, rate = 400, concurrency = 6 }]
phase = [
  { name = "warm", secs = 1 },
  { name = "chaos", secs = 12, fault = [
    { do = "kill", target = "leader", at = "1s", down = "1s+-1s" },
    { do = "pause", target = "leader", at = "4s", for = "2s" },
    { do = "kill-all", at = "8s", down = "500ms" },
    { do = "kill-all", at = "11s" },
  ] },
  { name = "quiet", secs = 1, sends = false },
  { name = "heal", recover_within = "20s" },
  { name = "drain", secs = 60 },
]
require = { faults = { kill = 1, kill-all = 2, pause = 1 }, acked = 500, leaders_seen = 2 }
"#;

/// The options to run the scenario `text` with a new seed, in a temporary directory.
async fn options(text: &str) -> anyhow::Result<RunOptions> {
    let (scenario, seed) = (Scenario::parse(text, "test.toml")?, seed::pick());
    Ok(RunOptions {
        dir: std::env::temp_dir().join(format!("trireme-chaos-{}-{seed}", scenario.name)),
        scenario,
        scenario_text: text.to_owned(),
        seed,
        source: GroupSource::Spawn { binary: tokio::task::spawn_blocking(binary::built).await?? },
        keep: false,
        replay: None,
        undo: None,
        console: Console::new(),
        stop: tokio::sync::watch::channel(false).1,
    })
}

fn validity_of(results: &Results, id: &str) -> Option<Validity> {
    results.verdicts.iter().find(|verdict| verdict.id == id).map(|verdict| verdict.validity)
}

/// The built-in scenario, shortened.
#[tokio::test]
#[ignore = "slow"]
async fn a_wiped_node_serves_no_unsigned_request() {
    let builtin = BUILTIN_SCENARIOS.iter().find(|builtin| builtin.name == "wipe-under-enforce").unwrap();
    let text = builtin.text.replace("secs = 20", "secs = 5").replace("at = \"10s\"", "at = \"4s\"");
    let options = options(&text).await.unwrap();
    let dir = options.dir.clone();
    let results = run(options).await.unwrap();
    println!("{}", render(&results));
    assert_eq!(results.validity, Validity::Valid, "see {}", dir.display());
    assert_eq!(validity_of(&results, "C25"), Some(Validity::Valid));
    OsDisk.remove_dir_all(&dir).unwrap();
}

#[tokio::test]
async fn a_short_run_with_kills_and_a_pause_is_valid() {
    let options = options(SCENARIO).await.unwrap();
    let (dir, seed) = (options.dir.clone(), options.seed);
    let results = run(options).await.unwrap();
    println!("{}", render(&results));
    assert_eq!(results.validity, Validity::Valid, "see {}", dir.display());

    assert_eq!(validity_of(&results, "C24"), Some(Validity::Valid), "liveness was checked");

    // The saved files give the same verdict.
    let history = History::from_text(&files::read(&dir.join("history.jsonl")).unwrap()).unwrap();
    assert_eq!(overall(&check_all(&history)), Validity::Valid);
    let written = files::read(&dir.join("results.json")).unwrap();
    let written: serde_json::Value = serde_json::from_str(&written).unwrap();
    assert_eq!((&written["validity"], &written["seed"]), (&"valid".into(), &seed.into()));
    let schedule = files::read(&dir.join("schedule.jsonl")).unwrap();
    assert_eq!(schedule.matches(r#""st":"installed""#).count(), 4, "{schedule}");
    OsDisk.remove_dir_all(&dir).unwrap();
}

const PROXY_SCENARIO: &str = r#"
name = "short-proxy"
cluster = { clients = "proxy" }
workload = [{ use = "log", topics = 2, queues = 2, rate = 400, concurrency = 3, in_flight = 8, timeout = "3s" }]
phase = [
  { name = "chaos", secs = 6, fault = [
    { do = "kill", target = "leader", at = "1s", down = "500ms" },
    { do = "kill-proxy", at = "3s", down = "200ms" },
    { do = "stop-proxy", at = "5s", down = "200ms" },
  ] },
  { name = "heal", recover_within = "20s" },
  { name = "drain", secs = 60 },
]
require = { faults = { kill = 1, kill-proxy = 1, stop-proxy = 1 }, acked = 200 }
"#;

#[tokio::test]
#[ignore = "slow"]
async fn a_short_run_through_the_proxy_is_valid() {
    let options = options(PROXY_SCENARIO).await.unwrap();
    let dir = options.dir.clone();
    let results = run(options).await.unwrap();
    println!("{}", render(&results));
    assert_eq!(results.validity, Validity::Valid, "see {}", dir.display());

    let history = History::from_text(&files::read(&dir.join("history.jsonl")).unwrap()).unwrap();
    assert!(history.start.proxy);
    assert!(history.sends.iter().all(|send| send.node.as_deref() == Some("proxy")));
    let mut drains = history.reads.iter().filter(|read| read.drain);
    assert!(drains.all(|read| history.start.nodes.contains(read.node.as_ref().unwrap())));
    OsDisk.remove_dir_all(&dir).unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn an_interrupted_run_is_checked_and_leaves_no_stores() {
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let text = SCENARIO
        .replace("secs = 12", "secs = 600")
        .replace("secs = 1 }", "secs = 600 }")
        .replace("\"short\"", "\"interrupted\"");
    let options = RunOptions { stop: stopped, ..options(&text).await.unwrap() };
    let dir = options.dir.clone();
    let running = tokio::spawn(run(options));
    let acked = || files::read(&dir.join("history.jsonl")).is_ok_and(|text| text.lines().count() > 500);
    harness::eventually("some history", harness::WAIT_TIMEOUT, async || acked().then_some(())).await;
    stop.send_replace(true);
    let results = running.await.unwrap().unwrap();
    println!("{}", render(&results));
    assert_eq!(results.validity, Validity::Unknown, "see {}", dir.display());
    assert!(results.harness_failure.unwrap().contains("interrupted"));
    assert!(OsDisk.exists(&dir.join("results.json")) && OsDisk.exists(&dir.join("history.jsonl")));
    let left: Vec<_> = OsDisk.list(&dir).unwrap().into_iter().filter(|path| path.is_dir()).collect();
    assert!(left.is_empty(), "{left:?}");
    OsDisk.remove_dir_all(&dir).unwrap();
}
