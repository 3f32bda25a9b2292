//! A consumer connection. Like RocketMQ's push consumer, it keeps one pull or pop in flight per queue.

use std::time::Duration;

use anyhow::Context as _;
use bytes::BytesMut;
use harness::raw_client::Queue;
use platform::{Connection, Platform};
use protocol::message::{parse, walk};
use protocol::signature::Credentials;
use protocol::{Command, RequestCode, ResponseCode, frame};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::ack::{self, PendingAcks, Received};
use crate::cli::{AckMode, Options};
use crate::send_time;
use crate::stats::{Phases, Progress, Stats};
use crate::target::Target;

/// How long the broker may hold a pull that finds nothing.
const HOLD_MS: u64 = 5_000;
/// A broker that responds to no pull for this long is considered dead.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a reader waits for its last acknowledgments after the run.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay between connection attempts.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);
/// The `sysFlag` bit of a pull that carries its own subscription.
const SUBSCRIPTION: u32 = 4;
/// The `sysFlag` bit of a pull that may be held.
const SUSPEND: u32 = 2;
/// The maximum number of messages per pull.
const MESSAGES_MAX: u32 = 1_024;

/// A queue and the reader's position in it.
#[derive(Clone)]
pub(crate) struct QueueCursor {
    broker: String,
    addr: String,
    queue: u32,
    /// For pops, it only numbers the attempts.
    offset: u64,
    /// A cold read has reached the end of this queue.
    is_done: bool,
}

/// Reads its share of the queues until the run ends, or until a cold read is complete.
pub(crate) struct Reader {
    topic: String,
    group: String,
    target: Target,
    is_cold: bool,
    ack_mode: Option<AckMode>,
    pending: PendingAcks,
    /// How long after its send a message becomes due.
    delay: Duration,
    queues: Vec<QueueCursor>,
    platform: Platform,
    phases: Phases,
    progress: Progress,
    stats: Stats,
    last_response: Duration,
    user: Option<Credentials>,
}

/// Returns every queue, positioned where the readers start.
///
/// # Errors
/// If a broker does not return a queue's max offset.
pub(crate) async fn queues(options: &Options, target: &Target) -> anyhow::Result<Vec<QueueCursor>> {
    let (client, mut queues) = (&target.client, Vec::new());
    for endpoint in target.endpoints.iter().filter(|endpoint| endpoint.is_readable && options.readers > 0) {
        for queue in 0..endpoint.queues {
            let (broker, addr) = (endpoint.broker.clone(), endpoint.addr.clone());
            let name = Queue { topic: options.topic.as_str().into(), queue_id: queue };
            let offset =
                if options.cold { 0 } else { client.max_offset(&addr, &name, RESPONSE_TIMEOUT).await? };
            queues.push(QueueCursor { broker, addr, queue, offset, is_done: false });
        }
    }
    anyhow::ensure!(options.readers == 0 || !queues.is_empty(), "topic {} is not readable", options.topic);
    Ok(queues)
}

/// Deals each broker's queues to `readers` readers, and returns the share of each connection.
pub(crate) fn shares(queues: &[QueueCursor], readers: usize) -> Vec<Vec<QueueCursor>> {
    let by_broker = queues.chunk_by(|first, second| first.broker == second.broker);
    let shares = by_broker.flat_map(|queues| {
        (0..readers.min(queues.len()))
            .map(move |number| queues.iter().skip(number).step_by(readers).cloned().collect())
    });
    shares.collect()
}

impl Reader {
    /// Creates a member of `group` that reads `queues`, which are on one broker.
    pub fn new(
        group: &str,
        queues: Vec<QueueCursor>,
        options: &Options,
        target: &Target,
        platform: &Platform,
        phases: &Phases,
        progress: &Progress,
    ) -> Self {
        Self {
            topic: options.topic.clone(),
            group: group.to_owned(),
            ack_mode: options.ack,
            pending: PendingAcks::default(),
            target: target.clone(),
            is_cold: options.cold,
            delay: Duration::from_secs(options.delay.unwrap_or(0).into()),
            queues,
            platform: platform.clone(),
            phases: phases.clone(),
            progress: progress.clone(),
            stats: Stats::new(),
            last_response: phases.measure_from,
            user: options.credentials(),
        }
    }

    fn now(&self) -> Duration {
        self.platform.clock.monotonic()
    }

    fn is_over(&self) -> bool {
        self.now() >= self.phases.end || self.queues.iter().all(|queue| queue.is_done)
    }

    /// Reads until the run ends.
    pub async fn run(mut self) -> Stats {
        while !self.is_over() {
            let addr = self.queues[0].addr.clone();
            if let Err(error) = self.read_from(&addr).await {
                self.stats.record_failure(&format!("no answer: {error:#}"), 1);
                self.progress.failed(1);
                tokio::time::sleep(RECONNECT_DELAY).await;
                // The leader may have changed.
                for endpoint in self.target.fetch_endpoints().await.unwrap_or_default() {
                    let moved = self.queues.iter_mut().filter(|queue| queue.broker == endpoint.broker);
                    moved.for_each(|queue| queue.addr.clone_from(&endpoint.addr));
                }
            }
        }
        let end = self.now().min(self.phases.end);
        self.stats.longest_gap = self.stats.longest_gap.max(end.saturating_sub(self.last_response));
        self.stats.elapsed = end.saturating_sub(self.phases.measure_from);
        self.stats
    }

    async fn read_from(&mut self, addr: &str) -> anyhow::Result<()> {
        let connecting = timeout(RESPONSE_TIMEOUT, self.platform.net.connect(addr)).await;
        let Connection { mut reader, mut writer, .. } =
            connecting.context("timed out connecting")?.with_context(|| addr.to_owned())?;
        let (mut out, mut input) = (Vec::new(), BytesMut::new());
        for request in self.pending.requests() {
            request.encode_to(&mut out)?;
        }
        for index in 0..self.queues.len() {
            if !self.queues[index].is_done {
                self.fetch(index, &mut out)?;
            }
        }
        while !self.is_over() {
            writer.write_all(&out).await?;
            writer.flush().await?; // TLS may hold the last bytes back
            out.clear();
            let remaining = self.phases.end.saturating_sub(self.now());
            input.reserve(256 * 1024);
            match timeout(RESPONSE_TIMEOUT.min(remaining), reader.read_buf(&mut input)).await {
                Ok(read) => anyhow::ensure!(read? > 0, "the connection was closed"),
                Err(_) if remaining < RESPONSE_TIMEOUT => break,
                Err(_) => anyhow::bail!("no response from {addr} for {RESPONSE_TIMEOUT:?}"),
            }
            while let Some(response) = frame::decode(&mut input)? {
                let index = response.opaque as usize;
                if !response.is_response() {
                    continue;
                }
                if index < self.queues.len() {
                    self.on_response(index, &response, &mut out)?;
                    if !self.queues[index].is_done {
                        self.fetch(index, &mut out)?;
                    }
                } else if let Some(messages) = self.pending.take(response.opaque) {
                    self.on_ack_response(&response, &messages);
                }
            }
        }
        // An acknowledgment that arrived after the group's deletion would bring its offsets back.
        let drain = async {
            while !self.pending.is_empty() {
                writer.write_all(&std::mem::take(&mut out)).await?;
                writer.flush().await?;
                anyhow::ensure!(reader.read_buf(&mut input).await? > 0, "the connection was closed");
                while let Some(response) = frame::decode(&mut input)? {
                    if response.is_response() {
                        self.pending.take(response.opaque);
                    }
                }
            }
            Ok(())
        };
        let _ = timeout(DRAIN_TIMEOUT, drain).await; // a failure after the run is not part of its result
        Ok(())
    }

    fn is_popping(&self) -> bool {
        matches!(self.ack_mode, Some(AckMode::Pop | AckMode::Fifo))
    }

    /// Appends a request about this reader's group and topic to `out`.
    fn write(&self, request: Command, opaque: i32, out: &mut Vec<u8>) -> anyhow::Result<Command> {
        let mut request = request.with("consumerGroup", &self.group).with("topic", &self.topic);
        if let Some(user) = &self.user {
            request = user.sign(request);
        }
        request.opaque = opaque;
        request.encode_to(out)?;
        Ok(request)
    }

    fn acknowledge(
        &mut self,
        request: Command,
        messages: Vec<Received>,
        out: &mut Vec<u8>,
    ) -> anyhow::Result<()> {
        let opaque = self.pending.next_opaque();
        let request = self.write(request, opaque, out)?;
        self.pending.add(request, messages);
        Ok(())
    }

    /// Appends the next pull or pop of a queue to `out`.
    fn fetch(&self, index: usize, out: &mut Vec<u8>) -> anyhow::Result<()> {
        let queue = &self.queues[index];
        let (held, hold_ms) = if self.is_cold { (0, 0) } else { (SUSPEND, HOLD_MS) };
        let count = if self.ack_mode.is_some() { ack::BATCH_MESSAGES } else { MESSAGES_MAX };
        let request = if self.is_popping() {
            Command::request(RequestCode::POP_MESSAGE)
                .with("invisibleTime", ack::INVISIBLE_MS)
                .with("pollTime", hold_ms)
                .with("bornTime", self.platform.clock.wall_ms())
                .with("initMode", 1)
                .with("order", self.ack_mode == Some(AckMode::Fifo))
                // A repeated ordered pop then gets the messages that a lost response held.
                .with("attemptId", format!("{}-{}", queue.queue, queue.offset))
                .with("expType", "TAG")
                .with("exp", "*")
        } else {
            Command::request(RequestCode::PULL_MESSAGE)
                .with("queueOffset", queue.offset)
                .with("sysFlag", SUBSCRIPTION | held)
                .with("commitOffset", 0)
                .with("suspendTimeoutMillis", hold_ms)
                .with("subscription", "*")
                .with("subVersion", 0)
                .with("expressionType", "TAG")
        };
        self.write(request.with("queueId", queue.queue).with("maxMsgNums", count), index as i32, out)
            .map(drop)
    }

    /// Handles the response to a pull or a pop, and appends the acknowledgments to `out`.
    fn on_response(&mut self, index: usize, response: &Command, out: &mut Vec<u8>) -> anyhow::Result<()> {
        let next = response.ext.get("nextBeginOffset").and_then(|text| text.parse::<u64>().ok());
        match response.code {
            ResponseCode::SUCCESS => {}
            ResponseCode::PULL_NOT_FOUND | ResponseCode::POLLING_TIMEOUT => {
                self.queues[index].is_done = self.is_cold;
                return Ok(());
            }
            ResponseCode::PULL_RETRY_IMMEDIATELY | ResponseCode::PULL_OFFSET_MOVED => {
                self.queues[index].offset = next.unwrap_or(self.queues[index].offset);
                return Ok(());
            }
            code => anyhow::bail!("code {code}: {}", response.remark.as_deref().unwrap_or_default()),
        }
        let (queue_id, messages) = (self.queues[index].queue, walk(&response.body).map(|unit| parse(unit?)));
        if self.is_popping() {
            self.queues[index].offset += 1;
            let mut handle = ack::shared_handle(response, queue_id)?;
            for message in messages {
                let message = message?;
                self.acknowledge(ack::request(&mut handle, &message), vec![Received::of(&message)], out)?;
            }
            return Ok(());
        }
        let next = next.context("the response has no nextBeginOffset")?;
        self.queues[index].offset = next;
        let received =
            messages.map(|message| Ok(Received::of(&message?))).collect::<anyhow::Result<Vec<_>>>()?;
        if self.ack_mode.is_none() {
            self.record(&received);
            return Ok(());
        }
        let commit = Command::request(RequestCode::UPDATE_CONSUMER_OFFSET);
        self.acknowledge(commit.with("queueId", queue_id).with("commitOffset", next), received, out)
    }

    fn on_ack_response(&mut self, response: &Command, messages: &[Received]) {
        if response.code == ResponseCode::SUCCESS {
            return self.record(messages);
        }
        let reason = format!("code {}: {}", response.code, response.remark.as_deref().unwrap_or_default());
        self.stats.record_failure(&reason, messages.len() as u64);
        self.progress.failed(messages.len() as u64);
        self.progress.abandoned(messages.len() as u64);
    }

    fn record(&mut self, messages: &[Received]) {
        let (now, wall_ms) = (self.now(), self.platform.clock.wall_ms() as i64);
        self.progress.read(messages.len() as u64);
        if !self.phases.is_measured(now) {
            return;
        }
        for message in messages {
            let age_ms = u64::try_from(wall_ms.saturating_sub(message.born_ms)).unwrap_or(0);
            let age = send_time::age(message.flag, Duration::from_millis(age_ms), now);
            self.stats.record_success(age.saturating_sub(self.delay), 1, message.body_bytes);
        }
        self.stats.longest_gap = self.stats.longest_gap.max(now.saturating_sub(self.last_response));
        self.last_response = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broker_gets_its_own_connections() {
        let queues = [("a", 0), ("a", 1), ("a", 2), ("b", 3)].map(|(broker, queue)| QueueCursor {
            broker: broker.into(),
            addr: String::new(),
            queue,
            offset: 0,
            is_done: false,
        });
        let ids = |share: &Vec<QueueCursor>| share.iter().map(|cursor| cursor.queue).collect::<Vec<_>>();
        assert_eq!(shares(&queues, 2).iter().map(ids).collect::<Vec<_>>(), [vec![0, 2], vec![1], vec![3]]);
    }
}
