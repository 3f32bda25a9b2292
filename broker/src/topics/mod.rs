//! Topics and subscription groups: made by command or at their first use, changed, deleted.

pub mod attributes;
pub mod create;
pub mod defaults;
pub mod group;
pub mod recent_removals;
pub mod requests;
pub mod topic;
