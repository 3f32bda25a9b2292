//! Sharing sessions among the voters, so that a sign-in survives a failover.
//!
//! A session is valid while a majority has it and no node says that it has ended. A node that missed a sign-out
//! therefore cannot honor the session, and one that has restarted gets it back.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::Response;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use protocol::signature::{Credentials, HttpProof};
use tokio::time::{Instant, timeout_at};
use web::client::HttpResponse;
use web::health::Quorum;
use web::host::{Host, Login};

use super::sessions::{Session, Sessions, Standing};
use crate::context::User;
use crate::params::Params;

/// The path below `/ui/` at which nodes call each other.
pub const PEER_SESSION: &str = "peer/session";
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// How much longer the other nodes get once a majority has confirmed a session.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(50);
/// How long a confirmation lasts, and so how long a node that missed a sign-out may honor the session.
const LEASE: Duration = Duration::from_secs(2);
const CLOCK_SKEW_MS_MAX: u64 = 300_000;
const KEY_CHARS: usize = 64;

/// The sessions of the whole group.
pub struct GroupSessions {
    host: Arc<dyn Host>,
    local: RefCell<Sessions>,
}

/// What the voters know about a session.
struct Poll {
    copies: usize,
    /// The HTTP addresses of the nodes that do not know it.
    lacking: Vec<String>,
}

impl GroupSessions {
    pub fn new(host: Arc<dyn Host>) -> Self {
        Self { host, local: RefCell::default() }
    }

    /// Starts a session for a user whose password is verified.
    pub async fn start(&self, key: &str, user: User, now_ms: u64) {
        let (session, (peers, majority)) = (Session::new(user, now_ms, Standing::Local), self.voters());
        self.local.borrow_mut().add(key, session.clone(), now_ms);
        let copies = 1 + self.copy_to(&peers, key, &session, now_ms).await;
        self.local.borrow_mut().confirm(key, copies >= majority);
    }

    /// The user of a valid session. For a request that `shows_no_data`, this node's copy is enough, so the overview
    /// still works without a quorum.
    pub async fn user(&self, key: &str, shows_no_data: bool, now_ms: u64) -> Option<User> {
        if self.find(key, now_ms).is_none() {
            self.request_copy(key, now_ms).await;
        }
        let session = self.find(key, now_ms)?;
        if !shows_no_data && session.confirmed_at.is_none_or(|at| at.elapsed() >= LEASE) {
            self.confirm(key, &session, now_ms).await?;
        }
        self.find(key, now_ms)
            .filter(|session| session.standing != Standing::Ended)
            .map(|session| session.user)
    }

    /// Ends a session. Returns `false` if the nodes that did not hear of that could keep it alive.
    pub async fn end(&self, key: &str, now_ms: u64) -> bool {
        let is_local = self.find(key, now_ms).is_some_and(|session| session.standing == Standing::Local);
        self.local.borrow_mut().end(key);
        let (peers, majority) = self.voters();
        let responses = join_all(peers.iter().map(|addr| self.call(addr, "end", key))).await;
        is_local || 1 + responses.iter().flatten().filter(|response| response.is_ok()).count() >= majority
    }

    /// Ends the idle sessions whose password is no longer valid, so that undoing the change cannot revive them. Returns
    /// whether there were any to check.
    pub fn sweep(&self, now_ms: u64) -> bool {
        let keys = self.local.borrow().open_keys(now_ms);
        // A node that is behind may have older passwords than the sessions do.
        if self.host.behind_reason().is_none() {
            for key in &keys {
                self.find(key, now_ms);
            }
        }
        !keys.is_empty()
    }

    /// This node's copy. It ends as soon as its password is no longer that of an enabled user.
    fn find(&self, key: &str, now_ms: u64) -> Option<Session> {
        let mut local = self.local.borrow_mut();
        let User { name, password } = local.get(key, now_ms)?.user;
        if self.host.password_of(&name) != Some(password) {
            local.end(key);
        }
        local.get(key, now_ms)
    }

    /// Asks the other voters for a copy. Their responses are not signed, so the copy arrives in a call of its own.
    async fn request_copy(&self, key: &str, now_ms: u64) {
        let ((peers, _), verb) = (self.voters(), format!("share&to={}", self.host.status().node));
        let mut calls: FuturesUnordered<_> = peers.iter().map(|addr| self.call(addr, &verb, key)).collect();
        while calls.next().await.is_some() && self.find(key, now_ms).is_none() {}
    }

    /// Copies a session to the member named `to`, if it is valid.
    async fn share(&self, key: &str, to: Option<&str>, now_ms: u64) -> Option<()> {
        let session = self.find(key, now_ms)?;
        let addr = self.host.status().peers.into_iter().find(|peer| Some(peer.id.as_str()) == to)?.http?;
        self.confirm(key, &session, now_ms).await?;
        (self.copy_to(&[addr], key, &session, now_ms).await > 0).then_some(())
    }

    /// Asks the other voters about a session and, if it is valid, copies it to those that lack it.
    async fn confirm(&self, key: &str, session: &Session, now_ms: u64) -> Option<()> {
        if session.standing == Standing::Ended {
            return None;
        }
        let (peers, majority) = self.voters();
        let poll = self.poll(&peers, majority, key, &session.user.name).await?;
        if poll.copies < majority && session.standing != Standing::Local {
            return None;
        }
        let copies = poll.copies + self.copy_to(&poll.lacking, key, session, now_ms).await;
        self.local.borrow_mut().confirm(key, copies >= majority);
        Some(())
    }

    /// Returns `None` if the session has ended.
    async fn poll(&self, peers: &[String], majority: usize, key: &str, user: &str) -> Option<Poll> {
        let mut poll = Poll { copies: 1, lacking: Vec::new() };
        let mut calls: FuturesUnordered<_> =
            peers.iter().map(async |addr| (addr, self.call(addr, "check", key).await)).collect();
        let mut deadline = Instant::now() + PEER_TIMEOUT;
        while let Ok(Some((addr, response))) = timeout_at(deadline, calls.next()).await {
            let Some(response) = response else { continue };
            if response.status == StatusCode::GONE {
                self.local.borrow_mut().end(key);
                return None;
            }
            match response.parse::<Option<String>>() {
                Ok(Some(name)) => poll.copies += usize::from(name == user),
                Ok(None) => poll.lacking.push(addr.clone()),
                Err(_) => {} // a console that is off
            }
            if poll.copies >= majority {
                deadline = deadline.min(Instant::now() + STRAGGLER_TIMEOUT);
            }
        }
        Some(poll)
    }

    /// The HTTP addresses of the other voters, and the size of a majority.
    fn voters(&self) -> (Vec<String>, usize) {
        let status = self.host.status();
        let peers =
            status.peers.iter().filter(|peer| peer.id != status.node && status.voters.contains(&peer.id));
        let quorum = Quorum { voters: status.voters.len(), ..Quorum::default() };
        (peers.filter_map(|peer| peer.http.clone()).collect(), quorum.majority())
    }

    async fn call(&self, addr: &str, verb: &str, key: &str) -> Option<HttpResponse> {
        let path = format!("/ui/{PEER_SESSION}?do={verb}&key={key}");
        web::client::post(&*self.host.net(), addr, &path, PEER_TIMEOUT).await.ok()
    }

    /// Returns how many nodes took the copy.
    async fn copy_to(&self, addrs: &[String], key: &str, session: &Session, now_ms: u64) -> usize {
        let (net, path) = (self.host.net(), copy_path(key, session.started_ms));
        let user = Credentials::new(&session.user.name, &session.user.password);
        let proof = HttpProof::new(&user, "POST", &path, now_ms).to_string();
        let calls =
            addrs.iter().map(|addr| web::client::post_authorized(&*net, addr, &path, &proof, PEER_TIMEOUT));
        join_all(calls).await.iter().flatten().filter(|response| response.is_ok()).count()
    }

    /// Serves another node's call. Checking or ending a session takes its key; adding one takes its user's signature.
    pub async fn serve(&self, request: &Parts, from: SocketAddr, now_ms: u64) -> Response {
        let params = Params::parse(request.uri.query().unwrap_or_default().as_bytes());
        let status = match (params.get("do"), params.get("key").filter(|key| key.len() == KEY_CHARS)) {
            (Some("check"), Some(key)) => match self.find(key, now_ms) {
                Some(session) if session.standing == Standing::Ended => StatusCode::GONE,
                found => {
                    return web::json(StatusCode::OK, &found.map(|session| session.user.name));
                }
            },
            (Some("share"), Some(key)) => self
                .share(key, params.get("to"), now_ms)
                .await
                .map_or(StatusCode::NOT_FOUND, |()| StatusCode::OK),
            (Some("end"), Some(key)) => {
                self.local.borrow_mut().end(key);
                StatusCode::OK
            }
            (Some("copy"), Some(key)) => match self.verify_copy(request, &params, from, now_ms) {
                Some(session) => {
                    tracing::info!(target: "audit", user = session.user.name, client = %from, "shared a console session");
                    self.local.borrow_mut().add(key, session, now_ms);
                    StatusCode::OK
                }
                None => StatusCode::FORBIDDEN,
            },
            _ => StatusCode::BAD_REQUEST,
        };
        web::json(status, &serde_json::json!({}))
    }

    fn verify_copy(
        &self,
        request: &Parts,
        params: &Params,
        from: SocketAddr,
        now_ms: u64,
    ) -> Option<Session> {
        let proof =
            HttpProof::read(str::from_utf8(request.headers.get(header::AUTHORIZATION)?.as_bytes()).ok()?)?;
        let started_ms = params.get("startedMs")?.parse().ok()?;
        let path = copy_path(params.get("key")?, started_ms);
        let password =
            self.host.password_of(&proof.access_key).filter(|password| proof.is_of("POST", &path, password));
        // This puts a wrong signature into the access report, like a failed sign-in.
        let login = Login { name: &proof.access_key, password: password.as_deref().unwrap_or_default() };
        self.host.authenticate(login, from).ok()?;
        let is_fresh =
            now_ms.abs_diff(proof.signed_ms) <= CLOCK_SKEW_MS_MAX && started_ms <= now_ms + CLOCK_SKEW_MS_MAX;
        let user = User { name: proof.access_key, password: password? };
        is_fresh.then(|| Session::new(user, started_ms, Standing::Shared))
    }
}

fn copy_path(key: &str, started_ms: u64) -> String {
    format!("/ui/{PEER_SESSION}?do=copy&key={key}&startedMs={started_ms}")
}
