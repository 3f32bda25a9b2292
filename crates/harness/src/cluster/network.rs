//! What is done to the network between the nodes.

use std::time::Duration;

use anyhow::{Context, Result};

use super::Cluster;

impl Cluster {
    /// From now on nothing that the first of each pair writes reaches the second. Between proxies it is held back, between
    /// hosts of their own it is lost.
    ///
    /// # Errors
    /// If there is nothing between the nodes that could cut them.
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

    /// It reaches it again.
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

    /// From now on each piece that the first of each pair writes takes this much longer to the second.
    ///
    /// # Errors
    /// If there are no proxies between the nodes.
    pub fn delay_links(&self, directions: &[(usize, usize)], delay: Duration) -> Result<()> {
        let links = self.links.as_ref().context("only proxies can slow the links between nodes")?;
        for (from, to) in directions {
            links.delay_one_way(*from, *to, delay);
        }
        Ok(())
    }
}

const NO_LINKS: &str = "the nodes reach each other directly, and nothing can cut them";
