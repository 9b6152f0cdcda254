//! What a report lacks: a warning on standard error for each part, and the field `unknown` of its document.
//!
//! A missing *part* is something that the command could not read, such as the response of one broker. The *document* is
//! the report as JSON, which `--json` prints instead of the text.

use serde_json::Value;
use vltava_client::{Admin, Unknowns};

use super::{Report, Trouble};
use crate::output::explain;
use crate::screen;

const FIELD: &str = "unknown";

impl Report {
    /// Makes the report name everything that this [recording](Admin::recording) client could not read.
    #[must_use]
    pub fn read_by(mut self, admin: &Admin) -> Report {
        self.unknowns = admin.unknowns();
        self
    }

    /// Warns of the missing parts that the report does not name yet, and adds them to its document.
    pub(super) fn add_unknowns(&mut self, as_json: bool) {
        let failures: Vec<String> = self.failures.iter().map(Trouble::text).collect();
        // A command may have filled the field itself, and its entries are kept.
        let mut listed = self.document.get(FIELD).and_then(Value::as_array).cloned().unwrap_or_default();

        // A missing part needs no warning if the output that the user will see names it already. With `as_json` the
        // text is not printed, so its lines do not count.
        let mut reported: Vec<&str> = failures.iter().map(String::as_str).collect();
        reported.extend(listed.iter().filter_map(Value::as_str));
        if !as_json {
            reported.extend(self.text.lines());
        }

        let sentences = warn_of_unknowns(&self.unknowns, &reported);
        if !sentences.is_empty() {
            listed.extend(sentences.into_iter().map(Value::String));
            self.set(FIELD, listed);
        }
    }
}

/// Prints a warning for each missing part that no line in `reported` names, and returns these sentences.
pub fn warn_of_unknowns(unknowns: &Unknowns, reported: &[&str]) -> Vec<String> {
    let sentences = unknowns.sentences(reported, explain);
    for sentence in &sentences {
        screen::warn(&screen::visible(sentence));
    }
    sentences
}
