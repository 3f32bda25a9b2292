//! The alarm for a `dLegerPeers` that predates a change of members.
//!
//! Nodes with such files found a second group if they all start with empty disks. An edit needs no restart, so the
//! file is read again.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use platform::OpenMode;
use raft::View;

use crate::node::{Node, standing};

/// No configuration file is larger.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads the members from this node's file, if they have changed since it started.
pub async fn refresh(node: &Node) {
    let is_outdated = standing::outdated_peers(&node.config.quorum, &node.group.raft.view()).is_some();
    let was_edited = node.services.members_in_file.lock().is_some();
    let Some(path) = node.config.file_of("dLegerPeers").filter(|_| is_outdated || was_edited) else { return };
    let (disk, path) = (Arc::clone(&node.platform.disk), PathBuf::from(path));
    let read = move || -> io::Result<_> {
        let file = disk.open(&path, OpenMode::Read)?;
        let mut text = vec![0; file.len()?.min(FILE_BYTES_MAX) as usize];
        file.read_exact_at(&mut text, 0)?;
        Ok(text)
    };
    let text = node.platform.tasks.spawn_blocking(read).await.ok();
    *node.services.members_in_file.lock() =
        text.and_then(|text| node.config.with_peers_of(&text)).map(|config| config.quorum.members);
}

/// An alarm if this node's file names other members than the group has. Addresses may differ between nodes.
pub fn alarm(node: &Node, view: &View) -> Option<String> {
    let (config, edited) = (&node.config.quorum, node.services.members_in_file.lock());
    let members = standing::settled_peers(config, view).filter(|_| view.is_caught_up())?;
    members.keys().ne(edited.as_ref().unwrap_or(&config.members).keys()).then(|| {
        let line = standing::peer_list(&members);
        format!("this node's file lists outdated members; set dLegerPeers = {line}, which needs no restart")
    })
}
