//! Removes unused transactional ids (`transactional.id.expiration.ms`).
//!
//! Only ids without an open transaction expire. Long work is split into *decisions*: each handles one timeout, and its
//! records are appended as one batch. A decision reads `durable`, the state that those records build, and changes it
//! only through the records in `out`. It changes `soft`, the state that is only in memory, directly.

use crate::TransactionRecord;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;

impl DecisionContext<'_> {
    /// Writes a tombstone for each expired id, as far as they fit into one batch, and schedules the next check.
    pub(crate) fn remove_expired(&mut self) {
        let options = &self.soft.options;
        let expired_before = self.now.wall_ms.saturating_sub(options.id_expiration_ms);
        // The budget is half of the transaction topic's `max.message.bytes`, because the sizes are estimates.
        let mut bytes_left = options.max_record_bytes / 2;
        let mut next_check = self.now.after_ms(options.expiration_check_interval_ms);

        // The cursor is the empty string, which sorts first, unless the previous decision left the scan unfinished.
        let first_id = std::mem::take(&mut self.soft.expiry_cursor);
        for (id, transaction) in self.durable.transactions.range(first_id..) {
            // An id is idle if its transaction is empty or complete.
            let is_expired = transaction.state.is_idle() && transaction.last_update_ms <= expired_before;
            if !is_expired {
                continue;
            }

            let record = TransactionRecord::Removed { transactional_id: id.clone() };
            let size = record.estimated_bytes();
            // The first record is always written, so that each decision makes progress.
            if size > bytes_left && !self.out.records.is_empty() {
                // The batch is full. The next decision is due at once, and continues with this id.
                next_check = self.now.monotonic;
                self.soft.expiry_cursor = id.clone();
                break;
            }
            bytes_left = bytes_left.saturating_sub(size);
            self.out.records.push(record);
            // `last_epochs` has the previous epoch that a retry may still carry (KIP-360). A removed id needs none.
            self.soft.last_epochs.remove(id.as_str());
        }

        self.soft.timers.schedule(Timer::Expiration, next_check);
    }
}
