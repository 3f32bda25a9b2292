//! State of access control.

pub mod denial_log;
pub mod denied;
