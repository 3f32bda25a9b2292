//! Output that would mislead an operator or a script.

use client::Admin;
use harness::{ClientProxyOptions, ClusterOptions};
use protocol::RequestCode;
use tokio::process::Command;

use super::{expect, json, output, wait_for};
use crate::fixture::{TOPIC, TestGroup};

#[tokio::test]
async fn commands_say_what_they_show() {
    let group = TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("output") }).await;
    let (cluster, binary) = (&group.cluster, harness::binary::built().unwrap());
    let (namesrv, route) = (cluster.namesrv_addr(), format!("topicRoute -t {TOPIC}"));
    wait_for(cluster, &route, 0, "leader").await;
    let proxy = cluster.start_proxy(ClientProxyOptions::default()).await.unwrap();
    assert_eq!(json(cluster, &format!("{route} -n {}", proxy.namesrv_addr())).await[0]["addressOf"], "group");
    proxy.stop().await.unwrap();

    // Without a terminal of its own, `script` leaves the size of the new one at zero.
    let line = format!("'{}' admin {route} -n {namesrv}", binary.display());
    let mut script = Command::new("script");
    let (_, table) =
        output(script.args(["-qec", &line, "/dev/null"]).stdin(std::process::Stdio::null())).await;
    assert!(table.contains("Write queues") && table.lines().count() == 3, "{table}");

    let update = "updateSubGroup -c RaftCluster -g fifo";
    let policy = r#"-p {"type":"CUSTOMIZED","customizedRetryPolicy":{"next":[1000,2000]}}"#;
    for (options, is_orderly) in [("-o false", false), ("-o true", true), (policy, true)] {
        expect(cluster, &format!("{update} {options}"), 0, "").await;
        assert_eq!(json(cluster, "getConsumerConfig -g fifo").await[0]["consumeMessageOrderly"], is_orderly);
    }
    let (_, config) = output(Command::new(&binary).arg0("mqadmin").args([
        "getConsumerConfig",
        "-g",
        "fifo",
        "-n",
        &namesrv,
    ]))
    .await;
    assert!(
        config.contains(
            "exponentialRetryPolicy=null, customizedRetryPolicy=CustomizedRetryPolicy{next=[1000, 2000]}}"
        ),
        "{config}"
    );

    expect(cluster, "accessReport", 0, "connected now; of all that were seen").await;
    let (admin, request) = (
        Admin::start(namesrv.as_str()).await.unwrap(),
        protocol::Command::request(RequestCode::UPDATE_AND_CREATE_STATIC_TOPIC),
    );
    assert!(
        admin.ask_at(&cluster.broker_addr(0), request).await.unwrap().remark.unwrap().contains("-stateTopic")
    );
    group.cluster.finish().await.unwrap();
}
