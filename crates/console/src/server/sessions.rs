//! The sessions of users who have signed in. They are kept in memory, and are valid on this node only.

use std::collections::HashMap;

use crate::context::User;

const LIFETIME_MS: u64 = 12 * 3_600_000;
/// Beyond this, a user's oldest session ends. The number of users bounds the total.
const SESSIONS_PER_USER_MAX: usize = 64;

struct Session {
    user: User,
    started_ms: u64,
}

/// Sessions by id.
#[derive(Default)]
pub struct Sessions(HashMap<String, Session>);

impl Sessions {
    pub fn start(&mut self, id: String, user: User, now_ms: u64) {
        self.0.retain(|_, session| session.is_valid(now_ms));
        let own: Vec<_> = self.0.iter().filter(|(_, session)| session.user.name == user.name).collect();
        let oldest = own.iter().min_by_key(|(_, session)| session.started_ms).map(|(id, _)| (*id).clone());
        if let Some(oldest) = oldest.filter(|_| own.len() >= SESSIONS_PER_USER_MAX) {
            self.end(&oldest);
        }
        self.0.insert(id, Session { user, started_ms: now_ms });
    }

    pub fn user(&self, id: &str, now_ms: u64) -> Option<User> {
        self.0.get(id).filter(|session| session.is_valid(now_ms)).map(|session| session.user.clone())
    }

    pub fn end(&mut self, id: &str) {
        self.0.remove(id);
    }
}

impl Session {
    fn is_valid(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.started_ms) <= LIFETIME_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_expire_and_a_user_can_displace_only_their_own() {
        let user = |name: &str| User { name: name.to_owned(), password: String::new() };
        let mut sessions = Sessions::default();
        sessions.start("ann".to_owned(), user("ann"), 0);
        (1..=65).for_each(|number| sessions.start(number.to_string(), user("bob"), number));
        assert_eq!(["ann", "1", "2"].map(|id| sessions.user(id, 100).is_some()), [true, false, true]);
        assert!(sessions.user("ann", LIFETIME_MS + 1).is_none());
    }
}
