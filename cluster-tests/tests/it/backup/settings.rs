//! A restore checks the new node's file against the settings at the cut.

use harness::{ClusterOptions, WAIT_TIMEOUT, eventually, files};

use super::{assert_fails, json, options, run};
use crate::fixture::TestGroup;
use crate::members::commands::admin;

#[tokio::test]
async fn a_restore_neither_shifts_delays_nor_opens_a_secured_node() {
    let options = ClusterOptions { nodes: 1, ..options("restore-settings") };
    let group = TestGroup::start_with(options.with("messageDelayLevel", "30m 2h")).await;
    let cluster = &group.cluster;
    admin(cluster, "access observe", 0, &[]).await;
    eventually("the delay levels in the backup", WAIT_TIMEOUT, async || {
        json(cluster, "to b").await;
        (json(cluster, "restore b --into trial --plan").await["delayLevels"] == "30m 2h").then_some(())
    })
    .await;
    let (is_ok, report, _) = run(cluster, "restore b --into trial").await;
    assert!(
        is_ok && report.contains("messageDelayLevel=30m 2h") && report.contains("admits anyone"),
        "{report}"
    );

    let write_file = |extra: &str| {
        let text =
            format!("mappedFileSizeCommitLog=131072\nmaxMessageSize=4096\naccessMode=enforce\n{extra}");
        files::write(&cluster.dir().join("new.conf"), &text).unwrap();
    };
    write_file("");
    assert_fails(cluster, "restore b -c new.conf --into secured", "set messageDelayLevel=30m 2h").await;
    write_file("messageDelayLevel=30m 120m");
    let report = json(cluster, "restore b -c new.conf --into secured").await;
    assert_eq!(report["properties"]["accessMode"], "enforce");
    assert!(report["warnings"].to_string().contains("had accessMode=observe"), "{report}");
    group.cluster.finish().await.unwrap();
}
