//! A consumer connection. Like RocketMQ's push consumer, it keeps one pull in flight per queue.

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

use crate::cli::{GROUP, Options};
use crate::send_time;
use crate::stats::{Phases, Progress, Stats};
use crate::target::Target;

/// How long the broker may hold a pull that finds nothing.
const HOLD_MS: u64 = 5_000;
/// A broker that responds to no pull for this long is considered dead.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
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
    Ok(queues)
}

impl Reader {
    /// Creates a reader for its share of `queues`. The readers of one group are numbered consecutively.
    pub fn new(
        number: u32,
        options: &Options,
        target: &Target,
        queues: &[QueueCursor],
        platform: &Platform,
        phases: &Phases,
        progress: &Progress,
    ) -> Self {
        let assigned =
            queues.iter().skip((number % options.readers) as usize).step_by(options.readers as usize);
        Self {
            topic: options.topic.clone(),
            group: match number / options.readers {
                0 => GROUP.to_owned(),
                other => format!("{GROUP}-{other}"),
            },
            target: target.clone(),
            is_cold: options.cold,
            delay: Duration::from_secs(options.delay.unwrap_or(0).into()),
            queues: assigned.cloned().collect(),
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
            let Some(addr) = self.queues.iter().find(|queue| !queue.is_done).map(|queue| queue.addr.clone())
            else {
                break;
            };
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
        self.stats.elapsed = self.now().min(self.phases.end).saturating_sub(self.phases.measure_from);
        self.stats
    }

    async fn read_from(&mut self, addr: &str) -> anyhow::Result<()> {
        let connecting = timeout(RESPONSE_TIMEOUT, self.platform.net.connect(addr)).await;
        let Connection { mut reader, mut writer, .. } =
            connecting.context("timed out connecting")?.with_context(|| addr.to_owned())?;
        let (mut out, mut input) = (Vec::new(), BytesMut::new());
        let open = |queue: &QueueCursor| queue.addr == addr && !queue.is_done;
        for index in 0..self.queues.len() {
            if open(&self.queues[index]) {
                self.pull(index).encode_to(&mut out)?;
            }
        }
        while !self.is_over() && self.queues.iter().any(open) {
            writer.write_all(&out).await?;
            writer.flush().await?; // TLS may hold the last bytes back
            out.clear();
            let remaining = self.phases.end.saturating_sub(self.now());
            input.reserve(256 * 1024);
            match timeout(RESPONSE_TIMEOUT.min(remaining), reader.read_buf(&mut input)).await {
                Ok(read) => anyhow::ensure!(read? > 0, "the connection was closed"),
                Err(_) if remaining < RESPONSE_TIMEOUT => return Ok(()),
                Err(_) => anyhow::bail!("no response from {addr} for {RESPONSE_TIMEOUT:?}"),
            }
            while let Some(response) = frame::decode(&mut input)? {
                let index = response.opaque as usize;
                if response.is_response() && index < self.queues.len() {
                    self.on_response(index, &response)?;
                    if !self.queues[index].is_done {
                        self.pull(index).encode_to(&mut out)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn pull(&self, index: usize) -> Command {
        let queue = &self.queues[index];
        let (held, hold_ms) = if self.is_cold { (0, 0) } else { (SUSPEND, HOLD_MS) };
        let mut request = Command::request(RequestCode::PULL_MESSAGE)
            .with("consumerGroup", &self.group)
            .with("topic", &self.topic)
            .with("queueId", queue.queue)
            .with("queueOffset", queue.offset)
            .with("maxMsgNums", MESSAGES_MAX)
            .with("sysFlag", SUBSCRIPTION | held)
            .with("commitOffset", 0)
            .with("suspendTimeoutMillis", hold_ms)
            .with("subscription", "*")
            .with("subVersion", 0)
            .with("expressionType", "TAG");
        if let Some(user) = &self.user {
            request = user.sign(request);
        }
        request.opaque = index as i32;
        request
    }

    fn on_response(&mut self, index: usize, response: &Command) -> anyhow::Result<()> {
        let next = response.ext.get("nextBeginOffset").and_then(|text| text.parse::<u64>().ok());
        match response.code {
            ResponseCode::SUCCESS => {}
            ResponseCode::PULL_NOT_FOUND => {
                self.queues[index].is_done = self.is_cold;
                return Ok(());
            }
            ResponseCode::PULL_RETRY_IMMEDIATELY | ResponseCode::PULL_OFFSET_MOVED => {
                self.queues[index].offset = next.unwrap_or(self.queues[index].offset);
                return Ok(());
            }
            code => anyhow::bail!("code {code}: {}", response.remark.as_deref().unwrap_or_default()),
        }
        self.queues[index].offset = next.context("the response has no nextBeginOffset")?;
        let (now, wall_ms) = (self.now(), self.platform.clock.wall_ms() as i64);
        for unit in walk(&response.body) {
            let message = parse(unit?)?;
            self.progress.read(1);
            if self.phases.is_measured(now) {
                let age_ms = u64::try_from(wall_ms.saturating_sub(message.born_timestamp_ms)).unwrap_or(0);
                let age = send_time::age(message.flag, Duration::from_millis(age_ms), now);
                self.stats.record_success(age.saturating_sub(self.delay), 1, message.body.len() as u64);
            }
        }
        if self.phases.is_measured(now) {
            self.stats.longest_gap = self.stats.longest_gap.max(now.saturating_sub(self.last_response));
            self.last_response = now;
        }
        Ok(())
    }
}
