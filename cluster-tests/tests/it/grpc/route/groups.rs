//! Routes that span several broker groups, or several builds.

use client::Admin;
use grpc::messages::{
    Code, MessageQueue, MessageType, Permission, QueryAssignmentRequest, QueryAssignmentResponse,
    RecallMessageRequest, RecallMessageResponse,
};
use harness::{Cluster, ClusterOptions, ClusterView, GROUP_NAME, WAIT_TIMEOUT, eventually};
use protocol::command::access::UserInfo;

use super::{addrs, assigned_ids, connect, members, topic, wait_for_code, wait_for_route};
use crate::fixture::{GROUP, REQUEST_TIMEOUT, TOPIC, TestGroup, wait_for_alarm};
use crate::grpc::send::delayed;
use crate::grpc::support::{assert_code, endpoints, message, message_with, receive_request, resource};

/// Sorts before [`GROUP_NAME`].
const OTHER: &str = "Another";

/// Starts a group of one node that registers with the name server of `cluster`.
async fn start_other(cluster: &Cluster, name: &str, property: (&str, &str)) -> Cluster {
    let options = ClusterOptions { nodes: 1, ..ClusterOptions::new(&format!("grpc-{name}")) };
    let options = options.with("brokerName", name).with("namesrvAddr", cluster.namesrv_addr());
    let other = Cluster::prepare(options.with(property.0, property.1)).await.unwrap();
    other.start_node(0).await.unwrap();
    other.wait_for("a leader", ClusterView::leader).await;
    other
}

fn names(queues: &[MessageQueue]) -> Vec<&str> {
    queues.iter().map(|queue| queue.broker.as_ref().unwrap().name.as_str()).collect()
}

#[tokio::test]
async fn message_groups_keep_their_positions_while_a_broker_group_is_down() {
    let group = TestGroup::start("grpc-down").await;
    let (cluster, leader) = (&group.cluster, group.wait_for_convergence().await);
    let other = start_other(cluster, OTHER, ("traceOn", "true")).await;
    let admin = Admin::start(cluster.namesrv_addr().as_str()).await.unwrap();
    for (name, kind) in [("fifo", Some("FIFO")), ("untyped", None), ("normal", Some("NORMAL"))] {
        for addr in [other.broker_addr(0), cluster.broker_addr(leader)] {
            admin.create_topic_at(&addr, &topic(name, 1, 1, kind)).await.unwrap();
        }
    }
    admin.create_topic_at(&other.broker_addr(0), &topic("remote", 1, 1, Some("FIFO"))).await.unwrap();
    let java = connect(cluster, leader).await;
    let go = java.clone().with_language("GO");
    wait_for_route(&java, "remote", "the other group", |queues| names(queues) == [OTHER]).await;
    for name in ["untyped", "normal"] {
        wait_for_route(&java, name, "both groups", |queues| queues.len() == 2).await;
    }
    let before = wait_for_route(&go, "fifo", "both groups", |queues| queues.len() == 2).await;

    other.kill(0).await.unwrap();
    let has_stand_in = |queues: &[MessageQueue]| queues.len() == 2 && addrs(&queues[0]) == addrs(&queues[1]);
    let (fifo, untyped, _, ()) = tokio::join!(
        wait_for_route(&java, "fifo", "a stand-in", has_stand_in),
        wait_for_route(&java, "untyped", "a stand-in", has_stand_in),
        wait_for_route(&java, "normal", "the running group", |queues| names(queues) == [GROUP_NAME]),
        wait_for_code(&java, "remote", Code::InternalServerError),
    );
    assert_eq!(go.route("fifo").await.message_queues, before);
    assert_eq!(assigned_ids(&java, "fifo", GROUP).await, [0]);
    let send = async |queue: &MessageQueue, message_group: Option<&str>| {
        let message = message_with(&queue.topic.as_ref().unwrap().name, "pay", |system| {
            (system.queue_id, system.message_group) = (queue.id, message_group.map(str::to_owned));
        });
        java.send([message]).await.status.unwrap().code()
    };
    for route in [&fifo, &untyped] {
        assert_eq!(names(route), [OTHER, GROUP_NAME]);
        assert_eq!(send(&route[0], Some("order")).await, Code::InternalServerError);
        assert_eq!(send(&route[1], Some("order")).await, Code::Ok);
    }
    assert_eq!(send(&untyped[0], None).await, Code::Ok);

    // This node has never seen the other group's queues.
    let late = connect(cluster, group.followers(leader)[0]).await;
    let partial = wait_for_route(&late, "fifo", "the running group", |queues| queues.len() == 1).await;
    assert_eq!(send(&partial[0], Some("order")).await, Code::InternalServerError);
    wait_for_code(&late.clone().with_language("GO"), "fifo", Code::InternalServerError).await;

    admin.retire_group_at(&cluster.namesrv_addr(), OTHER).await.unwrap();
    for client in [&java, &late] {
        wait_for_route(client, "fifo", "the retirement", |queues| queues.len() == 1 && queues[0].id == 0)
            .await;
    }
    for cluster in [other, group.cluster] {
        cluster.finish().await.unwrap();
    }
}

#[tokio::test]
async fn every_group_gives_the_same_route_even_without_a_name_server() {
    let group = TestGroup::start("grpc-groups").await;
    let (cluster, leader) = (&group.cluster, group.wait_for_convergence().await);
    let other = start_other(cluster, OTHER, ("grpcEndpoints", "mq.example:8081")).await;
    let plain = start_other(cluster, "Plain", ("grpcServerPort", "0")).await;
    let admin = Admin::start(cluster.namesrv_addr().as_str()).await.unwrap();
    for (addr, config) in [
        (other.broker_addr(0), topic(TOPIC, 1, 1, None)),
        (plain.broker_addr(0), topic(TOPIC, 1, 1, None)),
        (plain.broker_addr(0), topic("remoting_only", 1, 1, None)),
        (cluster.broker_addr(leader), topic("fifo", 2, 2, Some("FIFO"))),
    ] {
        admin.create_topic_at(&addr, &config).await.unwrap();
    }

    let outside = connect(&other, 0).await;
    let is_complete =
        |queues: &[MessageQueue]| queues.len() == 4 && addrs(&queues[3]) == members(cluster, 0..3);
    let route = wait_for_route(&outside, TOPIC, "both groups", is_complete).await;
    assert_eq!(names(&route), [OTHER, GROUP_NAME, GROUP_NAME, GROUP_NAME]);
    assert_eq!(addrs(&route[0]), ["mq.example:8081"]);
    let inside = connect(cluster, leader).await;
    assert_eq!(wait_for_route(&inside, TOPIC, "both groups", is_complete).await, route);
    assert_eq!(assigned_ids(&inside, TOPIC, GROUP).await, [-1, -1]);

    let fifo = wait_for_route(&outside, "fifo", "the other group's topic", |queues| queues.len() == 2).await;
    assert_eq!(names(&fifo), [GROUP_NAME; 2]);
    assert_eq!(fifo[0].accept_message_types, [MessageType::Fifo as i32]);
    let response = outside.route("remoting_only").await;
    assert!(assert_code(response.status.as_ref(), Code::InternalServerError).ends_with("serve gRPC: Plain"));

    for cluster in [cluster, &other] {
        cluster.wait_for("the newest feature level", ClusterView::at_newest_level).await;
    }
    let parent = topic("lite", 1, 1, Some("LITE"));
    admin.create_topic_at(&cluster.broker_addr(leader), &parent).await.unwrap();
    wait_for_route(&outside, "lite", "the parent", |queues| names(queues) == [GROUP_NAME]).await;
    for twin in [parent, topic("lite", 1, 1, None)] {
        let refusal = admin.create_topic_at(&other.broker_addr(0), &twin).await.unwrap_err().to_string();
        assert!(refusal.contains("must be on one broker group"), "{refusal}");
    }
    admin.force_topic_at(&other.broker_addr(0), &topic("lite", 1, 1, None)).await.unwrap();
    wait_for_code(&inside, "lite", Code::BadRequest).await;
    let bind = [
        "updateSubGroup",
        "-b",
        &cluster.broker_addr(leader),
        "-g",
        "lite",
        "--attributes",
        "+lite.bind.topic=lite",
    ];
    assert!(cluster.admin(&bind).output().await.unwrap().status.success());
    harness::eventually("the alarm", harness::WAIT_TIMEOUT, async || {
        let output = cluster.admin(&["health"]).output().await.unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
            .contains("lite has lite topics, but")
            .then_some(())
    })
    .await;

    admin.wipe_write_perm(OTHER).await.unwrap();
    wait_for_route(&outside, TOPIC, "a read-only group", |queues| queues[0].permission() == Permission::Read)
        .await;
    admin.add_write_perm(OTHER).await.unwrap();
    wait_for_route(&outside, TOPIC, "a writable group", |queues| queues == route).await;

    cluster.kill(leader).await.unwrap();
    let rust = outside.clone().with_language("RUST");
    let survivors = members(cluster, (0..3).filter(|node| *node != leader));
    wait_for_route(&rust, TOPIC, "the survivors", |queues| addrs(&queues[3]) == survivors).await;
    let route =
        wait_for_route(&outside, TOPIC, "the survivors", |queues| addrs(&queues[3]) == survivors).await;
    let fifo =
        wait_for_route(&outside, "fifo", "the survivors", |queues| addrs(&queues[0]) == survivors).await;

    assert_code(outside.route("future").await.status.as_ref(), Code::Ok);
    cluster.kill_namesrv().await.unwrap();
    // Once this topic's cached route has expired, so have the older ones.
    wait_for_code(&outside, "future", Code::InternalServerError).await;
    assert_eq!(outside.route(TOPIC).await.message_queues, route);
    assert_eq!(outside.route("fifo").await.message_queues, fifo);
    for cluster in [plain, other, group.cluster] {
        cluster.finish().await.unwrap();
    }
}

#[tokio::test]
async fn the_groups_that_a_consumer_does_not_reach_count_as_its_lag() {
    const READERS: &str = "readers";
    let group = TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("grpc-lag") }).await;
    let cluster = &group.cluster;
    let (plain, hidden) = tokio::join!(
        start_other(cluster, "Closed", ("grpcServerPort", "0")),
        start_other(cluster, "Hidden", ("grpcEndpoints", "mq.example:8081"))
    );
    let admin = Admin::start(cluster.namesrv_addr().as_str()).await.unwrap();
    let config = client::ClientConfig::new(&cluster.namesrv_addr());
    let root = Admin::start_as(config, client::Credentials::new("root", "secret")).await.unwrap();
    let send = group.client.send_request(&TestGroup::queues()[0], b"oars".into(), "");
    for addr in [plain.broker_addr(0), hidden.broker_addr(0)] {
        admin.create_topic_at(&addr, &topic(TOPIC, 1, 1, None)).await.unwrap();
        eventually("a send", WAIT_TIMEOUT, async || {
            group.client.call_ok(&addr, send.clone(), REQUEST_TIMEOUT).await.ok()
        })
        .await;
    }
    let consumer = connect(cluster, 0).await.with_user("root", "secret");
    assert_code(consumer.send([message(TOPIC, "oars")]).await.status.as_ref(), Code::Ok);

    // The node has to subscribe there as the consumer's user.
    let user = UserInfo {
        username: Some("root".to_owned()),
        password: Some("secret".to_owned()),
        user_type: Some("Super".to_owned()),
        user_status: None,
    };
    for cluster in [cluster, &plain] {
        cluster.wait_for("the newest feature level", ClusterView::at_newest_level).await;
        admin.create_user_at(&cluster.broker_addr(0), &user).await.unwrap();
    }
    root.update_broker_config_at(&plain.broker_addr(0), "accessMode=enforce\n").await.unwrap();

    let received = consumer.receive(&receive_request(TOPIC, READERS)).await;
    assert_code(consumer.ack(READERS, &received.messages).await.status.as_ref(), Code::Ok);
    eventually("a lag of one message in each of the other groups", WAIT_TIMEOUT, async || {
        let queues = root.consume_stats(READERS, None).await.ok()?.offset_table;
        let lagging =
            queues.iter().filter(|(_, offsets)| offsets.broker_offset - offsets.consumer_offset == 1);
        lagging.map(|(queue, _)| queue.broker_name.as_str()).eq(["Closed", "Hidden"]).then_some(())
    })
    .await;
    wait_for_alarm(cluster, 0, "on broker group Closed, which has no known gRPC address").await;
    for cluster in [plain, hidden, group.cluster] {
        cluster.finish().await.unwrap();
    }
}

#[tokio::test]
async fn a_client_that_was_configured_with_another_group_receives_and_recalls() {
    let group = TestGroup::start_with(ClusterOptions { nodes: 1, ..ClusterOptions::new("grpc-apart") }).await;
    let other = start_other(&group.cluster, OTHER, ("traceOn", "true")).await;
    let admin = Admin::start(group.cluster.namesrv_addr().as_str()).await.unwrap();
    admin.create_topic_at(&other.broker_addr(0), &topic("remote", 1, 1, None)).await.unwrap();
    let configured = connect(&group.cluster, 0).await;
    let route =
        wait_for_route(&configured, "remote", "the other group", |queues| names(queues) == [OTHER]).await;

    let there = connect(&other, 0).await;
    let assigned = async |configured: &str| {
        let (topic, group, endpoints) = (resource("remote"), resource(GROUP), Some(endpoints(&[configured])));
        let request = QueryAssignmentRequest { topic, group, endpoints };
        let mut response = there.call::<QueryAssignmentResponse>("QueryAssignment", &request).await;
        response.assignments.remove(0).message_queue.unwrap()
    };
    // A gateway makes one call at a time on each of its connections.
    assert_eq!(addrs(&assigned("192.0.2.1:8081").await), ["192.0.2.1:8081"]);
    let settings =
        crate::grpc::support::consumer_settings(grpc::messages::ClientType::PushConsumer, "remote", GROUP);
    let mut stream = there.telemetry(settings).await;
    stream.next().await.unwrap();
    for configured in [&group.cluster.grpc_addr(0), "192.0.2.1:8081"] {
        assert_eq!(addrs(&assigned(configured).await), addrs(&route[0]), "{configured}");
    }
    // Now the balancer turns out to be this group's.
    there.route("remote").await;
    assert_eq!(addrs(&assigned("192.0.2.1:8081").await), ["192.0.2.1:8081"]);

    let sent = there.send([delayed("remote", "oars", 600_000)]).await.entries.remove(0);
    let request = RecallMessageRequest { topic: resource("remote"), recall_handle: sent.recall_handle };
    let recalled = configured.call::<RecallMessageResponse>("RecallMessage", &request).await;
    assert_eq!(recalled.message_id, sent.message_id, "{recalled:?}");
    for cluster in [other, group.cluster] {
        cluster.finish().await.unwrap();
    }
}
