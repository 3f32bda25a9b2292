//! Keeps one client connection linked to its group's leader.
//!
//! Moving to another connection takes four steps, and the client's new requests wait for all of them:
//! 1. Open a session, which fences the previous one: nothing that was sent in it can take effect later.
//! 2. Ask for the outcome of the in-flight requests, and pass on the responses that were lost.
//! 3. Resend the client's heartbeat.
//! 4. Resend the remaining in-flight requests, in their original order.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use platform::watch;
use protocol::command::session::{
    CLOSE_SESSION, MAY_ADMINISTER, OPEN_SESSION, OpenRequest, OpenResponse, RESOLVE_REQUESTS, ResolveRequest,
    WATCH_LEADER,
};
use protocol::{Command, FieldError, FrameError, ResponseCode, frame};
use remoting::{CallError, Connection, Handler, Responder};
use settings::Standing;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::warn;

use crate::group::Leader;
use crate::relay::Relay;
use crate::upstream::{OwnedConnection, Upstream};

const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long requests wait for the resent heartbeat. It has been sent by then, so it still arrives first.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a client may take to answer a request from the broker, such as one to consume a message directly.
const CLIENT_CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The initial and maximum delay between attempts to reach the same leader. The delay doubles each time.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(320));
/// A connection that lasts this long resets the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(1);
/// The minimum interval between checks for expired requests.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(20);
/// How long the requests that went through a follower may take to finish, once there is a better way.
const DETOUR_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Size limit for the request headers in one `RESOLVE_REQUESTS`.
const RESOLVE_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the node refused with code {code}: {remark}")]
    Refused { code: i32, remark: String },
    #[error(transparent)]
    Field(#[from] FieldError),
    #[error(transparent)]
    Frame(#[from] FrameError),
}

/// An upstream connection that is ready for the client's requests.
struct Link {
    connection: OwnedConnection,
    handler: Arc<UpstreamHandler>,
    /// `None` for a broker without sessions.
    session: Option<OpenResponse>,
}

/// Runs until the client has left and its one-way requests are done.
pub(crate) async fn run(relay: Arc<Relay>, upstream: Arc<Upstream>) {
    let mut linker = Linker {
        leaders: relay.group.leader.subscribe(),
        relay: &relay,
        upstream,
        previous: None,
        backoff: Duration::ZERO,
    };
    loop {
        let since = Instant::now();
        let (leader, link) = tokio::select! {
            biased;
            () = expire_until_finished(&relay, since) => return,
            linked = linker.link() => linked,
        };
        // Clients have stopped waiting for these, and may have resent them.
        relay.expire(since);
        relay.attach(Arc::clone(&link.connection.0));
        linker.previous.clone_from(&link.session);
        let linked_at = Instant::now();
        let is_finished = tokio::select! {
            biased;
            () = link.handler.closed.notified() => false,
            () = superseded(&mut linker.leaders, &leader) => false,
            () = sweep_until_finished(&relay) => true,
        };
        if leader.is_detour && !is_finished {
            let _ = timeout(DETOUR_DRAIN_TIMEOUT, drain(&relay, &link)).await; // the rest have an unknown outcome
        }
        relay.detach();
        if is_finished {
            // When the proxy shuts down, its clients have not left: they will reconnect.
            if !relay.is_stopping() {
                close(link).await;
            }
            return;
        }
        if linked_at.elapsed() >= STABLE_AFTER {
            linker.backoff = Duration::ZERO;
        }
    }
}

/// Establishes the links for one client connection.
struct Linker<'a> {
    relay: &'a Arc<Relay>,
    upstream: Arc<Upstream>,
    leaders: watch::Receiver<Option<Leader>>,
    /// The session in which the client's requests were last sent.
    previous: Option<OpenResponse>,
    /// The delay before the next attempt, unless the leader changes.
    backoff: Duration,
}

impl Linker<'_> {
    async fn link(&mut self) -> (Leader, Link) {
        loop {
            let leader = self.leaders.borrow_and_update().clone();
            let Some(leader) = leader else {
                self.backoff = Duration::ZERO;
                let _ = self.leaders.changed().await; // the relay keeps the sender alive
                continue;
            };
            let attempt = async {
                if !self.backoff.is_zero() {
                    sleep(self.backoff).await;
                }
                establish(self.relay, &self.upstream, &leader, self.previous.as_ref()).await
            };
            let result = tokio::select! {
                biased;
                () = superseded(&mut self.leaders, &leader) => None,
                result = attempt => Some(result),
            };
            self.backoff = if result.is_some() {
                (self.backoff * 2).clamp(BACKOFF.0, BACKOFF.1)
            } else {
                Duration::ZERO
            };
            match result {
                Some(Ok(link)) => return (leader, link),
                Some(Err(error)) => {
                    // The first few failures are expected during any failover.
                    let is_persistent = self.backoff == BACKOFF.1;
                    if let Some(suppressed) = is_persistent.then(|| self.upstream.log_limit.admit()).flatten()
                    {
                        warn!(client = %self.relay.client.peer(), leader = leader.addr, %error, suppressed, "failed to connect a client to the leader; retrying");
                    }
                }
                None => {}
            }
        }
    }
}

/// Holds new requests, and waits for those that could not be resent.
async fn drain(relay: &Relay, link: &Link) {
    relay.hold();
    while link.connection.0.is_open() && relay.has_changes_in_flight() {
        sleep(BACKOFF.0).await;
    }
}

async fn superseded(leaders: &mut watch::Receiver<Option<Leader>>, leader: &Leader) {
    let _ = leaders.wait_for(|current| current.as_ref() != Some(leader)).await; // the relay keeps the sender alive
}

/// Steps 1 to 3. Can be canceled at any point, since it sends none of the client's in-flight requests.
async fn establish(
    relay: &Arc<Relay>,
    upstream: &Upstream,
    leader: &Leader,
    previous: Option<&OpenResponse>,
) -> Result<Link, LinkError> {
    let handler = Arc::new(UpstreamHandler { relay: Arc::clone(relay), closed: Notify::new() });
    let on_behalf_of = leader.trusts_proxy.then_some(&*relay.client);
    let connection = upstream.connect(&leader.addr, on_behalf_of, handler.clone()).await?;
    let may_administer =
        on_behalf_of.is_some_and(|client| upstream.gate.networks.allows(client.peer().ip(), Standing::Admin));
    let request = |code| Command::request_of_broker(code).with(MAY_ADMINISTER, may_administer);
    let mut session = None;
    if leader.term.is_some() {
        let header = OpenRequest { previous: previous.map(|previous| previous.session) };
        let response = call(&connection.0, request(OPEN_SESSION).with_header(&header)).await?;
        session = Some(OpenResponse::read(&response)?);
    } else if leader.is_detour {
        // A follower opens no session, so this tells it that the connection is relayed.
        call(&connection.0, request(WATCH_LEADER)).await?;
    }
    match previous.filter(|_| session.is_some()) {
        Some(previous) => resolve(relay, &connection.0, previous).await?,
        None => relay.abandon_unresolved(
            "lost the connection to a broker without proxy sessions, or to a leader that is out of reach",
        ),
    }
    for request in relay.registration() {
        // If this call fails, the client's next heartbeat registers the client.
        let _ = connection.0.call(request, HEARTBEAT_TIMEOUT).await;
    }
    Ok(Link { connection, handler, session })
}

async fn resolve(relay: &Relay, connection: &Connection, previous: &OpenResponse) -> Result<(), LinkError> {
    let mut unresolved = relay.unresolved().into_iter().peekable();
    while unresolved.peek().is_some() {
        let mut body = Vec::new();
        let mut applied_index = i64::MAX;
        while body.len() < RESOLVE_BYTES_MAX
            && let Some((request, sent_after)) = unresolved.next()
        {
            request.encode_to(&mut body)?;
            applied_index = applied_index.min(sent_after);
        }
        let header = ResolveRequest { session: previous.session, term: previous.term, applied_index };
        let request = Command::request_of_broker(RESOLVE_REQUESTS).with_header(&header).with_body(body);
        let mut frames = BytesMut::from(call(connection, request).await?.body);
        let responses = std::iter::from_fn(|| frame::decode(&mut frames).transpose());
        relay.resolve(responses.collect::<Result<_, _>>()?);
    }
    Ok(())
}

async fn call(connection: &Connection, request: Command) -> Result<Command, LinkError> {
    let response = connection.call(request, CALL_TIMEOUT).await?;
    if response.code != ResponseCode::SUCCESS {
        return Err(LinkError::Refused { code: response.code, remark: response.remark.unwrap_or_default() });
    }
    Ok(response)
}

/// Notifies the node that the client has left, so that its consumer groups rebalance immediately.
async fn close(link: Link) {
    if link.session.is_some() && link.connection.0.oneway(Command::request_of_broker(CLOSE_SESSION)).is_ok() {
        let _ = timeout(CALL_TIMEOUT, link.handler.closed.notified()).await; // closed from this side otherwise
    }
}

async fn expire_until_finished(relay: &Relay, since: Instant) {
    loop {
        let deadline = relay.expire(since);
        if relay.is_finished() {
            return;
        }
        // Each check scans all in-flight requests, so a burst must not trigger one check per request.
        sleep(EXPIRY_INTERVAL).await;
        tokio::select! {
            () = relay.changed.notified() => {}
            () = sleep_until(deadline.unwrap_or(since)), if deadline.is_some() => {}
        }
    }
}

async fn sweep_until_finished(relay: &Relay) {
    while !relay.is_finished() {
        if timeout(SWEEP_INTERVAL, relay.changed.notified()).await.is_err() {
            relay.forget_stale();
        }
    }
}

/// The handler of an upstream connection.
struct UpstreamHandler {
    relay: Arc<Relay>,
    closed: Notify,
}

impl Handler for UpstreamHandler {
    fn on_request(&self, _: &Arc<Connection>, mut request: Command, responder: Responder) {
        let client = Arc::clone(&self.relay.client);
        if request.is_oneway() {
            request.opaque = client.next_opaque();
            client.relay([&request]);
            return;
        }
        platform::spawn(async move {
            let failure = Command::response_to(&request, ResponseCode::SYSTEM_ERROR);
            let response = client.call(request, CLIENT_CALL_TIMEOUT).await;
            responder.send(response.unwrap_or_else(|error| failure.with_remark(error.to_string())));
        });
    }

    fn on_responses(&self, connection: &Arc<Connection>, responses: Vec<Command>) {
        self.relay.on_responses(connection, responses);
    }

    fn relays_to(&self) -> Option<&Connection> {
        Some(&self.relay.client)
    }

    fn on_close(&self, _: &Arc<Connection>) {
        self.closed.notify_one();
    }
}
