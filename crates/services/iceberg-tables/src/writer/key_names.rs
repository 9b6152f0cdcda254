//! Keeps a row's identity when a key column is renamed. A key in JSON has its columns' names, so its bytes change then.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use vltava_client::ConsumerRecord;

use super::{Need, Writer};
use crate::values::debezium::{self, ColumnIds, key_payload};
use crate::values::scanner;

const MAX_RENAMED_KEYS: usize = 64;
const MAX_NAME_BYTES: usize = 4096;
const TOO_MANY: &str = "its source has had too many renames of key columns, so rows may be there twice";

/// Pairs of a key's names and those that it had first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyNames(Vec<(Vec<String>, Vec<String>)>);

impl KeyNames {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The names that the key's columns had first. They are `names` itself if there was no rename.
    pub(super) fn first<'a>(&'a self, names: &'a [String]) -> &'a [String] {
        self.0.iter().find(|(renamed, _)| renamed == names).map_or(names, |(_, first)| first)
    }

    /// The bytes that identify a key's row, whatever its columns were named at the time.
    #[inline]
    pub(super) fn identity<'a>(&self, payload: &'a [u8]) -> Cow<'a, [u8]> {
        match if self.is_empty() { None } else { members(payload) } {
            Some((names, values)) => {
                serde_json::to_vec(&(self.first(&names), values)).expect("they are strings").into()
            }
            None => payload.into(),
        }
    }

    /// `None` unless the header shows a new rename of this key's columns.
    /// Otherwise returns these pairs with that rename. `payload` is the key without its schema.
    fn with(&self, payload: &[u8], header: &ColumnIds) -> Option<KeyNames> {
        let (names, _) = members(payload)?;
        // The first part of a column's id is the name that it had first in its lineage, which is one series of ids.
        let in_lineage = Vec::from_iter(names.iter().map(|name| header.ids.get(name).map_or(name, |id| &id.0).clone()));
        let first = self.first(&in_lineage).to_vec();
        // Nothing was renamed, or the rename is already known.
        if first == names || self.first(&names) != names {
            return None;
        }

        let mut pairs = self.0.clone();
        // Keys that led to these names now lead to the first ones too.
        for (_, earlier) in pairs.iter_mut().filter(|(_, earlier)| *earlier == names) {
            earlier.clone_from(&first);
        }
        pairs.push((names, first));
        Some(KeyNames(pairs))
    }

    fn is_within_limits(&self) -> bool {
        let bytes =
            |(names, first): &(Vec<String>, Vec<String>)| names.iter().chain(first).map(|name| name.len() + 1).sum();
        self.0.len() <= MAX_RENAMED_KEYS && self.0.iter().map(bytes).max() <= Some(MAX_NAME_BYTES)
    }
}

/// The names and the values' text of a JSON object.
pub(super) fn members(payload: &[u8]) -> Option<(Vec<String>, Vec<&str>)> {
    let mut scanner = scanner(std::str::from_utf8(payload).ok()?);
    let mut names = Vec::new();
    let mut values = Vec::new();
    // `open` and `more` return whether a member follows before the closing brace. `skip` returns a value's text.
    let mut has_more = scanner.peek() == Some(b'{') && scanner.open(b'}').ok()?;
    while has_more {
        names.push(scanner.name().ok()?.into_owned());
        values.push(scanner.skip().ok()?);
        has_more = scanner.more(b'}').ok()?;
    }
    scanner.finish().ok()?;
    (!names.is_empty()).then_some((names, values))
}

impl Writer {
    /// Notes a rename of the record's key columns. Rows are matched by their keys' hashes, which a rename changes,
    /// so it returns `Need::Commit` while rows are pending.
    #[inline]
    pub(super) fn follow_key_names(&mut self, record: &ConsumerRecord) -> Result<(), Need> {
        // `target` is the table, once it exists. This concerns only one that is written from a database's change
        // events.
        let Some(target) = self.target.as_mut().filter(|target| target.mode.has_change_events()) else { return Ok(()) };
        // Vltava's connectors add the header with the columns' ids once a column has been renamed.
        let Some((header, key)) = debezium::ids_header(record).zip(record.key.as_ref()) else { return Ok(()) };
        // The last header that was checked is remembered, because most events repeat it.
        if target.key_header.as_ref() == Some(header) {
            return Ok(());
        }

        let renamed =
            debezium::parse_header(header).and_then(|ids| self.progress.key_names.with(key_payload(key), &ids));
        match renamed {
            // The rename is ignored. `difference` says why the table may no longer match the topic, and is reported as
            // the condition `table-differs`.
            Some(names) if !names.is_within_limits() => _ = self.progress.difference.get_or_insert(TOO_MANY.to_owned()),
            // The table has uncommitted rows or deletes. The caller commits them, and passes the same record again.
            Some(_) if target.has_rows() => return Err(Need::Commit),
            Some(names) => {
                // The hasher applies the names to further keys, and `progress` stores them with the next commit.
                target.upserts.hasher.names = Arc::new(names.clone());
                self.progress.key_names = names;
                // The result of a scan for the keys in the topic's log has the old hashes, so it is discarded.
                self.log_keys = None;
            }
            None => {}
        }
        target.key_header = Some(Bytes::copy_from_slice(header));
        Ok(())
    }
}
