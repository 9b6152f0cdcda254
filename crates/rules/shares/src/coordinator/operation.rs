//! The operations on one share partition (APIs 83 to 87), and their fencing.
//!
//! `Soft` is the state that the coordinator keeps only in memory, such as its settings and its view of the cluster's
//! partitions. A `Value` is a record for its log: a snapshot of a state, an update to the last snapshot, or a
//! tombstone.

use state_machine::{Now, for_newcomers};
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NO_OFFSET, Offset};

use super::ledger::Entry;
use super::order::{Fence, OrderId};
use super::record::{Snapshot, Value, record_bytes};
use super::{LogEpoch, ShareCoordinator, ShareKey, ShareState, Soft, merge};

/// An operation on one share partition. An epoch of -1 is not checked.
#[derive(Clone, Debug)]
pub enum Operation {
    /// Creates or resets the state.
    Initialize {
        /// The group epoch.
        state_epoch: i32,
        /// With -1, the leader applies `share.auto.offset.reset`.
        start_offset: Offset,
    },
    /// Returns the state to the partition leader with this epoch, and fences earlier leaders.
    Read(LeaderEpoch),
    /// Merges a change into the state.
    Write(ShareState),
    /// Removes the state.
    Delete,
    /// Returns the state without its batches.
    Summary,
}

impl ShareCoordinator {
    /// Returns the record to write, if any, and the response. Only `Read` and `Summary` respond with a state, and the
    /// others with the default.
    ///
    /// An order is a group coordinator's request to initialize or delete a state. `order` identifies it by that
    /// coordinator's log position, if the request has one.
    pub(super) fn operate(
        &self,
        soft: &Soft,
        now: Now,
        key: &ShareKey,
        operation: Operation,
        order: Option<OrderId>,
    ) -> Result<(Option<Value>, ShareState), ErrorCode> {
        // The key of a record stores the length of the group id as an int16.
        if key.partition < 0 || key.group.is_empty() || key.group.len() > i16::MAX as usize {
            return Err(ErrorCode::InvalidRequest);
        }
        // `exists` looks up the key's topic partition in the cluster's metadata, not the state.
        if !soft.exists(key) {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }

        let entry = self.entries.get(key);
        // The fence is the order that last initialized the state. An earlier order is late, and must not reset or
        // delete that state. The fence expires after a timeout, which is why it needs the time.
        if let Some(entry) = entry
            && let Some(fence) = entry.current.fence
            && let Some(id) = order
            && fence.rejects(id, now.wall_ms)
        {
            return Err(ErrorCode::FencedStateEpoch);
        }

        let value = match operation {
            Operation::Initialize { state_epoch, .. }
                if entry.is_some_and(|entry| is_repeated(entry, state_epoch, order)) =>
            {
                None
            }
            Operation::Initialize { state_epoch, start_offset } => {
                let mut value = initialize(key, entry, soft, now, state_epoch, start_offset)?;
                // This order becomes the fence. Without an order, the snapshot keeps the previous fence.
                if let (Some(Value::Snapshot { snapshot, .. }), Some(id)) = (&mut value, order) {
                    snapshot.fence = Some(Fence { id, at_ms: now.wall_ms });
                }
                value
            }
            Operation::Read(leader_epoch) => {
                let entry = led_at(entry, leader_epoch)?;
                let stored = &entry.current.state;
                let state = ShareState { leader_epoch: leader_epoch.max(stored.leader_epoch), ..stored.clone() };
                if leader_epoch <= stored.leader_epoch {
                    return Ok((None, state));
                }

                // Storing the new leader's epoch fences the earlier leaders. A change without batches keeps the stored
                // ones.
                let change = ShareState { batches: Vec::new(), ..state };
                return Ok((Some(write(entry, soft, now, &change)), state));
            }
            Operation::Write(change) => {
                let entry = led_at(entry, change.leader_epoch)?;
                check_write(key, &entry.current.state, &change, soft)?;
                Some(write(entry, soft, now, &change))
            }
            Operation::Delete => entry.map(|_| Value::Tombstone),
            Operation::Summary => {
                let summary = entry.map(|entry| ShareState { batches: Vec::new(), ..entry.current.state });
                return Ok((None, summary.unwrap_or_default()));
            }
        };
        Ok((value, ShareState::default()))
    }
}

/// Whether this order has initialized the state already. A late copy of it must not erase the progress since.
fn is_repeated(entry: &Entry, state_epoch: i32, order: Option<OrderId>) -> bool {
    entry.current.state.state_epoch == state_epoch && entry.current.fence.is_some_and(|fence| Some(fence.id) == order)
}

/// The snapshot that creates or resets the state; `None` if the request is a repetition that changes nothing.
fn initialize(
    key: &ShareKey,
    entry: Option<&Entry>,
    soft: &Soft,
    now: Now,
    state_epoch: i32,
    start_offset: Offset,
) -> Result<Option<Value>, ErrorCode> {
    if start_offset < NO_OFFSET {
        return Err(ErrorCode::InvalidRequest);
    }

    let stored = entry.map(|entry| &entry.current.state);
    if let Some(stored) = stored {
        if state_epoch != NO_EPOCH && state_epoch < stored.state_epoch {
            return Err(ErrorCode::FencedStateEpoch);
        }
        // A late copy of the first request must not erase the progress since: the group would skip to the log's end.
        if state_epoch == stored.state_epoch && start_offset == NO_OFFSET {
            return Ok(None);
        }
    } else if soft.bytes.total().get() >= for_newcomers(soft.options.max_bytes) {
        // A new key is rejected near the node's memory limit, whose last eighth is reserved for existing keys. The note
        // lets the node report the limit to the operator.
        soft.rejections.note(&state_machine::limits::OFFSET_MEMORY);
        return Err(ErrorCode::PolicyViolation);
    }

    let partition_epoch = soft.partitions.leader_epoch(key.topic_id, key.partition);
    // `complete_count` is unknown until a leader has chosen the start offset. `log_epoch` lets a leader detect a later
    // truncation below the start offset, which cannot happen at offset 0. The counts of deleted and skipped records
    // outlast a reset.
    let state = ShareState {
        state_epoch: stored.map_or(state_epoch, |stored| stored.state_epoch.max(state_epoch)),
        leader_epoch: stored.map_or(NO_EPOCH, |stored| stored.leader_epoch),
        start_offset,
        complete_count: if start_offset == NO_OFFSET { -1 } else { 0 },
        log_epoch: if start_offset > 0 { partition_epoch.map(LogEpoch::Reset) } else { None },
        deleted: stored.and_then(|stored| stored.deleted),
        skipped: stored.and_then(|stored| stored.skipped),
        batches: Vec::new(),
    };
    Ok(Some(snapshot(entry, state, now)))
}

/// The entry, if it is initialized and no newer leader has read it.
fn led_at(entry: Option<&Entry>, leader_epoch: LeaderEpoch) -> Result<&Entry, ErrorCode> {
    let entry = entry.ok_or(ErrorCode::InvalidRequest)?;
    let is_fenced = leader_epoch != NO_EPOCH && leader_epoch < entry.current.state.leader_epoch;
    if is_fenced { Err(ErrorCode::FencedLeaderEpoch) } else { Ok(entry) }
}

/// Checks that a change is for this state, has valid offsets, and leaves the state small enough for one record.
fn check_write(key: &ShareKey, stored: &ShareState, change: &ShareState, soft: &Soft) -> Result<(), ErrorCode> {
    // A change with a lower state epoch predates a reset. One with a higher state epoch, or from a leader that has not
    // read this state, belongs to a deleted group of the same name.
    let is_unread = stored.leader_epoch == NO_EPOCH && change.leader_epoch != NO_EPOCH;
    if change.state_epoch != NO_EPOCH && (change.state_epoch != stored.state_epoch || is_unread) {
        return Err(ErrorCode::FencedStateEpoch);
    }
    let is_valid = change.batches.iter().all(|batch| (0..=batch.last_offset).contains(&batch.first_offset));
    if !is_valid {
        return Err(ErrorCode::InvalidRequest);
    }

    // The state must always fit into one snapshot. A new batch can split an old one in two.
    let max_bytes = soft.options.max_record_bytes;
    if record_bytes(key, stored.batches.len() + 2 * change.batches.len()) <= max_bytes {
        return Ok(());
    }
    // The quick upper bound is too high, so merge the batches for the real count.
    let size = record_bytes(key, stored.updated(change).batches.len());
    if size > max_bytes {
        soft.rejections.note_for(&state_machine::limits::SHARE_RECORDS, &key.group, size);
        return Err(ErrorCode::MessageTooLarge);
    }
    Ok(())
}

/// The record that stores a change: an update, or a snapshot once `updates_per_snapshot` updates follow the last one.
fn write(entry: &Entry, soft: &Soft, now: Now, change: &ShareState) -> Value {
    let stored = &entry.current.state;
    if entry.updates >= soft.options.updates_per_snapshot {
        return snapshot(Some(entry), stored.updated(change), now);
    }

    // Kafka's replay takes the start offset of an update as it is, so the record has the resulting one.
    let header = stored.header_after(change);
    // Merging with nothing sorts the change's batches, and cuts them off at the start offset.
    let batches = merge(&[], &change.batches, header.start_offset);
    // An update carries the count of deleted or skipped records only if that has changed.
    let deleted = if header.deleted == stored.deleted { None } else { header.deleted };
    let skipped = if header.skipped == stored.skipped { None } else { header.skipped };
    Value::Update { snapshot_epoch: entry.current.epoch, change: ShareState { batches, deleted, skipped, ..header } }
}

/// The next snapshot of an entry, which keeps its fence.
fn snapshot(entry: Option<&Entry>, state: ShareState, now: Now) -> Value {
    let epoch = entry.map_or(0, |entry| entry.current.epoch.wrapping_add(1));
    let fence = entry.and_then(|entry| entry.current.fence);
    let snapshot = Snapshot { epoch, created_ms: now.wall_ms, written_ms: now.wall_ms, state, fence };
    // Only the last snapshots of a checkpoint name an offset from which a replay is complete.
    Value::Snapshot { snapshot, replay_from: NO_OFFSET }
}
