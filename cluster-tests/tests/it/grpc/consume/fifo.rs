//! The batches of FIFO push consumers.

use grpc::messages::{Code, MessageType};
use harness::{ClusterOptions, WAIT_TIMEOUT, eventually};
use protocol::{Command, RequestCode};

use super::{Stage, assert_ack, assert_empty, change, collect, deliveries, polling, push};
use crate::grpc::support::{GrpcClient, assert_code, message_with};

/// Sends messages whose message group is their first letter.
pub(super) async fn send_in_groups(client: &GrpcClient, topic: &str, bodies: &[&'static str]) {
    for body in bodies {
        let message = message_with(topic, *body, |system| {
            system.message_type = MessageType::Fifo.into();
            system.message_group = Some(body[..1].to_owned());
        });
        assert_code(client.send([message]).await.status.as_ref(), Code::Ok);
    }
}

#[tokio::test]
async fn a_batch_stops_before_a_message_group_repeats() {
    let (stage, name) = (Stage::start_with_lease(ClusterOptions::new("grpc-fifo"), 60_000).await, "parallel");
    stage.create_group(name, true, 5).await;
    let java = stage.prepare(name, &[]).await;
    send_in_groups(&java, name, &["a1", "b1", "c1", "a2", "d1", "d2", "e1"]).await;

    let first = collect(&java, &push(name), 3).await;
    assert_eq!(deliveries(&first), [("a1", 1), ("b1", 1), ("c1", 1)]);
    assert_ack(&java, name, &first[1..], Code::Ok).await;
    assert_empty(&java, push(name), 100).await;
    assert_ack(&java, name, &first[..1], Code::Ok).await;

    for message in collect(&java, &push(name), 2).await {
        change(&java, name, &message, 0).await;
    }
    let python = java.clone().with_language("PYTHON");
    for (client, expected) in
        [(&java, ("a2", 2)), (&java, ("d1", 2)), (&python, ("d2", 1)), (&python, ("e1", 1))]
    {
        let single = collect(client, &push(name), 1).await;
        assert_eq!(deliveries(&single), [expected]);
        assert_ack(client, name, &single, Code::Ok).await;
    }
    an_idle_receive_leaves_the_leader_alone(&stage, &java, name).await;
    stage.group.cluster.finish().await.unwrap();
}

async fn an_idle_receive_leaves_the_leader_alone(stage: &Stage, client: &GrpcClient, name: &str) {
    let mut request = polling(push(name), 60_000);
    request.message_queue.as_mut().unwrap().id = 0;
    let info = Command::request(RequestCode::POLLING_INFO)
        .with("consumerGroup", name)
        .with("topic", name)
        .with("queueId", 0);
    let send_later = async {
        // This takes long enough for the other receive's first pop to end.
        assert_empty(client, push(name), 1_500).await;
        eventually("no pop to wait at the leader", WAIT_TIMEOUT, async || {
            let response = stage.admin.ask_at(&stage.group.leader_addr().await, info.clone()).await.ok()?;
            (response.ext.get("pollingNum")? == "0").then_some(())
        })
        .await;
        send_in_groups(client, name, &["f1"]).await;
    };
    let (received, ()) = tokio::join!(client.receive(&request), send_later);
    assert_eq!(deliveries(&received.messages), [("f1", 1)]);
}
