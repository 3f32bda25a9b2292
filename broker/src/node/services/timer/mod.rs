//! State of timer messages: claims and clock offsets.

pub mod claims;
pub mod client_clock;
pub mod clocks;
pub mod state;
