//! The port of one broker group: gives each client connection a relay.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::{Mutex, MutexGuard};
use protocol::{Command, RequestCode};
use remoting::{Connection, Handler, Responder};
use settings::Standing;

use crate::gate::refuse;
use crate::group::Group;
use crate::link;
use crate::memory::ResponseMemory;
use crate::relay::Relay;
use crate::upstream::Upstream;

/// Answers route requests, so that clients can use a group's port as their name server too.
pub(crate) type RouteHandler = Arc<OnceLock<Arc<dyn Handler>>>;

/// The handler of a group's port and of its VIP channel.
pub(crate) struct Frontend {
    pub group: Arc<Group>,
    upstream: Arc<Upstream>,
    memory: Arc<ResponseMemory>,
    routes: RouteHandler,
    /// By connection id.
    relays: Arc<Mutex<BTreeMap<u64, Arc<Relay>>>>,
}

impl Frontend {
    pub fn new(
        group: Arc<Group>,
        upstream: Arc<Upstream>,
        memory: Arc<ResponseMemory>,
        routes: RouteHandler,
    ) -> Self {
        Self { group, upstream, memory, routes, relays: Arc::default() }
    }

    pub fn relays(&self) -> Vec<Arc<Relay>> {
        lock(&self.relays).values().cloned().collect()
    }

    /// Starts the relay of a connection. This waits for the first request, so that a port check costs the
    /// leader nothing.
    fn start(&self, connection: &Arc<Connection>) -> Arc<Relay> {
        let memory = self.memory.share(connection);
        let relay = Arc::new(Relay::new(Arc::clone(connection), Arc::clone(&self.group), memory));
        connection.attach(Arc::downgrade(&relay));
        let (id, relays) = (connection.id(), Arc::clone(&self.relays));
        lock(&relays).insert(id, Arc::clone(&relay));
        let linked = link::run(Arc::clone(&relay), Arc::clone(&self.upstream));
        platform::spawn(async move {
            linked.await;
            lock(&relays).remove(&id);
        });
        relay
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Handler for Frontend {
    fn on_request(&self, connection: &Arc<Connection>, request: Command, responder: Responder) {
        self.on_requests(connection, vec![(request, responder)]);
    }

    fn on_requests(&self, connection: &Arc<Connection>, mut requests: Vec<(Command, Responder)>) {
        if let Some(routes) = self.routes.get() {
            let queries =
                requests.extract_if(.., |(request, _)| request.code == RequestCode::GET_ROUTEINFO_BY_TOPIC);
            routes.on_requests(connection, queries.collect());
            if requests.is_empty() {
                return;
            }
        }
        if let Some(refusal) = self.upstream.gate.refusal(connection.peer(), Standing::Client) {
            for (request, responder) in requests {
                responder.send(refuse(&request, &refusal));
            }
            return;
        }
        let relay = connection
            .attachment::<Weak<Relay>>()
            .map_or_else(|| Some(self.start(connection)), Weak::upgrade);
        if let Some(relay) = relay {
            relay.on_requests(requests);
        }
    }

    fn on_open(&self, connection: &Arc<Connection>) {
        let is_stranger = !self.upstream.gate.networks.allows(connection.peer().ip(), Standing::Client);
        connection.set_probation(is_stranger || self.group.enforces_access.load(Ordering::Relaxed));
    }

    fn on_close(&self, connection: &Arc<Connection>) {
        if let Some(relay) = connection.attachment::<Weak<Relay>>().and_then(Weak::upgrade) {
            relay.changed.notify_one();
        }
    }
}
