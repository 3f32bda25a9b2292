//! What clients say of themselves, and what they are asked on behalf of others.

pub mod heartbeat;
mod limits;
pub mod relay;
pub mod requests;
