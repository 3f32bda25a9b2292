//! Store-time ranges, and the options that specify them.

use anyhow::bail;
use client::TimeRange;

use crate::context::Context;
use crate::time;

/// An inclusive range of store times, in milliseconds since the epoch.
#[derive(Clone, Copy)]
pub(super) struct StoreTimeRange {
    pub(super) start_ms: Option<i64>,
    pub(super) end_ms: Option<i64>,
}

impl StoreTimeRange {
    /// Parses the start and end that an operator gave.
    ///
    /// # Errors
    /// If either is not a valid time, or the end is before the start.
    pub(super) fn parse(context: &Context, begin: Option<&str>, end: Option<&str>) -> anyhow::Result<Self> {
        let now_ms = context.now_ms();
        let parse = |text: Option<&str>| text.map(|text| time::parse(text, now_ms)).transpose();
        let range = Self { start_ms: parse(begin)?, end_ms: parse(end)? };
        if let (Some(start_ms), Some(end_ms)) = (range.start_ms, range.end_ms)
            && start_ms > end_ms
        {
            bail!(
                "the end time {} is before the start time {}",
                time::format(end_ms),
                time::format(start_ms)
            );
        }
        Ok(range)
    }
}

impl From<StoreTimeRange> for TimeRange {
    fn from(range: StoreTimeRange) -> Self {
        Self { from_ms: range.start_ms.unwrap_or(0), to_ms: range.end_ms.unwrap_or(i64::MAX) }
    }
}

/// The time range options that most commands share.
#[derive(Debug, clap::Args)]
pub(super) struct PeriodArgs {
    /// Earliest store time: now, milliseconds since 1970, or yyyy-MM-dd#HH:mm:ss:SSS
    #[arg(short = 'b', long = "beginTimestamp", value_name = "TIME")]
    begin: Option<String>,
    /// Latest store time
    #[arg(short = 'e', long = "endTimestamp", value_name = "TIME")]
    end: Option<String>,
}

impl PeriodArgs {
    /// Parses the options.
    ///
    /// # Errors
    /// See [`StoreTimeRange::parse`].
    pub(super) fn range(&self, context: &Context) -> anyhow::Result<StoreTimeRange> {
        StoreTimeRange::parse(context, self.begin.as_deref(), self.end.as_deref())
    }
}
