//! The workloads and checkers, for tests that inject faults from their own code instead of from a scenario.
//!
//! A scenario runs on a fixed schedule. A test that must react to the group ("kill the leader once 40 more
//! sends are acknowledged") starts [`Senders`] through a [`ScriptedRun`], and ends with
//! [`ScriptedRun::check`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use harness::raw_client::{Queue, RawClient};
use harness::{Cluster, ClusterView, WAIT_TIMEOUT, eventually, node_name};
use platform::SeededRng;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::checker::{self, Validity};
use crate::group::{NodeAddrs, Nodes};
use crate::history::{History, Outcome, Send};
use crate::recorder::Recorder;
use crate::runner::{Replicas, agreement, digests_of, record_start};
use crate::scenario::{Workload, WorkloadKind};
use crate::workload::{Clients, Delay, Outstanding, SendOptions, Workloads, drain, send_sentinels};

/// Four senders, each with at most one send every 5 ms, and no consumers.
const LOG_WORKLOAD: &str =
    "use = 'log'\nrate = 800\nconcurrency = 4\ngroups = 0\nbody_bytes = 300\ntimeout = '3s'";
/// Far below the `drainSecondsMax` of the tests.
const ROUTE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Records the sends of one test in `history.jsonl`, in the cluster's directory.
pub struct ScriptedRun {
    clients: Clients,
    senders_started: AtomicUsize,
}

impl ScriptedRun {
    /// Starts a history of sends to `queues`, which must exist before the first send.
    ///
    /// # Errors
    /// If the history file cannot be created.
    pub fn new(cluster: &Cluster, client: RawClient, queues: Vec<Queue>, seed: u64) -> Result<Self> {
        let clients = Clients {
            recorder: Recorder::create(&cluster.dir().join("history.jsonl"))?,
            client,
            nodes: members(cluster),
            proxy: None,
            only_leader_reads: false,
            retention: false,
            prefix: "".into(),
            namesrv: cluster.namesrv_addr().into(),
            queues: queues.into(),
            delayed_until: Arc::default(),
            outstanding: Outstanding::default(),
            rng: Arc::new(SeededRng(seed)),
            spec: toml::from_str(LOG_WORKLOAD)?,
            send_options: SendOptions::default(),
        };
        record_start(&clients, "scripted", seed)?;
        Ok(Self { clients, senders_started: AtomicUsize::new(0) })
    }

    /// The time on the history's clock, in nanoseconds.
    pub fn now_ns(&self) -> u64 {
        self.clients.recorder.now().as_nanos() as u64
    }

    /// Starts senders of the `log` workload that use only `addrs`.
    pub fn start_senders(&self, addrs: Vec<String>, has_unique_key: bool) -> Senders {
        self.start(addrs, self.clients.spec.clone(), SendOptions { has_unique_key, delay: None })
    }

    /// Like [`Self::start_senders`], with unique keys and at most `rate` sends a second in all.
    pub fn start_paced_senders(&self, addr: String, rate: u32) -> Senders {
        let spec = Workload { rate, ..self.clients.spec.clone() };
        self.start(vec![addr], spec, SendOptions { has_unique_key: true, delay: None })
    }

    /// Like [`Self::start_paced_senders`], to whichever node the route names as the leader.
    ///
    /// # Panics
    /// If there is no route within [`WAIT_TIMEOUT`].
    pub async fn start_routed_senders(&self, rate: u32) -> Senders {
        let addr = eventually("a route", WAIT_TIMEOUT, async || routed_leader(&self.clients).await).await;
        let senders = self.start_paced_senders(addr, rate);
        let (clients, nodes) = (self.clients.clone(), Arc::downgrade(&senders.clients.nodes));
        tokio::spawn(async move {
            while let Some(nodes) = nodes.upgrade() {
                if let Some(addr) = routed_leader(&clients).await {
                    nodes.set_addrs(0, NodeAddrs { client: addr.into(), http: None });
                }
                sleep(ROUTE_POLL_INTERVAL).await;
            }
        });
        senders
    }

    /// The queues that [`Self::start_delayed_senders`] sends to. The test must create their topic.
    pub fn delay_queues(&self) -> Vec<Queue> {
        Clients::queues(&self.clients.prefix, &self.delay_workload())
    }

    /// Starts two senders of the `delay` workload, each with at most one send every 10 ms.
    ///
    /// [`Self::check`] does not cover their messages, because C13 needs the faults in the history.
    pub fn start_delayed_senders(&self, addrs: Vec<String>, delay: Delay) -> Senders {
        self.start(addrs, self.delay_workload(), SendOptions { has_unique_key: false, delay: Some(delay) })
    }

    fn delay_workload(&self) -> Workload {
        Workload {
            kind: WorkloadKind::Delay,
            queues: 2,
            rate: 200,
            concurrency: 2,
            ..self.clients.spec.clone()
        }
    }

    fn start(&self, addrs: Vec<String>, spec: Workload, send_options: SendOptions) -> Senders {
        // Each set of senders has its own node names, by which it later finds its sends in the history.
        let number = self.senders_started.fetch_add(1, Ordering::Relaxed);
        let nodes = nodes(addrs, |_, addr| format!("{addr} (senders {number})"));
        let clients = Clients { nodes, send_options, ..self.clients.clone() };
        let workloads = Workloads::start(&clients, &[spec], &watch::channel(None).1);
        workloads.set_sending(true);
        Senders { clients, workloads }
    }

    /// Drains every queue on every node, checks the history, and compares the replicas. All senders must be
    /// stopped, and all nodes running.
    ///
    /// # Errors
    /// If the group does not become idle, or a check is invalid or unknown.
    pub async fn check(&self, cluster: &Cluster) -> Result<()> {
        cluster
            .try_wait_for("all nodes to be idle before the final checks", WAIT_TIMEOUT, ClusterView::idle)
            .await?;
        // A test that started no senders may have its own messages in the queues, or may not accept
        // sentinels.
        let has_sends = !history(&self.clients)?.sends.is_empty();
        if has_sends {
            let clients = Clients { nodes: members(cluster), ..self.clients.clone() };
            drain(&clients, &send_sentinels(&clients, WAIT_TIMEOUT).await, 3 * WAIT_TIMEOUT).await;
        }

        let mut digests = digests_of(cluster).await?;
        let purged: Vec<u64> =
            cluster.view().await.statuses().map(|(_, status)| status.purged_index).collect();
        // Nodes that have purged different segments have different first offsets.
        if purged.iter().any(|index| *index != purged[0]) {
            for digest in &mut digests {
                digest["queues"].take();
            }
        }
        let mut verdicts = vec![agreement(&Replicas::Digests(digests))];
        if has_sends {
            let mut history = history(&self.clients)?;
            history.members = cluster.members().into_iter().map(|id| node_name(id).into()).collect();
            history.start.retention = purged.iter().any(|index| *index > 0);
            history.start.expiry = history.start.retention;
            verdicts.extend([
                checker::lost::check(&history),
                checker::phantom::check(&history),
                checker::inconsistent_offset::check(&history),
                checker::duplicate::check(&history),
                checker::holes::check(&history),
                checker::order::check(&history),
                checker::stale_ack::check(&history),
            ]);
        }
        verdicts.retain(|verdict| verdict.validity > Validity::Valid);
        ensure!(verdicts.is_empty(), "{verdicts:#?}\nhistory and logs: {}", cluster.dir().display());
        Ok(())
    }
}

async fn routed_leader(clients: &Clients) -> Option<String> {
    let route = clients
        .client
        .route(&clients.namesrv, &clients.queues[0].topic, clients.spec.timeout.mean)
        .await
        .ok()?;
    route["brokerDatas"][0]["brokerAddrs"]["0"].as_str().map(str::to_owned)
}

fn members(cluster: &Cluster) -> Arc<Nodes> {
    let members = cluster.members();
    nodes(cluster.broker_addrs(), |index, _| node_name(members[index]))
}

fn nodes(addrs: Vec<String>, name: impl Fn(usize, &str) -> String) -> Arc<Nodes> {
    let node = |(index, addr): (usize, String)| {
        (name(index, &addr).into(), NodeAddrs { client: addr.into(), http: None })
    };
    Arc::new(Nodes::new(addrs.into_iter().enumerate().map(node)))
}

fn history(clients: &Clients) -> Result<History> {
    Ok(History::new(&clients.recorder.finish()?)?)
}

/// A set of running senders.
pub struct Senders {
    clients: Clients,
    workloads: Workloads,
}

impl Senders {
    /// Waits until `more` further sends of these senders are acknowledged.
    ///
    /// # Panics
    /// If that takes longer than [`WAIT_TIMEOUT`].
    pub async fn wait_for_acks(&self, more: u64) {
        let mut acks = self.workloads.acks();
        let target = *acks.borrow() + more;
        let is_reached = timeout(WAIT_TIMEOUT, acks.wait_for(|acks| *acks >= target)).await.is_ok();
        assert!(is_reached, "waited {WAIT_TIMEOUT:?} for {target} acknowledgements, got {}", *acks.borrow());
    }

    /// Stops each sender after its current send, and returns all of their sends.
    ///
    /// # Panics
    /// If the history cannot be written.
    pub async fn stop(self) -> Sends {
        self.workloads.stop().await;
        let history = history(&self.clients).expect("the history is writable and well formed");
        let names = self.clients.nodes.names();
        let is_own = |send: &Send| send.node.as_ref().is_some_and(|node| names.contains(node));
        Sends { all: history.sends.into_iter().chain(history.delayed.sends).filter(is_own).collect() }
    }
}

/// The sends of one set of [`Senders`].
#[derive(Debug)]
pub struct Sends {
    /// Every send, in order of invocation.
    pub all: Vec<Send>,
}

impl Sends {
    /// When each acknowledged send was invoked and completed, in nanoseconds.
    pub fn ack_times(&self) -> impl Iterator<Item = (u64, u64)> {
        self.all.iter().filter_map(|send| Some((send.invoked.ns, send.acked()?.ns)))
    }

    /// The time from `ns` to the first acknowledgement of a send that was invoked after it.
    pub fn time_to_next_ack(&self, ns: u64) -> Option<Duration> {
        let later = self.ack_times().filter(|(invoked, _)| *invoked >= ns);
        later.map(|(_, acked)| Duration::from_nanos(acked - ns)).min()
    }

    /// Asserts that no send failed or has an unknown outcome.
    ///
    /// # Panics
    /// If one did.
    #[track_caller]
    pub fn assert_all_acked(&self) {
        let unacked: Vec<_> = self.all.iter().filter(|send| send.outcome != Outcome::Acked).collect();
        assert!(unacked.is_empty(), "{} sends were not acknowledged: {unacked:?}", unacked.len());
    }
}
