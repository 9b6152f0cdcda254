//! `Draft`: a group as it will be when the records of the decision under way are applied.
//!
//! What a draft writes it applies to itself at once, with the code that will apply it to the ledger: later steps of the same
//! decision see what the earlier ones did, and the ledger ends where the draft ended. A draft that writes nothing copies nothing.

use types::Str;

use super::group::ConsumerGroup;
use super::record::{ConsumerEntry, ConsumerRecord};
use crate::{GroupRecord, RebalanceReason};

/// A group with what is being decided about it.
#[derive(Clone)]
pub(crate) struct Draft<'a> {
    pub(crate) id: Str,
    base: Option<&'a ConsumerGroup>,
    changed: Option<ConsumerGroup>,
    empty: ConsumerGroup,
    pub(crate) records: Vec<GroupRecord>,
    /// Why the epoch was raised, and by which member. It becomes an event if the draft is committed.
    pub(crate) rebalance: Option<(RebalanceReason, Option<Str>)>,
    /// About what the records take.
    bytes: usize,
}

impl<'a> Draft<'a> {
    /// A group that exists, or a new one.
    pub(crate) fn of(id: Str, base: Option<&'a ConsumerGroup>) -> Draft<'a> {
        Draft {
            id,
            base,
            changed: None,
            empty: ConsumerGroup::default(),
            records: Vec::new(),
            rebalance: None,
            bytes: 0,
        }
    }

    /// A group that was changed before in this decision.
    pub(crate) fn continued(id: Str, changed: ConsumerGroup) -> Draft<'a> {
        Draft { changed: Some(changed), ..Draft::of(id, None) }
    }

    /// The group as it will be.
    pub(crate) fn group(&self) -> &ConsumerGroup {
        self.changed.as_ref().or(self.base).unwrap_or(&self.empty)
    }

    /// Writes an entry.
    pub(crate) fn write(&mut self, entry: ConsumerEntry) {
        let base = self.base;
        self.changed.get_or_insert_with(|| base.cloned().unwrap_or_default()).apply(&entry);
        self.write_beside(GroupRecord::Consumer(ConsumerRecord { group: self.id.clone(), entry }));
    }

    /// Writes a record that changes nothing in the draft: one about the classic group of the same id.
    pub(crate) fn write_beside(&mut self, record: GroupRecord) {
        self.bytes += record.estimated_bytes();
        self.records.push(record);
    }

    /// Has anything been written?
    pub(crate) fn has_changed(&self) -> bool {
        !self.records.is_empty()
    }

    /// What has been written.
    pub(crate) fn records(&self) -> &[GroupRecord] {
        &self.records
    }

    /// About how many bytes were written.
    pub(crate) fn estimated_bytes(&self) -> usize {
        self.bytes
    }

    /// The records and the group as they leave it.
    pub(crate) fn finish(self) -> (Vec<GroupRecord>, Option<ConsumerGroup>) {
        (self.records, self.changed)
    }
}
