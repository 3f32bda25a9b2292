//! The thresholds of disk space. `docs/disk-space.md` describes them for users, and `space/plan.rs` applies them.

use platform::Space;

/// A disk is short above this usage, if it also has little free space. RocketMQ's `diskSpaceCleanForciblyRatio`.
pub const SHORT_PERCENT: u64 = 85;
const SHORT_FREE_BYTES: u64 = 64 << 30;
const SHORT_FREE_SEGMENTS: u64 = 5;
/// A disk is full above this usage, if it also has little free space. RocketMQ's `diskSpaceWarningLevelRatio`.
const FULL_PERCENT: u64 = 90;
/// One to preallocate, and one for the files outside the log.
pub const FULL_FREE_SEGMENTS: u64 = 2;
/// Above this usage, segments move to the bucket at any age.
pub const OFFLOAD_PERCENT: u64 = 80;
/// A partial copy is refilled if the whole log leaves its disk at most this full.
pub const REFILL_PERCENT: u64 = 80;
/// Segments that are always kept: the active one and the one before it.
pub const SEGMENTS_MIN: usize = 2;
/// The smallest topics keep their consumed messages, up to this share of all consumed bytes.
pub const SPARED_PERCENT: u64 = 10;
/// Pending messages are relocated only if that frees this fraction of their size, unless the disks are full.
pub const RELOCATION_GAIN_DIVISOR: u64 = 8;
/// With `cleanFileForciblyEnable=false`, the log is archived only once this fraction of it has expired.
pub const EXPIRED_SHARE_DIVISOR: u64 = 4;
/// The default `reserve.time` of a dead-letter topic.
pub const DEAD_LETTER_HOURS: u64 = 720;

/// The usage in percent, rounded up.
pub fn used_percent(space: Space) -> u64 {
    let used = space.total_bytes.saturating_sub(space.available_bytes);
    used.saturating_mul(100).div_ceil(space.total_bytes.max(1))
}

pub fn is_short(space: Space, segment_bytes: u64) -> bool {
    used_percent(space) > SHORT_PERCENT
        && space.available_bytes < SHORT_FREE_BYTES.max(SHORT_FREE_SEGMENTS * segment_bytes)
}

/// The free space below which a disk is full. `release_bytes` are needed to relocate pending messages. Neither a
/// percentage nor a size would do alone: a large disk at 91% has days left, and a small one never had two segments.
pub fn reserve_bytes(total_bytes: u64, segment_bytes: u64, release_bytes: u64) -> u64 {
    (total_bytes / 100 * (100 - FULL_PERCENT)).min(FULL_FREE_SEGMENTS * segment_bytes).max(release_bytes)
}

/// The length of the last stretch of log before a disk is full, which the topics share.
pub fn headroom_bytes(total_bytes: u64, segment_bytes: u64) -> u64 {
    (total_bytes / 10).clamp(2 * segment_bytes, 16 * segment_bytes)
}

/// The size of the file that holds room for the next part of the archive.
pub fn spare_bytes(total_bytes: u64, segment_bytes: u64) -> u64 {
    (segment_bytes + segment_bytes / 4).min(total_bytes / 20)
}

/// What retries and dead letters may take of a full disk, and how far beyond a group's offsets they need no share of the headroom.
pub fn retry_bytes(segment_bytes: u64) -> u64 {
    segment_bytes / 8
}

/// How much of the archive's popped messages one deletion may copy while space is short. What it frees returns only later.
pub fn archived_lease_bytes(segment_bytes: u64) -> u64 {
    segment_bytes / 4
}

/// Fewer bytes than this are not worth any work, and are not the cause of a shortage.
pub fn worthwhile_bytes(segment_bytes: u64) -> u64 {
    segment_bytes / 4
}

/// How long before dead letters with this retention expire an alarm says so.
pub fn dead_letter_notice_ms(age_ms: u64) -> u64 {
    (age_ms / 4).min(3 * 24 * super::units::HOUR_MS)
}
