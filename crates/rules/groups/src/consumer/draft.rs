//! `Draft`: a group with the records of the current decision already applied.
//!
//! A draft applies each record to itself at once, with the same code as the ledger. So later steps of a decision see
//! the earlier ones, and the ledger ends in the draft's state. A draft that writes nothing copies nothing.
//!
//! A *decision* is the handling of one request or timeout. The *ledger* is the replicated state machine that applies
//! the log's records.

use types::Str;

use super::group::ConsumerGroup;
use super::record::{ConsumerEntry, ConsumerRecord};
use crate::{GroupRecord, RebalanceReason};

/// A draft: a working copy of a group, with the records that the current decision has written for it.
#[derive(Clone)]
pub(crate) struct Draft<'a> {
    pub(crate) id: Str,
    /// The group as the ledger has it, or `None` if it does not exist yet.
    base: Option<&'a ConsumerGroup>,
    /// The draft's own copy, which the first write makes.
    changed: Option<ConsumerGroup>,
    /// What `group` returns while there is neither of the two above.
    empty: ConsumerGroup,
    pub(crate) records: Vec<GroupRecord>,
    /// Why the epoch was raised, and by which member. It becomes an event if the draft is committed.
    pub(crate) rebalance: Option<(RebalanceReason, Option<Str>)>,
    /// The estimated size of the records.
    bytes: usize,
}

impl<'a> Draft<'a> {
    /// An unchanged draft of the group `id`. `base` is its stored state, or `None` for a new group.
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

    /// The group with the draft's records applied.
    pub(crate) fn group(&self) -> &ConsumerGroup {
        self.changed.as_ref().or(self.base).unwrap_or(&self.empty)
    }

    /// Applies an entry to the draft's group, and adds its record.
    pub(crate) fn write(&mut self, entry: ConsumerEntry) {
        let base = self.base;
        // The first write copies the stored group.
        self.changed.get_or_insert_with(|| base.cloned().unwrap_or_default()).apply(&entry);
        self.write_beside(GroupRecord::Consumer(ConsumerRecord { group: self.id.clone(), entry }));
    }

    pub(crate) fn write_all(&mut self, entries: impl IntoIterator<Item = ConsumerEntry>) {
        for entry in entries {
            self.write(entry);
        }
    }

    /// Adds a record without applying it to the draft's group. Other files use this for the record of the classic group
    /// of the same id.
    pub(crate) fn write_beside(&mut self, record: GroupRecord) {
        self.bytes += record.estimated_bytes();
        self.records.push(record);
    }

    /// Has anything been written?
    pub(crate) fn has_changed(&self) -> bool {
        !self.records.is_empty()
    }

    /// The records written so far.
    pub(crate) fn records(&self) -> &[GroupRecord] {
        &self.records
    }

    /// The estimated size of the records written so far.
    pub(crate) fn estimated_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the records and the resulting group.
    /// The group is `None` if this decision has not changed it.
    pub(crate) fn finish(self) -> (Vec<GroupRecord>, Option<ConsumerGroup>) {
        (self.records, self.changed)
    }
}
