//! `GroupState`: the states of a classic group and their transitions.

use std::fmt;

/// The state of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupState {
    /// No members; perhaps offsets.
    Empty,
    /// Members are joining. Heartbeats get REBALANCE_IN_PROGRESS, and joins wait.
    PreparingRebalance,
    /// All have joined: syncs wait for the leader's assignment.
    CompletingRebalance,
    /// Every member has its assignment.
    Stable,
    /// The group does not exist. This state appears only in responses.
    Dead,
}

impl GroupState {
    /// Every state.
    pub const ALL: [GroupState; 5] = [
        GroupState::Empty,
        GroupState::PreparingRebalance,
        GroupState::CompletingRebalance,
        GroupState::Stable,
        GroupState::Dead,
    ];

    /// The name that Kafka's responses and tools use.
    pub const fn name(self) -> &'static str {
        match self {
            GroupState::Empty => "Empty",
            GroupState::PreparingRebalance => "PreparingRebalance",
            GroupState::CompletingRebalance => "CompletingRebalance",
            GroupState::Stable => "Stable",
            GroupState::Dead => "Dead",
        }
    }

    /// Whether a rebalance may begin in this state. In PreparingRebalance one is already in progress.
    pub(crate) fn can_rebalance(self) -> bool {
        matches!(self, GroupState::Empty | GroupState::CompletingRebalance | GroupState::Stable)
    }

    /// Whether the transition to `next` is valid.
    pub(crate) fn precedes(self, next: GroupState) -> bool {
        match next {
            GroupState::Empty | GroupState::CompletingRebalance => self == GroupState::PreparingRebalance,
            GroupState::PreparingRebalance => self.can_rebalance(),
            GroupState::Stable => self == GroupState::CompletingRebalance,
            GroupState::Dead => true,
        }
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
