//! State of the send path: pending sends, their order, the keys in flight, and quotas.

pub mod buckets;
pub mod headroom;
pub mod in_flight;
pub mod key_budget;
pub mod lanes;
pub mod pending;
pub mod sequencer;
