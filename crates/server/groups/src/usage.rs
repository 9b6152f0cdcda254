//! `Usage`: what the groups of a node take together. Each coordinator knows one partition of the offsets topic; limits that protect
//! the node's memory hold for all of them.

use machine::Total;

/// Counts that the coordinators of a node share. Clones are the same counts.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    pub(crate) groups: Total,
    pub(crate) member_bytes: Total,
    pub(crate) offset_bytes: Total,
}

impl Usage {
    /// How many groups there are.
    pub fn groups(&self) -> usize {
        self.groups.get()
    }

    /// About how many bytes the members of all groups take, with what they say of themselves and what they are given.
    pub fn member_bytes(&self) -> usize {
        self.member_bytes.get()
    }

    /// The total behind [`Usage::offset_bytes`], to which share coordinators add their state.
    pub fn offset_total(&self) -> &Total {
        &self.offset_bytes
    }

    /// About how many bytes committed offsets take, with the names of their groups.
    pub fn offset_bytes(&self) -> usize {
        self.offset_bytes.get()
    }
}
