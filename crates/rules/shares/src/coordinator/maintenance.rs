//! Keeps the share coordinator's log short. A *key* is one share partition, and a *snapshot* is a record with its whole
//! state. A checkpoint gives every key a new snapshot, so the next coordinator reads only the log's tail. Pruning
//! deletes what was already redundant one interval ago: by then the replicas have the newer snapshots on disk, and a
//! power cut cannot take both.

use std::time::Duration;

use state_machine::{DRIVER, Now};
use types::Offset;

use super::ledger::Decision;
use super::record::{Snapshot, Value, record_bytes};
use super::{Answer, ShareCoordinator, ShareKey, ShareStateRecord, Soft};

/// With much state, checkpoints are further apart: one record for this many bytes of it.
const STATE_BYTES_PER_RECORD: usize = 32;

impl ShareCoordinator {
    /// When `maintain` is due: zero for at once, and `None` while the log is empty. `soft` is the coordinator's
    /// in-memory state.
    pub(super) fn next_maintenance(&self, soft: &Soft) -> Option<Duration> {
        if soft.is_checkpointing || self.has_long_tail(soft) {
            return Some(Duration::ZERO);
        }
        // `position` is the base offset of the log's last record batch.
        let has_records = self.position > 0 || !self.entries.is_empty();
        has_records.then_some(soft.next_checkpoint.min(soft.next_prune))
    }

    /// Whether so many records follow the last checkpoint that the next one is due before its time.
    fn has_long_tail(&self, soft: &Soft) -> bool {
        let limit = soft.options.records_per_checkpoint.max((self.bytes / STATE_BYTES_PER_RECORD) as i64);
        // `last_write` is the log position when a request last wrote, and `checkpoint` is the offset at which the
        // latest checkpoint started, so the difference counts records.
        soft.last_write - soft.checkpoint >= limit
    }

    /// Does one step of maintenance: pruning if that is due, and otherwise the next record batch of a checkpoint.
    pub(super) fn maintain(&self, soft: &mut Soft, now: Now) -> Decision {
        if now.monotonic >= soft.next_prune {
            return self.prune(soft, now);
        }
        if !soft.is_checkpointing && (now.monotonic >= soft.next_checkpoint || self.has_long_tail(soft)) {
            soft.next_checkpoint = now.after_ms(soft.options.cold_snapshot_interval_ms);
            // Every snapshot up to the last write of a request is replaced. If no request has written since the last
            // checkpoint, all snapshots are newer than that, and nothing is written.
            soft.checkpoint = soft.last_write + 1;
            soft.is_checkpointing = true;
        }
        let records = if soft.is_checkpointing { self.continue_checkpoint(soft, now) } else { Vec::new() };
        Decision { records, answers: Vec::new() }
    }

    /// Writes tombstones for deleted topics, or, once none are left, has the log's redundant start deleted.
    fn prune(&self, soft: &mut Soft, now: Now) -> Decision {
        // A topic can be deleted while no coordinator is loaded, so each key's partition is looked up in the metadata.
        let records = self.tombstones(soft, |key| !soft.exists(key));
        if !records.is_empty() {
            // `next_prune` stays due, so the next call continues.
            return Decision { records, answers: Vec::new() };
        }

        // What is redundant now is deleted only in the next round.
        soft.next_prune = now.after_ms(soft.options.prune_interval_ms);
        let prune_before = std::mem::replace(&mut soft.prunable, self.oldest_snapshot());
        // The ticket `DRIVER` addresses the code that owns the log. It deletes the log's start only when all records
        // written so far are committed.
        Decision::answer(DRIVER, Answer::Prune(prune_before))
    }

    /// The offset from which the log is needed. Without any key, that is only the last record batch.
    fn oldest_snapshot(&self) -> Offset {
        self.entries.values().map(|entry| entry.snapshot_at).min().unwrap_or(self.position)
    }

    /// Returns one record batch of new snapshots, for the keys whose snapshot is before the offset `soft.checkpoint`.
    /// It ends the checkpoint if no such key remains. `soft` is the coordinator's in-memory state.
    fn continue_checkpoint(&self, soft: &mut Soft, now: Now) -> Vec<ShareStateRecord> {
        let checkpoint = soft.checkpoint;
        let mut admits = batch_limit(soft);
        // `snapshot_at` is the offset of a key's last snapshot, and `current` is that snapshot with the later updates
        // applied. Its `batches` are ranges of offsets with their delivery state.
        let mut outdated = self.entries.iter().filter(|(_, entry)| entry.snapshot_at < checkpoint).peekable();
        let mut batch = Vec::new();
        while let Some(next) =
            outdated.next_if(|(key, entry)| admits(record_bytes(key, entry.current.state.batches.len())))
        {
            batch.push(next);
        }
        // The records are applied after this call, so the next call finds only the remaining keys outdated.
        soft.is_checkpointing = outdated.peek().is_some();

        // `replay_from` tells a new coordinator where it may start to read. That is safe only with the last batch of
        // snapshots, so the earlier batches name no offset.
        let replay_from = if soft.is_checkpointing { types::NO_OFFSET } else { checkpoint };
        let records = batch.into_iter().map(|(key, entry)| {
            // The epoch numbers the snapshots of a key. Each update names the epoch of the snapshot that it follows.
            let epoch = entry.current.epoch.wrapping_add(1);
            let snapshot = Snapshot { epoch, written_ms: now.wall_ms, ..entry.current.clone() };
            ShareStateRecord { key: key.clone(), value: Value::Snapshot { snapshot, replay_from } }
        });
        records.collect()
    }

    /// As many tombstones as one record batch holds.
    pub(super) fn tombstones(&self, soft: &Soft, is_gone: impl Fn(&ShareKey) -> bool) -> Vec<ShareStateRecord> {
        let mut admits = batch_limit(soft);
        // A tombstone has no state batches.
        let keys = self.entries.keys().filter(|key| is_gone(key)).take_while(|key| admits(record_bytes(key, 0)));
        keys.map(|key| ShareStateRecord { key: key.clone(), value: Value::Tombstone }).collect()
    }
}

/// Admits records by their size while they fit into one record batch, and always the first.
fn batch_limit(soft: &Soft) -> impl FnMut(usize) -> bool + use<> {
    let limit = soft.options.max_record_bytes;
    let mut used = 0;
    move |bytes| {
        let is_first = used == 0;
        used += bytes;
        is_first || used <= limit
    }
}
