//! Registrations, groups and members: the inputs and the contents of the route table.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use protocol::command::route::{GrpcGroup, GrpcNode};
use protocol::route::DataVersion;

/// The broker id of a group's leader.
pub(crate) const LEADER_ID: i64 = 0;
/// How long a broker stays registered without a heartbeat. From RocketMQ's `BrokerLiveInfo`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);

/// How far a known group's term may rise at once. `TERMS_PER_SECOND` is added for each second since the group
/// was last heard from, because an election takes more than 100 ms.
const TERM_JUMP_MAX: i64 = 1_000;
const TERMS_PER_SECOND: i64 = 10;
/// How long the recorded term is kept without a leader. This is much longer than any packet delay, and a live
/// leader registers every 30 s.
const TERM_RETENTION: Duration = Duration::from_secs(30);
/// How long a refused group counts as a rival. It retries much more often.
const RIVAL_RETENTION: Duration = Duration::from_secs(5);

/// A topic's queues on one broker group. Mirrors RocketMQ's `QueueData`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Queues {
    pub read: i32,
    pub write: i32,
    /// Bits: 4 read, 2 write, 1 inherit.
    pub perm: i32,
    /// Bits: 1 unit, 2 unit subscription.
    pub topic_sys_flag: i32,
    /// The topic's `message.type`.
    pub message_type: Option<&'static str>,
}

/// The first slices of a leader's registration.
#[derive(Debug)]
struct Slices {
    connection: u64,
    version: DataVersion,
    count: u32,
    topics: BTreeSet<String>,
}

/// One broker's registration (request 103).
#[derive(Clone, Debug)]
pub(crate) struct Registration {
    pub cluster: String,
    /// `brokerName`.
    pub group: String,
    /// The id of its Raft group. `None` from RocketMQ, and from nodes with an empty store.
    pub group_id: Option<u128>,
    /// Whether that group enforces access control.
    pub enforces_access: bool,
    /// The client addresses of that group's members, separated by `;`, if it knows them all.
    pub member_addrs: Option<String>,
    /// The end of its committed log, if it leads. Only brokers interpret it.
    pub committed_end: Option<String>,
    /// If its topics take several requests, the number of this one from 1, and the number of requests.
    pub slice: Option<(u32, u32)>,
    /// The broker id; 0 for the leader.
    pub id: i64,
    /// Its client address, as `host:port`.
    pub addr: String,
    /// The group's `groupAddress`.
    pub group_address: Option<String>,
    /// Its `drainAddress`, while it is draining.
    pub drain_address: Option<String>,
    /// Its gRPC addresses. Empty from a broker that registers none.
    pub grpc: GrpcNode,
    pub ha_addr: String,
    pub zone: Option<String>,
    /// `None` from brokers before RocketMQ 5.0, whose followers never set topics.
    pub acting_master: Option<bool>,
    /// The heartbeat timeout, or `None` for the default of 120 s.
    pub timeout: Option<Duration>,
    /// The version of its topic table. The state version is the Raft term for Trireme brokers, and 0 for
    /// RocketMQ's.
    pub version: DataVersion,
    pub topics: Vec<(String, Queues)>,
    /// Set if `topics` has only those that changed since the last registration, and lists the deleted ones.
    pub deleted_topics: Option<Vec<String>>,
    pub filter_servers: Vec<String>,
    /// The connection that it arrived on.
    pub connection: u64,
}

/// The outcome of an accepted registration.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RegisterOutcome {
    /// It was ignored, because a higher term is on record.
    pub is_stale: bool,
    /// The broker was not in the group, or had a different id.
    pub is_new: bool,
    /// For a follower, its leader.
    pub master: Option<Master>,
    /// Set if the group's leader changed.
    pub leader_change: Option<LeaderChange>,
    /// The address of a broker of another group that is trying to register under this name.
    pub rival: Option<String>,
}

/// The leader's addresses, as returned to a follower.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Master {
    pub addr: String,
    pub ha_addr: String,
}

impl Master {
    pub(super) fn from_member(member: &Member) -> Self {
        Self { addr: member.addr.clone(), ha_addr: member.ha_addr.clone() }
    }
}

/// A new leader of a group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LeaderChange {
    /// The previous leader, if there was one.
    pub from: Option<String>,
    pub to: String,
    pub term: i64,
}

/// Why a registration was rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RegisterError {
    /// An incremental registration from an unknown broker. RocketMQ responds with "register broker failed".
    #[error(
        "broker id {id} of {group} is not registered, so it must register in full rather than with a \
         single topic"
    )]
    SingleTopic { group: String, id: i64 },
    /// An increment that does not follow a full registration of the same leader.
    #[error("the topics of {group} must be registered in full")]
    NoBase { group: String },
    /// The broker name belongs to another cluster, whose brokers this one would replace.
    #[error(
        "brokerName {group} is in use by cluster {known} at {addr}; choose another brokerName for cluster \
         {cluster}, or stop the brokers of {known} first"
    )]
    OtherCluster { group: String, cluster: String, known: String, addr: String },
    /// The broker name belongs to another Raft group, which has other messages.
    #[error(
        "brokerName {group} is in use by another group, with the id {known:032x}, at {addr}; give this group its own \
         name servers, or stop all nodes of that one and run `trireme admin retireGroup -b {group}`"
    )]
    OtherGroup { group: String, known: u128, addr: String },
    /// The group cannot have held this many elections.
    #[error(
        "term {term} of {group} is implausible: the highest on record is {known}, so it cannot exceed \
         {bound} yet"
    )]
    ImplausibleTerm { group: String, term: i64, known: i64, bound: i64 },
}

/// A broker that was removed from the routes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RemovedBroker {
    pub group: String,
    pub id: i64,
    pub addr: String,
    /// The connection used for the member's latest registration.
    pub connection: u64,
}

/// A broker group. Mirrors RocketMQ's `BrokerData`.
#[derive(Debug)]
pub(crate) struct Group {
    pub name: String,
    /// The cluster of its first registration.
    pub cluster: String,
    pub zone: Option<String>,
    pub acting_master: bool,
    /// `groupAddress`: topic routes show it instead of the members. The leader sets it, and it outlives the
    /// leader's entry.
    pub address: Option<String>,
    /// Members by broker id. Each address appears once.
    pub members: BTreeMap<i64, Member>,
    /// The version of the last leader's registration, which outlives the leader's entry. `None` if there has
    /// been no leader.
    leader_version: Option<DataVersion>,
    /// Whether the topics are still as the leader registered them, so that it may send only its changes.
    pub(super) is_in_step: bool,
    /// Whether `addWritePerm` has overwritten the permissions that the leader registered.
    pub(super) has_added_perm: bool,
    slices: Option<Slices>,
    /// When a leader was last heard from.
    pub(super) led_at: Duration,
    rival: Option<Rival>,
}

/// The broker of another Raft group that was refused last.
#[derive(Debug)]
pub(super) struct Rival {
    pub group_id: Option<u128>,
    pub addr: String,
    refused_at: Duration,
}

/// The claim of a Raft group on its name. Against a refused broker, it outlasts a restart of all its members.
#[derive(Debug)]
pub(super) struct Reservation {
    pub group_id: u128,
    /// The address of a member.
    pub addr: String,
    /// When that member's registration would expire.
    pub until: Duration,
}

/// One broker of a group.
#[derive(Debug)]
pub(crate) struct Member {
    pub group_id: Option<u128>,
    peer_addrs: Option<String>,
    pub addr: String,
    /// While it is draining: since when, on the caller's clock, and its `drainAddress`.
    pub drain: Option<(Duration, String)>,
    pub grpc: GrpcNode,
    pub ha_addr: String,
    pub version: DataVersion,
    pub filter_servers: Vec<String>,
    /// The connection used for the member's latest registration.
    pub connection: u64,
    /// Time of its last registration or heartbeat, on the caller's clock.
    pub last_heard: Duration,
    /// It expires after this long without one.
    pub timeout: Duration,
}

impl Group {
    pub(super) fn new(registration: &Registration) -> Self {
        Self {
            name: registration.group.clone(),
            cluster: registration.cluster.clone(),
            zone: None,
            acting_master: false,
            address: None,
            members: BTreeMap::new(),
            leader_version: None,
            is_in_step: false,
            has_added_perm: false,
            slices: None,
            led_at: Duration::ZERO,
            rival: None,
        }
    }

    /// Refuses `new` if a member belongs to another Raft group.
    pub(super) fn check_group_id(&mut self, new: &Registration, now: Duration) -> Option<Reservation> {
        let owners = || self.members.values().filter(|member| member.group_id.is_some());
        let is_stranger = |member: &Member| {
            member.peer_addrs.as_ref().is_some_and(|addrs| addrs.split(';').all(|addr| addr != new.addr))
        };
        // A DLedger leader has no id, so only the members can tell whether it is theirs.
        let is_rival = match new.group_id {
            Some(_) => owners().all(|member| member.group_id != new.group_id),
            None => new.id == LEADER_ID && new.version.state_version > 0 && owners().all(is_stranger),
        };
        let owner = owners()
            .max_by_key(|member| member.last_heard)
            .filter(|_| is_rival && new.cluster == self.cluster)?;
        let reservation = Reservation {
            group_id: owner.group_id?,
            addr: owner.addr.clone(),
            until: owner.last_heard + owner.timeout,
        };
        // It may have registered before its group had an id.
        self.members.retain(|_, member| member.group_id.is_some() || member.addr != new.addr);
        self.rival = Some(Rival { group_id: new.group_id, addr: new.addr.clone(), refused_at: now });
        Some(reservation)
    }

    /// Whether any member has reported a group id.
    pub(super) fn has_id(&self) -> bool {
        self.members.values().any(|member| member.group_id.is_some())
    }

    /// See [`RegisterOutcome::rival`].
    pub(super) fn rival(&self, now: Duration) -> Option<&Rival> {
        self.rival.as_ref().filter(|rival| now.saturating_sub(rival.refused_at) <= RIVAL_RETENTION)
    }

    /// Returns an error if the term of `new` is implausibly high.
    pub(super) fn check_term(&self, new: &Registration, now: Duration) -> Option<RegisterError> {
        let (term, known) = (new.version.state_version, self.highest_term());
        let last_heard = self.members.values().map(|member| member.last_heard).max().unwrap_or(now);
        let seconds = now.saturating_sub(last_heard).as_secs() as i64;
        let bound =
            known.saturating_add(TERM_JUMP_MAX).saturating_add(seconds.saturating_mul(TERMS_PER_SECOND));
        (term > bound).then(|| RegisterError::ImplausibleTerm {
            group: self.name.clone(),
            term,
            known,
            bound,
        })
    }

    fn highest_term(&self) -> i64 {
        let terms = self.members.values().map(|member| member.version.state_version);
        terms.chain([self.term()]).max().unwrap_or(0)
    }

    /// Drops the recorded term once it has had no leader for a while, so that one bad registration cannot
    /// lock out the real leader forever.
    pub(super) fn forget_term_without_leader(&mut self, now: Duration) {
        match self.leader() {
            Some(leader) => self.led_at = self.led_at.max(leader.last_heard),
            None if now.saturating_sub(self.led_at) > TERM_RETENTION => self.leader_version = None,
            None => {}
        }
    }

    /// Returns the address that topic routes show instead of the members: the `drainAddress` of the member
    /// that most recently began to drain, or else the `groupAddress`.
    pub fn routed_address(&self) -> Option<&str> {
        let address = self.address.as_deref()?;
        let newest = self.members.values().filter_map(|member| member.drain.as_ref()).max();
        Some(newest.map_or(address, |(_, drain_address)| drain_address))
    }

    /// Returns how gRPC clients reach the group. The addresses come from the member that knows the most, and
    /// from the leader if there is a tie.
    pub fn grpc(&self, queues: Queues) -> GrpcGroup {
        let nodes = || self.members.values().map(|member| &member.grpc);
        let source = nodes().rev().max_by_key(|node| node.members.len()).cloned().unwrap_or_default();
        let is_registered = |addr: &&String| nodes().any(|node| node.address.as_ref() == Some(addr));
        GrpcGroup {
            available: source.members.iter().filter(is_registered).cloned().collect(),
            endpoints: source.endpoints,
            group_host: self
                .address
                .as_ref()
                .and_then(|address| Some(address.rsplit_once(':')?.0.to_owned())),
            members: source.members,
            message_type: queues.message_type.map(str::to_owned),
        }
    }

    /// Returns the registered leader.
    pub fn leader(&self) -> Option<&Member> {
        self.members.get(&LEADER_ID)
    }

    /// Returns the term of the last registered leader, or 0 if there was none or it was a RocketMQ broker.
    pub fn term(&self) -> i64 {
        self.leader_version.map_or(0, |version| version.state_version)
    }

    /// Returns whether `new` is stale: its broker id or its address has already been registered in a higher
    /// term.
    pub(super) fn is_stale(&self, new: &Registration) -> bool {
        let term = new.version.state_version;
        let is_deposed = new.id == LEADER_ID && term < self.term();
        let is_superseded = |(id, member): (&i64, &Member)| {
            (*id == new.id || member.addr == new.addr) && term < member.version.state_version
        };
        is_deposed || self.members.iter().any(is_superseded)
    }

    /// Removes other ids that have the same address, since a broker's id changes when it is promoted or
    /// demoted. Returns the address's previous version.
    pub(super) fn remove_other_ids(&mut self, new: &Registration) -> Option<DataVersion> {
        let before =
            self.members.values().find(|member| member.addr == new.addr).map(|member| member.version);
        self.members.retain(|id, member| *id == new.id || member.addr != new.addr);
        before
    }

    /// Returns whether `new` may be an increment: the same leader has registered before, in the same term.
    pub(super) fn is_base_of(&self, new: &Registration) -> bool {
        let is_same = |leader: &Member| {
            (leader.connection, leader.version.state_version) == (new.connection, new.version.state_version)
        };
        self.is_in_step
            && new.id == LEADER_ID
            && self.leader().is_some_and(is_same)
            && self.accepts_topics_of(new)
    }

    /// Collects a leader's slices. The last one returns all their topics, unless any is missing or from another version.
    pub(super) fn add_slice(&mut self, new: &Registration) -> Option<BTreeSet<String>> {
        let (number, count) = new.slice.filter(|_| new.id == LEADER_ID)?;
        let is_next = |earlier: &Slices| {
            (earlier.connection, earlier.version.counter, earlier.count + 1)
                == (new.connection, new.version.counter, number)
        };
        let earlier = self.slices.take().filter(is_next);
        let mut topics = if number == 1 { BTreeSet::new() } else { earlier?.topics };
        topics.extend(new.topics.iter().map(|(topic, _)| topic.clone()));
        if number == count {
            return Some(topics);
        }
        self.slices =
            Some(Slices { connection: new.connection, version: new.version, count: number, topics });
        None
    }

    /// Returns whether `new` may set the group's topics. Call it before [`Self::insert`].
    pub(super) fn accepts_topics_of(&self, new: &Registration) -> bool {
        let version = new.version;
        let Some(leader) = self.leader_version else { return new.id == LEADER_ID || self.is_prime(new) };
        if new.id == LEADER_ID {
            // Within a term the counter only grows, so a lower one is a late packet. RocketMQ's counter
            // restarts, still in "term" 0, when a broker loses its disk.
            version.state_version != leader.state_version
                || version.state_version == 0
                || version.counter >= leader.counter
        } else {
            // Ignore the term here: a follower may know a new term and still lack old entries.
            self.is_prime(new) && version.counter >= leader.counter
        }
    }

    /// Returns whether `new` is the follower with the lowest id, which sets the topics while there is no
    /// leader.
    fn is_prime(&self, new: &Registration) -> bool {
        new.acting_master.is_some() && self.members.keys().all(|id| *id >= new.id)
    }

    pub(super) fn leader_change(&self, new: &Registration) -> Option<LeaderChange> {
        let from = self.leader().map(|leader| leader.addr.clone());
        let is_change = new.id == LEADER_ID && from.as_deref() != Some(&new.addr);
        is_change.then(|| LeaderChange { from, to: new.addr.clone(), term: new.version.state_version })
    }

    pub(super) fn insert(&mut self, new: &Registration, now: Duration) {
        self.zone.clone_from(&new.zone);
        self.acting_master = new.acting_master == Some(true);
        // A follower's configuration may be stale, so it counts only while no leader is on record.
        if new.id == LEADER_ID || (self.leader_version.is_none() && self.address.is_none()) {
            self.address.clone_from(&new.group_address);
        }
        if new.id == LEADER_ID {
            self.led_at = now;
            assert!(self.term() <= new.version.state_version, "the term of {} went backward", self.name);
            if self.accepts_topics_of(new) {
                self.leader_version = Some(new.version);
            }
        }
        // For one broker in one term the counter only grows, so a lower one is a late packet.
        let is_late = |member: &&Member| {
            let (before, after) = (member.version, new.version);
            member.addr == new.addr
                && before.state_version > 0
                && before.state_version == after.state_version
                && before.counter > after.counter
        };
        let version = self.members.get(&new.id).filter(is_late).map_or(new.version, |member| member.version);
        let previous = self.members.values().find(|member| member.addr == new.addr);
        let draining_since =
            previous.and_then(|member| member.drain.as_ref()).map_or(now, |(since, _)| *since);
        let member = Member {
            group_id: new.group_id,
            peer_addrs: new.member_addrs.clone(),
            addr: new.addr.clone(),
            drain: new.drain_address.clone().map(|address| (draining_since, address)),
            grpc: new.grpc.clone(),
            ha_addr: new.ha_addr.clone(),
            version,
            filter_servers: new.filter_servers.clone(),
            connection: new.connection,
            last_heard: now,
            timeout: new.timeout.unwrap_or(DEFAULT_TIMEOUT),
        };
        self.members.insert(new.id, member);
    }
}
