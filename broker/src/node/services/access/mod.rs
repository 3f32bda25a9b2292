//! State of access control.

pub mod addresses;
pub mod denial_log;
pub mod denied;
