//! The group under test: one that this run has started, or one that runs anyway.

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
    /// Child processes of this one.
    Started(Arc<Cluster>),
    /// Somebody else's, by his commands.
    Attached(Arc<AttachedGroup>),
}

impl Group {
    /// The group whose processes, disks and clocks are in our hands.
    ///
    /// # Errors
    /// If it is somebody else's.
    pub fn started(&self) -> Result<&Arc<Cluster>> {
        match self {
            Self::Started(cluster) => Ok(cluster),
            Self::Attached(_) => bail!("only a group that this run has started can be attacked so"),
        }
    }

    /// How many nodes it has.
    pub fn size(&self) -> usize {
        match self {
            Self::Started(cluster) => cluster.size(),
            Self::Attached(group) => group.nodes().size(),
        }
    }

    /// What the nodes say now.
    pub async fn view(&self) -> ClusterView {
        match self {
            Self::Started(cluster) => cluster.view().await,
            Self::Attached(group) => group.view().await,
        }
    }

    /// Looks again and again until `condition` has an answer, for at most `timeout`.
    ///
    /// # Errors
    /// The deadline.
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
                    PathBuf::from("with the group's owner"),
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
    /// If one of them does not run, or cannot be killed.
    pub async fn kill_together(&self, nodes: &[usize]) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.kill_together(nodes).await,
            Self::Attached(group) => group.kill_together(nodes).await,
        }
    }

    /// Ends a node in order.
    ///
    /// # Errors
    /// If it does not run, or does not end.
    pub async fn stop(&self, node: usize) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.stop(node).await,
            Self::Attached(group) => group.stop(node).await,
        }
    }

    /// Starts a node that was ended.
    ///
    /// # Errors
    /// If it cannot be started.
    pub async fn start_node(&self, node: usize) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.start_node(node).await,
            Self::Attached(group) => group.start_node(node).await,
        }
    }

    /// Holds a node.
    ///
    /// # Errors
    /// If it does not run, or cannot be held.
    pub async fn pause(&self, node: usize) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.pause(node).await,
            Self::Attached(group) => group.pause(node).await,
        }
    }

    /// Lets it go on.
    ///
    /// # Errors
    /// If it does not run.
    pub async fn resume(&self, node: usize) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.resume(node).await,
            Self::Attached(group) => group.resume(node).await,
        }
    }

    /// After an attack on these nodes that did not go as meant: what it may have done to somebody else's is undone at
    /// once. Ours are healed at the end of the phase.
    ///
    /// # Errors
    /// If a node cannot be started or let go on.
    pub async fn undo(&self, nodes: &[usize]) -> Result<()> {
        match self {
            Self::Started(_) => Ok(()),
            Self::Attached(group) => group.heal_nodes(nodes).await,
        }
    }

    /// Hands the lead over, as an operator does.
    ///
    /// # Errors
    /// If the node does not lead, refuses, or has no HTTP views.
    pub async fn transfer_leader(&self, from: usize, to: usize) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.transfer_leader(from, to).await,
            Self::Attached(group) => {
                let nodes = group.nodes();
                let http = nodes.addrs(from).http.context("such brokers hand over no lead")?;
                harness::transfer_leadership(group.client(), &http, &nodes.name(to)).await
            }
        }
    }

    /// Ends all faults. Does not wait until the group serves.
    ///
    /// # Errors
    /// If something cannot be started or let go on.
    pub async fn heal(&self) -> Result<()> {
        match self {
            Self::Started(cluster) => cluster.heal().await,
            Self::Attached(group) => group.heal().await,
        }
    }
}
