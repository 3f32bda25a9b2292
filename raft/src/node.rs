//! The node: its thread, its door, its end.

use std::collections::BTreeSet;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, LinearizableReadError, RaftError};
use openraft::raft::ReadPolicy;
use openraft::raft::linearizable_read::LinearizerOption;
use openraft::{ChangeMembers, Instant as _, RaftMetrics};
use platform::mutants::is_active;
use platform::{Platform, watch};
use store::{CommitlogOffset, LogPoint, LogReader};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::config::{self, NodeConfig};
use crate::error::{
    CallError, CannotLead, ChangeError, ProposeError, ReadIndexError, ShutdownError, StartError,
};
use crate::housekeeping::poll_peers;
use crate::membership::fence::Fence;
use crate::membership::member::Member;
use crate::network::frame::FrameKind;
use crate::network::{LaneError, Peer, PeerError};
use crate::peer_handler::PeerHandler;
use crate::proposal::{Proposal, Receipt};
use crate::run;
use crate::shared::{Shared, Stop};
use crate::state::apply::Apply;
use crate::timestamp::RaftInstant;
use crate::types::{LogId, TypeConfig};
use crate::view::{PeerHealth, View};
use crate::{NodeId, node_name};

/// A point that every read may rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadIndex {
    /// The term confirmed.
    pub term: u64,
    /// Its leader: this node.
    pub leader: NodeId,
    /// Everything acknowledged before the call is at or below this log index, and applied here.
    pub log_index: u64,
}

/// A running node. Clones are handles to the same one; without any left it stops as if it had crashed.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
}

/// A purge that followers hold up is reported after this time; it goes on all the same.
const PURGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node may take to say whether it would take the lead, and how soon it is asked again.
const MAY_LEAD_TIMEOUT: Duration = Duration::from_secs(1);
const MAY_LEAD_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// A change of members that finds no majority is given up after this time.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two tries while another change is under way.
const CHANGE_RETRY_INTERVAL: Duration = Duration::from_millis(10);

impl Node {
    /// Starts a node on a thread of its own, and returns when it listens and its log is recovered,
    /// which may take seconds. May be called from inside any runtime.
    ///
    /// # Errors
    /// As [`StartError`] says; nothing runs then.
    pub fn start(
        config: NodeConfig,
        platform: Platform,
        apply: impl Apply,
        peers: Arc<dyn PeerHandler>,
    ) -> Result<Self, StartError> {
        config::validate(&config)?;
        let (started, outcome) = std::sync::mpsc::channel();
        let (stopped, stopped_rx) = watch::channel(false);
        std::thread::Builder::new()
            .name(format!("raft-{}", config.node_id))
            .spawn(move || {
                run::run(config, &platform, Box::new(apply), peers, stopped_rx, &started);
                stopped.send_replace(true);
            })
            .map_err(StartError::Thread)?;
        let shared =
            outcome.recv().unwrap_or_else(|_| Err(StartError::Raft("its thread panicked".into())))?;
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Starts a node on the caller's runtime, where its tasks take turns with all others, and returns when it listens and
    /// its log is recovered. For simulations: on a `platform` of theirs nothing of it leaves the caller's thread, and what
    /// happens follows from their seed. What recovers or applies much holds up the runtime meanwhile.
    ///
    /// # Errors
    /// As [`StartError`] says; nothing runs then.
    pub async fn start_on_current_runtime(
        config: NodeConfig,
        platform: Platform,
        apply: impl Apply,
        peers: Arc<dyn PeerHandler>,
    ) -> Result<Self, StartError> {
        config::validate(&config)?;
        let (stopped, _) = watch::channel(false);
        let shared = run::run_on_current_runtime(config, platform, Box::new(apply), peers, stopped).await?;
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Proposes, and waits until it is committed and applied here. The place in the order of proposals
    /// is taken at the call, before the first await. Dropping the future does not take it back.
    ///
    /// Without a majority the wait has no end: it is the caller who sets a time.
    ///
    /// # Errors
    /// As [`ProposeError`] says; only `Unknown` leaves open whether it will be committed.
    pub fn propose(
        &self,
        proposal: Proposal,
    ) -> impl Future<Output = Result<Receipt, ProposeError>> + Send + use<> {
        self.propose_in(None, proposal)
    }

    /// As [`Node::propose`], for what was decided from the state as this node had it while it led `term`: in any
    /// other term the proposal is refused as `NotLeader`, even if this node leads again. Another leader may have
    /// decided the same meanwhile, or something newer.
    ///
    /// # Errors
    /// As [`ProposeError`] says. After `Unknown` the term is over, or the node stopped.
    pub fn propose_in_term(
        &self,
        term: u64,
        proposal: Proposal,
    ) -> impl Future<Output = Result<Receipt, ProposeError>> + Send + use<> {
        self.propose_in(Some(term), proposal)
    }

    /// [`Node::propose_in_term`] with a term, [`Node::propose`] without.
    ///
    /// # Errors
    /// As there.
    pub fn propose_in(
        &self,
        required_term: Option<u64>,
        proposal: Proposal,
    ) -> impl Future<Output = Result<Receipt, ProposeError>> + Send + use<> {
        let (reader, proposer) = (&self.shared.reader, &self.shared.proposer);
        let space_left = reader
            .remaining_capacity()
            .or_else(|| proposer.expected_space(proposal.priority, || reader.ends().appended.0));
        let views = self.shared.views.borrow();
        let enqueued = proposer.propose(proposal, required_term, &views, space_left);
        drop(views);
        let node = self.shared.node;
        async move {
            match enqueued?.await {
                // A term that has passed refuses as "not the leader" even if this node leads again.
                Ok(Err(ProposeError::NotLeader { leader })) => {
                    Err(ProposeError::NotLeader { leader: leader.filter(|leader| *leader != node) })
                }
                Ok(outcome) => outcome,
                Err(_) => Err(ProposeError::Unknown),
            }
        }
    }

    /// Sets how many bytes of the last segment proposals of normal priority must leave free once the log cannot allocate
    /// another segment.
    pub fn set_reserved_bytes(&self, bytes: u64) {
        self.shared.proposer.set_reserved_bytes(bytes);
    }

    /// Sets the commitlog offset at which the disk is expected to run out. Proposals of normal priority stop short of it by the reserved
    /// bytes. With small segments, a burst can otherwise need several of them before an allocation has failed.
    pub fn set_capacity_end(&self, end: Option<CommitlogOffset>) {
        self.shared.proposer.set_capacity_end(end.map(|end| end.0));
    }

    /// The most payload bytes that one proposal may have.
    pub fn entry_bytes_max(&self) -> usize {
        self.shared.proposer.entry_bytes_max()
    }

    /// Follows the node. Every change of leader, term and readiness becomes visible, though a slow
    /// reader sees only the newest.
    pub fn views(&self) -> watch::Receiver<View> {
        self.shared.views.clone()
    }

    /// The newest view.
    pub fn view(&self) -> View {
        self.shared.views.borrow().clone()
    }

    /// Confirms with a majority that this node leads, and waits until it has applied all that was
    /// acknowledged before the call.
    ///
    /// # Errors
    /// As [`ReadIndexError`] says.
    pub async fn read_index(&self, time_limit: Duration) -> Result<ReadIndex, ReadIndexError> {
        let view = self.view();
        if is_active("leader-unconfirmed") && view.is_leader() {
            return Ok(ReadIndex { term: view.term, leader: self.shared.node, log_index: 0 });
        }
        let raft = &self.shared.raft;
        let requested_at = RaftInstant::now();
        let confirming = async {
            loop {
                let option = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(time_limit);
                let confirmed = raft.ensure_linearizable(option).await?;
                // openraft may count a request that nobody has answered, see `quorum_acked_at`.
                if self.has_quorum_ack_since(requested_at, confirmed.committed_leader_id().term) {
                    return Ok(confirmed);
                }
            }
        };
        let confirmed = match timeout(time_limit, confirming).await {
            Err(_) => return Err(ReadIndexError::NoQuorum(time_limit)),
            Ok(Ok(confirmed)) => confirmed,
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                return Err(ReadIndexError::NotLeader {
                    leader: forward.leader_id.filter(|id| *id != self.shared.node),
                });
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => {
                return Err(ReadIndexError::NoQuorum(time_limit));
            }
            Ok(Err(RaftError::Fatal(_))) => return Err(ReadIndexError::Stopped),
        };
        // raft counts what was passed over as applied.
        if let Some(halted) = &*self.shared.halted.borrow() {
            return Err(ReadIndexError::Halted(halted.reason.clone()));
        }
        let term = confirmed.committed_leader_id().term;
        Ok(ReadIndex { term, leader: self.shared.node, log_index: confirmed.index() })
    }

    fn has_quorum_ack_since(&self, instant: RaftInstant, term: u64) -> bool {
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        let configs = metrics.membership_config.membership().get_joint_config();
        self.shared.network.quorum_acked_at(term, configs).is_some_and(|since| since.instant >= instant)
    }

    /// Calls the application on another node.
    ///
    /// # Errors
    /// As [`CallError`] says.
    pub async fn call_peer(
        &self,
        to: NodeId,
        request: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, CallError> {
        let peer = self.peer_for_call(to, request.len())?;
        peer.call_app(request, time_limit).await.map_err(|error| call_error(to, error))
    }

    /// Calls the application on another node, over a connection that carries nothing else. Calls to one node arrive there
    /// in the order in which this is called: the place is taken here, before the first await. They are answered in any
    /// order, and one that fails holds up none behind it. A call whose future is dropped before it was sent is not sent.
    ///
    /// The parts of `request` are written one after the other, and arrive as one. `time_limit` counts from the first poll.
    ///
    /// Only for groups of a feature level whose members all know this kind of connection: an older build refuses it.
    ///
    /// # Errors
    /// As [`CallError`] says: `NotSent` if no connection could be made, `NoResponse` if it broke after the call had left.
    pub fn call_ordered(
        &self,
        to: NodeId,
        request: Vec<Bytes>,
        time_limit: Duration,
    ) -> impl Future<Output = Result<Bytes, CallError>> + Send + use<> {
        let pending = self
            .peer_for_call(to, request.iter().map(Bytes::len).sum())
            .and_then(|peer| peer.enqueue_ordered(request).map_err(|error| call_error(to, error)));
        async move { pending?.response(time_limit).await.map_err(|error| call_error(to, error)) }
    }

    /// Whom to call with a request of so many bytes.
    fn peer_for_call(&self, to: NodeId, bytes: usize) -> Result<Arc<Peer>, CallError> {
        let limit = FrameKind::AppCall.body_bytes_max();
        if bytes > limit {
            return Err(CallError::TooLarge { bytes, limit });
        }
        self.shared.network.peer(to).ok_or(CallError::UnknownPeer(to))
    }

    /// What a peer told about itself in its last handshake.
    pub fn peer_metadata(&self, node: NodeId) -> Option<Bytes> {
        self.shared.network.peer(node)?.metadata()
    }

    /// Reads the log.
    pub fn log(&self) -> LogReader {
        self.shared.reader.clone()
    }

    /// This node.
    pub fn id(&self) -> NodeId {
        self.shared.node
    }

    /// Where this node listens for peers.
    pub fn local_addr(&self) -> SocketAddr {
        self.shared.local_addr
    }

    /// Learns where a peer listens; replaces what was known.
    pub fn set_peer_addr(&self, node: NodeId, addr: impl Into<String>) {
        self.shared.network.set_addr(node, addr.into());
    }

    /// Hands the lead to `to`, and returns when this node sees it lead. No proposal fails because of
    /// it: those on the way are committed, later ones are refused with the new leader's name.
    ///
    /// A target that cannot lead yet, or is not to be reached, is waited for, and the lead stays here meanwhile.
    ///
    /// # Errors
    /// As [`ChangeError`] says. After `Rejected` nothing has changed. After `TimedOut` this node may still lead, or
    /// lead again.
    pub async fn transfer_leader(&self, to: NodeId, time_limit: Duration) -> Result<(), ChangeError> {
        let mut views = self.views();
        {
            let view = views.borrow_and_update();
            if view.fatal.is_some() {
                return Err(ChangeError::Stopped);
            }
            if !view.is_leader() {
                return Err(ChangeError::NotLeader { leader: view.leader });
            }
            if to == self.shared.node {
                return Ok(());
            }
            if !view.voters.contains(&to) {
                return Err(ChangeError::NotAVoter(to));
            }
        }
        let deadline = Instant::now() + time_limit;
        self.wait_until_eligible(to, deadline).await?;
        self.shared.raft.trigger().transfer_leader(to).await.map_err(|_| ChangeError::Stopped)?;
        let done = views.wait_for(|view| view.fatal.is_some() || view.leader == Some(to));
        match timeout_at(deadline, done).await {
            Err(_) => Err(ChangeError::TimedOut(time_limit)),
            Ok(Ok(view)) if view.fatal.is_none() => Ok(()),
            Ok(_) => Err(ChangeError::Stopped),
        }
    }

    /// Says why this node could not serve as the leader just now, or `None` that it could: while there is a reason it
    /// refuses the lead when another node would hand it over. Whoever is elected leads all the same.
    pub fn set_unfit(&self, reason: Option<String>) {
        self.shared.network.set_unfit(reason);
    }

    /// Like [`Node::set_unfit`], for a node that is healthy otherwise: its peers still count on it for a quorum and for clients.
    pub fn set_prefers_to_follow(&self, reason: Option<String>) {
        self.shared.network.set_prefers_to_follow(reason);
    }

    /// Asks `node` for its health now, where the view's copy is too old. `None` if it does not answer within a second or so.
    pub async fn health_of(&self, node: NodeId) -> Option<PeerHealth> {
        let peer = self.shared.network.peer(node)?;
        poll_peers::poll(&self.shared.network, &peer, &self.shared.views).await
    }

    /// Whether `node` would take the lead if it were handed over now.
    ///
    /// # Errors
    /// Why not, or that it has not answered within `time_limit`.
    pub async fn may_lead(&self, node: NodeId, time_limit: Duration) -> Result<(), CannotLead> {
        let result = self.shared.network.check_may_lead(node, time_limit).await;
        result.map_err(|error| CannotLead { node, reason: error.to_string() })
    }

    /// openraft gives up the leader's lease before it asks the target, so the question comes first: a target that
    /// then refuses would leave the group to an election.
    async fn wait_until_eligible(&self, to: NodeId, deadline: Instant) -> Result<(), ChangeError> {
        let mut refusal = None;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let Err(error) = self.shared.network.check_may_lead(to, remaining.min(MAY_LEAD_TIMEOUT)).await
            else {
                return Ok(());
            };
            // What it said tells more than that there was no time left for its last answer.
            if refusal.is_none() || matches!(error, PeerError::UnexpectedResponse(_)) {
                refusal = Some(error.to_string());
            }
            if Instant::now() + MAY_LEAD_RETRY_INTERVAL >= deadline {
                let (node, reason) = (node_name(to), refusal.unwrap_or_default());
                return Err(ChangeError::Rejected(format!("{node} cannot take the lead: {reason}")));
            }
            sleep(MAY_LEAD_RETRY_INTERVAL).await;
        }
    }

    /// Says that this node, which waits until it has heard every member once, need not wait for those that are not there:
    /// a majority is enough to found the group, or to join it. If a member that is not there holds something, the first
    /// founds a second group of the same name; the second loses what only that member and this node had.
    ///
    /// # Errors
    /// `Rejected` if this node waits for nobody.
    pub fn skip_missing_members(&self) -> Result<(), ChangeError> {
        let network = &self.shared.network;
        if network.fence() == Fence::Closed {
            network.set_forced(true);
            return Ok(());
        }
        let of_group =
            network.group_id().map_or_else(String::new, |id| format!(" of the group with id {id}"));
        Err(ChangeError::Rejected(format!("this node{of_group} waits for no member")))
    }

    /// Adds a node that copies the log without a vote, and returns when that is committed. The other
    /// nodes must know its address from their configuration, or be told by `set_peer_addr`.
    ///
    /// # Errors
    /// As [`ChangeError`] says.
    pub async fn add_learner(&self, node: NodeId, addr: impl Into<String>) -> Result<(), ChangeError> {
        let member = Member { raft: addr.into(), ..Member::default() };
        self.set_peer_addr(node, member.raft.clone());
        self.change_with_retry(|| self.shared.raft.add_learner(node, member.clone(), false)).await
    }

    /// Makes `voters` the group's voters; each must be a member or a learner already. Those who lose
    /// their vote leave the group.
    ///
    /// # Errors
    /// As [`ChangeError`] says.
    pub async fn change_members(&self, voters: BTreeSet<NodeId>) -> Result<(), ChangeError> {
        let change = || ChangeMembers::ReplaceAllVoters(voters.clone());
        self.change_with_retry(|| self.shared.raft.change_membership(change(), false)).await
    }

    /// The membership changes once at a time, and the group writes down new addresses of its own accord: that is waited for.
    async fn change_with_retry<F>(&self, change: impl Fn() -> F) -> Result<(), ChangeError>
    where
        F: Future<Output = ChangeResult>,
    {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        loop {
            match timeout_at(deadline, change()).await {
                Ok(Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::InProgress(_),
                )))) => sleep(CHANGE_RETRY_INTERVAL).await,
                outcome => return map_change_result(outcome),
            }
        }
    }

    /// Drops whole segments that lie below `offset`, on this node only, and returns the new first
    /// offset of the log. Never drops what is not applied, nor the segment being written.
    ///
    /// # Errors
    /// As [`ChangeError`] says. After `TimedOut` the purge still happens, once no follower is being
    /// sent what is to go.
    pub async fn purge_before(&self, offset: CommitlogOffset) -> Result<CommitlogOffset, ChangeError> {
        self.ensure_not_halted()?;
        let reader = &self.shared.reader;
        let boundary = loop {
            let Some(boundary) = self.boundary_below(offset)? else { return Ok(reader.ends().min) };
            let files = self.shared.files.upgrade().ok_or(ChangeError::Stopped)?;
            // One that the disk has damaged would end the node.
            let is_intact = files.has_checkpoint(boundary).await;
            if is_intact.map_err(|error| ChangeError::Rejected(error.to_string()))? {
                break boundary;
            }
        };
        let deadline = Instant::now() + PURGE_TIMEOUT;
        let raft = &self.shared.raft;
        self.shared.snapshot_boundary.set(boundary);
        raft.trigger().snapshot().await.map_err(|_| ChangeError::Stopped)?;
        let reached = move |id: Option<LogId>| id.is_some_and(|id| id.index >= boundary.log_index);
        self.wait_for_metrics(deadline, |metrics| reached(metrics.snapshot)).await?;
        raft.trigger().purge_log(boundary.log_index).await.map_err(|_| ChangeError::Stopped)?;
        self.wait_for_metrics(deadline, |metrics| reached(metrics.purged)).await?;
        Ok(reader.ends().min)
    }

    async fn wait_for_metrics(
        &self,
        deadline: Instant,
        is_met: impl Fn(&RaftMetrics<TypeConfig>) -> bool,
    ) -> Result<(), ChangeError> {
        let mut metrics = self.shared.raft.metrics();
        loop {
            if is_met(&metrics.borrow_and_update()) {
                return Ok(());
            }
            match timeout_at(deadline, metrics.changed()).await {
                Err(_) => return Err(ChangeError::TimedOut(PURGE_TIMEOUT)),
                Ok(Err(_)) => return Err(ChangeError::Stopped),
                Ok(Ok(())) => {}
            }
        }
    }

    /// The newest boundary at or below `offset` that has a checkpoint and is not purged yet.
    fn boundary_below(&self, offset: CommitlogOffset) -> Result<Option<LogPoint>, ChangeError> {
        let files = self.shared.files.upgrade().ok_or(ChangeError::Stopped)?;
        let purged = self.shared.reader.purged();
        let segment_bytes = self.shared.reader.segment_bytes();
        let boundaries = files.checkpoints().list();
        let newest = boundaries.into_iter().rev().find(|checkpoint| {
            checkpoint.next_offset <= offset
                && checkpoint.next_offset.0 % segment_bytes == 0
                && checkpoint.next_offset.0 > 0
                && purged.is_none_or(|purged| purged.log_index < checkpoint.last.log_index)
        });
        Ok(newest.map(|checkpoint| checkpoint.last))
    }

    /// Writes a checkpoint of the applied state now, so that a restart has less to do. On disk on return.
    ///
    /// # Errors
    /// As [`ChangeError`] says.
    pub async fn checkpoint_now(&self) -> Result<(), ChangeError> {
        self.ensure_not_halted()?;
        let (done, written) = oneshot::channel();
        let request = self.shared.raft.with_state_machine(move |machine| {
            machine.checkpoint_now(done);
            Box::pin(async {})
        });
        request.await.map_err(|_| ChangeError::Stopped)?;
        match written.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(ChangeError::Rejected(error.to_string())),
            Err(_) => Err(ChangeError::Stopped),
        }
    }

    fn ensure_not_halted(&self) -> Result<(), ChangeError> {
        if let Some(reason) = self.view().blocked_reason {
            return Err(ChangeError::Rejected(reason));
        }
        self.shared.halted.borrow().as_ref().map_or(Ok(()), |halted| {
            Err(ChangeError::Rejected(format!("the node applies nothing any more: {}", halted.reason)))
        })
    }

    /// Stops: no more proposals, a last checkpoint, everything on disk, the log marked clean. Handing
    /// over the lead first is the caller's decision. Returns when nothing of the node is left; a second
    /// call waits for the first.
    ///
    /// # Errors
    /// If the last writes failed. The node is stopped all the same.
    pub async fn shutdown(&self) -> Result<(), ShutdownError> {
        let (done, outcome) = oneshot::channel();
        let is_requested = self.shared.stop.send(Stop::Clean(done)).is_ok();
        let outcome = if is_requested { outcome.await.unwrap_or(Ok(())) } else { Ok(()) };
        self.wait_until_stopped().await;
        outcome
    }

    /// Stops as a crash would, without a checkpoint and without the mark of a clean shutdown; for
    /// tests. Returns when nothing of the node is left.
    pub async fn crash(&self) {
        let _ = self.shared.stop.send(Stop::Abort); // it may have stopped already
        self.wait_until_stopped().await;
    }

    async fn wait_until_stopped(&self) {
        let mut stopped = self.shared.stopped.clone();
        let _ = stopped.wait_for(|stopped| *stopped).await; // a panicked thread is gone too
    }
}

fn call_error(node: NodeId, error: LaneError) -> CallError {
    match error {
        LaneError::NotSent(reason) => CallError::NotSent { node, reason },
        LaneError::NoResponse(reason) => CallError::NoResponse { node, reason },
    }
}

type ChangeResult = Result<
    openraft::raft::ClientWriteResponse<TypeConfig>,
    RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
>;

fn map_change_result(outcome: Result<ChangeResult, tokio::time::error::Elapsed>) -> Result<(), ChangeError> {
    match outcome {
        Err(_) => Err(ChangeError::TimedOut(CHANGE_TIMEOUT)),
        Ok(Ok(_)) => Ok(()),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
            Err(ChangeError::NotLeader { leader: forward.leader_id })
        }
        Ok(Err(RaftError::APIError(error))) => Err(ChangeError::Rejected(error.to_string())),
        Ok(Err(RaftError::Fatal(_))) => Err(ChangeError::Stopped),
    }
}
