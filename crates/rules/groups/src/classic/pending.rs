//! `PendingJoins`: member ids that were handed out and not used yet. Each has a session timer.

use std::collections::BTreeSet;

use state_machine::Share;
use types::Str;

use crate::Usage;

/// The approximate memory of a pending id, including its timer and excluding its text.
const PENDING_BYTES: usize = 256;

/// The ids of pending members, which have received an id but have not joined with it yet.
#[derive(Debug, Default)]
pub(crate) struct PendingJoins {
    ids: BTreeSet<Str>,
    /// Their memory.
    bytes: Share,
}

impl PendingJoins {
    /// Charges their memory to `usage` from now on.
    /// `Usage` has the totals that all coordinators of the node share.
    pub(crate) fn count_in(&mut self, usage: &Usage) {
        self.bytes.move_to(&usage.member_bytes);
    }

    pub(crate) fn len(&self) -> usize {
        self.ids.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    pub(crate) fn contains(&self, member_id: &str) -> bool {
        self.ids.contains(member_id)
    }

    pub(crate) fn get(&self, member_id: &str) -> Option<&Str> {
        self.ids.get(member_id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Str> {
        self.ids.iter()
    }

    pub(crate) fn insert(&mut self, member_id: Str) {
        let bytes = PENDING_BYTES + member_id.len();
        if self.ids.insert(member_id) {
            self.bytes.set(self.bytes.amount() + bytes);
        }
    }

    pub(crate) fn remove(&mut self, member_id: &str) {
        if self.ids.remove(member_id) {
            self.bytes.set(self.bytes.amount() - PENDING_BYTES - member_id.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_take_memory_until_they_are_used() {
        let (usage, mut pending) = (Usage::default(), PendingJoins::default());
        pending.insert(Str::from("a"));
        pending.count_in(&usage);
        pending.insert(Str::from("a"));
        pending.insert(Str::from("client"));
        assert_eq!(usage.member_bytes(), 2 * PENDING_BYTES + 7);
        pending.remove("client");
        pending.remove("client");
        assert_eq!((pending.len(), usage.member_bytes()), (1, PENDING_BYTES + 1));
    }
}
