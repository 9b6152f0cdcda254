//! `Usage`: the total memory of a node's groups. Each coordinator has one partition of the offsets topic, but the
//! limits that protect the node's memory apply to all of them together.

use state_machine::Total;

/// Counts that the coordinators of a node share. Clones refer to the same counts.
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

    /// The approximate memory of the members of all groups, with their metadata and assignments.
    pub fn member_bytes(&self) -> usize {
        self.member_bytes.get()
    }

    /// The total behind [`Usage::offset_bytes`], to which share coordinators add their state.
    pub fn offset_total(&self) -> &Total {
        &self.offset_bytes
    }

    /// The approximate memory of the committed offsets and their groups' names.
    pub fn offset_bytes(&self) -> usize {
        self.offset_bytes.get()
    }
}
