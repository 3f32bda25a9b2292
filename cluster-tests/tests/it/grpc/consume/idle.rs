//! Many idle consumers at a follower.

use futures_util::future::join_all;
use grpc::messages::Code;
use harness::{ClusterOptions, WAIT_TIMEOUT, eventually};
use protocol::{Command, RequestCode};

use super::{Stage, assert_empty, collect, deliveries, polling, simple};
use crate::grpc::support::{assert_code, message};

#[tokio::test]
#[ignore = "slow"]
async fn they_leave_the_follower_calls_for_its_other_requests() {
    let stage = Stage::start(ClusterOptions::new("grpc-idle")).await;
    let (idle, busy) = (stage.prepare("idle", &[]).await, stage.prepare("busy", &[]).await);
    assert_empty(&idle, simple("idle"), 100).await;
    let request = polling(simple("idle"), 3_000);
    let receives = join_all((0..200).map(|_| async {
        loop {
            idle.receive(&request).await;
        }
    }));
    let others = async {
        let info =
            Command::request(RequestCode::POLLING_INFO).with("consumerGroup", "idle").with("topic", "idle");
        let waiting = async || {
            let response =
                stage.admin.ask_at(&stage.group.leader_addr().await, info.clone().with("queueId", -1)).await;
            response.ok()?.ext.i32("pollingNum").ok()?.filter(|count| *count >= 64)
        };
        eventually("pops to wait at the leader", WAIT_TIMEOUT, waiting).await;
        assert_code(busy.send([message("busy", "oars")]).await.status.as_ref(), Code::Ok);
        assert_eq!(deliveries(&collect(&busy, &simple("busy"), 1).await), [("oars", 1)]);
        let count = eventually("pops to wait at the leader", WAIT_TIMEOUT, waiting).await;
        assert!(count <= 128 || stage.group.leader().await == stage.follower, "{count}");
    };
    tokio::select! {
        _ = receives => {}
        () = others => {}
    }
    stage.group.cluster.finish().await.unwrap();
}
