//! The cache of topic routes, which is refreshed periodically and after failures.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::names;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::error::ClientError;
use crate::namesrv::NameServers;
use crate::route::TopicRoute;

/// Routes by topic. Concurrent refreshes of a topic are coalesced into one request.
pub(crate) struct RouteCache {
    namesrv: NameServers,
    topics: Mutex<HashMap<String, Arc<CacheEntry>>>,
    /// Topics whose routes are marked as stale.
    stale: Mutex<BTreeSet<String>>,
    stale_added: Notify,
    /// Notified when a route includes a new address.
    pub(crate) new_nodes: Notify,
}

/// A topic's route, and the lock that serializes its refreshes.
struct CacheEntry {
    state: Mutex<EntryState>,
    /// Held during a request to a name server.
    refresh_lock: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct EntryState {
    route: Option<Arc<TopicRoute>>,
    /// The number of refreshes started. A caller can share any refresh that started after its call.
    refreshes_started: u64,
    /// The number of the refresh that produced `route`.
    refresh_number: u64,
    /// When that refresh finished.
    refreshed_at: Option<Instant>,
}

/// How to handle a topic that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissingTopic {
    /// Return an error.
    Fail,
    /// Use the route of the template topic, `TBW102`, so that the broker creates the topic on the first send.
    UseTemplate {
        /// The new topic's queue count in each broker group.
        queues: i32,
    },
}

impl RouteCache {
    pub(crate) fn new(namesrv: NameServers) -> Self {
        Self {
            namesrv,
            topics: Mutex::default(),
            stale: Mutex::default(),
            stale_added: Notify::new(),
            new_nodes: Notify::new(),
        }
    }

    pub(crate) fn namesrv(&self) -> &NameServers {
        &self.namesrv
    }

    /// Returns the cached route, fetching it if necessary.
    pub(crate) async fn get(
        &self,
        topic: &str,
        missing: MissingTopic,
    ) -> Result<Arc<TopicRoute>, ClientError> {
        match self.cached(topic) {
            Some(route) => Ok(route),
            None => self.refresh(topic, missing).await,
        }
    }

    /// Returns the cached route.
    pub(crate) fn cached(&self, topic: &str) -> Option<Arc<TopicRoute>> {
        let topics = self.topics.lock();
        let topic = topics.get(topic)?;
        topic.state.lock().route.clone()
    }

    /// Returns a route from a request that started after this call.
    pub(crate) async fn refresh(
        &self,
        name: &str,
        missing: MissingTopic,
    ) -> Result<Arc<TopicRoute>, ClientError> {
        let topic = self.entry(name);
        let started_before = topic.state.lock().refreshes_started;
        let _refreshing = topic.refresh_lock.lock().await;
        {
            let mut state = topic.state.lock();
            if state.refresh_number > started_before
                && let Some(route) = &state.route
            {
                return Ok(route.clone());
            }
            state.refreshes_started += 1;
        }
        let route = Arc::new(self.fetch(name, missing).await?);
        let mut state = topic.state.lock();
        let has_new_nodes = state.route.as_ref().is_none_or(|old| adds_nodes(old, &route));
        state.refresh_number = state.refreshes_started;
        state.refreshed_at = Some(Instant::now());
        state.route = Some(route.clone());
        drop(state);
        if has_new_nodes {
            self.new_nodes.notify_one();
        }
        Ok(route)
    }

    /// Returns the cached route if it is newer than `age`, and refreshes it otherwise. This lets many pollers
    /// share one stream of requests.
    pub(crate) async fn recent(
        &self,
        name: &str,
        age: Duration,
        missing: MissingTopic,
    ) -> Result<Arc<TopicRoute>, ClientError> {
        let fresh = {
            let topic = self.entry(name);
            let state = topic.state.lock();
            state.route.clone().filter(|_| state.refreshed_at.is_some_and(|time| time.elapsed() < age))
        };
        match fresh {
            Some(route) => Ok(route),
            None => self.refresh(name, missing).await,
        }
    }

    /// Marks a route as stale, so that the background task refreshes it next.
    pub(crate) fn mark_stale(&self, topic: &str) {
        let mut stale = self.stale.lock();
        if !stale.contains(topic) {
            stale.insert(topic.to_owned());
            self.stale_added.notify_one();
        }
    }

    /// Waits until routes are marked as stale, then returns and clears their topics.
    pub(crate) async fn take_stale(&self) -> BTreeSet<String> {
        self.stale_added.notified().await;
        std::mem::take(&mut *self.stale.lock())
    }

    /// Refreshes a route after the node `failed` has failed. If the name server still reports no other
    /// leader, it may be lagging, so the next one is tried.
    pub(crate) async fn refresh_after_failure(
        &self,
        topic: &str,
        broker_name: &str,
        failed: &str,
        missing: MissingTopic,
    ) -> Result<Arc<TopicRoute>, ClientError> {
        let mut route = self.refresh(topic, missing).await?;
        for _ in 1..self.namesrv.addrs().len() {
            let has_new_leader = route.leader(broker_name).is_some_and(|leader| leader != failed);
            if has_new_leader || !self.namesrv.rotate() {
                break;
            }
            route = self.refresh(topic, missing).await?;
        }
        Ok(route)
    }

    async fn fetch(&self, topic: &str, missing: MissingTopic) -> Result<TopicRoute, ClientError> {
        if let Some(data) = self.namesrv.route(topic).await? {
            return Ok(TopicRoute::new(&data));
        }
        if let MissingTopic::UseTemplate { queues } = missing
            && let Some(data) = self.namesrv.route(names::AUTO_CREATE_TOPIC).await?
        {
            return Ok(TopicRoute::from_template_route(&data, queues));
        }
        Err(ClientError::NoRoute { topic: topic.to_owned() })
    }

    /// The topics in the cache.
    pub(crate) fn topics(&self) -> Vec<String> {
        self.topics.lock().keys().cloned().collect()
    }

    /// The distinct nodes of all cached routes.
    pub(crate) fn nodes(&self) -> Vec<String> {
        let topics = self.topics.lock();
        let mut nodes: Vec<String> = Vec::new();
        for topic in topics.values() {
            if let Some(route) = &topic.state.lock().route {
                nodes.extend(route.all_nodes().map(str::to_owned));
            }
        }
        nodes.sort();
        nodes.dedup();
        nodes
    }

    fn entry(&self, name: &str) -> Arc<CacheEntry> {
        let mut topics = self.topics.lock();
        if let Some(topic) = topics.get(name) {
            return topic.clone();
        }
        let topic =
            Arc::new(CacheEntry { state: Mutex::default(), refresh_lock: tokio::sync::Mutex::default() });
        topics.insert(name.to_owned(), topic.clone());
        topic
    }
}

fn adds_nodes(old: &TopicRoute, new: &TopicRoute) -> bool {
    new.all_nodes().any(|addr| old.all_nodes().all(|known| known != addr))
}
