//! The optional capabilities of a machine, each probed by trying it on a small scale.

use std::fmt;
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use platform::PortBlock;

use crate::hosts::Hosts;
use crate::rig::{Rig, StoreDisk};
use crate::slow_reads::SlowReads;

/// The size of the probe disks.
const DISK_MIB: u32 = 16;
/// High enough to have no effect.
const BYTES_PER_SECOND: u64 = 1 << 34;

/// A capability that some faults need, and that not every machine has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Capability {
    /// A fixed-size disk for each node.
    SmallDisk,
    /// Disks that can discard unsynced writes.
    PowerCut,
    /// An adjustable wall clock for each node.
    Clock,
    /// Throttled disk reads.
    SlowReads,
    /// A network namespace for each node.
    Hosts,
}

impl Capability {
    /// All capabilities.
    pub const ALL: [Self; 5] = [Self::SmallDisk, Self::PowerCut, Self::Clock, Self::SlowReads, Self::Hosts];

    /// Tries the capability in `dir`, which must exist.
    ///
    /// # Errors
    /// The reason why it is not available.
    pub async fn probe(self, dir: &Path) -> Result<()> {
        let store = dir.join("store");
        let stores = std::slice::from_ref(&store);
        match self {
            Self::SmallDisk => {
                let rig = Rig::new(dir, stores, StoreDisk::Tmpfs(DISK_MIB), false).await;
                let result = rig.fill(&store).and_then(|()| rig.unfill(&store));
                rig.tear_down();
                result
            }
            Self::PowerCut => {
                let rig = Rig::new(dir, stores, StoreDisk::Ext4(DISK_MIB), false).await;
                let result = async {
                    rig.shut_down_disk(&store).await?;
                    rig.remount_disk(&store).await
                };
                let result = result.await;
                rig.tear_down();
                result
            }
            Self::Clock => Rig::new(dir, stores, StoreDisk::Dir, true).await.shift_clock(0, 0),
            Self::SlowReads => {
                let pid =
                    i32::try_from(std::process::id()).map_err(|_| anyhow!("a process id above 2^31"))?;
                if !rustix::process::geteuid().is_root() {
                    bail!("throttling a disk needs root");
                }
                SlowReads::impose(pid, dir, BYTES_PER_SECOND).map(drop)
            }
            Self::Hosts => {
                let ports = PortBlock::claim()?;
                let hosts = Hosts::build(ports.number(), 2).await?;
                let cut = hosts.cut(&[(0, 1)]).await;
                hosts.tear_down();
                cut
            }
        }
    }
}

impl fmt::Display for Capability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SmallDisk => "a fixed-size disk per node (root, tmpfs)",
            Self::PowerCut => "simulated power loss (root, loop devices, ext4, a C compiler)",
            Self::Clock => "adjustable clocks (a C compiler)",
            Self::SlowReads => "throttled disk reads (root, block I/O cgroups)",
            Self::Hosts => "a network namespace per node (root, iproute2)",
        })
    }
}
