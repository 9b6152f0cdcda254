//! `ConsumerGroupState`: the state of a group of the consumer protocol, as responses and metrics name it.

use std::fmt;

/// The state of a group. It is derived from the group and never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConsumerGroupState {
    /// No members; perhaps offsets.
    Empty,
    /// Something has changed and the next target is not computed yet.
    Assigning,
    /// There is a target that not all members have reached.
    Reconciling,
    /// Every member has its assignment.
    Stable,
    /// The group does not exist. This state appears only in responses.
    Dead,
}

impl ConsumerGroupState {
    /// All states.
    pub const ALL: [ConsumerGroupState; 5] = [
        ConsumerGroupState::Empty,
        ConsumerGroupState::Assigning,
        ConsumerGroupState::Reconciling,
        ConsumerGroupState::Stable,
        ConsumerGroupState::Dead,
    ];

    /// The name that Kafka's responses and tools use.
    pub const fn name(self) -> &'static str {
        match self {
            ConsumerGroupState::Empty => "Empty",
            ConsumerGroupState::Assigning => "Assigning",
            ConsumerGroupState::Reconciling => "Reconciling",
            ConsumerGroupState::Stable => "Stable",
            ConsumerGroupState::Dead => "Dead",
        }
    }
}

impl fmt::Display for ConsumerGroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
