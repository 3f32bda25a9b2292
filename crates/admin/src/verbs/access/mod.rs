//! Users, what is allowed to them, and whether brokers hold clients to it.

pub(super) mod acls;
pub(super) mod import;
pub(super) mod mode;
mod plain_acl;
pub(super) mod report;
pub(super) mod role;
pub(super) mod rules;
pub(super) mod users;
