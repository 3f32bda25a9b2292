//! State of the send path: pending sends, their order, and the keys in flight.

pub mod in_flight;
pub mod lanes;
pub mod pending;
pub mod sequencer;
