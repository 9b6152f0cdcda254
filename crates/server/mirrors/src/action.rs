//! `Action`: what a request of `vltava mirrors` asks for. The request has its name as text.
//!
//! A *mirror* copies topics from another cluster, its source. A *switch* ends that, and makes the topics writable.

use wire::MirrorRequest;

/// An action that this version knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Another cluster asks which topics this one has taken over from it.
    Origins,
    /// `vltava apply` asks which passwords the source had.
    Passwords,
    /// A service asks which mirror maintains a topic.
    Owner,
    Describe,
    Create,
    Alter,
    Pause,
    Resume,
    /// A switch that first checks that nothing would be lost.
    Promote,
    /// A switch without the source.
    Failover,
    /// A failover that can be undone with [`Action::Rejoin`].
    Rehearse,
    /// Returns switched topics to their mirror, and truncates what was written to them since the switch.
    Rejoin,
    /// Accepts the losses that a mirror reports.
    Dismiss,
    Delete,
}

impl Action {
    /// `None` for an action of a later version.
    pub fn of(request: &MirrorRequest) -> Option<Action> {
        let action = match request.action.as_str() {
            "origins" => Action::Origins,
            "passwords" => Action::Passwords,
            "owner" => Action::Owner,
            "describe" => Action::Describe,
            "create" => Action::Create,
            "alter" => Action::Alter,
            "pause" => Action::Pause,
            "resume" => Action::Resume,
            "promote" => Action::Promote,
            "failover" => Action::Failover,
            "rehearse" => Action::Rehearse,
            "rejoin" => Action::Rejoin,
            "dismiss" => Action::Dismiss,
            "delete" => Action::Delete,
            _ => return None,
        };
        Some(action)
    }
}
