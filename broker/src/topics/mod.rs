//! Topic and subscription group management, both by admin request and automatically on first use.

pub mod attributes;
pub mod create;
pub mod defaults;
pub mod group;
pub mod layout;
pub mod placement;
pub mod requests;
mod retry_policy;
pub mod topic;
