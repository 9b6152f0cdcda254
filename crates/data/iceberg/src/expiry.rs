//! Which snapshots and references expire: the specification's snapshot retention policy, with the writer's defaults.

use std::collections::{HashMap, HashSet};

use crate::Table;
use crate::metadata::{Commit, MAIN, Reference, Requirement, Snapshot, Update};

/// Beyond this much memory for summaries and schemas, snapshots expire early. Each commit loads them all.
const MAX_HISTORY_BYTES: usize = 16 << 20;
/// A schema's memory, for each byte of its JSON.
const SCHEMA_BYTES_PER_BYTE: usize = 10;

/// The keys of a reference. The table's properties with the prefix `history.expire.` are their defaults.
const MAX_REF_AGE: &str = "max-ref-age-ms";
const MAX_SNAPSHOT_AGE: &str = "max-snapshot-age-ms";
const MIN_SNAPSHOTS: &str = "min-snapshots-to-keep";

/// Which snapshots stay where neither the table nor a branch sets a maximum age.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// How long a snapshot stays after the next one.
    pub retention_ms: i64,
    /// The most snapshots that stay.
    pub max_count: usize,
}

impl Table {
    /// Adds the updates that remove expired references and snapshots. A new snapshot in `commit` counts for `main`.
    /// A reference is a branch or a tag. It protects its own snapshot, and a branch also protects its recent ancestors.
    pub fn expire(&self, expiry: Expiry, commit: &mut Commit) {
        let now_ms = self.files.clock.now_ms();
        let added = commit.updates.iter().filter(|update| matches!(update, Update::AddSnapshot { .. })).count();
        let by_id: HashMap<i64, &Snapshot> =
            self.metadata.snapshots.iter().map(|snapshot| (snapshot.snapshot_id, snapshot)).collect();
        let mut snapshots: Vec<&Snapshot> = self.metadata.snapshots.iter().collect();
        snapshots.sort_by_key(|snapshot| snapshot.sequence_number);

        // Without a maximum age, a snapshot is old if its successor is older than the retention, or if it is among the
        // `surplus` oldest, which exceed `max_count` together with the added ones. The newest is never old by this
        // rule.
        let surplus = snapshots.len().saturating_sub(expiry.max_count.saturating_sub(added));
        let cutoff_ms = now_ms.saturating_sub(expiry.retention_ms);
        let pairs = snapshots.windows(2).enumerate();
        let old = pairs.filter(|(index, pair)| *index < surplus || pair[1].timestamp_ms <= cutoff_ms);
        let old_by_default: HashSet<i64> = old.map(|(_, pair)| pair[0].snapshot_id).collect();
        let is_old = |snapshot: &Snapshot, max_age_ms: Option<i64>| match max_age_ms {
            Some(max_age_ms) => now_ms.saturating_sub(snapshot.timestamp_ms) > max_age_ms,
            None => old_by_default.contains(&snapshot.snapshot_id),
        };

        // The snapshots that a reference names, all snapshots in the history of a branch, and those of them that their
        // branch keeps.
        let mut referenced = HashSet::new();
        let mut in_branches = HashSet::new();
        let mut retained = HashSet::new();
        for (name, reference) in &self.metadata.refs {
            let Some(head) = by_id.get(&reference.snapshot_id).copied() else { continue };
            // The specification never expires the reference `main`.
            let max_ref_age_ms = self.retention(Some(reference), MAX_REF_AGE).filter(|_| name != MAIN);
            if max_ref_age_ms.is_some() && is_old(head, max_ref_age_ms) {
                // Another engine may move the reference meanwhile. The commit must then fail instead of removing it.
                let snapshot_id = Some(head.snapshot_id);
                commit.requirements.push(Requirement::AssertRefSnapshotId { r#ref: name.clone(), snapshot_id });
                commit.updates.push(Update::RemoveSnapshotRef { ref_name: name.clone() });
                continue;
            }
            referenced.insert(head.snapshot_id);
            // A tag has no history to retain. `others` has the reference's remaining JSON members.
            if reference.others.get("type").is_some_and(|kind| kind == "tag") {
                continue;
            }

            let max_age_ms = self.retention(Some(reference), MAX_SNAPSHOT_AGE);
            let min_count = self.retention(Some(reference), MIN_SNAPSHOTS).unwrap_or(1);
            let parent = |child: &&Snapshot| by_id.get(&child.parent_snapshot_id?).copied();
            // The limit ends a cycle in corrupt metadata.
            let ancestors = std::iter::successors(Some(head), parent).take(by_id.len());
            // `newer` counts the later snapshots of the branch, including those that this commit adds to `main`.
            for (newer, snapshot) in (if name == MAIN { added as i64 } else { 0 }..).zip(ancestors) {
                in_branches.insert(snapshot.snapshot_id);
                if newer < min_count || !is_old(snapshot, max_age_ms) {
                    retained.insert(snapshot.snapshot_id);
                }
            }
        }

        // This many of the oldest snapshots exceed the memory limit, which overrides the retention of branches.
        let unaffordable = snapshots.len() - self.count_affordable(&snapshots);
        let max_age_ms = self.retention(None, MAX_SNAPSHOT_AGE);
        let expires = |(index, snapshot): &(usize, &&Snapshot)| match snapshot.snapshot_id {
            id if referenced.contains(&id) || Some(id) == self.metadata.current_snapshot_id => false,
            _ if *index < unaffordable => true,
            id if in_branches.contains(&id) => !retained.contains(&id),
            _ => is_old(snapshot, max_age_ms),
        };
        let snapshot_ids: Vec<i64> =
            snapshots.iter().enumerate().filter(expires).map(|(_, snapshot)| snapshot.snapshot_id).collect();
        if !snapshot_ids.is_empty() {
            commit.updates.push(Update::RemoveSnapshots { snapshot_ids });
        }
    }

    /// A retention setting of a reference, or else the table's default for it. Without a reference, only the table's
    /// counts.
    fn retention(&self, reference: Option<&Reference>, key: &str) -> Option<i64> {
        let of_table = || self.metadata.properties.get(&format!("history.expire.{key}"))?.trim().parse().ok();
        reference.and_then(|reference| reference.others.get(key)?.as_i64()).or_else(of_table)
    }

    /// How many of the last snapshots fit into [`MAX_HISTORY_BYTES`].
    fn count_affordable(&self, snapshots: &[&Snapshot]) -> usize {
        let schemas = self.metadata.schemas.iter();
        // Snapshots share schemas, so each schema counts only for the newest snapshot that has it.
        let mut uncounted: HashMap<_, _> = schemas.map(|schema| (schema["schema-id"].as_i64(), schema)).collect();
        let mut bytes = 0;
        let fits = |snapshot: &&&Snapshot| {
            let schema = uncounted.remove(&snapshot.schema_id.map(i64::from));
            bytes += schema.map_or(0, |schema| SCHEMA_BYTES_PER_BYTE * schema.to_string().len());
            bytes += snapshot.summary.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
            bytes <= MAX_HISTORY_BYTES
        };
        snapshots.iter().rev().take_while(fits).count()
    }
}
