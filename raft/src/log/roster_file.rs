//! The newest roster that this node knows, whether it came from its own log or from a peer.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use platform::watch;

use super::slot::Slot;
use crate::membership::identity::GroupId;
use crate::membership::roster::Roster;

/// The known roster, and the slot that keeps it across restarts.
pub(super) struct RosterFile {
    slot: Mutex<Slot<Roster>>,
    known: watch::Sender<Arc<Roster>>,
}

/// Whether a node of the group `own` may use `roster`. Before it has joined a group, it cannot tell.
fn is_usable(roster: &Roster, own: Option<GroupId>) -> bool {
    own.is_none() || own == roster.group_id
}

impl RosterFile {
    pub(super) fn new(slot: Slot<Roster>, own: Option<GroupId>) -> Self {
        let stored = slot.value.clone().filter(|roster| is_usable(roster, own)).unwrap_or_default();
        Self { slot: Mutex::new(slot), known: watch::Sender::new(Arc::new(stored)) }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Roster>> {
        self.known.subscribe()
    }

    /// Uses `roster` if it is newer. It is saved only once this node is known to belong to its group.
    pub(super) fn adopt(&self, roster: &Roster, own: Option<GroupId>) -> io::Result<()> {
        if roster.is_empty() || !is_usable(roster, own) {
            return Ok(());
        }
        let mut slot = self.slot.lock();
        if own.is_some() && slot.value.as_ref().is_none_or(|stored| roster.supersedes(stored)) {
            slot.write(roster.clone())?;
        }
        if roster.supersedes(&self.known.borrow()) {
            self.known.send_replace(Arc::new(roster.clone()));
        }
        Ok(())
    }

    /// Saves the known roster if it belongs to the group that this node has joined, and forgets it otherwise.
    pub(super) fn on_joined(&self, own: GroupId) -> io::Result<()> {
        let known = Arc::clone(&self.known.borrow());
        if !known.is_empty() && known.group_id != Some(own) {
            self.known.send_replace(Arc::default());
        }
        self.adopt(&known, Some(own))
    }
}
