//! Finds the source connectors in the backup of Connect's config topic. After a restore, their stored offsets may be
//! ahead of the last records that they have written, which the backup may lack.

use std::collections::BTreeSet;
use std::ops::Range;

use batch::{Batches, Records};
use bucket_client::{Store, StoreError};
use bytes::Bytes;
use replica_manager::fetchers::Downloads;
use serde_json::Value;
use types::{Offset, SharedSort};

use crate::wal::objects::{self, if_readable};
use crate::wal::segments::{LogReader, read_manifest};
use crate::wal::survey::Inventory;

/// Further connectors of one topic are not named.
const MAX_CONNECTORS: usize = 10_000;

/// The names of the source connectors.
pub(super) type Sources = BTreeSet<String>;

/// Replays the topic's only partition, whose objects `inventory` lists. The restore reports a missing or corrupt object
/// by itself, so this skips it: `if_readable` gives `None`.
pub(super) async fn read(store: &Store, downloads: &Downloads, inventory: &Inventory) -> Result<Sources, StoreError> {
    // The plan is the log that the partition's objects describe: remote segments, and then the later batches. Those
    // are pieces of WAL objects, which are uploads with the recent batches of many partitions.
    let plan = inventory.plan();
    let mut sources = Sources::new();
    let mut segments = inventory.segments.clone();
    // `shared_sort_by_key` gives the result of `sort_by_key` with less generated code.
    segments.shared_sort_by_key(|segment| segment.start);

    // The segments of different leaders can overlap.
    let mut next_offset = plan.offsets.start;
    for segment in segments {
        if segment.end <= next_offset {
            continue;
        }
        let path = segment.path(&inventory.id);
        let Some(manifest) = if_readable(read_manifest(store, &path).await)? else { continue };
        let mut reader = LogReader::new(store, &path, &manifest);
        while let Some(batches) = if_readable(reader.read().await)?.flatten() {
            replay(&mut sources, &batches.into(), next_offset..plan.offsets.end);
        }
        next_offset = segment.end;
    }

    for piece in plan.pieces {
        if let Some(batches) = if_readable(objects::read_section(downloads, piece.section.reference).await)? {
            replay(&mut sources, &batches, piece.offsets);
        }
    }
    Ok(sources)
}

/// Applies the records of the batches that end within these offsets.
fn replay(sources: &mut Sources, batches: &Bytes, offsets: Range<Offset>) {
    for batch in Batches::stored(batches).map_while(Result::ok).filter(|batch| offsets.contains(&batch.last_offset())) {
        let bytes = batches.slice_ref(batch.bytes());
        let Ok(records) = Records::new(&bytes) else { continue };
        for record in records.map_while(Result::ok) {
            apply(sources, record.key.as_deref().unwrap_or_default(), record.value.as_deref());
        }
    }
}

/// Applies one record. A connector's config has the key `connector-<name>`, and a tombstone deletes it.
fn apply(sources: &mut Sources, key: &[u8], value: Option<&[u8]>) {
    let Some(name) = str::from_utf8(key).ok().and_then(|key| key.strip_prefix("connector-")) else { return };
    sources.remove(name);
    let Some(config) = value.and_then(|json| serde_json::from_slice::<Value>(json).ok()) else { return };
    let text = |key: &str| config["properties"][key].as_str().unwrap_or_default().trim().to_ascii_lowercase();

    // Every sink names its topics. So do MirrorMaker's connectors, which are sources.
    let names_topics = !text("topics").is_empty() || !text("topics.regex").is_empty();
    let class = text("connector.class");
    let is_source = !names_topics || class.rsplit('.').next().is_some_and(|name| name.contains("source"));
    if is_source && sources.len() < MAX_CONNECTORS {
        sources.insert(name.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sources_are_named_but_no_sink_and_no_deleted_connector() {
        let mut sources = Sources::new();
        for (name, properties) in [
            ("shop", Some(json!({"connector.class": "postgres"}))),
            ("lines", Some(json!({"connector.class": "file-source", "topic": "t"}))),
            ("copy", Some(json!({"connector.class": "org.example.MirrorSourceConnector", "topics": ".*"}))),
            ("sink", Some(json!({"connector.class": "org.opensource.FileSink", "topics.regex": "t"}))),
            ("gone", Some(json!({"connector.class": "mysql"}))),
            ("gone", None),
        ] {
            let value = properties.map(|properties| json!({ "properties": properties }).to_string());
            apply(&mut sources, format!("connector-{name}").as_bytes(), value.as_deref().map(str::as_bytes));
        }
        apply(&mut sources, b"task-lines-0", Some(b"{}"));
        assert_eq!(Vec::from_iter(sources), ["copy", "lines", "shop"]);
    }
}
