//! Tests that the page shows what was found, and escapes all of it.

use super::*;
use crate::checker::script::Script;
use crate::checker::{check_all, overall};
use crate::fault::FaultKind;
use crate::report::stats;

fn page(script: &Script, notes: &[NodeEvent]) -> String {
    let history = script.history();
    let verdicts = check_all(&history);
    let results = Results {
        scenario: "x<script>".to_owned(),
        subject: "a scripted group".to_owned(),
        nodes: vec!["n0".to_owned(), "n1".to_owned(), "n2".to_owned()],
        again: "run x --seed 7".to_owned(),
        seed: 7,
        validity: overall(&verdicts),
        harness_failure: None,
        stats: stats(&history),
        verdicts,
    };
    render_html(&ReportInput {
        results: &results,
        events: script.events(),
        node_events: notes,
        logs: &[],
        scenario: "name = \"x\"",
    })
    .unwrap()
}

#[test]
fn a_lost_message_is_shown_with_its_events_and_node_context() {
    let mut script = Script::new();
    script.fault(FaultKind::Kill, "n0", "installed").acked(1, "a", 0).acked(1, "b", 1);
    script.drain("n0", &["a", "b"]).drain("n1", &["a", "b"]).drain("n2", &["a"]);
    let event = serde_json::json!({"kind": "boot", "text": "started <again>"});
    let note = NodeEvent { time_ns: 1, node: "n1".into(), event };
    let page = page(&script, &[note]);
    assert!(page.contains("A check failed"));
    assert!(page.contains("b was acknowledged at t/0 offset 1, but is missing on n2"));
    assert!(page.contains("&quot;v&quot;:&quot;b&quot;"), "the event of the send");
    assert!(page.contains("started &lt;again&gt;"));
    assert!(page.contains("run x --seed 7"));
    assert!(!page.contains("<script"), "the scenario name must be escaped");
    assert!(!page.contains("http"), "the page must be self-contained");
}

#[test]
fn reordered_messages_are_shown_with_their_offsets_and_times() {
    let mut script = Script::new();
    script.over(7).invoke(1, "a").invoke(2, "b").ack(1, "a", 1).ack(2, "b", 0).drain_all(&["b", "a"]);
    let page = page(&script, &[]);
    assert!(page.contains(
        "connection 7 sent a at 0.002000 s and b at 0.003000 s to t/0, but a is at offset 1, after b at \
         offset 0"
    ));
    assert!(page.contains("&quot;conn&quot;:7"), "the events of the sends");
}

#[test]
fn a_valid_run_shows_no_anomalies() {
    let mut script = Script::new();
    script.acked(1, "a", 0).drain_all(&["a"]);
    let page = page(&script, &[]);
    assert!(page.contains("checks passed") && !page.contains("Anomalies"));
}
