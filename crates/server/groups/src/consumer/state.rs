//! `ConsumerGroupState`: what a group of the consumer protocol is doing, as answers and metrics name it.

use std::fmt;

/// The state of a group; it follows from the group and is never stored.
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
    /// There is no such group: said in answers only.
    Dead,
}

impl ConsumerGroupState {
    /// Those that a group can be in.
    pub const ALL: [ConsumerGroupState; 5] = [
        ConsumerGroupState::Empty,
        ConsumerGroupState::Assigning,
        ConsumerGroupState::Reconciling,
        ConsumerGroupState::Stable,
        ConsumerGroupState::Dead,
    ];

    /// The name that Kafka's answers and tools use.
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
