//! Requests served by a follower, and its registration with the name servers.

use protocol::{Command, RequestCode as code};
use serde_json::Value;

use platform::PortBlock;

use super::support::{NameServer, Node, consumer_heartbeat, json, within};

/// Starts a three-node group in this process. The leader is first in the array.
pub async fn group() -> ([Node; 3], PortBlock) {
    let ports = PortBlock::claim().unwrap();
    let peers = [0, 1, 2].map(|n| format!("n{n}-127.0.0.1:{}", ports.port(n + 1))).join(";");
    let more = |n: usize| {
        format!("enableDLegerCommitLog=true\ndLegerGroup=broker-a\ndLegerPeers={peers}\ndLegerSelfId=n{n}\n")
    };
    let (first, second, third) = (more(0), more(1), more(2));
    let (first, second, third) = tokio::join!(Node::start(&first), Node::start(&second), Node::start(&third));
    let mut nodes = [first, second, third];
    let leader = within("a leader", async {
        loop {
            for (at, node) in nodes.iter().enumerate() {
                let (_, response) = node.http("/leader?local=true", "").await;
                let response: Value = serde_json::from_str(&response).unwrap();
                if response["ready"] == true {
                    return at;
                }
            }
        }
    })
    .await;
    nodes.swap(0, leader);
    (nodes, ports)
}

/// If a follower listed only its own clients, consumers would divide the queues incorrectly.
#[tokio::test]
async fn every_node_lists_all_members_of_a_group() {
    let (nodes, _ports) = group().await;
    let leader = nodes[0].connect().await;
    let follower = nodes[1].connect().await;
    let mut connected = Vec::new();
    for client in ["c1", "c2"] {
        connected.push(nodes[0].connect().await);
        let beat = consumer_heartbeat(client, "CG", "T", "*", 1);
        connected.last().unwrap().heartbeat(&beat).await;
    }
    follower.heartbeat(&consumer_heartbeat("only-here", "CG", "T", "*", 1)).await;
    let request = || Command::request(code::GET_CONSUMER_LIST_BY_GROUP).with("consumerGroup", "CG");
    let members = |response: &Command| json(&response.body)["consumerIdList"].to_string();
    for connection in [leader, follower] {
        // A new group shares its registry only once its feature level has risen.
        within("all members", async {
            while members(&connection.ok(request()).await) != r#"["c1","c2","only-here"]"# {}
        })
        .await;
    }
    for node in nodes {
        node.stop().await;
    }
}

/// If a deleted topic kept its route, producers would keep sending to it.
#[tokio::test]
async fn a_deleted_topic_leaves_the_routes() {
    let name_server = NameServer::start().await;
    let node = Node::start(&format!("namesrvAddr={}\n", name_server.addr)).await;
    let client = node.connect().await;
    client.create_topic("Gone", 2, 6).await;
    within("the route", async {
        while !name_server.knows("Gone") {
            tokio::task::yield_now().await;
        }
    })
    .await;
    client.ok(Command::request(code::DELETE_TOPIC_IN_BROKER).with("topic", "Gone")).await;
    within("the route to go", async {
        while name_server.knows("Gone") {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert!(name_server.knows("TBW102"), "the others stay");
    node.stop().await;
}
