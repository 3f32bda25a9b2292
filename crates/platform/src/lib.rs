//! The platform layer: [`Disk`], [`Clock`], [`Net`], [`RngSource`] and [`Tasks`].
//!
//! No other crate uses files, clocks, sockets or randomness directly (`clippy.toml` enforces this), so the
//! production code can run unchanged in a deterministic simulation. This crate knows nothing about messages,
//! logs or nodes.

mod aligned_timer;
mod backoff;
mod bucket;
mod clock;
mod disk;
mod file_budget;
mod histogram;
mod interfaces;
mod memory;
pub mod mutants;
mod naming_disk;
mod net;
mod ports;
mod process;
mod rng;
mod shell;
mod signals;
#[cfg(feature = "sim")]
pub mod sim;
mod sink;
mod task_group;
mod tasks;
mod text;
pub mod watch;
mod work;

use std::sync::Arc;

pub use aligned_timer::AlignedTimer;
pub use backoff::backoff;
pub use bucket::{Bucket, BucketRequest, OpenBucket};
pub use clock::{Clock, ManualClock, OsClock};
pub use disk::{Disk, DiskFile, DiskLock, FileIdentity, OpenMode, OsDisk, Space, is_system_entry};
pub use file_budget::{FileBudget, open_files_max};
pub use histogram::{Histogram, HistogramSnapshot};
pub use interfaces::{is_in_own_subnet, is_own_address};
pub use memory::memory_bytes;
pub use naming_disk::NamingDisk;
pub use net::{Connection, Listener, Net, ResettingNet, TokioNet};
pub use ports::{BLOCK_PORTS, PortBlock};
pub use process::ProcessUsage;
pub use rng::{OsRng, RngSource, SeededRng};
pub use shell::shell_quote;
pub use signals::{StopSignal, StopSignals};
pub use sink::Sink;
pub use task_group::{Spawner, TaskGroup, in_current_group, random_seed, spawn};
pub use tasks::{JobSender, Tasks, Worker};
pub use text::{Undecodable, check_decoded, decode_text, read_file, read_text};
pub use work::Work;

/// The five platform services, passed to every component that needs them. Cloning is cheap.
#[derive(Clone)]
pub struct Platform {
    /// Files and directories.
    pub disk: Arc<dyn Disk>,
    /// Wall and monotonic time.
    pub clock: Arc<dyn Clock>,
    /// Listening and connecting.
    pub net: Arc<dyn Net>,
    /// Random number generators, one per purpose.
    pub rng: Arc<dyn RngSource>,
    /// Background workers and blocking work.
    pub tasks: Tasks,
}

impl Platform {
    /// The real platform, backed by the operating system.
    pub fn os() -> Self {
        Self {
            disk: Arc::new(OsDisk),
            clock: Arc::new(OsClock::new()),
            net: Arc::new(TokioNet),
            rng: Arc::new(OsRng),
            tasks: Tasks::Threads,
        }
    }
}
