//! The benchmark's target: the writable brokers in a topic's route.

use std::time::Duration;

use anyhow::{Context as _, bail};
use harness::raw_client::RawClient;
use platform::Platform;
use serde_json::Value;

use crate::cli::{GROUP, Options};

/// The timeout for each metadata request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new topic may take to appear in the route.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(30);

/// A broker address that accepts sends for the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// The broker group's name, or the address if it was given on the command line.
    pub broker: String,
    pub addr: String,
    pub queues: u32,
    /// Whether it also serves pulls. A write-only broker name does not.
    pub is_readable: bool,
}

/// All endpoints of the topic.
#[derive(Clone)]
pub(crate) struct Target {
    pub endpoints: Vec<Endpoint>,
    namesrvs: Vec<String>,
    topic: String,
    addr_override: Vec<String>,
    /// A client for metadata requests.
    pub client: RawClient,
}

impl Target {
    /// Looks up the topic's route, creating the topic if necessary.
    pub async fn find(options: &Options, platform: &Platform) -> anyhow::Result<Self> {
        let namesrvs = options.namesrv.split([';', ',']).map(|addr| addr.trim().to_owned()).collect();
        let mut target = Self {
            endpoints: Vec::new(),
            namesrvs,
            topic: options.topic.clone(),
            addr_override: options.addr.clone(),
            client: RawClient::with_platform(platform.clone(), GROUP).signed_by(options.credentials()),
        };
        if let Ok(endpoints) = target.fetch_endpoints().await {
            target.endpoints = endpoints;
            return Ok(target);
        }
        for addr in target.leaders().await? {
            target.client.create_topic(&addr, &options.topic, options.queues, REQUEST_TIMEOUT).await?;
        }
        let appears = async {
            loop {
                match target.fetch_endpoints().await {
                    Ok(endpoints) => return endpoints,
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        };
        let waited = tokio::time::timeout(ROUTE_TIMEOUT, appears).await;
        target.endpoints = waited.with_context(|| format!("topic {} has no route", options.topic))?;
        Ok(target)
    }

    /// A single address, without a name server.
    pub fn direct(addr: &str) -> Self {
        let endpoint =
            Endpoint { broker: addr.to_owned(), addr: addr.to_owned(), queues: 1, is_readable: false };
        Self {
            endpoints: vec![endpoint],
            namesrvs: Vec::new(),
            topic: String::new(),
            addr_override: Vec::new(),
            client: RawClient::new(GROUP),
        }
    }

    /// Fetches the current endpoints, which change with the leader.
    pub async fn fetch_endpoints(&self) -> anyhow::Result<Vec<Endpoint>> {
        let mut last_error = None;
        for namesrv in &self.namesrvs {
            match self.client.route(namesrv, &self.topic, REQUEST_TIMEOUT).await {
                Ok(route) => return self.select(&route),
                Err(error) => last_error = Some(error),
            }
        }
        Err(last_error.unwrap_or_else(|| anyhow::anyhow!("no name server was given")))
    }

    fn select(&self, route: &Value) -> anyhow::Result<Vec<Endpoint>> {
        let mut endpoints = endpoints(route);
        if !self.addr_override.is_empty() {
            let queues = endpoints.iter().map(|endpoint| endpoint.queues).max().unwrap_or(1);
            endpoints = self
                .addr_override
                .iter()
                .map(|addr| Endpoint { broker: addr.clone(), addr: addr.clone(), queues, is_readable: true })
                .collect();
        }
        if endpoints.is_empty() {
            bail!("topic {} has no writable leader", self.topic);
        }
        Ok(endpoints)
    }

    /// The addresses at which clients reach the broker groups, on which the topic is created.
    async fn leaders(&self) -> anyhow::Result<Vec<String>> {
        let mut last_error = None;
        for namesrv in &self.namesrvs {
            // Every broker has this topic. Unlike the list of clusters, a route shows a group's address.
            match self.client.route(namesrv, protocol::names::OFFSET_MOVED_EVENT, REQUEST_TIMEOUT).await {
                Ok(route) => {
                    let brokers = route["brokerDatas"].as_array().into_iter().flatten();
                    return Ok(brokers
                        .filter_map(|broker| broker["brokerAddrs"]["0"].as_str().map(str::to_owned))
                        .collect());
                }
                Err(error) => last_error = Some(error),
            }
        }
        Err(last_error.unwrap_or_else(|| anyhow::anyhow!("no name server was given")))
    }
}

/// The writable leaders in a route.
fn endpoints(route: &Value) -> Vec<Endpoint> {
    let brokers = route["brokerDatas"].as_array().into_iter().flatten();
    let mut endpoints = Vec::new();
    for broker in brokers {
        let queues = route["queueDatas"].as_array().into_iter().flatten();
        let Some(queues) = queues.clone().find(|queues| queues["brokerName"] == broker["brokerName"]) else {
            continue;
        };
        let perm = queues["perm"].as_u64().unwrap_or(0) as i32;
        let queue_count = queues["writeQueueNums"].as_u64().unwrap_or(0) as u32;
        let addr = broker["brokerAddrs"]["0"].as_str();
        if let Some(addr) = addr.filter(|_| queue_count > 0 && perm & protocol::perm::WRITE != 0) {
            let is_readable = perm & protocol::perm::READ != 0;
            let broker = broker["brokerName"].as_str().unwrap_or(addr).to_owned();
            endpoints.push(Endpoint { broker, addr: addr.to_owned(), queues: queue_count, is_readable });
        }
    }
    endpoints
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_writable_leaders_are_endpoints() {
        let broker = |name: &str, addrs: Value| json!({"brokerName": name, "brokerAddrs": addrs});
        let queues = |name: &str, perm: u32| json!({"brokerName": name, "perm": perm, "writeQueueNums": 4});
        let route = json!({
            "brokerDatas": [
                broker("a", json!({"0": "a:1", "2": "b:1"})), broker("d", json!({"0": "b:2"})), broker("b", json!({"1": "c:1"})),
                broker("c", json!({"0": "d:1"})),
            ],
            "queueDatas": [queues("a", 6), queues("d", 2), queues("b", 6), queues("c", 4)],
        });
        let endpoint = |broker: &str, addr: &str, is_readable| Endpoint {
            broker: broker.into(),
            addr: addr.into(),
            queues: 4,
            is_readable,
        };
        assert_eq!(endpoints(&route), [endpoint("a", "a:1", true), endpoint("d", "b:2", false)]);
    }
}
