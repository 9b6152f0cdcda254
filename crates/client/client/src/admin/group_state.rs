//! The group states that this version knows.

/// The state of a group, like Java's `GroupState`.
///
/// Listings and descriptions keep the state as text, because a later broker can report others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupState {
    /// The group has no members.
    Empty,
    /// The coordinator waits for the members of a classic group to join.
    PreparingRebalance,
    /// The coordinator waits for the assignment from a classic group's leader.
    CompletingRebalance,
    /// A streams group cannot be assigned its tasks yet, for example because a source topic is missing.
    NotReady,
    /// The coordinator has yet to compute the new target assignment.
    Assigning,
    /// Some members have not reached their target assignment yet.
    Reconciling,
    /// The group has members and is not rebalancing.
    Stable,
    /// The group does not exist, or is being removed.
    Dead,
}

impl GroupState {
    const ALL: [GroupState; 8] = [
        GroupState::Empty,
        GroupState::PreparingRebalance,
        GroupState::CompletingRebalance,
        GroupState::NotReady,
        GroupState::Assigning,
        GroupState::Reconciling,
        GroupState::Stable,
        GroupState::Dead,
    ];

    /// The text that brokers report.
    pub const fn as_str(self) -> &'static str {
        match self {
            GroupState::Empty => "Empty",
            GroupState::PreparingRebalance => "PreparingRebalance",
            GroupState::CompletingRebalance => "CompletingRebalance",
            GroupState::NotReady => "NotReady",
            GroupState::Assigning => "Assigning",
            GroupState::Reconciling => "Reconciling",
            GroupState::Stable => "Stable",
            GroupState::Dead => "Dead",
        }
    }

    /// The state with exactly this text. `None` for any other text.
    pub fn parse(text: &str) -> Option<GroupState> {
        GroupState::ALL.into_iter().find(|known| known.as_str() == text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_has_kafkas_text_and_other_texts_are_unknown() {
        let texts = [
            "Empty",
            "PreparingRebalance",
            "CompletingRebalance",
            "NotReady",
            "Assigning",
            "Reconciling",
            "Stable",
            "Dead",
        ];
        assert_eq!(GroupState::ALL.map(GroupState::as_str), texts);
        assert_eq!(texts.map(GroupState::parse), GroupState::ALL.map(Some));

        assert_eq!(GroupState::parse("stable"), None);
        assert_eq!(GroupState::parse(""), None);
    }
}
