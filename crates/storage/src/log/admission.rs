//! Whether a log takes a batch of a producer that it does not know.
//!
//! Such a producer may begin with any sequence number. So where its first batch is refused for a shortage that passes, the second, which is on
//! its way already, would be written, and the first would then be out of order for good.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Log;
use super::writer::OpenLog;
use crate::error::StorageError;

/// So long after a refusal, batches may arrive that were sent before their producer heard of it.
const ON_THEIR_WAY: Duration = Duration::from_secs(10);

impl Log {
    /// An error where the producer is not known, and there is no memory for it, or its batch with this sequence number could overtake another.
    pub(super) fn admit_producer(&self, open: &OpenLog, producer_id: i64, sequence: i32) -> Result<(), StorageError> {
        let memory = self.options.load().memory.check_producers();
        let may_overtake = sequence != 0 && self.has_just_refused();
        if (memory.is_ok() && !may_overtake) || open.producers.knows(producer_id) {
            return Ok(());
        }
        memory.and(Err(StorageError::MayOvertake { producer_id, sequence }))
    }

    /// A batch was not written, for this reason. To be called before the next one gets its turn.
    pub(super) fn note_refusal(&self, error: &StorageError) {
        if error.is_shortage() {
            let until = self.clock.monotonic() + ON_THEIR_WAY;
            self.refused_until.store(until.as_nanos() as u64, Ordering::Relaxed);
        }
    }

    fn has_just_refused(&self) -> bool {
        self.is_before(&self.refused_until)
    }
}
