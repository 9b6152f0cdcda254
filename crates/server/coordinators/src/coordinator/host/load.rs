//! Rebuilds a coordinator's ledger, which is its replicated state machine, from its log.

use std::sync::Arc;

use batch::Batches;
use parking_lot::MutexGuard;
use types::Offset;

use super::{Health, Host, Phase, State};
use crate::coordinator::hosted::Hosted;
use crate::coordinator::uncommitted::Uncommitted;

/// Bytes read at once while loading. After a start, 150 coordinators can load at the same time.
const LOAD_CHUNK: u32 = 128 * 1024;

impl<L: Hosted> Host<L> {
    /// Is there nothing to load?
    pub(in crate::coordinator) fn is_trivial(&self) -> bool {
        self.partition.log_start() == self.partition.log_end()
    }

    /// Rebuilds the ledger from its log. A failed read is retried, because an operator may repair the log and no other
    /// broker leads the partition.
    pub(in crate::coordinator) fn load(self: &Arc<Host<L>>) {
        let began = self.clock.monotonic();
        let (ledger, uncommitted) = match self.replay() {
            Ok(replayed) => replayed,
            Err(error) => {
                let mut state = self.lock_state();
                // There is no retry if the coordinator was unloaded or has lost the leadership meanwhile.
                if matches!(state.phase, Phase::Loading) && self.epoch().is_some() {
                    *self.health.lock() = Health::Loading(began, Some(error));
                    self.resume_later(&mut state);
                }
                return;
            }
        };

        let took = self.clock.monotonic().saturating_sub(began);
        self.counted.loads.record(took.as_micros() as u64);
        let mut state = self.lock_state();
        // The coordinator may have been unloaded during the replay.
        if matches!(state.phase, Phase::Loading) {
            state.uncommitted = uncommitted;
            *self.health.lock() = Health::Working;
            tracing::debug!(partition = %self.partition, "loaded {}", L::HOLDS);
            self.begin(state, ledger);
        }
    }

    /// Activates the ledger, and then runs the commands that were buffered during the load. `resume` builds the soft
    /// state, which exists only in memory.
    pub(super) fn begin(self: &Arc<Host<L>>, mut state: MutexGuard<'_, State<L>>, ledger: L) {
        let soft = ledger.resume(state.options.clone(), &self.world, &self.counted.rejections, self.now());
        state.phase = Phase::Ready(Box::new((ledger, soft)));
        // This wakes the timer task for the deadlines of the new state.
        self.arm(&mut state);
        let pending_commands = std::mem::take(&mut state.pending_commands);
        drop(state);
        for command in pending_commands {
            self.tell(command);
        }
    }

    /// Rebuilds the ledger, and returns it with the parts of its state whose records are not committed yet. A ledger
    /// with snapshots may need only the end of its log, so the replay tries `REPLAY_TAIL` records first, and eight
    /// times as many after each incomplete result.
    pub(super) fn replay(&self) -> Result<(L, Uncommitted), String> {
        let start = self.partition.log_start();
        let end = self.partition.log_end();
        let mut tail = L::REPLAY_TAIL;
        loop {
            let from = end.saturating_sub(tail).max(start);
            let replayed = self.replay_from(from)?;
            if from == start || replayed.0.is_complete_from(from) {
                return Ok(replayed);
            }
            tail = tail.saturating_mul(8);
        }
    }

    /// Applies the records from `offset` to the log's end to an empty ledger. Also returns the parts of its state whose
    /// records are not committed yet.
    fn replay_from(&self, mut offset: Offset) -> Result<(L, Uncommitted), String> {
        let mut uncommitted = Uncommitted::default();
        // The records below this offset are as durable as `acks=all` promises.
        let committed = self.safe_end();
        let mut ledger = L::default();
        let end = self.partition.log_end();

        while offset < end {
            // `read_own` also returns records above the high watermark. It returns whole batches, at least one, or
            // `None` if no batch is left.
            let slice = self.partition.read_own(offset, LOAD_CHUNK).map_err(|code| code.to_string())?;
            let Some(slice) = slice else { break };
            let bytes = slice.read().map_err(|error| error.to_string())?;
            let mut position = 0;
            for batch in Batches::stored(&bytes) {
                let batch = batch.map_err(|error| error.to_string())?;
                batch.check_crc().map_err(|error| error.to_string())?;

                let size = batch.bytes().len();
                let next = batch.header().next_offset();
                // This is the batch as `Bytes`, which the decoded records can share without a copy.
                let whole = bytes.slice(position..position + size);
                position += size;
                // A batch that ends before `offset` is skipped. One that contains it is applied whole.
                if next > offset {
                    let records = L::decode(&whole).map_err(|error| error.to_string())?;
                    // A ledger may need the offsets of its records.
                    ledger.start_batch(batch.header().base_offset());
                    for record in records.iter() {
                        ledger.apply(record);
                    }
                    // Responses that depend on these records must wait until they are committed. `writes` names the
                    // part of the state that a record changes, such as one group's offsets.
                    if next > committed {
                        for record in records.iter() {
                            uncommitted.wrote(L::writes(record), next);
                        }
                    }
                    offset = next;
                }
            }
        }
        Ok((ledger, uncommitted))
    }
}
