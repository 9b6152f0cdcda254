//! The warning of a field that no record has, which is usually misspelt.

use std::collections::BTreeSet;

use record_filter::{Cell, Column, Fields};

/// The number of records whose fields are suggested.
const SAMPLED_RECORDS: u64 = 20;

pub(super) struct Unseen {
    columns: Vec<Column>,
    known_paths: BTreeSet<String>,
    records: u64,
}

impl Unseen {
    pub(super) fn new(columns: Vec<Column>) -> Unseen {
        Unseen { columns, known_paths: BTreeSet::new(), records: 0 }
    }

    pub(super) fn observe(&mut self, fields: &Fields<'_>) {
        self.records += 1;
        self.columns.retain(|column| fields.typed_cell(column) == Cell::Missing);
        if !self.columns.is_empty() && self.records <= SAMPLED_RECORDS {
            self.known_paths.extend(fields.paths());
        }
    }

    /// `records` names those that were observed, in the singular.
    pub(super) fn warn(&self, records: &str) {
        let letters = |path: &str| path.to_lowercase().replace(|letter: char| !letter.is_alphanumeric(), "");
        let names: BTreeSet<&str> = self.columns.iter().filter(|_| self.records > 0).map(Column::source).collect();
        for name in names {
            let known = || self.known_paths.iter().map(String::as_str);
            let nearest =
                known().find(|path| letters(path) == letters(name)).or_else(|| config::nearest_of(known(), name));
            let guess = nearest.map(|path| format!("; did you mean {path}?")).unwrap_or_default();
            terminal::warn(&terminal::visible(&format!("no {records} has {name}{guess}")));
        }
    }
}
