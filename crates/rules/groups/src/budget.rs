//! `WriteBudget`: the byte budget of one decision. Long work is split into decisions that each fit into a batch.
//!
//! A *decision* is the coordinator's handling of one request or timeout. Its records are appended as one batch.

use state_machine::{for_newcomers, limits};
use types::ErrorCode;

use crate::consumer::Refusal;
use crate::coordinator::DecisionContext;
use crate::{GroupOptions, GroupRecord};

/// The remaining bytes that one decision may write.
pub(crate) struct WriteBudget {
    left: usize,
    is_untouched: bool,
}

impl WriteBudget {
    /// Half of the batch limit, because the sizes are estimates.
    pub(crate) fn new(options: &GroupOptions) -> WriteBudget {
        WriteBudget { left: options.max_record_bytes.min(options.max_uncompressed_bytes()) / 2, is_untouched: true }
    }

    /// Deducts a record's size, or returns false if it does not fit. The first record is always admitted. If even that
    /// exceeds the limit, the log reports the error, and the work does not restart forever.
    pub(crate) fn admits(&mut self, record: &GroupRecord) -> bool {
        let size = record.estimated_bytes();
        if size > self.left && !self.is_untouched {
            return false;
        }
        self.left = self.left.saturating_sub(size);
        self.is_untouched = false;
        true
    }
}

impl DecisionContext<'_> {
    /// Fails if a group's records do not fit into one batch.
    pub(crate) fn check_size(&self, group_id: &str, records: &[GroupRecord]) -> Result<(), Refusal> {
        let message = "The records of the group exceed max.message.bytes or segment.bytes of __consumer_offsets.";
        let checked = crate::batch_size::check(&self.soft.options, &self.soft.rejections, group_id, records);
        checked.map_err(|code| Refusal::new(code, message))
    }

    /// Checks the size of a group's records, and the growth of its memory. Joins leave some for existing members.
    pub(crate) fn check_limits(
        &self,
        group_id: &str,
        records: &[GroupRecord],
        growth: usize,
        is_join: bool,
    ) -> Result<(), Refusal> {
        self.check_size(group_id, records)?;

        let limit = self.soft.options.max_member_bytes;
        // Clients stop at the first code and retry at the second.
        // `for_newcomers` is seven eighths of the limit.
        let (limit, code) = if is_join {
            (for_newcomers(limit), ErrorCode::GroupMaxSizeReached)
        } else {
            (limit, ErrorCode::CoordinatorLoadInProgress)
        };
        if growth > 0 && self.soft.usage.member_bytes().saturating_add(growth) > limit {
            self.soft.rejections.note(&limits::MEMBER_MEMORY);
            return Err(Refusal::new(
                code,
                "The memory limit for group members is reached (vltava.group.memory.bytes).",
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use types::Str;

    use super::*;

    #[test]
    fn first_record_is_admitted_at_any_size() {
        let record = GroupRecord::group_tombstone(&Str::from("g"));
        let size = record.estimated_bytes();
        for (max_record_bytes, admitted) in [(0, 1), (2 * size, 1), (4 * size, 2), (5 * size, 2)] {
            let mut budget = WriteBudget::new(&GroupOptions { max_record_bytes, ..GroupOptions::default() });
            assert_eq!((0..9).take_while(|_| budget.admits(&record)).count(), admitted);
        }
    }
}
