//! The group under test, which the run has either started or attached to.

pub mod attached;
pub mod command;
mod discovery;
pub mod nodes;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use harness::{Cluster, ClusterView, WaitError};

pub use attached::AttachedGroup;
pub use nodes::{NodeAddrs, Nodes};

/// A handle to the group.
#[derive(Clone)]
pub enum Group {
    /// Child processes of this process.
    Started(Arc<Cluster>),
    /// An existing group, controlled through the operator's commands.
    Attached(Arc<AttachedGroup>),
}

impl Group {
    /// The cluster, for faults that need control over processes, disks or clocks.
    ///
    /// # Errors
    /// If the group is attached.
    pub fn started(&self) -> Result<&Arc<Cluster>> {
        match self {
            Self::Started(cluster) => Ok(cluster),
            Self::Attached(_) => bail!("this fault works only with `trireme chaos run`"),
        }
    }

    /// The current status of every node.
    pub async fn view(&self) -> ClusterView {
        match self {
            Self::Started(cluster) => cluster.view().await,
            Self::Attached(group) => group.view().await,
        }
    }

    /// Polls the nodes until `condition` returns a value.
    ///
    /// # Errors
    /// If the timeout expires.
    pub async fn try_wait_for<T>(
        &self,
        what: &str,
        timeout: Duration,
        condition: impl FnMut(&ClusterView) -> Option<T>,
    ) -> Result<T, WaitError> {
        match self {
            Self::Started(cluster) => cluster.try_wait_for(what, timeout, condition).await,
            Self::Attached(group) => {
                harness::poll_until(
                    what,
                    timeout,
                    PathBuf::from("on the group's hosts"),
                    || group.view(),
                    condition,
                )
                .await
            }
        }
    }

    /// Kills several nodes at once.
    ///
    /// # Errors
    /// If one of them is not running or cannot be killed.
    pub async fn kill_together(&self, nodes: &[usize]) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.kill_together(nodes).await,
            Self::Attached(group) => group.kill_together(nodes).await,
        }
    }

    /// Shuts a node down cleanly.
    ///
    /// # Errors
    /// If it is not running or does not exit.
    pub async fn stop(&self, node: usize) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.stop(node).await,
            Self::Attached(group) => group.stop(node).await,
        }
    }

    /// Restarts a stopped node.
    ///
    /// # Errors
    /// If it cannot be started.
    pub async fn start_node(&self, node: usize) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.start_node(node).await,
            Self::Attached(group) => group.start_node(node).await,
        }
    }

    /// Pauses a node.
    ///
    /// # Errors
    /// If it is not running or cannot be paused.
    pub async fn pause(&self, node: usize) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.pause(node).await,
            Self::Attached(group) => group.pause(node).await,
        }
    }

    /// Resumes a paused node.
    ///
    /// # Errors
    /// If it is not running.
    pub async fn resume(&self, node: usize) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.resume(node).await,
            Self::Attached(group) => group.resume(node).await,
        }
    }

    /// Cleans up after a fault that failed partway. An attached group is restored immediately; a started one
    /// waits for the final healing.
    ///
    /// # Errors
    /// If a node cannot be started or resumed.
    pub async fn undo(&self, nodes: &[usize]) -> Result<()> {
        match self {
            Self::Started(_) => Ok(()),
            Self::Attached(group) => group.heal_nodes(nodes).await,
        }
    }

    /// Transfers leadership, as an operator would.
    ///
    /// # Errors
    /// If `from` is not the leader, rejects the request, or has no HTTP port.
    pub async fn transfer_leader(&self, from: usize, to: usize) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.transfer_leader(from, to).await,
            Self::Attached(group) => {
                let nodes = group.nodes();
                let http = nodes.addrs(from).http.context("RocketMQ brokers cannot transfer leadership")?;
                harness::transfer_leadership(group.client(), &http, &nodes.name(to)).await
            }
        }
    }

    /// Ends all faults, without waiting for the group to recover.
    ///
    /// # Errors
    /// If a process cannot be started or resumed.
    pub async fn heal(&self) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.heal().await,
            Self::Attached(group) => group.heal().await,
        }
    }
}
