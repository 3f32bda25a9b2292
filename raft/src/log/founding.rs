//! The first start of a restored directory, which founds a new group on the old group's log.
//!
//! The node acts as if it had won a term above all restored ones, committed a membership of its configured
//! members, and restarted. The other members start empty, and so vote only for a node that has this entry, which
//! can therefore never be overwritten. If it did not count as committed, this node's reports would still name the
//! old members, and the fence would make the others wait for them.
//!
//! Replacing the mark with an identity is the last step. After a crash before it, the next start appends another
//! membership, of whatever members are configured then.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use openraft::entry::RaftEntry;
use platform::Platform;
use rand::Rng;
use store::{Checkpoints, CommitLog, LogOptions, LogPoint, WorkerMode};
use tracing::info;

use crate::config::NodeConfig;
use crate::error::StartError;
use crate::log::files::write_founder;
use crate::log::restore_mark::RestoreMark;
use crate::membership::identity::GroupId;
use crate::node_names;
use crate::types::{Entry, Membership, Payload, initial_members, log_id};

/// Why a node does not start on a restored directory.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error(
        "the restore into it did not finish; run `trireme backup restore` or `trireme import` again, or empty the store"
    )]
    Unfinished,
    #[error(
        "it was restored from a backup, so it founds a new group and cannot join one; remove joinGroup, or \
         empty the store"
    )]
    Joining,
    #[error(
        "its log no longer reaches entry {0}, where the restore ended; empty the store and restore again"
    )]
    Short(LogPoint),
}

/// Founds a new group if the directory was restored from a backup and has not been started yet.
pub(crate) fn found_if_restored(config: &NodeConfig, platform: &Platform) -> Result<(), StartError> {
    // An unreadable file is reported when it is opened as the identity.
    let Ok(Some(mark)) = RestoreMark::read(&*platform.disk, &config.dir) else { return Ok(()) };
    let RestoreMark::Finished { source, last, term } = mark else {
        return Err(refuse(config, Refusal::Unfinished));
    };
    if !config.bootstrap {
        return Err(refuse(config, Refusal::Joining));
    }
    append_members(config, platform, last, term)?;
    let group_id = GroupId(source).descendant(platform.rng.rng("group").random());
    write_founder(config, platform, group_id, term).map_err(dir_error(config))?;
    info!(
        %group_id, source = %GroupId(source), %last, term, members = node_names(config.members.keys()),
        "founded a new group on a restored log; the other members must start empty"
    );
    Ok(())
}

/// Durably appends and commits the configured members. The log must contain `last`.
fn append_members(
    config: &NodeConfig,
    platform: &Platform,
    last: LogPoint,
    term: u64,
) -> Result<(), StartError> {
    let checkpoints = Checkpoints::open(Arc::clone(&platform.disk), config.dir.join("checkpoints"));
    let mut checkpoints = checkpoints.map_err(io::Error::other).map_err(dir_error(config))?;
    // The defaults are sync flush and no peers: no other node could repair this log.
    let options = LogOptions {
        segment_bytes: config.segment_bytes,
        worker_mode: WorkerMode::Inline,
        ..LogOptions::new(config.dir.join("commitlog"))
    };
    let (mut log, _) = CommitLog::open(platform, options, &mut checkpoints)?;
    if log.reader().point(last.log_index) != Some(last) {
        return Err(refuse(config, Refusal::Short(last)));
    }
    let voters: BTreeSet<_> = config.members.keys().copied().collect();
    let membership = Membership::new(vec![voters.clone()], initial_members(voters));
    let membership = membership.map_err(|error| StartError::Raft(error.to_string()))?;
    let log_index = log.reader().last().unwrap_or(last).log_index + 1;
    let id = log_id(LogPoint { term, log_index });
    let entry = Entry::new(id, Payload::Membership(membership)).into_pending();
    let append = || {
        // Closing the log reports a failed flush.
        log.append(vec![entry], Box::new(drop)).map_err(io::Error::other)?;
        log.set_committed(log_index)?;
        log.close()
    };
    append().map_err(dir_error(config))
}

fn refuse(config: &NodeConfig, refusal: Refusal) -> StartError {
    dir_error(config)(io::Error::other(refusal))
}

fn dir_error(config: &NodeConfig) -> impl Fn(io::Error) -> StartError + '_ {
    |source| StartError::File { what: config.dir.display().to_string(), source }
}
