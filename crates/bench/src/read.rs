//! One connection that consumes, with a pull in flight for each of its queues, as RocketMQ's push consumers have.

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
use crate::figures::{Figures, Phases, Progress};
use crate::target::Target;

/// How long the broker may hold a pull that finds nothing, in milliseconds.
const HOLD_MS: u64 = 5_000;
/// A broker that answers no pull for this long counts as gone.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// Between two tries to connect.
const TRY_AGAIN_AFTER: Duration = Duration::from_millis(20);
/// `sysFlag` of a pull that brings its own subscription.
const SUBSCRIPTION: u32 = 4;
/// `sysFlag` of a pull that may be held.
const SUSPEND: u32 = 2;
/// Most messages of one answer that are asked for.
const MESSAGES_MAX: u32 = 1_024;

/// One queue, and how far it is read.
#[derive(Clone)]
pub(crate) struct Place {
    broker: String,
    addr: String,
    queue: u32,
    offset: u64,
    /// Nothing is left here, and nothing is waited for.
    is_done: bool,
}

/// Reads its share of the queues until the run ends, or until all was read.
pub(crate) struct Reader {
    topic: String,
    group: String,
    target: Target,
    is_cold: bool,
    queues: Vec<Place>,
    platform: Platform,
    phases: Phases,
    progress: Progress,
    figures: Figures,
    last_answer: Duration,
    user: Option<Credentials>,
}

/// All queues, each with the offset at which readers begin.
///
/// # Errors
/// If a broker does not say where a queue ends.
pub(crate) async fn queues(options: &Options, target: &Target) -> anyhow::Result<Vec<Place>> {
    let (client, mut queues) = (&target.client, Vec::new());
    for place in target.places.iter().filter(|place| place.is_readable && options.readers > 0) {
        for queue in 0..place.queues {
            let (broker, addr) = (place.broker.clone(), place.addr.clone());
            let name = Queue { topic: options.topic.as_str().into(), queue_id: queue };
            let offset =
                if options.cold { 0 } else { client.max_offset(&addr, &name, ANSWER_WITHIN).await? };
            queues.push(Place { broker, addr, queue, offset, is_done: false });
        }
    }
    Ok(queues)
}

impl Reader {
    /// Takes its share of `queues`. The readers of one group have consecutive numbers.
    pub fn new(
        number: u32,
        options: &Options,
        target: &Target,
        queues: &[Place],
        platform: &Platform,
        phases: &Phases,
        progress: &Progress,
    ) -> Self {
        let own = queues.iter().skip((number % options.readers) as usize).step_by(options.readers as usize);
        Self {
            topic: options.topic.clone(),
            group: match number / options.readers {
                0 => GROUP.to_owned(),
                other => format!("{GROUP}-{other}"),
            },
            target: target.clone(),
            is_cold: options.cold,
            queues: own.cloned().collect(),
            platform: platform.clone(),
            phases: phases.clone(),
            progress: progress.clone(),
            figures: Figures::new(),
            last_answer: phases.counts_from,
            user: options.credentials(),
        }
    }

    fn now(&self) -> Duration {
        self.platform.clock.monotonic()
    }

    fn is_over(&self) -> bool {
        self.now() >= self.phases.ends || self.queues.iter().all(|queue| queue.is_done)
    }

    /// Reads until the run ends.
    pub async fn run(mut self) -> Figures {
        while !self.is_over() {
            let Some(addr) = self.queues.iter().find(|queue| !queue.is_done).map(|queue| queue.addr.clone())
            else {
                break;
            };
            if let Err(error) = self.read_from(&addr).await {
                self.figures.failed(&format!("no answer: {error:#}"), 1);
                self.progress.failed(1);
                tokio::time::sleep(TRY_AGAIN_AFTER).await;
                // Another node may lead now.
                for place in self.target.ask().await.unwrap_or_default() {
                    let moved = self.queues.iter_mut().filter(|queue| queue.broker == place.broker);
                    moved.for_each(|queue| queue.addr.clone_from(&place.addr));
                }
            }
        }
        self.figures.elapsed = self.now().min(self.phases.ends).saturating_sub(self.phases.counts_from);
        self.figures
    }

    async fn read_from(&mut self, addr: &str) -> anyhow::Result<()> {
        let connecting = timeout(ANSWER_WITHIN, self.platform.net.connect(addr)).await;
        let Connection { mut reader, mut writer, .. } =
            connecting.context("connecting takes too long")?.with_context(|| addr.to_owned())?;
        let (mut out, mut input) = (Vec::new(), BytesMut::new());
        let open = |queue: &Place| queue.addr == addr && !queue.is_done;
        for at in 0..self.queues.len() {
            if open(&self.queues[at]) {
                self.pull(at).encode_to(&mut out)?;
            }
        }
        while !self.is_over() && self.queues.iter().any(open) {
            writer.write_all(&out).await?;
            writer.flush().await?; // TLS may hold the last bytes back
            out.clear();
            let left = self.phases.ends.saturating_sub(self.now());
            input.reserve(256 * 1024);
            match timeout(ANSWER_WITHIN.min(left), reader.read_buf(&mut input)).await {
                Ok(read) => anyhow::ensure!(read? > 0, "the connection was closed"),
                Err(_) if left < ANSWER_WITHIN => return Ok(()),
                Err(_) => anyhow::bail!("{addr} says nothing for {ANSWER_WITHIN:?}"),
            }
            while let Some(answer) = frame::decode(&mut input)? {
                let at = answer.opaque as usize;
                if answer.is_response() && at < self.queues.len() {
                    self.take(at, &answer)?;
                    if !self.queues[at].is_done {
                        self.pull(at).encode_to(&mut out)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn pull(&self, at: usize) -> Command {
        let queue = &self.queues[at];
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
        request.opaque = at as i32;
        request
    }

    fn take(&mut self, at: usize, answer: &Command) -> anyhow::Result<()> {
        let next = answer.ext.get("nextBeginOffset").and_then(|text| text.parse::<u64>().ok());
        match answer.code {
            ResponseCode::SUCCESS => {}
            ResponseCode::PULL_NOT_FOUND => {
                self.queues[at].is_done = self.is_cold;
                return Ok(());
            }
            ResponseCode::PULL_RETRY_IMMEDIATELY | ResponseCode::PULL_OFFSET_MOVED => {
                self.queues[at].offset = next.unwrap_or(self.queues[at].offset);
                return Ok(());
            }
            code => anyhow::bail!("code {code}: {}", answer.remark.as_deref().unwrap_or_default()),
        }
        self.queues[at].offset = next.context("the answer does not say where to go on")?;
        let (now, wall_ms) = (self.now(), self.platform.clock.wall_ms() as i64);
        for unit in walk(&answer.body) {
            let message = parse(unit?)?;
            self.progress.read(1);
            if self.phases.counts(now) {
                let waited = u64::try_from(wall_ms.saturating_sub(message.born_timestamp_ms)).unwrap_or(0);
                self.figures.took(Duration::from_millis(waited), 1, message.body.len() as u64);
            }
        }
        if self.phases.counts(now) {
            self.figures.silence = self.figures.silence.max(now.saturating_sub(self.last_answer));
            self.last_answer = now;
        }
        Ok(())
    }
}
