//! Removes unused transactional ids (`transactional.id.expiration.ms`).
//!
//! Only ids without an open transaction expire. Long work is split into decisions that each fit into a batch.

use crate::TransactionRecord;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;

impl DecisionContext<'_> {
    pub(crate) fn remove_expired(&mut self) {
        let options = &self.soft.options;
        let expired_before = self.now.wall_ms.saturating_sub(options.id_expiration_ms);
        // Half of the batch limit, because the sizes are estimates.
        let mut room = options.max_record_bytes / 2;
        let mut next = self.now.after_ms(options.expiration_check_interval_ms);
        let transactions = self.durable.transactions.range(std::mem::take(&mut self.soft.expiry_cursor)..);
        let expired = transactions.filter(|(_, it)| it.state.is_idle() && it.last_update_ms <= expired_before);
        for (id, _) in expired {
            let record = TransactionRecord::Removed { transactional_id: id.clone() };
            let size = record.estimated_bytes();
            if size > room && !self.out.records.is_empty() {
                next = self.now.monotonic;
                self.soft.expiry_cursor = id.clone();
                break;
            }
            room = room.saturating_sub(size);
            self.out.records.push(record);
            self.soft.last_epochs.remove(id.as_str());
        }
        self.soft.timers.schedule(Timer::Expiration, next);
    }
}
