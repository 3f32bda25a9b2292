//! A test harness for real processes. It starts, kills and pauses a name server and the nodes of a broker
//! group, and injects faults into their links, disks and clocks. Both `cluster-tests` and `jepsen` build on
//! it.
//!
//! A test calls [`Cluster::start`], injects faults with methods such as [`Cluster::kill`], [`Cluster::pause`]
//! and [`Cluster::links`], waits for conditions with [`Cluster::wait_for`], and ends with
//! [`Cluster::finish`], which removes the cluster's directory. A test that fails earlier keeps the directory
//! and prints its path.

pub mod binary;
pub mod body;
pub mod certificate;
mod cluster;
mod doctor;
pub mod files;
mod hang;
mod hosts;
mod links;
pub mod outcome;
mod process;
pub mod raw_client;
mod rig;
pub mod seed;
mod slow_reads;
mod view;
mod wait;

pub use cluster::{
    CLUSTER_NAME, ClientProxy, ClientProxyOptions, Cluster, ClusterOptions, GROUP_NAME, MovedDisk, NODES_MAX,
    PeerNetwork, WAIT_TIMEOUT, events, transfer_leadership,
};
pub use doctor::Capability;
pub use links::Links;
pub use rig::{StoreDisk, SyncFault};
pub use view::{ClusterView, NodeView, ProcessState, StatusError, node_name};
pub use wait::{WaitError, eventually, poll_until};
pub use web::views;
