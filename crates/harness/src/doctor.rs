//! What this machine lets a run do, found out by doing it once, in small.

use std::fmt;
use std::path::Path;

use anyhow::{Result, anyhow, bail};
use platform::PortBlock;

use crate::hosts::Hosts;
use crate::rig::{Rig, StoreDisk};
use crate::slow_reads::SlowReads;

/// Size of the disks that are tried, in MiB.
const DISK_MIB: u32 = 16;
/// No limit that anybody would notice.
const BYTES_PER_SECOND: u64 = 1 << 34;

/// Something that not every machine offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Capability {
    /// A disk of a certain size for each node.
    SmallDisk,
    /// A disk that forgets what was not synced.
    PowerCut,
    /// A wall clock for each node.
    Clock,
    /// A disk that reads slowly.
    SlowReads,
    /// A host of its own for each node.
    Hosts,
}

impl Capability {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::SmallDisk, Self::PowerCut, Self::Clock, Self::SlowReads, Self::Hosts];

    /// Tries it below `dir`, which must be there.
    ///
    /// # Errors
    /// Why it cannot be had.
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
                    bail!("only root may limit a disk");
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
            Self::SmallDisk => "a disk of its own for each node (root, tmpfs)",
            Self::PowerCut => "disks whose power can be cut (root, loop devices, ext4, a C compiler)",
            Self::Clock => "clocks that can be set (a C compiler)",
            Self::SlowReads => "disks that read slowly (root, control groups for block devices)",
            Self::Hosts => "a host with an address of its own for each node (root, iproute2)",
        })
    }
}
