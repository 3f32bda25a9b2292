//! With `registerSecret`, only brokers that know the secret can change routes.

use protocol::Command;
use protocol::code::{request, response};
use protocol::proof::{CHALLENGE, RegisterSecret};

use crate::support::*;

const SECRET: &str = "three banks of oars";
const TOPICS: &[(&str, i32, i32, i32)] = &[("T", 4, 4, READ_WRITE), ("TBW102", 8, 8, ALL)];

fn leader(port: u16, term: i64) -> Broker {
    Broker::new("RaftCluster", "RaftNode00", 0, &format!("127.0.0.1:{port}"), TOPICS).version(term, 5, 1)
}

async fn challenge(peer: &Peer, command: Command) -> String {
    let response = peer.call(command).await;
    assert_eq!(response.code, response::NO_PERMISSION);
    let remark = response.remark.as_deref().unwrap_or_default();
    assert!(remark.contains("registerSecret"), "{remark}");
    response.ext.get(CHALLENGE).expect("a challenge").to_owned()
}

async fn route_of_leader(peer: &Peer) -> Option<String> {
    peer.route("T").await.and_then(|route| route.broker_datas[0].broker_addrs.get(&0).cloned())
}

#[tokio::test]
async fn unauthenticated_requests_change_no_route() {
    let server = TestServer::start(&format!("registerSecret={SECRET}")).await;
    let (broker, stranger, client) = (server.connect().await, server.connect().await, server.connect().await);
    let secret = RegisterSecret::new(SECRET);

    let broker_challenge = challenge(&broker, leader(30911, 1).request()).await;
    assert_eq!(route_of_leader(&client).await, None);
    let signed = secret.prove(leader(30911, 1).request(), &broker_challenge);
    assert_eq!(broker.call(signed.clone()).await.code, response::SUCCESS);
    assert_eq!(route_of_leader(&client).await.as_deref(), Some("127.0.0.1:30911"));

    // Replaying a signed request or guessing the secret can neither take over nor remove the route.
    let stranger_challenge = challenge(&stranger, signed).await;
    assert_ne!(stranger_challenge, broker_challenge, "a challenge is for one connection");
    let guess = RegisterSecret::new("two banks of oars");
    challenge(&stranger, guess.prove(leader(1, 900).request(), &stranger_challenge)).await;
    let unregister = Command::request(request::UNREGISTER_BROKER)
        .with("brokerName", "RaftNode00")
        .with("brokerAddr", "127.0.0.1:30911")
        .with("clusterName", "RaftCluster")
        .with("brokerId", 0);
    challenge(&stranger, unregister.clone()).await;
    challenge(&stranger, Command::request(request::BROKER_HEARTBEAT).with("brokerName", "RaftNode00")).await;
    assert_eq!(route_of_leader(&client).await.as_deref(), Some("127.0.0.1:30911"));

    assert_eq!(broker.call(secret.prove(unregister, &broker_challenge)).await.code, response::SUCCESS);
    assert_eq!(route_of_leader(&client).await, None);
}
