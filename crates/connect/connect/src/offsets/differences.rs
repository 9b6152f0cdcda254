//! The stored reasons why a connector's copy differs from its source.
//!
//! They are source offsets of a connector that does not exist, named after the real one. So they need no further topic or
//! file, they travel with the offsets in a restore or a mirror, and every other kind of worker reads past them.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::{Result, SourcePartition};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Change, ConnectorOffsets, OffsetStore};

const NAME_PREFIX: &str = "__vltava.differences.";
/// Beyond this many in a connector, all keys of the form `SUBJECT (KIND)` with one kind share an entry, as warnings do.
const MAX_DIFFERENCES: usize = 256;
/// Beyond this many such entries, all kinds share one.
const MAX_SHARED: usize = 64;

/// One reason, which is stored under the key of its warning.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Difference {
    /// The table whose snapshot repairs the copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    pub message: String,
    pub task: u32,
    /// The times of the first and the last event.
    pub since_ms: i64,
    pub last_ms: i64,
    /// The connector's tasks wait until a user dismisses it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stops: bool,
}

/// What a task has reported and not stored yet.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Updates {
    pub added: BTreeMap<String, Difference>,
    /// The tables that were read again, with the times at which their snapshots were requested.
    pub copied: BTreeMap<String, i64>,
    /// The keys of the differences that the task has repaired.
    pub resolved: BTreeSet<String>,
}

/// Adds a difference. One that is there already keeps its message and its start.
pub(crate) fn add(all: &mut BTreeMap<String, Difference>, mut key: String, mut new: Difference) {
    // At the limit, the difference joins a shared entry. No snapshot of one table can repair all of such an entry.
    if all.len() >= MAX_DIFFERENCES && !all.contains_key(&key) {
        new.message = format!("{key}: {}", new.message);
        new.table = None;
        key = match key.rsplit_once(" (").filter(|_| all.len() < MAX_DIFFERENCES + MAX_SHARED) {
            Some((_, kind)) => format!("others ({kind}"),
            None => "others".to_owned(),
        };
    }
    let last_ms = new.last_ms;
    let is_repairable = new.table.is_some();
    let stops = new.stops;
    let known = all.entry(key).or_insert(new);
    known.last_ms = known.last_ms.max(last_ms);
    known.stops |= stops;
    // Once an event cannot be repaired by a snapshot, the entry stays so. For example, the table has been dropped since
    // the first event.
    known.table.take_if(|_| !is_repairable);
}

/// The differences of one connector.
pub(crate) struct Differences(ConnectorOffsets);

impl Differences {
    pub fn of(store: &OffsetStore, connector: &str) -> Differences {
        // With `None`, there is no offsets topic of the connector's own, so the entries go to the worker's store.
        Differences(ConnectorOffsets::new(&format!("{NAME_PREFIX}{connector}"), None, store.clone()))
    }

    /// What this worker has read so far, by key.
    pub fn all(&self) -> BTreeMap<String, Difference> {
        let entries = self.0.all().into_iter().filter_map(|(partition, offset)| {
            let difference = serde_json::from_value(Value::Object(offset.ok()?)).ok()?;
            Some((partition.get("key")?.as_str()?.to_owned(), difference))
        });
        entries.collect()
    }

    /// Reads the store to its end.
    pub async fn refresh(&self) -> Result<()> {
        self.0.refresh().await
    }

    /// Applies a task's updates, and writes the entries that have changed.
    /// An event is one report of a difference by the task.
    pub async fn update(&self, updates: Updates) -> Result<()> {
        // `refresh` reads the store to its end, which waits for the open transactions of other sources. A removal needs
        // that, because it would miss an entry or a later event that this worker has not read yet. An addition need not
        // wait.
        if !updates.copied.is_empty() || !updates.resolved.is_empty() {
            self.0.refresh().await?;
        }
        let before = self.all();
        let mut after = before.clone();
        // Resolved keys are removed before the additions, so a key that is in both stays.
        after.retain(|key, _| !updates.resolved.contains(key));
        for (key, new) in updates.added {
            add(&mut after, key, new);
        }
        // A snapshot repairs a difference only if it was requested at or after the last event.
        after.retain(|_, difference| {
            let requested_ms = difference.table.as_ref().and_then(|table| updates.copied.get(table));
            requested_ms.is_none_or(|requested_ms| difference.last_ms > *requested_ms)
        });
        let removed = before.keys().filter(|key| !after.contains_key(*key)).map(|key| change(key, None));
        let changed = after
            .iter()
            .filter(|(key, difference)| before.get(*key) != Some(difference))
            .map(|(key, difference)| change(key, Some(difference)));
        self.write(removed.chain(changed).collect()).await
    }

    /// Removes the difference with this key, or all. Returns the keys that it has removed.
    pub async fn dismiss(&self, key: Option<&str>) -> Result<Vec<String>> {
        self.0.refresh().await?;
        let keys: Vec<String> = self.all().into_keys().filter(|known| key.is_none_or(|key| key == known)).collect();
        self.write(keys.iter().map(|key| change(key, None)).collect()).await?;
        // This reads the removals back, so that `all` omits them when the call returns.
        self.0.refresh().await?;
        Ok(keys)
    }

    async fn write(&self, changes: Vec<Change>) -> Result<()> {
        if changes.is_empty() { Ok(()) } else { self.0.write(&changes).await }
    }
}

/// The source offset that stores a difference. `None` removes it.
fn change(key: &str, difference: Option<&Difference>) -> Change {
    let offset = difference.and_then(|difference| serde_json::to_value(difference).ok()?.as_object().cloned());
    (SourcePartition::from_iter([("key".to_owned(), key.into())]), offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(time_ms: i64, table: &str) -> (String, Difference) {
        let difference = Difference {
            table: Some(table.to_owned()),
            message: "m".to_owned(),
            task: 0,
            since_ms: time_ms,
            last_ms: time_ms,
            stops: false,
        };
        (format!("{table} (truncate)"), difference)
    }

    #[tokio::test]
    async fn only_a_snapshot_that_was_requested_later_ends_a_difference() {
        let directory = tempfile::tempdir().unwrap();
        let open =
            async || Differences::of(&OffsetStore::in_file(directory.path().join("offsets")).await.unwrap(), "c");
        for added in [vec![at(1, "a"), at(1, "b")], vec![at(9, "b")]] {
            open().await.update(Updates { added: added.into_iter().collect(), ..Updates::default() }).await.unwrap();
        }
        let copied = [("a".to_owned(), 5), ("b".to_owned(), 5)].into();
        open().await.update(Updates { copied, ..Updates::default() }).await.unwrap();
        let (key, first) = at(1, "b");
        assert_eq!(open().await.all(), [(key, Difference { last_ms: 9, ..first })].into());
    }

    #[test]
    fn differences_beyond_the_limit_share_one_entry() {
        let mut all = BTreeMap::new();
        for (key, difference) in (0..MAX_DIFFERENCES * 2).map(|number| at(1, &number.to_string())) {
            add(&mut all, key, difference);
        }
        assert_eq!((all.len(), &all["others (truncate)"].table), (MAX_DIFFERENCES + 1, &None));
    }
}
