//! The HTTP messages between a node and a backup.

use std::path::Path;

use platform::{Disk, Space};
use serde::{Deserialize, Serialize};

use super::manifest::GroupInfo;
use crate::archive::PartId;

/// The most that a node sends in one response, unless a single entry is larger.
pub const BATCH_BYTES: u64 = 4 << 20;
/// No response is larger than this.
pub const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// The response to `GET /backup`: what a node can serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SourceStatus {
    /// The node's name, such as `n1`.
    pub node: String,
    /// Whether it is the leader.
    pub is_leader: bool,
    /// The group's name.
    pub group: String,
    /// Its `brokerName`.
    pub broker_name: String,
    /// Its id, as 32 hex digits.
    pub group_id: String,
    /// The segment size.
    pub segment_bytes: u64,
    /// The group's feature level, which covers everything that is offered here.
    pub feature_level: u16,
    /// The first entry that the node has.
    pub first_index: u64,
    /// That entry's commitlog offset.
    pub first_offset: u64,
    /// The last entry that it has applied.
    pub last_index: u64,
    /// The end of its committed log, as a commitlog offset.
    pub end_offset: u64,
    /// The commitlog offset below which the group has deleted its messages.
    pub log_start: u64,
    /// Everything that the group had committed by this time, on the node's clock, is at or below `last_index`.
    pub as_of_ms: u64,
    /// The log index of each checkpoint that it offers, oldest first.
    pub checkpoints: Vec<u64>,
    /// The HTTP addresses of the other members.
    pub peers: Vec<String>,
    /// The voters' disks, if the group deletes unexpired messages when they fill up.
    #[serde(default)]
    pub guarded_disks: Vec<DiskUsage>,
    /// The parts of the archive, as of `last_index` or later.
    #[serde(default)]
    pub parts: Vec<PartId>,
    /// Whether the log holds passwords. Absent from older builds.
    pub has_users: Option<bool>,
}

/// A file system, described by what is the same in every container of its machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DiskUsage {
    boot_id: String,
    device: Option<u64>,
    total_bytes: u64,
    used_bytes: u64,
}

impl DiskUsage {
    /// Describes the file system of `path`, which must exist.
    pub fn of(disk: &dyn Disk, path: &Path) -> Option<Self> {
        let Space { total_bytes, available_bytes } = disk.space(path).ok()?;
        let used_bytes = total_bytes.saturating_sub(available_bytes);
        Some(Self { boot_id: disk.boot_id(), device: disk.device(path), total_bytes, used_bytes })
    }

    /// Whether both draw on the same space. Overlays and subvolumes have device numbers of their own, so equal figures
    /// count too.
    pub fn is_same_disk(&self, other: &Self) -> bool {
        let looks_equal = self.total_bytes == other.total_bytes
            && self.used_bytes.abs_diff(other.used_bytes) <= self.total_bytes / 100;
        self.boot_id == other.boot_id && (self.device == other.device || looks_equal)
    }

    /// Its space after adding and removing these bytes.
    pub fn space(&self, added: u64, removed: u64) -> Space {
        let used = self.used_bytes.saturating_add(added).saturating_sub(removed);
        Space { total_bytes: self.total_bytes, available_bytes: self.total_bytes.saturating_sub(used) }
    }

    /// How full it would be after adding and removing these bytes, in percent and rounded up.
    pub fn used_percent(&self, added: u64, removed: u64) -> u64 {
        let used = self.used_bytes.saturating_add(added).saturating_sub(removed);
        used.saturating_mul(100).div_ceil(self.total_bytes.max(1))
    }
}

impl SourceStatus {
    /// The node's group, or `None` if the id is malformed.
    pub fn group_info(&self) -> Option<GroupInfo> {
        Some(GroupInfo {
            name: self.group.clone(),
            broker_name: self.broker_name.clone(),
            id: u128::from_str_radix(&self.group_id, 16).ok()?,
            segment_bytes: self.segment_bytes,
            feature_level: self.feature_level,
        })
    }
}
