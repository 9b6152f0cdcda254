//! The header with which change capture identifies the columns of a table across renames.

use std::collections::BTreeMap;

use serde_json::Value as Json;
use vltava_client::ConsumerRecord;

use crate::reads;

const IDS_HEADER: &str = "__vltava.column.ids";

/// A column's first name, and a number that tells it from earlier columns with that name.
type Id = (String, i64);

#[derive(Default)]
pub(crate) struct ColumnIds {
    /// Ids can be compared only within a lineage, which ends when the offsets of the capturing connector are reset.
    lineage: i64,
    /// It rises with each rename and drop.
    version: i64,
    /// By field. The id of any other field is its name with 0.
    ids: BTreeMap<String, Id>,
}

impl ColumnIds {
    pub(crate) fn header(record: &ConsumerRecord) -> Option<&[u8]> {
        reads::header(record, IDS_HEADER)
    }

    /// The ids in the header of the latest record. Among records with one timestamp, the highest version wins.
    pub(crate) fn newest(records: &[ConsumerRecord]) -> Option<ColumnIds> {
        let all = records.iter().filter_map(|record| Some((record.timestamp_ms, Self::parse(Self::header(record)?)?)));
        all.max_by_key(|(time_ms, ids)| (*time_ms, ids.version)).map(|(_, ids)| ids)
    }

    /// The header is JSON text, which a header converter may have quoted and put into an envelope.
    fn parse(header: &[u8]) -> Option<ColumnIds> {
        let outer: Json = serde_json::from_slice(header).ok()?;
        let json = match outer.get("payload").unwrap_or(&outer) {
            Json::String(text) => serde_json::from_str(text).ok()?,
            other => other.clone(),
        };
        let ids = serde_json::from_value(json["ids"].clone()).ok()?;
        Some(ColumnIds { lineage: json["lineage"].as_i64()?, version: json["version"].as_i64()?, ids })
    }

    /// Whether these are the ids of events without a header, whose columns all have their first names.
    fn is_unset(&self) -> bool {
        self.version == 0 && self.ids.is_empty()
    }

    /// Finds the name under which a change event has the column that `self` calls `name`. `header` is the event's
    /// `IDS_HEADER`. `None` if the name is the same, if the event has no such column, or if its ids cannot be compared.
    pub(crate) fn other_name(&self, name: &str, header: Option<&[u8]>) -> Option<String> {
        let of_event = match header {
            // The ids of another lineage mean nothing here. But unset ids have no lineage, and fit any.
            Some(header) => Self::parse(header).filter(|parsed| self.is_unset() || parsed.lineage == self.lineage)?,
            // An event without the header has all its columns under their first names.
            None => ColumnIds::default(),
        };
        let id = self.ids.get(name).cloned().unwrap_or_else(|| (name.to_owned(), 0));
        let listed = of_event.ids.iter().find(|(_, other)| **other == id).map(|(field, _)| field.clone());

        let (first_name, number) = id;
        // A column with the number 0 need not be listed. It then has its first name, unless the event lists that name
        // for another column.
        let has_first_name = number == 0 && !of_event.ids.contains_key(&first_name);
        listed.or(has_first_name.then_some(first_name)).filter(|field| field != name)
    }
}
