//! Faults of the network between the nodes.

use std::time::Duration;

use anyhow::{Context, Result};

use super::Cluster;

impl Cluster {
    /// Cuts each `(from, to)` direction. Relays buffer the data, and network namespaces drop it.
    ///
    /// # Errors
    /// If the nodes are connected directly.
    pub async fn cut_links(&self, directions: &[(usize, usize)]) -> Result<()> {
        if let Some(hosts) = &self.hosts {
            return hosts.cut(directions).await;
        }
        let links = self.links.as_ref().context(NO_LINKS)?;
        for (from, to) in directions {
            links.cut_one_way(*from, *to);
        }
        Ok(())
    }

    /// Restores each `(from, to)` direction.
    ///
    /// # Errors
    /// As [`Cluster::cut_links`].
    pub async fn restore_links(&self, directions: &[(usize, usize)]) -> Result<()> {
        if let Some(hosts) = &self.hosts {
            return hosts.restore(directions).await;
        }
        let links = self.links.as_ref().context(NO_LINKS)?;
        for (from, to) in directions {
            links.restore_one_way(*from, *to);
        }
        Ok(())
    }

    /// Closes all connections between each of `nodes` and its peers.
    ///
    /// # Errors
    /// If the nodes are not connected through relays.
    pub fn reset_links(&self, nodes: &[usize]) -> Result<()> {
        let links = self.links.as_ref().context("links can be reset only with the proxy backend")?;
        for node in nodes {
            for peer in (0..self.size()).filter(|peer| peer != node) {
                links.reset(*node, peer);
            }
        }
        Ok(())
    }

    /// Delays every chunk of data in each `(from, to)` direction.
    ///
    /// # Errors
    /// If the nodes are not connected through relays.
    pub fn delay_links(&self, directions: &[(usize, usize)], delay: Duration) -> Result<()> {
        let links = self.links.as_ref().context("links can be delayed only with the proxy backend")?;
        for (from, to) in directions {
            links.delay_one_way(*from, *to, delay);
        }
        Ok(())
    }
}

const NO_LINKS: &str = "the nodes are connected directly, so their links cannot be cut";
