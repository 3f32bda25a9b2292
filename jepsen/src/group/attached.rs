//! A group that runs anyway: its nodes are ended and started by its owner's commands, and left as they were found.
//!
//! What a command was to do counts only if it can be seen: a killed node's connections are gone, a held one does not answer.

use std::sync::{Arc, Mutex as StdMutex, PoisonError};
use std::time::Duration;

use admin::Tools;
use anyhow::{Context, Result, bail, ensure};
use harness::raw_client::RawClient;
use harness::views::{Role, Status};
use harness::{NodeView, Run, Silence, View, node_name};
use platform::{Net, OsDisk, TokioNet};
use tokio::io::AsyncReadExt;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::ask::{self, Found};
use super::command::{self, Victim};
use super::nodes::Nodes;
use crate::scenario::AttachSpec;

/// How long a node may take to answer before it counts as silent.
const ANSWER_WITHIN: Duration = Duration::from_millis(700);
/// How long a node may take to be gone, or to stand still, once the command has ended.
const SEEN_WITHIN: Duration = Duration::from_secs(15);
/// How often that is looked for.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How often is asked whether a silent node has come back somewhere else.
const LOOK_FOR_EVERY: Duration = Duration::from_secs(2);

/// The group.
pub struct Attached {
    name: String,
    namesrv: Vec<String>,
    is_ours: bool,
    nodes: Arc<Nodes>,
    commands: AttachSpec,
    client: RawClient,
    members: Vec<Member>,
    looked_for: StdMutex<Option<Instant>>,
}

struct Member {
    /// What was done to it last.
    run: StdMutex<Run>,
    /// Held while a command for it runs.
    turn: Arc<Mutex<()>>,
}

impl Attached {
    /// Finds the group, with the user and the TLS settings of the operator's `tools.yml`.
    ///
    /// # Errors
    /// If it cannot be found, or not all of it.
    pub async fn find(commands: AttachSpec) -> Result<Self> {
        let namesrv = commands.namesrv.as_deref().context("say where a name server is, with --namesrv")?;
        let namesrv: Vec<String> = namesrv
            .split([';', ','])
            .map(|addr| addr.trim().to_owned())
            .filter(|addr| !addr.is_empty())
            .collect();
        let tools = Tools::find(&OsDisk)?;
        let client = RawClient::over(tools.platform()?, "trireme-chaos").signed_by(tools.user);
        let Found { group, nodes, is_ours } = ask::find(&client, &namesrv, commands.group.as_deref()).await?;
        let member = |_| Member { run: StdMutex::new(Run::Up), turn: Arc::default() };
        let members = (0..nodes.size()).map(member).collect();
        let (nodes, looked_for) = (Arc::new(nodes), StdMutex::default());
        Ok(Self { name: group, namesrv, is_ours, nodes, commands, client, members, looked_for })
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether its nodes are Trireme's.
    pub fn is_ours(&self) -> bool {
        self.is_ours
    }

    /// Its nodes.
    pub fn nodes(&self) -> &Arc<Nodes> {
        &self.nodes
    }

    /// The client that found the group. The workloads derive theirs from it.
    pub fn client(&self) -> &RawClient {
        &self.client
    }

    /// Its name servers.
    pub fn namesrv(&self) -> &[String] {
        &self.namesrv
    }

    /// Its owner's commands.
    pub fn commands(&self) -> &AttachSpec {
        &self.commands
    }

    /// A command as it would be run for a node.
    pub fn filled(&self, node: usize, template: &str) -> String {
        let victim =
            Victim { name: self.nodes.name(node).to_string(), addr: self.nodes.addr(node).to_string() };
        victim.fill(template)
    }

    fn run(&self, node: usize) -> Run {
        *self.members[node].run.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_run(&self, node: usize, run: Run) {
        *self.members[node].run.lock().unwrap_or_else(PoisonError::into_inner) = run;
    }

    /// Runs a command for a node. It counts as `during` from now on, since a command of which nobody knows how it ended
    /// may have done its work.
    async fn carry_out(&self, node: usize, template: &str, during: Run) -> Result<()> {
        let turn = self.members[node].turn.clone().lock_owned().await;
        self.set_run(node, during);
        let command = self.filled(node, template);
        // In a task of its own: it goes on where nobody waits for it any more, and the next one waits for its end.
        let running = tokio::spawn(async move {
            let _turn = turn;
            command::run(&command).await
        });
        running.await?
    }

    /// Kills nodes, at the same moment as far as the commands allow, and sees that they are gone.
    ///
    /// # Errors
    /// If there is no command, it fails, or a node does not go.
    pub async fn kill_together(&self, nodes: &[usize]) -> Result<()> {
        let kill = self.commands.kill.as_deref().context("there is no command to kill a node (--kill)")?;
        self.end(nodes, kill).await
    }

    /// Ends a node in order.
    ///
    /// # Errors
    /// As [`Attached::kill_together`].
    pub async fn stop(&self, node: usize) -> Result<()> {
        let stop = self.commands.stop.as_deref().or(self.commands.kill.as_deref());
        self.end(&[node], stop.context("there is no command to stop a node (--stop or --kill)")?).await
    }

    async fn end(&self, nodes: &[usize], template: &str) -> Result<()> {
        let ended =
            futures_util::future::join_all(nodes.iter().map(|node| self.end_one(*node, template))).await;
        ended.into_iter().collect()
    }

    async fn end_one(&self, node: usize, template: &str) -> Result<()> {
        let (name, addr) = (self.nodes.name(node), self.nodes.addr(node));
        let connected = timeout(SEEN_WITHIN, self.client.platform().net.connect(&addr)).await;
        let mut line = connected.map_err(anyhow::Error::from).and_then(|line| Ok(line?));
        let line = line.as_mut().map_err(|error| anyhow::anyhow!("{name} was not there before: {error}"))?;
        let mut byte = [0];
        let gone = async {
            tokio::select! {
                // Whatever comes: a broker says nothing by itself, so this is the end of the connection.
                _ = line.reader.read(&mut byte) => {}
                () = unreachable_at(&addr) => {}
            }
        };
        tokio::pin!(gone);
        // The end is where the node is gone: a command may take its time to tell of it.
        tokio::select! {
            biased;
            () = &mut gone => return Ok(()),
            ended = self.carry_out(node, template, Run::Down) => ended?,
        }
        let seen = timeout(SEEN_WITHIN, gone).await;
        seen.with_context(|| format!("{name} is still there {SEEN_WITHIN:?} after the command to end it"))
    }

    /// Starts a node that was ended. Without a command for it, it has to come back by itself.
    ///
    /// # Errors
    /// If the command fails.
    pub async fn start_node(&self, node: usize) -> Result<()> {
        if let Some(start) = &self.commands.start {
            self.carry_out(node, start, Run::Down).await?;
        }
        self.set_run(node, Run::Up);
        Ok(())
    }

    /// Holds a node, and sees that it does not answer.
    ///
    /// # Errors
    /// If there is no command, it fails, or the node goes on.
    pub async fn pause(&self, node: usize) -> Result<()> {
        let (Some(pause), Some(_)) = (&self.commands.pause, &self.commands.resume) else {
            bail!("there are no commands to hold a node and to let it go on (--pause, --resume)");
        };
        self.carry_out(node, pause, Run::Paused).await?;
        let addr = self.nodes.addr(node);
        let silent = async {
            while ask::answers(&self.client, &addr, ANSWER_WITHIN).await {
                sleep(LOOK_EVERY).await;
            }
        };
        let seen = timeout(SEEN_WITHIN, silent).await;
        seen.with_context(|| {
            format!("{} answers {SEEN_WITHIN:?} after the command to hold it", self.nodes.name(node))
        })
    }

    /// Lets a node go on.
    ///
    /// # Errors
    /// If the command fails.
    pub async fn resume(&self, node: usize) -> Result<()> {
        let resume =
            self.commands.resume.as_deref().context("there is no command to let a node go on (--resume)")?;
        self.carry_out(node, resume, Run::Paused).await?;
        self.set_run(node, Run::Up);
        Ok(())
    }

    /// Lets go on and starts whatever was held and ended. Tries all of them.
    ///
    /// # Errors
    /// What did not work, with the commands to be run by hand.
    pub async fn heal(&self) -> Result<()> {
        self.heal_these(&(0..self.nodes.size()).collect::<Vec<_>>()).await
    }

    /// The same for some nodes.
    ///
    /// # Errors
    /// As [`Attached::heal`].
    pub async fn heal_these(&self, nodes: &[usize]) -> Result<()> {
        let mut troubles = Vec::new();
        for node in nodes.iter().copied() {
            let (healed, template) = match self.run(node) {
                Run::Up | Run::Ended => continue,
                Run::Paused => (self.resume(node).await, &self.commands.resume),
                Run::Down => (self.start_node(node).await, &self.commands.start),
            };
            if let Err(error) = healed {
                let command =
                    template.as_ref().map_or_else(String::new, |template| self.filled(node, template));
                troubles.push(format!(
                    "{} is not as it was: {error:#}; run by hand: {command}",
                    self.nodes.name(node)
                ));
            }
        }
        ensure!(troubles.is_empty(), "{}", troubles.join("\n"));
        Ok(())
    }

    /// What the nodes say, or, of brokers without views, what can be seen of them.
    pub async fn view(&self) -> View {
        let view = if self.is_ours { self.own_views().await } else { self.seen_from_outside().await };
        let silent = |node: &&NodeView| node.run == Run::Up && node.status.is_err();
        if view.nodes.iter().any(|node| silent(&node)) {
            self.look_for_moved().await;
        }
        view
    }

    async fn own_views(&self) -> View {
        let nodes = (0..self.nodes.size()).map(|node| {
            let http = self.nodes.place(node).http;
            (node, self.run(node), http.map_or_else(String::new, |http| http.to_string()))
        });
        let mut view = View::take(&*self.client.platform().net, nodes).await;
        // A view knows its nodes by number.
        for node in &mut view.nodes {
            if let Ok(status) = &mut node.status {
                status.leader =
                    status.leader.as_deref().and_then(|name| self.nodes.named(name)).map(node_name);
                status.node = node_name(node.id);
            }
        }
        view
    }

    async fn seen_from_outside(&self) -> View {
        let registered = ask::registered(&self.client, &self.namesrv, &self.name);
        let asked = (0..self.nodes.size()).map(|node| async move {
            self.run(node) == Run::Up
                && ask::answers(&self.client, &self.nodes.addr(node), ANSWER_WITHIN).await
        });
        let (registered, answers) = tokio::join!(registered, futures_util::future::join_all(asked));
        let registered = registered.unwrap_or_default();
        let leader = registered.get(&0).and_then(|addr| self.nodes.at(addr));
        let nodes = answers.into_iter().enumerate().map(|(id, answers)| {
            let run = self.run(id);
            let status = match run {
                Run::Up if answers => Ok(seen(id, leader)),
                Run::Paused => Err(Silence::Paused),
                Run::Up => Err(Silence::Mute),
                Run::Down | Run::Ended => Err(Silence::NotRunning),
            };
            NodeView { id, run, status }
        });
        View { nodes: nodes.collect() }
    }

    /// A node that was started again may have another address: the name server knows it, and the node its name.
    async fn look_for_moved(&self) {
        {
            let mut looked_for = self.looked_for.lock().unwrap_or_else(PoisonError::into_inner);
            if looked_for.is_some_and(|at| at.elapsed() < LOOK_FOR_EVERY) {
                return;
            }
            *looked_for = Some(Instant::now());
        }
        let Ok(registered) = ask::registered(&self.client, &self.namesrv, &self.name).await else { return };
        for addr in registered.values().filter(|addr| self.nodes.at(addr).is_none()) {
            if let Ok((name, place)) = ask::identify(&self.client, addr).await
                && let Some(node) = self.nodes.named(&name)
            {
                self.nodes.moved(node, place);
            }
        }
    }
}

/// A broker without views, as far as the name server and its answers tell.
fn seen(id: usize, leader: Option<usize>) -> Status {
    let role = if leader == Some(id) { Role::Leader } else { Role::Follower };
    Status { node: node_name(id), role, leader: leader.map(node_name), ready: true, ..Status::default() }
}

/// Returns when nobody can be reached there.
async fn unreachable_at(addr: &str) {
    while matches!(timeout(ANSWER_WITHIN, TokioNet.connect(addr)).await, Ok(Ok(_))) {
        sleep(LOOK_EVERY).await;
    }
}
