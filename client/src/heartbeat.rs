//! Heartbeats, which register a client and its groups with every broker.

use std::sync::Arc;

use protocol::command::heartbeat::{ConsumerData, HeartbeatData, ProducerData, UnregisterClient};
use protocol::{Command, RequestCode};
use tokio::task::{JoinHandle, JoinSet};

use crate::core::ClientCore;
use crate::inbound::InboundRouter;

/// A client's role and group.
#[derive(Clone, Debug)]
pub(crate) enum Membership {
    /// A producer of a group.
    Producer {
        /// The group.
        group: String,
    },
    /// A consumer of a group.
    Consumer(ConsumerData),
}

impl Membership {
    fn heartbeat(&self, client_id: &str) -> HeartbeatData {
        let mut data = HeartbeatData { client_id: client_id.to_owned(), ..HeartbeatData::default() };
        match self {
            Self::Producer { group } => {
                data.producer_data_set.push(ProducerData { group_name: group.clone() });
            }
            Self::Consumer(consumer) => data.consumer_data_set.push(consumer.clone()),
        }
        data
    }
}

/// Spawns the task that sends heartbeats periodically, and immediately for a new node or connection.
pub(crate) fn spawn(
    core: Arc<ClientCore>,
    inbound: Arc<InboundRouter>,
    membership: Arc<dyn Fn() -> Membership + Send + Sync>,
) -> JoinHandle<()> {
    tokio::spawn(async move {
        loop {
            tokio::select! {
                () = core.stopped() => return,
                () = core.routes.new_nodes.notified() => {}
                () = inbound.opened.notified() => {}
                () = tokio::time::sleep(core.config.heartbeat_interval) => {}
            }
            send_to_all(&core, &membership()).await;
        }
    })
}

/// Sends a heartbeat to every node in the cached routes. A node that misses it gets the next one.
pub(crate) async fn send_to_all(core: &Arc<ClientCore>, membership: &Membership) {
    let request =
        Command::request(RequestCode::HEART_BEAT).with_body(membership.heartbeat(&core.client_id).to_bytes());
    let mut requests = JoinSet::new();
    for node in core.routes.nodes() {
        let (core, request) = (core.clone(), request.clone());
        requests.spawn(async move {
            if let Err(error) = core.transport.call(&node, request, core.config.call_timeout).await {
                tracing::debug!(node, error = &error as &dyn std::error::Error, "heartbeat failed");
            }
        });
    }
    while requests.join_next().await.is_some() {}
}

/// Unregisters from every node, which would otherwise notice only when the connection closes.
pub(crate) async fn unregister(
    core: &Arc<ClientCore>,
    producer_group: Option<&str>,
    consumer_group: Option<&str>,
) {
    let header = UnregisterClient {
        client_id: core.client_id.clone(),
        producer_group: producer_group.map(str::to_owned),
        consumer_group: consumer_group.map(str::to_owned),
    };
    let request = Command::request(RequestCode::UNREGISTER_CLIENT).with_header(&header);
    let mut requests = JoinSet::new();
    for node in core.routes.nodes() {
        let (core, request) = (core.clone(), request.clone());
        requests.spawn(async move {
            let timeout = std::time::Duration::from_secs(1).min(core.config.call_timeout);
            // A node that is unreachable has already dropped this client.
            let _ = core.transport.call(&node, request, timeout).await;
        });
    }
    while requests.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_names_the_client_and_its_group() {
        let membership = Membership::Producer { group: "pg".into() };
        let text = String::from_utf8(membership.heartbeat("10.0.0.1@7").to_bytes().to_vec()).unwrap();
        assert!(text.contains("\"clientID\":\"10.0.0.1@7\""), "{text}");
        assert!(text.contains("\"producerDataSet\":[{\"groupName\":\"pg\"}]"), "{text}");
    }
}
