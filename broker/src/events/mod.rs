//! Looks at the node as it changes, and notes what happened: see [`Events`](crate::node::events::Events).

pub(crate) mod failover;
pub(crate) mod observer;
