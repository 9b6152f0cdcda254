//! The warning of a field that no record has, which is usually misspelt.

use std::collections::BTreeSet;

use record_filter::{Cell, Column, Fields};

/// The number of records whose fields are suggested.
const SAMPLED_RECORDS: u64 = 20;

pub(super) struct Unseen {
    /// The columns, each a field that the user has named, that no observed record has had so far.
    columns: Vec<Column>,
    /// The fields that the first records have, from which the warning suggests one.
    known_paths: BTreeSet<String>,
    records: u64,
}

impl Unseen {
    pub(super) fn new(columns: Vec<Column>) -> Unseen {
        Unseen { columns, known_paths: BTreeSet::new(), records: 0 }
    }

    /// Removes the columns that this record has from the unseen ones.
    pub(super) fn observe(&mut self, fields: &Fields<'_>) {
        self.records += 1;
        self.columns.retain(|column| fields.typed_cell(column) == Cell::Missing);
        if !self.columns.is_empty() && self.records <= SAMPLED_RECORDS {
            self.known_paths.extend(fields.paths());
        }
    }

    /// Warns of each column that no record had, and suggests a similar field. `records` is what the message calls the
    /// observed records, in the singular.
    pub(super) fn warn(&self, records: &str) {
        // A path that differs only in case and punctuation is the best suggestion. The next best is one within a few
        // edits.
        let letters = |path: &str| path.to_lowercase().replace(|letter: char| !letter.is_alphanumeric(), "");
        // Without any record, nothing shows that a field is misspelt. `source` is the field's path as it was typed.
        let names: BTreeSet<&str> = self.columns.iter().filter(|_| self.records > 0).map(Column::source).collect();
        for name in names {
            let known = || self.known_paths.iter().map(String::as_str);
            let nearest =
                known().find(|path| letters(path) == letters(name)).or_else(|| config::nearest_of(known(), name));
            let guess = nearest.map(|path| format!("; did you mean {path}?")).unwrap_or_default();
            // The suggestion comes from a record, so `visible` escapes its control characters.
            terminal::warn(&terminal::visible(&format!("no {records} has {name}{guess}")));
        }
    }
}
