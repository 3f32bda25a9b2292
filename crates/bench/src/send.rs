//! A producer connection.

use std::time::Duration;

use anyhow::Context as _;
use bytes::BytesMut;
use platform::{Connection, Platform};
use protocol::{Command, ResponseCode, frame};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::cli::Options;
use crate::request::SendEncoder;
use crate::send_time;
use crate::stats::{Phases, Progress, Stats};
use crate::target::{Endpoint, Target};

/// A broker that responds to none of a connection's sends for this long is considered dead.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay between connection attempts.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);
/// How often paused sends check whether the consumers have caught up.
const BACKLOG_POLL_INTERVAL: Duration = Duration::from_micros(500);
/// The approximate size of each socket write.
const WRITE_BYTES: usize = 256 * 1024;
/// Buffer space reserved for each pending response.
const RESPONSE_BYTES: usize = 2_048;

/// Keeps its sends in flight until the run ends, reconnecting after errors and leader changes.
pub(crate) struct Sender {
    number: u32,
    options: Options,
    target: Target,
    platform: Platform,
    phases: Phases,
    progress: Progress,
    encoder: SendEncoder,
    stats: Stats,
    /// The start or scheduled time of each send in flight, indexed by `opaque`.
    started_at: Vec<Duration>,
    free_slots: Vec<u32>,
    /// With a fixed rate: when the next send is due, and the interval between sends.
    schedule: Option<(Duration, Duration)>,
    last_response: Duration,
    backlog_full_since: Option<Duration>,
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
            let requests_per_second =
                rate as f64 / f64::from(options.batch) / f64::from(options.load.connections);
            let interval = Duration::from_secs_f64(1.0 / requests_per_second);
            // Stagger the connections.
            (
                phases.start + interval.mul_f64(f64::from(number) / f64::from(options.load.connections)),
                interval,
            )
        };
        let run = platform.clock.wall_ms();
        Self {
            number,
            encoder: SendEncoder::new(options, run, number),
            schedule: options.load.rate.map(interval),
            started_at: vec![Duration::ZERO; options.load.in_flight as usize],
            free_slots: (0..options.load.in_flight).collect(),
            last_response: phases.measure_from,
            backlog_full_since: None,
            queue: number,
            stats: Stats::new(),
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
        self.now() >= self.phases.end
    }

    /// Sends until the run ends.
    pub async fn run(mut self) -> Stats {
        while !self.is_over() {
            let endpoint = self.target.endpoints[self.number as usize % self.target.endpoints.len()].clone();
            if let Err(error) = self.send_to(&endpoint).await {
                let lost = u64::from(self.options.load.in_flight) - self.free_slots.len() as u64;
                let lost = lost * u64::from(self.options.batch);
                if !self.is_over() {
                    self.stats.record_failure(&format!("no answer: {error:#}"), lost.max(1));
                    self.progress.failed(lost.max(1));
                    self.free_slots = (0..self.options.load.in_flight).collect();
                    tokio::time::sleep(RECONNECT_DELAY).await;
                    if let Ok(endpoints) = self.target.fetch_endpoints().await {
                        self.target.endpoints = endpoints;
                    }
                }
            }
        }
        self.record_gap(self.phases.end);
        self.record_unfinished();
        self.stats.elapsed = self.phases.end.saturating_sub(self.phases.measure_from);
        self.stats
    }

    async fn send_to(&mut self, endpoint: &Endpoint) -> anyhow::Result<()> {
        let connecting = timeout(RESPONSE_TIMEOUT, self.platform.net.connect(&endpoint.addr)).await;
        let Connection { mut reader, mut writer, .. } =
            connecting.context("timed out connecting")?.with_context(|| endpoint.addr.clone())?;
        let (mut out, mut input) = (Vec::new(), BytesMut::new());
        while !self.is_over() {
            let next_due = self.write(&mut out, endpoint).map(|due| due.min(self.phases.end));
            let mut unsent = &out[..];
            while !unsent.is_empty() {
                input.reserve(RESPONSE_BYTES);
                // Responses must not wait behind a large write, or it would count toward their latency.
                let step = async {
                    tokio::select! {
                        biased;
                        read = reader.read_buf(&mut input) => read,
                        written = writer.write_buf(&mut unsent) => written,
                    }
                };
                let bytes =
                    timeout(RESPONSE_TIMEOUT, step).await.context("timed out writing to the broker")??;
                anyhow::ensure!(bytes > 0, "the connection was closed");
                self.on_responses(&mut input)?;
            }
            // TLS may hold the last bytes back.
            timeout(RESPONSE_TIMEOUT, writer.flush()).await.context("timed out writing to the broker")??;
            out.clear();
            if self.options.oneway {
                self.free_slots = (0..self.options.load.in_flight).collect();
                if let Some(due) = next_due {
                    tokio::time::sleep(due.saturating_sub(self.now())).await;
                }
                continue;
            }
            if self.is_over() || (next_due.is_none() && !self.free_slots.is_empty()) {
                continue; // there is nothing to wait for
            }
            let is_idle = self.free_slots.len() == self.started_at.len();
            let wait = match next_due {
                Some(due) => due.saturating_sub(self.now()),
                None => RESPONSE_TIMEOUT,
            };
            if next_due.is_some() && (is_idle || wait.is_zero()) {
                tokio::time::sleep(wait).await;
                continue;
            }
            input.reserve((self.started_at.len() * RESPONSE_BYTES).min(WRITE_BYTES));
            match timeout(wait, reader.read_buf(&mut input)).await {
                Ok(read) => anyhow::ensure!(read? > 0, "the connection was closed"),
                Err(_) if next_due.is_some() => continue,
                Err(_) => anyhow::bail!("no response from {} for {RESPONSE_TIMEOUT:?}", endpoint.addr),
            }
            self.on_responses(&mut input)?;
        }
        Ok(())
    }

    fn on_responses(&mut self, input: &mut BytesMut) -> anyhow::Result<()> {
        let now = self.now();
        while let Some(response) = frame::decode(input)? {
            self.on_response(&response, now);
        }
        Ok(())
    }

    /// Appends the sends that are due. With a fixed rate and a free slot, or a full backlog, returns when the next one is due.
    fn write(&mut self, out: &mut Vec<u8>, endpoint: &Endpoint) -> Option<Duration> {
        let now = self.now();
        if self.options.backlog.is_some_and(|max| self.progress.backlog(self.options.groups) >= max) {
            let waited = now.saturating_sub(*self.backlog_full_since.get_or_insert(now));
            self.stats.longest_backlog_wait = self.stats.longest_backlog_wait.max(waited);
            return Some(now + BACKLOG_POLL_INTERVAL);
        }
        self.backlog_full_since = None;
        let wall_ms = self.platform.clock.wall_ms();
        while out.len() < WRITE_BYTES {
            let slot = *self.free_slots.last()?;
            let started_at = match &mut self.schedule {
                None => now,
                Some((due, _)) if *due > now => return Some(*due),
                // Measure from the scheduled time, even if the send waited for a slot or a late timer.
                Some((due, interval)) => std::mem::replace(due, *due + *interval),
            };
            self.free_slots.pop();
            self.started_at[slot as usize] = started_at;
            self.queue = (self.queue + 1) % endpoint.queues;
            self.encoder.write(out, slot, self.queue, wall_ms, send_time::to_flag(now));
            if self.options.oneway {
                self.record_success(Duration::ZERO, now);
            }
        }
        None
    }

    fn on_response(&mut self, response: &Command, now: Duration) {
        let slot = response.opaque as u32;
        let Some(started_at) = self.started_at.get(slot as usize).copied().filter(|_| response.is_response())
        else {
            return; // a request from the broker, not a response
        };
        if now >= self.phases.end {
            return; // it counts as unfinished
        }
        self.free_slots.push(slot);
        if response.code == ResponseCode::SUCCESS {
            self.record_success(now.saturating_sub(started_at), now);
            return;
        }
        let batch = u64::from(self.options.batch);
        self.progress.failed(batch);
        if self.phases.is_measured(now) {
            let reason =
                format!("code {}: {}", response.code, response.remark.as_deref().unwrap_or_default());
            self.stats.record_failure(&reason, batch);
        }
    }

    fn record_success(&mut self, latency: Duration, now: Duration) {
        let batch = u64::from(self.options.batch);
        self.progress.sent(batch);
        if self.phases.is_measured(now) {
            self.stats.record_success(latency, batch, batch * u64::from(self.options.load.size));
            self.record_gap(now);
            self.last_response = now;
        }
    }

    /// Accounts for the scheduled sends that a stall has delayed beyond the end.
    fn record_unfinished(&mut self) {
        let Some((due, interval)) = self.schedule else { return };
        let (end, batch) = (self.phases.end, u64::from(self.options.batch));
        self.free_slots.sort_unstable();
        for (slot, started_at) in (0..).zip(&self.started_at) {
            if self.free_slots.binary_search(&slot).is_err() {
                self.stats.record_unfinished(end.saturating_sub(*started_at), batch);
            }
        }
        let unsent = end.saturating_sub(due).as_nanos().div_ceil(interval.as_nanos().max(1));
        self.stats.unfinished += unsent as u64 * batch;
    }

    fn record_gap(&mut self, now: Duration) {
        self.stats.longest_gap = self.stats.longest_gap.max(now.saturating_sub(self.last_response));
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::Cli;

    /// Runs the last connection's sender against a broker that never responds.
    async fn run_unanswered(args: &str, progress: &Progress) -> Stats {
        let platform = Platform::os();
        let listener = platform.net.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let options =
            Cli::parse_from(["bench", "--warmup=0", "--duration=1"].into_iter().chain(args.split(' ')))
                .options;
        let (target, phases) =
            (Target::direct(&listener.local_addr().to_string()), Phases::from_now(&platform, &options.load));
        let last = Sender::new(options.load.connections - 1, &options, &target, &platform, &phases, progress);
        timeout(Duration::from_secs(60), last.run()).await.unwrap()
    }

    #[tokio::test]
    async fn a_run_ends_before_its_next_send_is_due() {
        assert_eq!(run_unanswered("--rate=1 -c=1000", &Progress::default()).await.unfinished, 0);
    }

    #[tokio::test]
    async fn a_stall_that_outlasts_the_run_is_reported() {
        let stats = run_unanswered("--rate=100 -c=1 -f=4", &Progress::default()).await;
        assert_eq!((stats.unfinished, stats.latencies.max() / 10_000), (100, 100));
    }

    #[tokio::test]
    async fn a_wait_for_the_backlog_is_reported() {
        let progress = Progress::default();
        progress.sent(5);
        let stats = run_unanswered("--readers=1 --ack=pop --backlog=5", &progress).await;
        assert!(!stats.longest_backlog_wait.is_zero());
    }

    #[tokio::test]
    async fn large_sends_fill_the_window_without_any_response() {
        let platform = Platform::os();
        let listener = platform.net.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let options = Cli::parse_from(["bench", "--size=1000000", "--in-flight=4", "--duration=60"]).options;
        let (target, phases) =
            (Target::direct(&listener.local_addr().to_string()), Phases::from_now(&platform, &options.load));
        tokio::spawn(Sender::new(0, &options, &target, &platform, &phases, &Progress::default()).run());
        let mut broker = listener.accept().await.unwrap();
        broker.reader.read_exact(&mut vec![0; 4_000_000]).await.unwrap();
    }
}
