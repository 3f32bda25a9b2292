//! Where messages go: the addresses of a topic, by its route.

use std::time::Duration;

use anyhow::{Context as _, bail};
use harness::raw_client::RawClient;
use platform::Platform;
use protocol::{Command, RequestCode, json};
use serde_json::Value;

use crate::cli::{GROUP, Options};

/// For each question about the cluster.
const ASK_WITHIN: Duration = Duration::from_secs(5);
/// How long a new topic may take to show in the route.
const ROUTE_WITHIN: Duration = Duration::from_secs(30);

/// One address that takes messages for the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    /// The group's name; the address where the command line gives that.
    pub broker: String,
    pub addr: String,
    pub queues: u32,
    /// Whether messages can be read there too. A name that is for writing alone has none.
    pub is_readable: bool,
}

/// All places of the topic.
#[derive(Clone)]
pub(crate) struct Target {
    pub places: Vec<Place>,
    namesrvs: Vec<String>,
    topic: String,
    only: Vec<String>,
    /// For single requests.
    pub client: RawClient,
}

impl Target {
    /// Asks the name servers, and makes the topic if it is not there.
    pub async fn find(options: &Options, platform: &Platform) -> anyhow::Result<Self> {
        let namesrvs = options.namesrv.split([';', ',']).map(|addr| addr.trim().to_owned()).collect();
        let mut target = Self {
            places: Vec::new(),
            namesrvs,
            topic: options.topic.clone(),
            only: options.addr.clone(),
            client: RawClient::over(platform.clone(), GROUP).signed_by(options.credentials()),
        };
        if let Ok(places) = target.ask().await {
            target.places = places;
            return Ok(target);
        }
        for addr in target.leaders().await? {
            target.client.create_topic(&addr, &options.topic, options.queues, ASK_WITHIN).await?;
        }
        let appears = async {
            loop {
                match target.ask().await {
                    Ok(places) => return places,
                    Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
                }
            }
        };
        let waited = tokio::time::timeout(ROUTE_WITHIN, appears).await;
        target.places = waited.with_context(|| format!("topic {} has no route", options.topic))?;
        Ok(target)
    }

    /// One address, which no name server knows.
    pub fn alone(addr: &str) -> Self {
        let place = Place { broker: addr.to_owned(), addr: addr.to_owned(), queues: 1, is_readable: false };
        Self {
            places: vec![place],
            namesrvs: Vec::new(),
            topic: String::new(),
            only: Vec::new(),
            client: RawClient::new(GROUP),
        }
    }

    /// The places as they are now: a leader may have changed.
    pub async fn ask(&self) -> anyhow::Result<Vec<Place>> {
        let mut why = None;
        for namesrv in &self.namesrvs {
            match self.client.route(namesrv, &self.topic, ASK_WITHIN).await {
                Ok(route) => return self.chosen(&route),
                Err(error) => why = Some(error),
            }
        }
        Err(why.unwrap_or_else(|| anyhow::anyhow!("no name server is named")))
    }

    fn chosen(&self, route: &Value) -> anyhow::Result<Vec<Place>> {
        let mut places = places(route);
        if !self.only.is_empty() {
            let queues = places.iter().map(|place| place.queues).max().unwrap_or(1);
            places = self
                .only
                .iter()
                .map(|addr| Place { broker: addr.clone(), addr: addr.clone(), queues, is_readable: true })
                .collect();
        }
        if places.is_empty() {
            bail!("no leader takes messages for topic {}", self.topic);
        }
        Ok(places)
    }

    /// Where topics are made.
    async fn leaders(&self) -> anyhow::Result<Vec<String>> {
        let request = || Command::request(RequestCode::GET_BROKER_CLUSTER_INFO);
        let mut why = None;
        for namesrv in &self.namesrvs {
            match self.client.ask(namesrv, request(), ASK_WITHIN).await {
                Ok(reply) => {
                    let info = json::parse(&reply.body)?;
                    let brokers = info["brokerAddrTable"].as_object().into_iter().flatten();
                    let leader =
                        |(_, broker): (_, &Value)| broker["brokerAddrs"]["0"].as_str().map(str::to_owned);
                    return Ok(brokers.filter_map(leader).collect());
                }
                Err(error) => why = Some(error),
            }
        }
        Err(why.unwrap_or_else(|| anyhow::anyhow!("no name server is named")))
    }
}

/// The leaders of a route that take messages.
fn places(route: &Value) -> Vec<Place> {
    let brokers = route["brokerDatas"].as_array().into_iter().flatten();
    let mut found = Vec::new();
    for broker in brokers {
        let queues = route["queueDatas"].as_array().into_iter().flatten();
        let Some(queues) = queues.clone().find(|queues| queues["brokerName"] == broker["brokerName"]) else {
            continue;
        };
        let perm = queues["perm"].as_u64().unwrap_or(0) as i32;
        let number = queues["writeQueueNums"].as_u64().unwrap_or(0) as u32;
        let addr = broker["brokerAddrs"]["0"].as_str();
        if let Some(addr) = addr.filter(|_| number > 0 && perm & protocol::perm::WRITE != 0) {
            let is_readable = perm & protocol::perm::READ != 0;
            let broker = broker["brokerName"].as_str().unwrap_or(addr).to_owned();
            found.push(Place { broker, addr: addr.to_owned(), queues: number, is_readable });
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_leaders_that_take_messages_count() {
        let broker = |name: &str, addrs: Value| json!({"brokerName": name, "brokerAddrs": addrs});
        let queues = |name: &str, perm: u32| json!({"brokerName": name, "perm": perm, "writeQueueNums": 4});
        let route = json!({
            "brokerDatas": [
                broker("a", json!({"0": "a:1", "2": "b:1"})), broker("zz-a", json!({"0": "b:2"})), broker("b", json!({"1": "c:1"})),
                broker("c", json!({"0": "d:1"})),
            ],
            "queueDatas": [queues("a", 6), queues("zz-a", 2), queues("b", 6), queues("c", 4)],
        });
        let place = |broker: &str, addr: &str, is_readable| Place {
            broker: broker.into(),
            addr: addr.into(),
            queues: 4,
            is_readable,
        };
        assert_eq!(places(&route), [place("a", "a:1", true), place("zz-a", "b:2", false)]);
    }
}
