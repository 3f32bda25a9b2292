//! Simulated clients. Each makes one proposal at a time and records the outcome in the ledger.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use platform::sim::Trace;
use raft::{Node, NodeId, Proposal, ProposeError};
use rand::Rng;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::ledger::Ledger;

/// After this timeout, the outcome of a proposal is unknown.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum padding of the occasional large proposal.
const FILL_BYTES_MAX: usize = 6_000;

/// Maximum delay between a decision and its proposal, in milliseconds.
const DECISION_DELAY_MS_MAX: u64 = 2_000;

/// The running nodes, shared with the clients.
pub type Nodes = Arc<Mutex<BTreeMap<NodeId, Node>>>;

/// A simulated client.
pub struct Client {
    pub name: String,
    pub nodes: Nodes,
    pub ledger: Ledger,
    pub trace: Trace,
    pub rng: StdRng,
    pub stop: watch::Receiver<bool>,
    /// Reads the leader's term, waits, and then proposes for that term.
    pub proposes_late: bool,
    /// Maximum pause between proposals.
    pub pause_ms_max: u64,
}

impl Client {
    /// Proposes until it is stopped.
    pub async fn run(mut self) {
        let mut leader = None;
        let mut count = 0;
        while !*self.stop.borrow() {
            count += 1;
            let id = format!("{}.{count} ", self.name);
            leader = self.propose(id, leader).await;
            sleep(Duration::from_millis(self.rng.random_range(0..=self.pause_ms_max))).await;
        }
    }

    /// Proposes to `leader`, or to a random node, and returns the likely leader.
    async fn propose(&mut self, id: String, leader: Option<NodeId>) -> Option<NodeId> {
        let target = {
            let nodes = self.nodes.lock();
            let any = self.rng.random_range(0..nodes.len().max(1));
            let known = leader.and_then(|leader| Some((leader, nodes.get(&leader)?.clone())));
            known.or_else(|| nodes.iter().nth(any).map(|(id, node)| (*id, node.clone())))
        };
        let (to, node) = target?;
        let fill = if self.rng.random_ratio(1, 8) { self.rng.random_range(0..FILL_BYTES_MAX) } else { 8 };
        let record = Bytes::from(id.clone() + &"x".repeat(fill));
        let proposal = if self.rng.random_ratio(1, 3) {
            let count = self.rng.random_range(1..4);
            let mut units = BytesMut::new();
            for _ in 0..count {
                let (topic, queue) =
                    (format!("T{}", self.rng.random_range(0..3)), self.rng.random_range(0..2));
                units.extend_from_slice(&crate::units::unit(&topic, queue, id.as_bytes()));
            }
            Proposal::units(units, count).with_effect(record.clone())
        } else {
            Proposal::command(record.clone())
        };
        let mut decision_term = None;
        if self.proposes_late {
            decision_term = Some(node.view().term);
            sleep(Duration::from_millis(self.rng.random_range(0..=DECISION_DELAY_MS_MAX))).await;
        }
        let outcome = timeout(PROPOSE_TIMEOUT, node.propose_in(decision_term, proposal)).await;
        self.trace.record(&id, format!("{to} {outcome:?}").as_bytes());
        match outcome {
            Ok(Ok(receipt)) => {
                if decision_term.is_some_and(|term| term != receipt.term) {
                    let text = format!(
                        "{id}was decided in term {decision_term:?}, but committed in {}",
                        receipt.term
                    );
                    self.ledger.violation(text);
                }
                self.ledger.acknowledged(to, &record, &receipt);
                Some(to)
            }
            Err(_) | Ok(Err(ProposeError::Unknown)) => None,
            Ok(Err(error)) => {
                self.ledger.rejected(&record);
                if let ProposeError::NotLeader { leader } = error { leader } else { None }
            }
        }
    }
}
