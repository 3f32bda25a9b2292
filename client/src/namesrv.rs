//! Name server selection and failover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use protocol::command::route::{GetRouteInfo, MISSING_GROUPS_FIELD, TopicRouteData};
use protocol::{Command, RequestCode, ResponseCode};
use tokio::time::Instant;

use crate::error::ClientError;
use crate::transport::Transport;

/// How long an unresponsive name server is tried last, since each attempt costs a full timeout.
const AVOID_DURATION: Duration = Duration::from_secs(30);

/// The name servers of a cluster. They are independent of each other, and any of them can serve a request.
pub(crate) struct NameServers {
    addrs: Vec<String>,
    timeout: Duration,
    transport: Arc<Transport>,
    /// The index of the one to try first.
    current: AtomicUsize,
    /// For each one that failed its last request, the time until which it is tried last.
    avoided: Mutex<Vec<Option<Instant>>>,
    /// `None` until a route or a listing is requested.
    pub(crate) coverage: Mutex<Option<Coverage>>,
}

/// What a client has asked the name servers, and what their responses have lacked.
pub(crate) struct Coverage {
    /// The topic, if all requests were for its route.
    pub topic: Option<String>,
    /// The missing broker groups, with their clusters.
    pub omitted: BTreeMap<String, String>,
}

impl NameServers {
    pub(crate) fn new(addrs: Vec<String>, timeout: Duration, transport: Arc<Transport>) -> Self {
        let avoided = Mutex::new(vec![None; addrs.len()]);
        Self { addrs, timeout, transport, current: AtomicUsize::new(0), avoided, coverage: Mutex::default() }
    }

    /// The configured addresses.
    pub(crate) fn addrs(&self) -> &[String] {
        &self.addrs
    }

    /// Tries the name servers in turn until one responds. An error code counts as a response.
    pub(crate) async fn request_any(&self, request: &Command) -> Result<Command, ClientError> {
        let mut last = None;
        for index in self.attempt_order() {
            match self.transport.call_raw(&self.addrs[index], request.clone(), self.timeout).await {
                Ok(response) => {
                    self.avoid(index, None);
                    self.current.store(index, Ordering::Relaxed);
                    self.record_coverage(request, &response);
                    return Ok(response);
                }
                Err(error) => {
                    self.avoid(index, Some(Instant::now() + AVOID_DURATION));
                    last = Some(error);
                }
            }
        }
        Err(ClientError::NameServers {
            addrs: self.addrs.join(";"),
            request: crate::transport::request_name(request.code),
            source: Box::new(last.ok_or(ClientError::NoNameServer)?),
        })
    }

    fn record_coverage(&self, request: &Command, response: &Command) {
        if matches!(request.code, RequestCode::GET_KV_CONFIG | RequestCode::GET_KVLIST_BY_NAMESPACE) {
            return;
        }
        let (topic, mut coverage) = (request.ext.get("topic"), self.coverage.lock());
        let coverage = coverage
            .get_or_insert_with(|| Coverage { topic: topic.map(str::to_owned), omitted: BTreeMap::new() });
        coverage.topic.take_if(|known| Some(known.as_str()) != topic);
        coverage.omitted.extend(missing_groups(response));
    }

    /// The position in [`Self::addrs`] of the one that responded last.
    pub(crate) fn current(&self) -> usize {
        self.current.load(Ordering::Relaxed)
    }

    /// The order in which to try them: starting at the current one, with recent failures last.
    fn attempt_order(&self) -> Vec<usize> {
        let (first, count, now) = (self.current.load(Ordering::Relaxed), self.addrs.len(), Instant::now());
        let mut order: Vec<usize> = (0..count).map(|step| (first + step) % count).collect();
        let avoided = self.avoided.lock();
        order.sort_by_key(|index| avoided[*index].is_some_and(|until| until > now)); // a stable sort
        order
    }

    fn avoid(&self, index: usize, until: Option<Instant>) {
        self.avoided.lock()[index] = until;
    }

    /// Switches to the next name server because the current one returned a stale route. Returns false if
    /// there is no other.
    ///
    /// Name servers that failed their last request are skipped, since a timeout would only prolong the
    /// outage.
    pub(crate) fn rotate(&self) -> bool {
        let (current, count) = (self.current.load(Ordering::Relaxed), self.addrs.len());
        let next = {
            let avoided = self.avoided.lock();
            (1..count).map(|step| (current + step) % count).find(|index| avoided[*index].is_none())
        };
        if let Some(next) = next {
            self.current.store(next, Ordering::Relaxed);
        }
        next.is_some()
    }

    /// Fetches a topic's route, or `None` if it has none.
    pub(crate) async fn route(&self, topic: &str) -> Result<Option<TopicRouteData>, ClientError> {
        let header = GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: Some(true) };
        let request = Command::request(RequestCode::GET_ROUTEINFO_BY_TOPIC).with_header(&header);
        let response = self.request_any(&request).await?;
        match response.code {
            ResponseCode::SUCCESS => {
                TopicRouteData::read(&response.body).map(Some).map_err(|error| ClientError::BadAnswer {
                    addr: self.addrs.join(";"),
                    request: crate::transport::request_name(request.code),
                    what: "route",
                    reason: error.to_string(),
                })
            }
            ResponseCode::TOPIC_NOT_EXIST => Ok(None),
            _ => Err(crate::transport::rejection_error(&self.addrs.join(";"), request.code, &response)),
        }
    }
}

/// The broker groups that a name server's response lacks, with their clusters.
pub(crate) fn missing_groups(response: &Command) -> BTreeMap<String, String> {
    response
        .ext
        .get(MISSING_GROUPS_FIELD)
        .and_then(|field| serde_json::from_str(field).ok())
        .unwrap_or_default()
}
