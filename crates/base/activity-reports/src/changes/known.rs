//! The kinds, actions and outcomes that this version knows, and the texts that the history stores for them.
//!
//! A change keeps its texts, because a later version or a service can record others. Code branches on these types.

/// The kind of resource that a change concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// A topic, its configuration, partitions, replicas or records.
    Topic,
    /// A group, its configuration or its offsets.
    Group,
    /// A node, its configuration or its log levels.
    Broker,
    /// The defaults of all brokers, features and subscriptions to client metrics.
    Cluster,
    /// The ACLs of the principal that the change names.
    Acl,
    /// A user's SCRAM credentials or connections.
    User,
    /// The quotas of a user, a client id or an address.
    Quota,
    /// A subject of Schema Registry, or with an empty name the whole registry.
    Schema,
    /// A connector.
    Connector,
    /// A mirror.
    Mirror,
    /// The delegation tokens of the principal that the change names.
    Token,
    /// The transactions of a transactional id.
    Transaction,
    /// No resource: changes are or may be missing here.
    Gap,
}

impl Kind {
    const ALL: [Kind; 13] = [
        Kind::Topic,
        Kind::Group,
        Kind::Broker,
        Kind::Cluster,
        Kind::Acl,
        Kind::User,
        Kind::Quota,
        Kind::Schema,
        Kind::Connector,
        Kind::Mirror,
        Kind::Token,
        Kind::Transaction,
        Kind::Gap,
    ];

    /// The stored text.
    pub const fn as_str(self) -> &'static str {
        match self {
            Kind::Topic => "topic",
            Kind::Group => "group",
            Kind::Broker => "broker",
            Kind::Cluster => "cluster",
            Kind::Acl => "acl",
            Kind::User => "user",
            Kind::Quota => "quota",
            Kind::Schema => "schema",
            Kind::Connector => "connector",
            Kind::Mirror => "mirror",
            Kind::Token => "token",
            Kind::Transaction => "transaction",
            Kind::Gap => "gap",
        }
    }

    /// The kind with this stored text. `None` for any other text.
    pub fn parse(text: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.as_str() == text)
    }
}

/// An action that this version knows. Brokers and services record further ones, on which no code branches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Action {
    /// A resource was created.
    Create,
    /// A resource's configuration was changed.
    Alter,
    /// A resource was deleted.
    Delete,
    /// The records of a topic's partitions were deleted up to an offset.
    DeleteRecords,
    /// The offsets of a group or a connector were set from outside.
    SetOffsets,
    /// Partitions were given other replicas.
    Reassign,
    /// Preferred leaders were elected.
    ElectPreferred,
    /// Leaders were elected, even from outside the ISR.
    ElectUnclean,
    /// A broker or a controller was removed from the cluster.
    Unregister,
    /// A user's connections were closed.
    Disconnect,

    // The remaining actions change nothing.
    /// A user has logged in to the console.
    LogIn,
    /// A user has looked at a topic's records in the console.
    ReadRecords,
    /// The numbers of a user's entries that the history has omitted, by "ACTION KIND NAME" or "ACTION KIND".
    SumUp,
    /// The same for the requests that applications repeat all the time, such as commits from outside a group.
    Routine,
}

impl Action {
    const ALL: [Action; 14] = [
        Action::Create,
        Action::Alter,
        Action::Delete,
        Action::DeleteRecords,
        Action::SetOffsets,
        Action::Reassign,
        Action::ElectPreferred,
        Action::ElectUnclean,
        Action::Unregister,
        Action::Disconnect,
        Action::LogIn,
        Action::ReadRecords,
        Action::SumUp,
        Action::Routine,
    ];

    /// The stored text.
    pub const fn as_str(self) -> &'static str {
        match self {
            Action::Create => "create",
            Action::Alter => "alter",
            Action::Delete => "delete",
            Action::DeleteRecords => "delete-records",
            Action::SetOffsets => "set-offsets",
            Action::Reassign => "reassign",
            Action::ElectPreferred => "elect-preferred",
            Action::ElectUnclean => "elect-unclean",
            Action::Unregister => "unregister",
            Action::Disconnect => "disconnect",
            Action::LogIn => "log-in",
            Action::ReadRecords => "read-records",
            Action::SumUp => "sum-up",
            Action::Routine => "routine",
        }
    }

    /// The action with this stored text. `None` for any other text.
    pub fn parse(text: &str) -> Option<Action> {
        Action::ALL.into_iter().find(|action| action.as_str() == text)
    }
}

/// What became of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The change was made.
    Done,
    /// The authorizer rejected it.
    Denied,
    /// The request timed out, lost its connection or failed when it was repeated, so the change may have been made.
    Unconfirmed,
}

impl Outcome {
    const ALL: [Outcome; 3] = [Outcome::Done, Outcome::Denied, Outcome::Unconfirmed];

    /// The stored text.
    pub const fn as_str(self) -> &'static str {
        match self {
            Outcome::Done => "done",
            Outcome::Denied => "denied",
            Outcome::Unconfirmed => "unconfirmed",
        }
    }

    /// The outcome with this stored text. `None` for any other text.
    pub fn parse(text: &str) -> Option<Outcome> {
        Outcome::ALL.into_iter().find(|outcome| outcome.as_str() == text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_keeps_its_stored_text_and_other_texts_are_unknown() {
        let kinds = [
            "topic",
            "group",
            "broker",
            "cluster",
            "acl",
            "user",
            "quota",
            "schema",
            "connector",
            "mirror",
            "token",
            "transaction",
            "gap",
        ];
        assert_eq!(Kind::ALL.map(Kind::as_str), kinds);
        assert_eq!(kinds.map(Kind::parse), Kind::ALL.map(Some));
        assert_eq!(crate::changes::kind::ALL, kinds);

        let actions = [
            "create",
            "alter",
            "delete",
            "delete-records",
            "set-offsets",
            "reassign",
            "elect-preferred",
            "elect-unclean",
            "unregister",
            "disconnect",
            "log-in",
            "read-records",
            "sum-up",
            "routine",
        ];
        assert_eq!(Action::ALL.map(Action::as_str), actions);
        assert_eq!(actions.map(Action::parse), Action::ALL.map(Some));

        let outcomes = ["done", "denied", "unconfirmed"];
        assert_eq!(Outcome::ALL.map(Outcome::as_str), outcomes);
        assert_eq!(outcomes.map(Outcome::parse), Outcome::ALL.map(Some));

        assert_eq!(Kind::parse("Topic"), None);
        assert_eq!(Action::parse("add-partitions"), None);
        assert_eq!(Outcome::parse(""), None);
    }
}
