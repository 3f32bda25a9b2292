//! The pages, each with its actions. `routes.rs` maps paths to them.

pub mod configuration;
pub mod node;
pub mod overview;
pub mod timeline;

mod charts;
mod events;
mod node_state;
mod verdict;
