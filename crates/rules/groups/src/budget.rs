//! `WriteBudget`: the byte budget of one decision. Long work is split into decisions that each fit into a batch.
//!
//! A *decision* is the coordinator's handling of one request or timeout. Its records are appended as one batch.
//! `soft` is the coordinator's in-memory state, which the log does not store.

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
    /// Half of the batch limit, because the sizes are estimates. That is the lower of the limits after compression
    /// (`max_record_bytes`) and before it.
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

    /// Fails if a group's records do not fit into one batch, or if `growth`, the additional bytes of its members in
    /// memory, would exceed the limit. A join has a lower memory limit, which reserves the rest for the existing
    /// members.
    pub(crate) fn check_limits(
        &self,
        group_id: &str,
        records: &[GroupRecord],
        growth: usize,
        is_join: bool,
    ) -> Result<(), Refusal> {
        self.check_size(group_id, records)?;

        let limit = self.soft.options.max_member_bytes;
        // A client gives up at GROUP_MAX_SIZE_REACHED, which suits a new member. An existing member must stay, so it
        // gets COORDINATOR_LOAD_IN_PROGRESS, which it retries. `for_newcomers` is seven eighths of the limit.
        let (limit, code) = if is_join {
            (for_newcomers(limit), ErrorCode::GroupMaxSizeReached)
        } else {
            (limit, ErrorCode::CoordinatorLoadInProgress)
        };
        // `member_bytes` covers the members of all groups. A change that needs no more memory is always accepted.
        if growth > 0 && self.soft.usage.member_bytes().saturating_add(growth) > limit {
            // This counts the rejection for the operator.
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
