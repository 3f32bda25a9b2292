//! Access control commands: users, their rules, and the enforcement mode.

pub(super) mod acls;
mod across_groups;
pub(super) mod import;
pub(super) mod mode;
mod plain_acl;
pub(super) mod report;
pub(super) mod role;
pub(super) mod rules;
pub(super) mod users;
