//! Catches SIGINT and SIGTERM, so that a run can delete its consumer groups.

use std::{fmt, io};

use anyhow::bail;
use platform::StopSignals;

/// The error of a run that a signal has ended.
#[derive(Debug)]
pub(crate) struct Interrupted {
    /// What a shell reports for a process that the signal has killed.
    pub exit_code: u8,
}

impl fmt::Display for Interrupted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("interrupted")
    }
}

/// The caught signals. The default catches none.
#[derive(Default)]
pub(crate) struct Signals(Option<StopSignals>);

impl Signals {
    /// The handlers stay installed, so all later work must go through [`Self::race`].
    pub(crate) fn catch() -> io::Result<Self> {
        Ok(Self(Some(StopSignals::new()?)))
    }

    /// Runs `work`, but drops it at the next signal.
    pub(crate) async fn race<T>(
        &mut self,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let Some(signals) = &mut self.0 else { return work.await };
        tokio::select! {
            biased;
            signal = signals.recv() => bail!(Interrupted { exit_code: 128 + signal as u8 }),
            result = work => result,
        }
    }
}
