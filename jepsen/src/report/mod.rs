//! The results of a run: statistics, scenario gates, and the text, HTML and JSON reports.

mod gates;
mod html;
mod stats;
mod text;

use serde::Serialize;

pub use gates::{coverage, limits};
pub use html::{ReportInput, render_html};
pub use stats::{FaultStats, Quantiles, Stats, Window, stats};
pub use text::render;

use crate::checker::{Validity, Verdict};

/// The contents of `results.json`.
#[derive(Debug, Serialize)]
pub struct Results {
    /// The scenario's name.
    pub scenario: String,
    /// A one-line description of the group under test.
    pub subject: String,
    /// The nodes' names.
    pub nodes: Vec<String>,
    /// The arguments to `trireme chaos` that repeat the run.
    pub again: String,
    /// The random seed.
    pub seed: u64,
    /// The overall verdict.
    pub validity: Validity,
    /// Why the run did not finish, if it did not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub harness_failure: Option<String>,
    /// The verdict of each checker and gate.
    pub verdicts: Vec<Verdict>,
    /// The statistics.
    pub stats: Stats,
}

impl Results {
    /// The number of checks that passed, which excludes those that did not apply.
    fn passed_checks(&self) -> usize {
        self.verdicts.iter().filter(|verdict| verdict.validity == Validity::Valid).count()
    }
}
