//! This process: what it was told at its start, who is connected to it, and the group that it is a member of.

pub mod clients;
pub mod confirm;
pub mod deleted_unread;
pub mod events;
pub mod group;
pub mod leader;
pub mod local_time;
pub mod offset_buffer;
mod own;
pub mod peer_call;
pub mod peer_status;
pub mod reader_pool;
pub mod registrar;
pub mod reserve;
pub mod routes;
pub mod second_name;
pub mod submit;
pub mod ticks;
pub mod verified_cache;
pub mod write_rate;

pub use clients::Clients;
pub use own::Own;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use platform::Platform;
use protocol::message::id::UniqueKeys;
use raft::NodeId;
use rand::rngs::StdRng;
use remoting::{Client, Connection};
use sql92::Cache;
use store::codec;

use crate::config::{BrokerConfig, LiveConfig};
use crate::node::clients::ConnectionId;
use crate::node::events::Events;
use crate::node::group::Group;
use crate::node::peer_call::PeerInfo;
use crate::node::reader_pool::ReaderPool;
use crate::node::registrar::Registrar;
use crate::state::lock_clock::LockClock;
use crate::stats::Stats;
use crate::stats::rpc_times::RpcTimes;

/// One process: everything that requests are answered from.
pub struct Node {
    /// The Raft group that it is a member of, with its log and all that is built from it.
    pub group: Group,
    /// What the operator set at the start: what cannot change while the node runs is read from here.
    pub config: BrokerConfig,
    /// What is in force now; see [`Node::live`].
    pub(crate) live: Arc<LiveConfig>,
    /// Asks name servers.
    pub client: Arc<Client>,
    /// Disk, clock, network, randomness.
    pub platform: Platform,
    /// Counters.
    pub stats: Stats,
    /// How long clients' requests take.
    pub(crate) rpc_times: Arc<RpcTimes>,
    /// What happened to this node.
    pub(crate) events: Events,
    /// Keeps the name servers informed.
    pub registrar: Registrar,
    /// Makes unique keys for messages that come without.
    pub unique_keys: UniqueKeys,
    /// For choices that need not be the same twice.
    pub rng: Mutex<StdRng>,
    /// Wall time of the start, milliseconds.
    pub started_ms: u64,
    /// Bytes of memory of this machine: decides what counts as "in memory".
    pub memory_bytes: u64,
    /// By how many milliseconds the wall clock has jumped; 0 while it is believed.
    pub(crate) clock_jumped_ms: AtomicI64,
    /// Turns of pulls that may have to wait for a disk.
    pub readers: ReaderPool,
    /// Turns of all other requests that may have to.
    pub lookups: ReaderPool,
    /// What single features keep.
    pub(crate) own: Own,
    /// SQL92 filters that were compiled.
    pub(crate) expressions: Cache,
    pub(crate) clients: Mutex<Clients>,
    pub(crate) connections: Mutex<BTreeMap<ConnectionId, Arc<Connection>>>,
}

impl Node {
    /// By how many bytes a second the log grows, if sends keep this node busy (`busyBytesPerCore`).
    pub fn busy_rate(&self) -> Option<std::num::NonZero<u64>> {
        self.own::<write_rate::WriteRate>().if_busy(self.live().storage.busy_bytes_per_core)
    }

    /// What a feature keeps, by its type.
    pub fn own<T: std::any::Any>(&self) -> &T {
        self.own.get()
    }

    /// The client registry. Never held over an await.
    pub fn clients(&self) -> MutexGuard<'_, Clients> {
        self.clients.lock().expect("nothing panics while it holds this lock")
    }

    /// The configuration in force now: for what may be set while the node runs.
    pub fn live(&self) -> arc_swap::Guard<Arc<BrokerConfig>> {
        self.live.current()
    }

    /// Wall time in milliseconds.
    pub fn now_ms(&self) -> u64 {
        self.platform.clock.wall_ms()
    }

    /// What time it is for queue locks, in milliseconds.
    pub fn lock_ms(&self) -> u64 {
        self.own::<Arc<LockClock>>().now_ms()
    }

    /// Monotonic time since the process started.
    pub fn monotonic(&self) -> Duration {
        self.platform.clock.monotonic()
    }

    /// Where clients reach a node of the group, as far as this node knows.
    pub fn remoting_addr_of(&self, id: NodeId) -> Option<String> {
        if id == self.group.node_id() {
            return Some(self.config.network.advertised_addr());
        }
        let about: PeerInfo = codec::decode(&self.group.raft.peer_metadata(id)?).ok()?;
        Some(about.remoting)
    }

    /// Whether topic routes show `groupAddress` instead of the nodes, at every name server that has answered.
    pub fn is_behind_group_address(&self) -> bool {
        self.live().network.group_address.is_some() && self.registrar.ignoring_address().is_empty()
    }

    /// Whether consumers are sent to followers, which they can only find if routes show the nodes.
    pub fn pulls_from_followers(&self) -> bool {
        self.config.failover.pull_from_followers && !self.is_behind_group_address()
    }

    /// Requests that read what may not be in memory, or wait for their turn.
    pub fn cold_reads(&self) -> usize {
        self.readers.pending() + self.lookups.pending()
    }

    /// How many clients are connected to this node.
    pub fn connection_count(&self) -> usize {
        self.lock_connections().len()
    }

    /// The connection of that number, while it is open.
    pub fn connection(&self, id: ConnectionId) -> Option<Arc<Connection>> {
        self.lock_connections().get(&id).map(Arc::clone)
    }

    pub(crate) fn lock_connections(&self) -> MutexGuard<'_, BTreeMap<ConnectionId, Arc<Connection>>> {
        self.connections.lock().expect("nothing panics while it holds this lock")
    }
}
