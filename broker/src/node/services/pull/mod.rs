//! State of the pull path: held pulls and the throttle.

pub mod long_poll;
pub mod read_result;
pub mod throttle;
pub mod types;
