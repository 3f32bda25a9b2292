//! This node's copy of the group's sessions, which it keeps in memory.

use std::collections::HashMap;

use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::context::User;

const LIFETIME_MS: u64 = 12 * 3_600_000;
/// Beyond this, a user's oldest session ends. The number of users bounds the total.
const SESSIONS_PER_USER_MAX: usize = 64;

/// The name under which nodes know the session with this cookie. It does not reveal the cookie.
pub fn key_of(cookie: &str) -> String {
    format!("{:x}", Sha256::digest(cookie))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It began on this node, and has never reached a majority, so no other node accepts it.
    Local,
    /// It is valid while a majority has it.
    Shared,
    /// It is kept so that no other node's copy can bring it back.
    Ended,
}

#[derive(Clone)]
pub struct Session {
    pub user: User,
    pub started_ms: u64,
    pub standing: Standing,
    /// When this node last asked the others, and found it valid.
    pub confirmed_at: Option<Instant>,
}

impl Session {
    pub fn new(user: User, started_ms: u64, standing: Standing) -> Self {
        Self { user, started_ms, standing, confirmed_at: None }
    }

    fn is_current(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.started_ms) <= LIFETIME_MS
    }
}

/// Sessions by key.
#[derive(Default)]
pub struct Sessions(HashMap<String, Session>);

impl Sessions {
    /// Adds a session, unless its key is known.
    pub fn add(&mut self, key: &str, session: Session, now_ms: u64) {
        self.0.retain(|_, session| session.is_current(now_ms));
        if self.0.contains_key(key) {
            return;
        }
        let own: Vec<_> = self.0.iter().filter(|(_, other)| other.user.name == session.user.name).collect();
        let oldest = own.iter().min_by_key(|(_, session)| session.started_ms).map(|(key, _)| (*key).clone());
        if let Some(oldest) = oldest.filter(|_| own.len() >= SESSIONS_PER_USER_MAX) {
            self.0.remove(&oldest);
        }
        self.0.insert(key.to_owned(), session);
    }

    pub fn get(&self, key: &str, now_ms: u64) -> Option<Session> {
        self.0.get(key).filter(|session| session.is_current(now_ms)).cloned()
    }

    /// Records that a session was found valid, unless it has ended in the meantime.
    pub fn confirm(&mut self, key: &str, has_majority: bool) {
        if let Some(session) = self.0.get_mut(key).filter(|session| session.standing != Standing::Ended) {
            session.confirmed_at = Some(Instant::now());
            if has_majority {
                session.standing = Standing::Shared;
            }
        }
    }

    /// The keys of the sessions that have neither ended nor expired.
    pub fn open_keys(&self, now_ms: u64) -> Vec<String> {
        let open = self
            .0
            .iter()
            .filter(|(_, session)| session.standing != Standing::Ended && session.is_current(now_ms));
        open.map(|(key, _)| key.clone()).collect()
    }

    pub fn end(&mut self, key: &str) {
        if let Some(session) = self.0.get_mut(key) {
            session.standing = Standing::Ended;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(name: &str, started_ms: u64) -> Session {
        Session::new(User { name: name.to_owned(), password: String::new() }, started_ms, Standing::Shared)
    }

    #[test]
    fn sessions_expire_and_a_user_can_displace_only_their_own() {
        let mut sessions = Sessions::default();
        sessions.add("ann", session("ann", 0), 0);
        (1..=65).for_each(|number| sessions.add(&number.to_string(), session("bob", number), number));
        assert_eq!(["ann", "1", "2"].map(|key| sessions.get(key, 100).is_some()), [true, false, true]);
        assert!(sessions.get("ann", LIFETIME_MS + 1).is_none());
    }

    #[test]
    fn a_late_copy_does_not_revive_a_session() {
        let mut sessions = Sessions::default();
        sessions.add("key", session("ann", 0), 0);
        sessions.end("key");
        sessions.add("key", session("ann", 0), 0);
        sessions.confirm("key", true);
        assert!(sessions.get("key", 0).is_some_and(|session| session.standing == Standing::Ended));
    }
}
