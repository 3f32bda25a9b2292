//! One connection that sends.

use std::time::Duration;

use anyhow::Context as _;
use bytes::BytesMut;
use platform::{Connection, Platform};
use protocol::{Command, ResponseCode, frame};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::cli::Options;
use crate::figures::{Figures, Phases, Progress};
use crate::request::Requests;
use crate::target::{Place, Target};

/// A broker that answers none of a connection's sends for this long counts as gone.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Between two tries to connect.
const TRY_AGAIN_AFTER: Duration = Duration::from_millis(20);
/// Frames are written in pieces of about this many bytes.
const WRITE_BYTES: usize = 256 * 1024;
/// Room for each answer that is awaited.
const ANSWER_BYTES: usize = 2_048;

/// Keeps its sends in flight until the run ends, over lost connections and changes of the leader.
pub(crate) struct Sender {
    number: u32,
    options: Options,
    target: Target,
    platform: Platform,
    phases: Phases,
    progress: Progress,
    requests: Requests,
    figures: Figures,
    /// When each send in flight was begun, or due, by its number.
    begun: Vec<Duration>,
    free: Vec<u32>,
    /// When the next send is due, and the time between two, with a fixed rate.
    pace: Option<(Duration, Duration)>,
    last_answer: Duration,
    queue: u32,
}

impl Sender {
    pub fn new(
        number: u32,
        options: &Options,
        target: &Target,
        platform: &Platform,
        phases: &Phases,
        progress: &Progress,
    ) -> Self {
        let interval = |rate: u64| {
            let requests_a_second =
                rate as f64 / f64::from(options.batch) / f64::from(options.load.connections);
            let interval = Duration::from_secs_f64(1.0 / requests_a_second);
            // Connections take turns.
            (
                phases.begins + interval.mul_f64(f64::from(number) / f64::from(options.load.connections)),
                interval,
            )
        };
        let run = platform.clock.wall_ms();
        Self {
            number,
            requests: Requests::new(options, run, number),
            pace: options.load.rate.map(interval),
            begun: vec![Duration::ZERO; options.load.in_flight as usize],
            free: Vec::new(),
            last_answer: phases.counts_from,
            queue: number,
            figures: Figures::new(),
            options: options.clone(),
            target: target.clone(),
            platform: platform.clone(),
            phases: phases.clone(),
            progress: progress.clone(),
        }
    }

    fn now(&self) -> Duration {
        self.platform.clock.monotonic()
    }

    fn is_over(&self) -> bool {
        self.now() >= self.phases.ends
    }

    /// Sends until the run ends.
    pub async fn run(mut self) -> Figures {
        while !self.is_over() {
            let place = self.target.places[self.number as usize % self.target.places.len()].clone();
            self.free = (0..self.options.load.in_flight).collect();
            if let Err(error) = self.send_to(&place).await {
                let lost = u64::from(self.options.load.in_flight) - self.free.len() as u64;
                let lost = lost * u64::from(self.options.batch);
                if !self.is_over() {
                    self.figures.failed(&format!("no answer: {error:#}"), lost.max(1));
                    self.progress.failed(lost.max(1));
                    tokio::time::sleep(TRY_AGAIN_AFTER).await;
                    if let Ok(places) = self.target.ask().await {
                        self.target.places = places;
                    }
                }
            }
        }
        self.silent_until(self.phases.ends);
        self.figures.elapsed = self.phases.ends.saturating_sub(self.phases.counts_from);
        self.figures
    }

    async fn send_to(&mut self, place: &Place) -> anyhow::Result<()> {
        let connecting = timeout(ANSWER_WITHIN, self.platform.net.connect(&place.addr)).await;
        let Connection { mut reader, mut writer, .. } =
            connecting.context("connecting takes too long")?.with_context(|| place.addr.clone())?;
        let (mut out, mut input) = (Vec::new(), BytesMut::new());
        while !self.is_over() {
            let next_due = self.write(&mut out, place);
            if !out.is_empty() {
                let write = async {
                    writer.write_all(&out).await?;
                    writer.flush().await // TLS may hold the last bytes back
                };
                timeout(ANSWER_WITHIN, write).await.context("the broker reads nothing")??;
                out.clear();
            }
            if self.options.oneway {
                self.free = (0..self.options.load.in_flight).collect();
                if let Some(due) = next_due {
                    tokio::time::sleep(due.saturating_sub(self.now())).await;
                }
                continue;
            }
            let is_idle = self.free.len() == self.begun.len();
            let patience = match next_due {
                Some(due) => due.saturating_sub(self.now()),
                None => ANSWER_WITHIN,
            };
            if next_due.is_some() && (is_idle || patience.is_zero()) {
                tokio::time::sleep(patience).await;
                continue;
            }
            input.reserve((self.begun.len() * ANSWER_BYTES).min(WRITE_BYTES));
            match timeout(patience, reader.read_buf(&mut input)).await {
                Ok(read) => anyhow::ensure!(read? > 0, "the connection was closed"),
                Err(_) if next_due.is_some() => continue,
                Err(_) => anyhow::bail!("{} says nothing for {ANSWER_WITHIN:?}", place.addr),
            }
            let now = self.now();
            while let Some(answer) = frame::decode(&mut input)? {
                self.take(&answer, now);
            }
        }
        Ok(())
    }

    /// Appends the sends that have their turn. With a fixed rate and a free place, says when the next one is due.
    fn write(&mut self, out: &mut Vec<u8>, place: &Place) -> Option<Duration> {
        let now = self.now();
        let wall_ms = self.platform.clock.wall_ms();
        while out.len() < WRITE_BYTES {
            let slot = *self.free.last()?;
            let begun = match &mut self.pace {
                None => now,
                Some((due, _)) if *due > now => return Some(*due),
                // One that had to wait for its turn counts from when it was due, and so do those that a timer woke a little late.
                Some((due, interval)) => std::mem::replace(due, *due + *interval),
            };
            self.free.pop();
            self.begun[slot as usize] = begun;
            self.queue = (self.queue + 1) % place.queues;
            self.requests.write(out, slot, self.queue, wall_ms);
            if self.options.oneway {
                self.took(Duration::ZERO, now);
            }
        }
        None
    }

    fn take(&mut self, answer: &Command, now: Duration) {
        let slot = answer.opaque as u32;
        let Some(begun) = self.begun.get(slot as usize).copied().filter(|_| answer.is_response()) else {
            return; // a question of the broker's own
        };
        self.free.push(slot);
        if answer.code == ResponseCode::SUCCESS {
            self.took(now.saturating_sub(begun), now);
            return;
        }
        let batch = u64::from(self.options.batch);
        self.progress.failed(batch);
        if self.phases.counts(now) {
            let why = format!("code {}: {}", answer.code, answer.remark.as_deref().unwrap_or_default());
            self.figures.failed(&why, batch);
        }
    }

    fn took(&mut self, latency: Duration, now: Duration) {
        let batch = u64::from(self.options.batch);
        self.progress.sent(batch);
        if self.phases.counts(now) {
            self.figures.took(latency, batch, batch * u64::from(self.options.load.size));
            self.silent_until(now);
            self.last_answer = now;
        }
    }

    fn silent_until(&mut self, now: Duration) {
        self.figures.silence = self.figures.silence.max(now.saturating_sub(self.last_answer));
    }
}
