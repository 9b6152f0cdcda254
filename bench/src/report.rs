//! The results of a run and their presentation: medians, spreads, ratios and verdicts.

mod comparison;
pub mod markdown;
pub mod plot;
pub mod publish;
pub mod raw;

use crate::failure::Failure;
use crate::leg::Measurement;
use crate::rows::Row;

pub use self::comparison::{Comparison, Spread, Verdict};

/// Everything that a run has found.
pub struct Report {
    /// The program that the subject is compared with; `None` if the subject was measured alone.
    pub reference: Option<String>,
    /// The program that is judged.
    pub subject: String,
    /// Machine, programs, settings.
    pub facts: Vec<String>,
    /// What makes the figures less trustworthy.
    pub warnings: Vec<String>,
    /// The rows that were run.
    pub rows: Vec<RowResult>,
}

/// The rounds of a row.
pub struct RowResult {
    /// The row.
    pub row: &'static Row,
    /// Its rounds in order.
    pub rounds: Vec<Round>,
}

/// One leg of each.
pub struct Round {
    /// The reference's, where there is one.
    pub reference: Option<Result<Measurement, Failure>>,
    /// The subject's.
    pub subject: Result<Measurement, Failure>,
}

impl Round {
    /// Is one of its legs [disturbed](Measurement::is_disturbed)?
    pub fn is_disturbed(&self) -> bool {
        self.reference.iter().chain([&self.subject]).flatten().any(Measurement::is_disturbed)
    }
}
