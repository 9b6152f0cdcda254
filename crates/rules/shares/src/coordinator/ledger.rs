//! `ShareCoordinator`: the durable state, its commands and their responses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use state_machine::{Ledger, Now, Ticket};
use types::{ErrorCode, Offset, Uuid};

use super::record::{Snapshot, Value};
use super::{Operation, OrderId, ShareKey, ShareState, ShareStateRecord, Soft};

/// The approximate memory of an entry without its group id and batches.
const ENTRY_BYTES: usize = 256;

pub(super) type Decision = state_machine::Decision<ShareStateRecord, Answer>;

/// A request to a share coordinator.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Command {
    /// An operation on one share partition.
    State(ShareKey, Operation),
    /// The same from a group coordinator, with that coordinator's log position. It fails with FENCED_STATE_EPOCH if a
    /// request with a later position has initialized the state.
    Ordered(ShareKey, Operation, OrderId),
    /// Removes the state of deleted topics.
    TopicsDeleted(BTreeSet<Uuid>),
}

/// A response of a share coordinator.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Answer {
    /// The state that was read. Other commands return the default state.
    State(Result<ShareState, ErrorCode>),
    /// For the driver: the log before this offset can be deleted.
    Prune(Offset),
}

/// The ledger of one partition of `__share_group_state`: a replicated state machine with the share partitions in its
/// log.
#[derive(Debug, Default)]
pub struct ShareCoordinator {
    pub(super) entries: BTreeMap<ShareKey, Entry>,
    /// The approximate memory of the entries.
    pub(super) bytes: usize,
    /// The base offset of the last record batch.
    pub(super) position: Offset,
    /// The highest offset that a snapshot has named as the start of a complete replay.
    replay_from: Offset,
}

#[derive(Debug, PartialEq)]
pub(super) struct Entry {
    /// The last snapshot, with the updates applied.
    pub(super) current: Snapshot,
    /// The base offset of the record batch with that snapshot.
    pub(super) snapshot_at: Offset,
    /// The number of updates since that snapshot.
    pub(super) updates: usize,
}

impl Entry {
    fn bytes(&self, key: &ShareKey) -> usize {
        ENTRY_BYTES + key.group.len() + size_of_val(self.current.state.batches.as_slice())
    }
}

impl PartialEq for ShareCoordinator {
    fn eq(&self, other: &Self) -> bool {
        self.entries == other.entries && self.bytes == other.bytes
    }
}

impl ShareCoordinator {
    /// The driver calls this before it applies the records of a batch.
    pub fn start_batch(&mut self, base_offset: Offset) {
        self.position = base_offset;
    }

    /// Whether a replay from this offset has rebuilt the whole state.
    pub fn is_complete_from(&self, offset: Offset) -> bool {
        offset <= self.replay_from
    }

    /// The stored state of one share partition.
    pub fn stored_state(&self, key: &ShareKey) -> Option<&ShareState> {
        self.entries.get(key).map(|entry| &entry.current.state)
    }

    /// The stored state of each share partition.
    pub fn states(&self) -> impl Iterator<Item = (&ShareKey, &ShareState)> {
        self.entries.iter().map(|(key, entry)| (key, &entry.current.state))
    }

    /// Replaces or removes the entry of a key, and keeps the memory count up to date.
    fn replace(&mut self, key: &ShareKey, snapshot: Option<Snapshot>) {
        self.bytes -= self.entries.remove(key).map_or(0, |entry| entry.bytes(key));
        if let Some(current) = snapshot {
            let entry = Entry { current, snapshot_at: self.position, updates: 0 };
            self.bytes += entry.bytes(key);
            // `detached` copies the group id, so that the key does not keep a whole request or log buffer alive.
            self.entries.insert(ShareKey { group: key.group.detached(), ..*key }, entry);
        }
    }
}

impl Ledger for ShareCoordinator {
    type Record = ShareStateRecord;
    type Command = Command;
    type Answer = Answer;
    type Soft = Soft;

    /// Returns the records that a command writes, and the response to send after their commit. The stored state changes
    /// only in `apply`. `soft` is the state that is only in memory, and `ticket` identifies the waiting request.
    fn decide(&self, soft: &mut Soft, now: Now, ticket: Ticket, command: Command) -> Decision {
        // The log position of the group coordinator that has sent an initialization or a deletion. `operate` uses it to
        // fence one that arrives late.
        let order = if let Command::Ordered(_, _, id) = &command { Some(*id) } else { None };
        let (records, state) = match command {
            Command::State(key, operation) | Command::Ordered(key, operation, _) => {
                // `operate` returns the value of the record to write, if there is one, and the state for the response.
                match self.operate(soft, now, &key, operation, order) {
                    Ok((Some(value), state)) => (vec![ShareStateRecord { key, value }], state),
                    Ok((None, state)) => (Vec::new(), state),
                    Err(code) => return Decision::answer(ticket, Answer::State(Err(code))),
                }
            }
            Command::TopicsDeleted(ids) => {
                // This returns only as many tombstones as one record batch holds. The periodic maintenance removes the
                // rest when it next prunes the log.
                let tombstones = self.tombstones(soft, |key| ids.contains(&key.topic_id));
                (tombstones, ShareState::default())
            }
        };

        // The position of the last write decides when a checkpoint is due. That is a new snapshot of every key, after
        // which the log before it can be deleted. `writes` is a count for the metrics.
        if !records.is_empty() {
            soft.writes += records.len() as u64;
            soft.last_write = self.position;
        }
        Decision::write(records, ticket, Answer::State(Ok(state)))
    }

    fn apply(&mut self, ShareStateRecord { key, value }: &ShareStateRecord) {
        match value {
            Value::Snapshot { snapshot, replay_from } => {
                self.replay_from = self.replay_from.max(*replay_from);
                self.replace(key, Some(snapshot.clone()));
            }
            Value::Update { snapshot_epoch, change } => match self.entries.get_mut(key) {
                Some(entry) => {
                    self.bytes -= entry.bytes(key);
                    entry.current.state = entry.current.state.updated(change);
                    entry.updates += 1;
                    self.bytes += entry.bytes(key);
                }
                // Its snapshot was pruned. A newer one or a tombstone follows, unless an operator deleted records.
                None => {
                    let state = ShareState::default().updated(change);
                    self.replace(key, Some(Snapshot { epoch: *snapshot_epoch, state, ..Snapshot::default() }));
                }
            },
            Value::Tombstone => self.replace(key, None),
        }
    }

    fn deadline(&self, soft: &Soft) -> Option<Duration> {
        self.next_maintenance(soft)
    }

    /// Does one step of maintenance: it prunes the log, or writes the next record batch of a checkpoint.
    fn expire(&self, soft: &mut Soft, now: Now) -> Decision {
        self.maintain(soft, now)
    }

    /// Replaces a response whose records could not be written, or whose partition is moving to another broker.
    fn refuse(_: Answer, code: ErrorCode) -> Answer {
        // The client knows nothing of the coordinator's log, so the errors of that log become errors of the
        // coordinator.
        Answer::State(Err(match code {
            ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError | ErrorCode::NotCoordinator => {
                ErrorCode::NotCoordinator
            }
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => ErrorCode::MessageTooLarge,
            _ if code.is_retriable() => ErrorCode::CoordinatorNotAvailable,
            _ => ErrorCode::UnknownServerError,
        }))
    }
}
