//! `trireme bench` against `trireme up`.

use std::path::Path;
use std::process::Command;

use harness::{WAIT_TIMEOUT, eventually};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::examples::Group;
use crate::{TRIREME, run};

fn bench(args_line: &str, namesrv: &str) -> Value {
    let words: Vec<_> = args_line.split(' ').chain(["--warmup", "0.1", "--json"]).collect();
    let target = if words[1] == "floor" { vec![] } else { vec!["-n", namesrv] };
    let output = run(Path::new(TRIREME), &[words, target].concat());
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn every_kind_of_load_is_counted() {
    let group = Group::start();
    let messages = |part: &Value| part["messages"].as_u64().unwrap();
    let check_sends = |words: &str| {
        let report = bench(words, &group.namesrv);
        assert!(messages(&report["sends"]) > 0, "{words}: {report}");
        assert_eq!(report["sends"]["errors"], serde_json::json!({}), "{words}");
    };
    check_sends("bench -d 2 -c 2 -f 8 -s 100");
    check_sends("bench -d 2 -t Another -q 3");
    check_sends("bench -d 2 -c 2 -f 8 --batch 4 --threads 2");
    // The scheduled sends, plus any left over from the warm-up.
    let report = bench("bench -d 1 -c 4 --rate 200 --readers 1", &group.namesrv);
    assert!((1..=240).contains(&messages(&report["sends"])), "{report}");
    assert!(messages(&report["reads"]) > 0, "{report}");
    let report = bench("bench -d 30 -c 0 --readers 2 --cold", &group.namesrv);
    assert!(report["sends"].is_null() && messages(&report["reads"]) > 0, "{report}");
    // Use a different topic than the last run, whose unanswered sends may still arrive.
    let read_by = |groups: u32| {
        let words = format!("bench -d 30 -c 0 -t Another --readers 2 --groups {groups} --cold");
        messages(&bench(&words, &group.namesrv)["reads"])
    };
    assert_eq!(read_by(3), 3 * read_by(1));
    assert!(
        report["reads"]["seconds"].as_f64().unwrap() < 30.0,
        "it stops once everything is read: {report}"
    );
    // This comes last, because it leaves a backlog that would outlast the next run.
    check_sends("bench -d 2 -c 1 -f 8 --oneway");
}

#[test]
fn timer_messages_are_held_back_until_they_are_due() {
    let group = Group::start();
    let report = bench("bench -d 4 -c 1 --rate 100 --delay 2 --readers 1", &group.namesrv);
    let [sent, read] = ["sends", "reads"].map(|part| report[part]["messages"].as_u64().unwrap());
    // Only those sent in the first 2.1 seconds are due before the run ends.
    assert!((1..=211).contains(&read) && read < sent, "{report}");
}

#[test]
fn the_baseline_needs_no_broker_and_cleans_up() {
    let dir = tempfile::tempdir().unwrap();
    let report = bench(&format!("bench floor -d 0.5 -c 2 -f 8 --dir {}", dir.path().display()), "");
    assert!(report["sends"]["messages"].as_u64().unwrap() > 0, "{report}");
    let report = bench(&format!("bench floor -d 1 --rate 200 --dir {}", dir.path().display()), "");
    assert!((1..=240).contains(&report["sends"]["messages"].as_u64().unwrap()), "{report}");
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 0);
}

#[test]
fn an_unreachable_cluster_is_named_in_the_error() {
    let output = run(Path::new(TRIREME), &["bench", "-n", "127.0.0.1:1", "-d", "1"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("127.0.0.1:1"));
    assert_eq!(run(Path::new(TRIREME), &["bench", "-t", "a b"]).status.code(), Some(2));
    let output = run(Path::new(TRIREME), &["bench", "-b", "10000", "-s", "10000"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("the limit is 16777216"), "{output:?}");
}

#[test]
fn a_pipeline_keeps_its_backlog_and_leaves_no_group_behind() {
    let group = Group::start();
    for mode in ["pull", "pop", "fifo"] {
        let report =
            bench(&format!("bench -d 2 -c 1 -f 8 --readers 2 --ack {mode} --backlog 50"), &group.namesrv);
        let [sent, read] = ["sends", "reads"].map(|part| report[part]["messages"].as_u64().unwrap());
        assert!(read > 0 && sent.abs_diff(read) <= 50 + 2 * 8, "{mode}: {report}");
        assert_eq!(report["reads"]["errors"], serde_json::json!({}), "{mode}");
    }
    // By the end of this run, the earlier runs' long polls have expired.
    bench("bench -d 6 --rate 10", &group.namesrv);
    let groups = run(Path::new(TRIREME), &["admin", "consumerProgress", "-n", &group.namesrv]);
    assert!(groups.status.success() && !String::from_utf8_lossy(&groups.stdout).contains("trireme-bench-"));
    let output = run(Path::new(TRIREME), &["admin", "topicList", "-c", "-n", &group.namesrv]);
    let listed = String::from_utf8_lossy(&output.stdout);
    assert!(listed.contains("TriremeBench") && !listed.contains("trireme-bench-"), "{listed}");
}

#[tokio::test]
async fn an_interrupted_pipeline_deletes_its_group() {
    let group = Group::start();
    let has_group = || {
        let output = run(Path::new(TRIREME), &["admin", "topicList", "-c", "-n", &group.namesrv]);
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).contains("trireme-bench-"))
    };
    let args = "bench -d 60 -c 1 -q 1 --rate 1 --readers 1 --ack pull -n".split(' ');
    let mut child = Command::new(TRIREME).args(args).arg(&group.namesrv).spawn().unwrap();
    eventually("the group", WAIT_TIMEOUT, async || has_group()?.then_some(())).await;
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130));
    eventually("its deletion", WAIT_TIMEOUT, async || (!has_group()?).then_some(())).await;
}
