//! Machines that join, move and leave while the cluster runs.
//!
//! These methods do the operator's part on the machines, and never edit another node's file. Changing the
//! group's members is up to the test, through [`Cluster::admin`].

use anyhow::{Context, Result, ensure};
use platform::{Disk, OsDisk};
use tokio::process::Command;

use super::config::{NODE_IDS, NodeConfig, Port, node_properties, store_dir};
use super::{Cluster, PeerNetwork};
use crate::view::{ProcessState, node_name};
use crate::{files, rig};

/// What a moved node finds in its store directory on the new machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MovedDisk {
    /// The same files. The old machine keeps a copy.
    Same,
    /// A copy of the files.
    Copy,
    /// Nothing.
    Empty,
}

impl Cluster {
    /// The nodes that were started with the cluster or added later, and are not retired. Views, waits and
    /// [`Cluster::heal`] cover only these.
    pub fn members(&self) -> Vec<usize> {
        (0..NODE_IDS).filter(|id| self.nodes[*id].state().is_member).collect()
    }

    /// Starts node `id` on a new machine, with `joinGroup=true` and an empty directory. Its peer list has the
    /// current [members](Cluster::members) and itself. Its links bypass the relays, so they cannot be cut.
    ///
    /// # Errors
    /// If the id is in use or out of range, or the node cannot be started.
    pub async fn add_node(&self, id: usize) -> Result<()> {
        ensure!(id < NODE_IDS, "a cluster has at most {NODE_IDS} node ids");
        ensure!(self.nodes[id].state().first_port.is_none(), "{} already exists", node_name(id));
        self.rig.add_node(id)?;
        self.install(id, true)?;
        self.start_node(id).await
    }

    /// Installs a stopped node on a new machine, which has new ports, without starting it.
    ///
    /// Returns an index for the old machine, which keeps the old file, ports and disk. It is not a member, but
    /// methods such as [`Cluster::start_node`] and [`Cluster::log`] accept it.
    ///
    /// # Errors
    /// If the node is running, or its store cannot be moved.
    pub async fn move_node(&self, id: usize, disk: MovedDisk) -> Result<usize> {
        let node = &self.nodes[id];
        ensure!(node.process.lock().await.is_none(), "{} is still running", node.name);
        let is_unused = |index: &usize| self.nodes[*index].state().first_port.is_none();
        let old = (0..NODE_IDS).rev().find(is_unused).context("no index is left for the old machine")?;
        let (store, old_store) = (self.store_dir(id), self.store_dir(old));
        if disk == MovedDisk::Same {
            rig::copy_dir(&store, &old_store).await?;
        } else {
            OsDisk.rename(&store, &old_store)?;
        }
        if disk == MovedDisk::Copy {
            rig::copy_dir(&old_store, &store).await?;
        }
        let config = format!("{}storePathRootDir = {}\n", files::read(&node.config)?, old_store.display());
        files::write(&self.nodes[old].config, &config)?;
        let first_port = node.state().first_port;
        self.nodes[old].state().first_port = first_port;
        self.rig.add_node(old)?;
        self.install(id, false)?;
        Ok(old)
    }

    /// Assigns new ports to a node, and writes its file.
    fn install(&self, id: usize, joins: bool) -> Result<()> {
        ensure!(self.options.network != PeerNetwork::Namespaces, "network namespaces cannot be added later");
        let first_port = self.spare_ports.lock().claim()?;
        let mut state = self.nodes[id].state();
        (state.first_port, state.is_member) = (Some(first_port), true);
        drop(state);
        let peers = self.members().into_iter().map(|member| (member, self.raft_addr(member))).collect();
        let config = NodeConfig { id, first_port, peers, store: store_dir(&self.dir, id), joins };
        let properties = node_properties(&self.options, &self.ports, None, &config);
        Ok(files::write(&self.nodes[id].config, &properties)?)
    }

    /// Kills a node that has left the group, if it is running, and no longer counts it as a member. It keeps
    /// its file and its disk, so [`Cluster::start_node`] can bring it back.
    ///
    /// # Errors
    /// If it cannot be killed.
    pub async fn retire(&self, id: usize) -> Result<()> {
        self.nodes[id].state().is_member = false;
        match self.nodes[id].poll_state() {
            ProcessState::Up | ProcessState::Paused => self.kill(id).await,
            ProcessState::Down | ProcessState::Crashed => Ok(()),
        }
    }

    /// Kills a node, appends `lines` to its file, and starts it again.
    ///
    /// # Errors
    /// If it cannot be killed or started.
    pub async fn restart_with(&self, id: usize, lines: &str) -> Result<()> {
        self.kill(id).await?;
        let path = &self.nodes[id].config;
        files::write(path, &format!("{}{lines}\n", files::read(path)?))?;
        self.start_node(id).await
    }

    /// Like [`Self::restart_with`], for the name server.
    ///
    /// # Errors
    /// If it cannot be killed or started.
    pub async fn restart_namesrv_with(&self, lines: &str) -> Result<()> {
        self.kill_namesrv().await?;
        let path = &self.namesrv.config;
        files::write(path, &format!("{}{lines}\n", files::read(path)?))?;
        self.start_namesrv().await
    }

    /// `host:port` where the node listens for its peers.
    pub fn raft_addr(&self, id: usize) -> String {
        self.node_addr(id, Port::Raft)
    }

    /// `n3=host:port`, as `addMember` and `replaceMember --with` expect it.
    pub fn member_spec(&self, id: usize) -> String {
        format!("{}={}", node_name(id), self.raft_addr(id))
    }

    /// The command `trireme admin` with `args`, for this cluster. Dropping its process kills it.
    pub fn admin(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.arg("admin").args(args).env("NAMESRV_ADDR", self.namesrv_addr());
        // Keeps the command from reading the user's credentials.
        command.env("HOME", &self.dir).env_remove("XDG_CONFIG_HOME").env_remove("ROCKETMQ_HOME");
        command.stdin(std::process::Stdio::null()).kill_on_drop(true);
        command
    }

    /// The output of the node's latest process.
    ///
    /// # Errors
    /// If it was never started.
    pub fn log(&self, id: usize) -> Result<String> {
        let node = &self.nodes[id];
        Ok(files::read(&self.dir.join(format!("{}.{}.log", node.name, node.state().starts)))?)
    }
}
