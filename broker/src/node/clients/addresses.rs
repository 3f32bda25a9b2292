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
    by_connection: HashMap<ConnectionId, ConnectionEntry>,
}

#[derive(Debug)]
struct ConnectionEntry {
    client_id: String,
    /// By a heartbeat; else it is gathered from a message that asks for a reply.
    is_confirmed: bool,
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
pub struct ClientLocation {
    /// Mostly one, or none.
    pub connections: Vec<ConnectionId>,
    /// Whether the client has said on one of them, by a heartbeat, that it is there.
    pub is_confirmed: bool,
}

impl Addresses {
    /// A heartbeat says who is at the other end.
    pub fn record_heartbeat(&mut self, connection: ConnectionId, client_id: &str) {
        self.put(connection, client_id, true);
    }

    /// A message on `connection` wants its reply sent to `client_id`, so that is probably who sent it. After a change of the
    /// leader this is known half a minute before the first heartbeat. What a heartbeat said counts more: an application may
    /// hand on a message with all of its properties.
    pub fn record_requester(&mut self, connection: ConnectionId, client_id: &str) {
        let is_confirmed = self.by_connection.get(&connection).is_some_and(|entry| entry.is_confirmed);
        if !is_confirmed && client_id.len() <= CLIENT_ID_BYTES_MAX {
            self.put(connection, client_id, false);
        }
    }

    fn put(&mut self, connection: ConnectionId, client_id: &str, is_confirmed: bool) {
        match self.by_connection.get_mut(&connection) {
            Some(entry) if entry.client_id == client_id => {
                entry.is_confirmed |= is_confirmed;
                return;
            }
            Some(_) => self.remove(connection),
            None => {}
        }
        let entry = ConnectionEntry {
            client_id: client_id.to_owned(),
            is_confirmed,
            requester: Requester::default(),
        };
        self.by_connection.insert(connection, entry);
        self.by_client.entry(client_id.to_owned()).or_default().insert(connection);
    }

    /// Records who signed a heartbeat on `connection`, or a request message to `topic`.
    pub fn record_signer(
        &mut self,
        connection: ConnectionId,
        signer: Option<Arc<User>>,
        topic: Option<&str>,
    ) {
        let Some(ConnectionEntry { requester, .. }) = self.by_connection.get_mut(&connection) else { return };
        requester.signer = signer;
        if let Some(topic) = topic.filter(|topic| topic.len() <= CLIENT_ID_BYTES_MAX) {
            requester.topic = Some(topic.to_owned());
        }
    }

    /// What [`Addresses::record_signer`] has recorded about `connection`.
    pub fn requester(&self, connection: ConnectionId) -> Requester {
        self.by_connection.get(&connection).map(|entry| entry.requester.clone()).unwrap_or_default()
    }

    /// A connection is gone.
    pub fn remove(&mut self, connection: ConnectionId) {
        let Some(entry) = self.by_connection.remove(&connection) else { return };
        if let Some(connections) = self.by_client.get_mut(&entry.client_id) {
            connections.remove(&connection);
            if connections.is_empty() {
                self.by_client.remove(&entry.client_id);
            }
        }
    }

    /// Who is at the other end, as far as that is known.
    pub fn client_of(&self, connection: ConnectionId) -> Option<&str> {
        self.by_connection.get(&connection).map(|entry| entry.client_id.as_str())
    }

    /// All clients.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.by_client.keys().map(String::as_str)
    }

    /// Where that client is.
    pub fn find(&self, client_id: &str) -> ClientLocation {
        let connections: Vec<_> = self.by_client.get(client_id).into_iter().flatten().copied().collect();
        let is_confirmed = connections.iter().any(|connection| self.by_connection[connection].is_confirmed);
        ClientLocation { connections, is_confirmed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(connections: &[ConnectionId], is_confirmed: bool) -> ClientLocation {
        ClientLocation { connections: connections.to_vec(), is_confirmed }
    }

    #[test]
    fn heartbeats_locate_a_client_until_its_connection_closes() {
        let mut addresses = Addresses::default();
        addresses.record_heartbeat(1, "a");
        addresses.record_heartbeat(2, "b");
        addresses.record_heartbeat(3, "a");
        assert_eq!(addresses.find("a"), location(&[1, 3], true));
        addresses.remove(1);
        addresses.remove(3);
        assert_eq!(addresses.find("a"), ClientLocation::default());
        assert_eq!(addresses.find("b"), location(&[2], true));
        addresses.remove(2);
        assert!(addresses.by_client.is_empty() && addresses.by_connection.is_empty());
    }

    #[test]
    fn a_request_message_locates_its_sender_unless_a_heartbeat_disagrees() {
        let mut addresses = Addresses::default();
        addresses.record_requester(1, "a");
        assert_eq!(addresses.find("a"), location(&[1], false));
        addresses.record_heartbeat(1, "a");
        assert_eq!(addresses.find("a"), location(&[1], true));
        addresses.record_requester(1, "copied from another message");
        assert_eq!(addresses.find("a"), location(&[1], true));
        addresses.record_requester(2, "b");
        addresses.record_requester(2, "c");
        assert_eq!(
            (addresses.find("b"), addresses.find("c")),
            (ClientLocation::default(), location(&[2], false))
        );
        addresses.record_requester(3, &"x".repeat(CLIENT_ID_BYTES_MAX + 1));
        assert_eq!(addresses.by_connection.len(), 2);
    }
}
