//! openraft's state machine: applying entries, checkpoints and snapshots.

pub(crate) mod apply;
pub(crate) mod checkpoints;
pub(crate) mod snapshot_data;
pub(crate) mod state_machine;
