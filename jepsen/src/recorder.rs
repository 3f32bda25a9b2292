//! The recorder, which puts the events of all tasks in one order and keeps them in memory and in
//! `history.jsonl`.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use harness::files::Appender;
use parking_lot::Mutex;
use platform::{Clock, OsClock};

use crate::history::{Event, Fields, Function, Kind, Process, to_jsonl};

/// Events are written in batches of this size, and at the end.
const EVENTS_PER_WRITE: usize = 500;

/// Assigns each event its index and time. Clones share the same history.
#[derive(Clone)]
pub struct Recorder {
    inner: Arc<Inner>,
}

struct Inner {
    clock: OsClock,
    log: Mutex<Log>,
}

struct Log {
    events: Vec<Event>,
    written: usize,
    next_process: u64,
    file: Appender,
    failure: Option<io::Error>,
    acked: u64,
    last_acked: Duration,
}

impl Recorder {
    /// Creates the file and starts the run's clock.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn create(path: &Path) -> io::Result<Self> {
        let file = Appender::create(path)?;
        let log = Log {
            events: Vec::new(),
            written: 0,
            next_process: 0,
            file,
            failure: None,
            acked: 0,
            last_acked: Duration::ZERO,
        };
        Ok(Self { inner: Arc::new(Inner { clock: OsClock::new(), log: Mutex::new(log) }) })
    }

    /// Records an event and returns its time.
    ///
    /// # Panics
    /// If another thread panicked while recording.
    pub fn record(&self, process: Process, kind: Kind, function: Function, fields: Fields) -> Duration {
        let mut log = self.inner.log.lock();
        // Read the clock under the lock, so that times and indexes are in the same order.
        let at = self.inner.clock.monotonic();
        let index = log.events.len() as u64;
        if (kind, function) == (Kind::Ok, Function::Send) {
            log.acked += 1;
            log.last_acked = at;
        }
        log.events.push(Event { index, time_ns: at.as_nanos() as u64, process, kind, function, fields });
        if log.events.len() - log.written >= EVENTS_PER_WRITE {
            log.write();
        }
        at
    }

    /// A fresh number for a client process.
    ///
    /// # Panics
    /// See [`Recorder::record`].
    pub fn new_process(&self) -> u64 {
        let mut log = self.inner.log.lock();
        log.next_process += 1;
        log.next_process - 1
    }

    /// The wall-clock time of the start, in milliseconds.
    pub fn started_ms(&self) -> u64 {
        self.inner.clock.wall_ms().saturating_sub(self.inner.clock.monotonic().as_millis() as u64)
    }

    /// Converts a wall-clock time in milliseconds to the time since the start. Assumes that this machine's
    /// clock has not been set since.
    pub fn time_of(&self, wall_ms: u64) -> Duration {
        let (now, wall_now) = (self.inner.clock.monotonic(), self.inner.clock.wall_ms());
        now.saturating_sub(Duration::from_millis(wall_now.saturating_sub(wall_ms)))
    }

    /// The time since the start.
    pub fn now(&self) -> Duration {
        self.inner.clock.monotonic()
    }

    /// The number of acknowledged sends, and the time of the last acknowledgement.
    ///
    /// # Panics
    /// See [`Recorder::record`].
    pub fn acked(&self) -> (u64, Duration) {
        let log = self.inner.log.lock();
        (log.acked, log.last_acked)
    }

    /// Flushes the file and returns all events so far.
    ///
    /// # Errors
    /// If this or an earlier write failed.
    ///
    /// # Panics
    /// As [`Recorder::record`].
    pub fn finish(&self) -> io::Result<Vec<Event>> {
        let mut log = self.inner.log.lock();
        log.write();
        match log.failure.take() {
            Some(failure) => Err(failure),
            None => Ok(log.events.clone()),
        }
    }
}

impl Log {
    fn write(&mut self) {
        let text = to_jsonl(&self.events[self.written..]).map_err(io::Error::other);
        let written = text.and_then(|text| self.file.append(&text));
        self.written = self.events.len();
        if let Err(failure) = written {
            self.failure.get_or_insert(failure);
        }
    }
}
