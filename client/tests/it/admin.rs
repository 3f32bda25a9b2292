//! Admin calls against brokers that lack newer requests.

use client::protocol::ResponseCode;
use client::{Admin, ClientError};

use crate::fake::Cluster;

/// Like RocketMQ 4, the fake broker rejects `GET_TOPIC_CONFIG`.
#[tokio::test]
async fn a_topic_config_is_read_from_a_broker_that_can_only_list_all_topics() {
    let cluster = Cluster::start(1, 1).await;
    let admin = Admin::start(cluster.config()).await.unwrap();
    let config = admin.topic_config_at(&cluster.nodes[0], "T").await.unwrap();
    assert_eq!((config.read_queue_nums, config.perm), (3, 6));
    let missing = admin.topic_config_at(&cluster.nodes[0], "other").await;
    assert!(matches!(missing, Err(ClientError::Refused { code: ResponseCode::TOPIC_NOT_EXIST, .. })));
    cluster.stop().await;
}
