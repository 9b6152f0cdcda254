//! Explains an error of the cluster: its meaning and its remedy, beside Kafka's error code.

use types::ErrorCode;
use vltava_client::AdminError;

/// The error, with its meaning and a remedy where we know one.
pub fn explain(error: &AdminError) -> String {
    let AdminError::Refused { code, message } = error else {
        // The library's message names a key, and the command line has a flag for it.
        return error.to_string().replace("`bootstrap.controllers`", "--bootstrap-controller");
    };
    // The server's own message takes precedence over the general meaning of the code.
    let description = match (meaning(*code), message) {
        (_, Some(message)) if !message.is_empty() => format!("{} ({code})", message.trim_end_matches('.')),
        (Some(meaning), _) => format!("{meaning} ({code})"),
        (None, _) => code.to_string(),
    };
    match remedy(*code) {
        Some(remedy) => format!("{description}: {remedy}"),
        None => description,
    }
}

/// The meaning of an error code, for servers that send no message.
pub fn meaning(code: ErrorCode) -> Option<&'static str> {
    use ErrorCode::*;
    Some(match code {
        UnknownTopicOrPartition | UnknownTopicId => "the topic or partition does not exist",
        GroupIdNotFound => "the group does not exist",
        NonEmptyGroup => "the group has active members",
        GroupSubscribedToTopic => "the group is subscribed to this topic",
        // The commands commit offsets without joining the group, which fails with these codes while it has members.
        UnknownMemberId | IllegalGeneration => "the group has active members, and only they can commit offsets",
        TopicAlreadyExists => "the topic already exists",
        LeaderNotAvailable => "the partition has no leader",
        OffsetOutOfRange => "the offset is out of range",
        ElectionNotNeeded => "the election is not needed: the partition already has the correct leader",
        PreferredLeaderNotAvailable => "the preferred leader is not in sync",
        EligibleLeadersNotAvailable => "no replica is eligible to become the leader",
        NoReassignmentInProgress => "no reassignment is in progress",
        TransactionalIdNotFound => "the transactional id does not exist",
        TopicAuthorizationFailed
        | GroupAuthorizationFailed
        | ClusterAuthorizationFailed
        | DelegationTokenAuthorizationFailed => "authorization failed",
        DelegationTokenAuthDisabled => "delegation tokens are disabled on this cluster",
        DelegationTokenRequestNotAllowed => "delegation token requests are not allowed on this connection",
        DelegationTokenNotFound => "the delegation token does not exist",
        DelegationTokenExpired => "the delegation token has expired",
        DelegationTokenOwnerMismatch => "the delegation token belongs to another principal",
        UnsupportedVersion => "the server version does not support this request",
        FeatureUpdateFailed => "the feature update failed",
        // The import above makes a plain `None` mean `ErrorCode::None`.
        _ => return Option::None,
    })
}

/// The remedy for an error code.
fn remedy(code: ErrorCode) -> Option<&'static str> {
    use ErrorCode::*;
    Some(match code {
        UnknownTopicOrPartition | UnknownTopicId => "`vltava topics list` shows the topics",
        GroupIdNotFound => "`vltava groups list` shows the groups",
        NonEmptyGroup | UnknownMemberId | IllegalGeneration | GroupSubscribedToTopic => {
            "stop its members first; `vltava groups describe --members` shows them"
        }
        TopicAlreadyExists => "use --if-not-exists to ignore this error",
        InvalidReplicationFactor => "`vltava cluster describe` shows the brokers",
        OffsetOutOfRange => "`vltava topics offsets` shows the valid range",
        TransactionalIdNotFound => "`vltava transactions list` shows the transactional ids",
        DelegationTokenAuthDisabled => "set delegation.token.secret.key on the cluster's nodes",
        DelegationTokenRequestNotAllowed => "authenticate with a password or a certificate instead of a token",
        TopicAuthorizationFailed
        | GroupAuthorizationFailed
        | ClusterAuthorizationFailed
        | DelegationTokenAuthorizationFailed => "ask an administrator for the required ACL, or use another principal",
        NotController | CoordinatorNotAvailable | CoordinatorLoadInProgress => "try again in a moment",
        _ => return Option::None,
    })
}
