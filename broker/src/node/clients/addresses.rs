//! By which connections a client can be reached that is known by its id only: whoever waits for a reply.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::ConnectionId;
use crate::state::User;

/// A client id that a message names is remembered up to this length; heartbeats have no bound of their own.
const CLIENT_ID_BYTES_MAX: usize = 1_024;

/// Client ids and their connections to this node. Each connection has one id at most, so that clients cannot make it grow.
#[derive(Debug, Default)]
pub struct Addresses {
    by_client: HashMap<String, BTreeSet<ConnectionId>>,
    by_connection: HashMap<ConnectionId, Known>,
}

#[derive(Debug)]
struct Known {
    client_id: String,
    /// By a heartbeat; else it is gathered from a message that asks for a reply.
    is_certain: bool,
    requester: Requester,
}

/// The facts that decide whether a connection may receive replies.
#[derive(Clone, Debug, Default)]
pub struct Requester {
    /// The user that signed its last heartbeat or request message, as that user was then.
    pub signer: Option<Arc<User>>,
    /// The topic of its last request message.
    pub topic: Option<String>,
}

/// Where a client is.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// Mostly one, or none.
    pub connections: Vec<ConnectionId>,
    /// Whether the client has said on one of them, by a heartbeat, that it is there.
    pub is_certain: bool,
}

impl Addresses {
    /// A heartbeat says who is at the other end.
    pub fn heard(&mut self, connection: ConnectionId, client_id: &str) {
        self.put(connection, client_id, true);
    }

    /// A message on `connection` wants its reply sent to `client_id`, so that is probably who sent it. After a change of the
    /// leader this is known half a minute before the first heartbeat. What a heartbeat said counts more: an application may
    /// hand on a message with all of its properties.
    pub fn gathered(&mut self, connection: ConnectionId, client_id: &str) {
        let is_known = self.by_connection.get(&connection).is_some_and(|known| known.is_certain);
        if !is_known && client_id.len() <= CLIENT_ID_BYTES_MAX {
            self.put(connection, client_id, false);
        }
    }

    fn put(&mut self, connection: ConnectionId, client_id: &str, is_certain: bool) {
        match self.by_connection.get_mut(&connection) {
            Some(known) if known.client_id == client_id => {
                known.is_certain |= is_certain;
                return;
            }
            Some(_) => self.closed(connection),
            None => {}
        }
        let known = Known { client_id: client_id.to_owned(), is_certain, requester: Requester::default() };
        self.by_connection.insert(connection, known);
        self.by_client.entry(client_id.to_owned()).or_default().insert(connection);
    }

    /// Records who signed a heartbeat on `connection`, or a request message to `topic`.
    pub fn signed(&mut self, connection: ConnectionId, signer: Option<Arc<User>>, topic: Option<&str>) {
        let Some(Known { requester, .. }) = self.by_connection.get_mut(&connection) else { return };
        requester.signer = signer;
        if let Some(topic) = topic.filter(|topic| topic.len() <= CLIENT_ID_BYTES_MAX) {
            requester.topic = Some(topic.to_owned());
        }
    }

    /// What [`Addresses::signed`] has recorded about `connection`.
    pub fn requester(&self, connection: ConnectionId) -> Requester {
        self.by_connection.get(&connection).map(|known| known.requester.clone()).unwrap_or_default()
    }

    /// A connection is gone.
    pub fn closed(&mut self, connection: ConnectionId) {
        let Some(known) = self.by_connection.remove(&connection) else { return };
        if let Some(connections) = self.by_client.get_mut(&known.client_id) {
            connections.remove(&connection);
            if connections.is_empty() {
                self.by_client.remove(&known.client_id);
            }
        }
    }

    /// Who is at the other end, as far as that is known.
    pub fn client_of(&self, connection: ConnectionId) -> Option<&str> {
        self.by_connection.get(&connection).map(|known| known.client_id.as_str())
    }

    /// All clients.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.by_client.keys().map(String::as_str)
    }

    /// Where that client is.
    pub fn find(&self, client_id: &str) -> Found {
        let connections: Vec<_> = self.by_client.get(client_id).into_iter().flatten().copied().collect();
        let is_certain = connections.iter().any(|connection| self.by_connection[connection].is_certain);
        Found { connections, is_certain }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(connections: &[ConnectionId], is_certain: bool) -> Found {
        Found { connections: connections.to_vec(), is_certain }
    }

    #[test]
    fn a_client_is_where_its_heartbeats_come_from_until_the_connection_closes() {
        let mut addresses = Addresses::default();
        addresses.heard(1, "a");
        addresses.heard(2, "b");
        addresses.heard(3, "a");
        assert_eq!(addresses.find("a"), found(&[1, 3], true));
        addresses.closed(1);
        addresses.closed(3);
        assert_eq!(addresses.find("a"), Found::default());
        assert_eq!(addresses.find("b"), found(&[2], true));
        addresses.closed(2);
        assert!(addresses.by_client.is_empty() && addresses.by_connection.is_empty());
    }

    #[test]
    fn a_message_that_asks_for_a_reply_tells_where_its_sender_is_unless_a_heartbeat_says_otherwise() {
        let mut addresses = Addresses::default();
        addresses.gathered(1, "a");
        assert_eq!(addresses.find("a"), found(&[1], false));
        addresses.heard(1, "a");
        assert_eq!(addresses.find("a"), found(&[1], true));
        addresses.gathered(1, "copied from another message");
        assert_eq!(addresses.find("a"), found(&[1], true));
        addresses.gathered(2, "b");
        addresses.gathered(2, "c");
        assert_eq!((addresses.find("b"), addresses.find("c")), (Found::default(), found(&[2], false)));
        addresses.gathered(3, &"x".repeat(CLIENT_ID_BYTES_MAX + 1));
        assert_eq!(addresses.by_connection.len(), 2);
    }
}
