//! Kafka's error codes: the wire code, the name that clients print, and whether the error is retriable.

/// Declares each error's variant, wire code, name and retry behaviour.
macro_rules! error_codes {
    ($($variant:ident = $code:literal $name:literal $retry:ident),* $(,)?) => {
        /// An error code of the Kafka protocol. `None` (0) is success.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
        #[repr(i16)]
        #[allow(missing_docs)]
        pub enum ErrorCode {
            #[default]
            None = 0,
            $($variant = $code),*
        }

        impl ErrorCode {
            /// Every code but `None`, in the order of the numbers.
            pub const ALL: &'static [ErrorCode] = &[$(ErrorCode::$variant),*];

            /// The code with this number; a number that this version does not know is an unknown server error.
            pub const fn from_code(code: i16) -> ErrorCode {
                match code {
                    0 => ErrorCode::None,
                    $($code => ErrorCode::$variant,)*
                    _ => ErrorCode::UnknownServerError,
                }
            }

            /// The name as Kafka's clients print it.
            pub const fn name(self) -> &'static str {
                match self {
                    ErrorCode::None => "NONE",
                    $(ErrorCode::$variant => $name),*
                }
            }

            const fn retry(self) -> Retry {
                match self {
                    ErrorCode::None => Retry::Never,
                    $(ErrorCode::$variant => Retry::$retry),*
                }
            }
        }
    };
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    Never,
    Yes,
    AfterMetadata,
}

error_codes! {
    UnknownServerError = -1 "UNKNOWN_SERVER_ERROR" Never,
    OffsetOutOfRange = 1 "OFFSET_OUT_OF_RANGE" Never,
    CorruptMessage = 2 "CORRUPT_MESSAGE" Yes,
    UnknownTopicOrPartition = 3 "UNKNOWN_TOPIC_OR_PARTITION" AfterMetadata,
    InvalidFetchSize = 4 "INVALID_FETCH_SIZE" Never,
    LeaderNotAvailable = 5 "LEADER_NOT_AVAILABLE" AfterMetadata,
    NotLeaderOrFollower = 6 "NOT_LEADER_OR_FOLLOWER" AfterMetadata,
    RequestTimedOut = 7 "REQUEST_TIMED_OUT" Yes,
    BrokerNotAvailable = 8 "BROKER_NOT_AVAILABLE" Never,
    ReplicaNotAvailable = 9 "REPLICA_NOT_AVAILABLE" AfterMetadata,
    MessageTooLarge = 10 "MESSAGE_TOO_LARGE" Never,
    StaleControllerEpoch = 11 "STALE_CONTROLLER_EPOCH" Never,
    OffsetMetadataTooLarge = 12 "OFFSET_METADATA_TOO_LARGE" Never,
    NetworkException = 13 "NETWORK_EXCEPTION" AfterMetadata,
    CoordinatorLoadInProgress = 14 "COORDINATOR_LOAD_IN_PROGRESS" Yes,
    CoordinatorNotAvailable = 15 "COORDINATOR_NOT_AVAILABLE" Yes,
    NotCoordinator = 16 "NOT_COORDINATOR" Yes,
    InvalidTopicException = 17 "INVALID_TOPIC_EXCEPTION" Never,
    RecordListTooLarge = 18 "RECORD_LIST_TOO_LARGE" Never,
    NotEnoughReplicas = 19 "NOT_ENOUGH_REPLICAS" Yes,
    NotEnoughReplicasAfterAppend = 20 "NOT_ENOUGH_REPLICAS_AFTER_APPEND" Yes,
    InvalidRequiredAcks = 21 "INVALID_REQUIRED_ACKS" Never,
    IllegalGeneration = 22 "ILLEGAL_GENERATION" Never,
    InconsistentGroupProtocol = 23 "INCONSISTENT_GROUP_PROTOCOL" Never,
    InvalidGroupId = 24 "INVALID_GROUP_ID" Never,
    UnknownMemberId = 25 "UNKNOWN_MEMBER_ID" Never,
    InvalidSessionTimeout = 26 "INVALID_SESSION_TIMEOUT" Never,
    RebalanceInProgress = 27 "REBALANCE_IN_PROGRESS" Never,
    InvalidCommitOffsetSize = 28 "INVALID_COMMIT_OFFSET_SIZE" Never,
    TopicAuthorizationFailed = 29 "TOPIC_AUTHORIZATION_FAILED" Never,
    GroupAuthorizationFailed = 30 "GROUP_AUTHORIZATION_FAILED" Never,
    ClusterAuthorizationFailed = 31 "CLUSTER_AUTHORIZATION_FAILED" Never,
    InvalidTimestamp = 32 "INVALID_TIMESTAMP" Never,
    UnsupportedSaslMechanism = 33 "UNSUPPORTED_SASL_MECHANISM" Never,
    IllegalSaslState = 34 "ILLEGAL_SASL_STATE" Never,
    UnsupportedVersion = 35 "UNSUPPORTED_VERSION" Never,
    TopicAlreadyExists = 36 "TOPIC_ALREADY_EXISTS" Never,
    InvalidPartitions = 37 "INVALID_PARTITIONS" Never,
    InvalidReplicationFactor = 38 "INVALID_REPLICATION_FACTOR" Never,
    InvalidReplicaAssignment = 39 "INVALID_REPLICA_ASSIGNMENT" Never,
    InvalidConfig = 40 "INVALID_CONFIG" Never,
    NotController = 41 "NOT_CONTROLLER" Yes,
    InvalidRequest = 42 "INVALID_REQUEST" Never,
    UnsupportedForMessageFormat = 43 "UNSUPPORTED_FOR_MESSAGE_FORMAT" Never,
    PolicyViolation = 44 "POLICY_VIOLATION" Never,
    OutOfOrderSequenceNumber = 45 "OUT_OF_ORDER_SEQUENCE_NUMBER" Never,
    DuplicateSequenceNumber = 46 "DUPLICATE_SEQUENCE_NUMBER" Never,
    InvalidProducerEpoch = 47 "INVALID_PRODUCER_EPOCH" Never,
    InvalidTxnState = 48 "INVALID_TXN_STATE" Never,
    InvalidProducerIdMapping = 49 "INVALID_PRODUCER_ID_MAPPING" Never,
    InvalidTransactionTimeout = 50 "INVALID_TRANSACTION_TIMEOUT" Never,
    ConcurrentTransactions = 51 "CONCURRENT_TRANSACTIONS" Yes,
    TransactionCoordinatorFenced = 52 "TRANSACTION_COORDINATOR_FENCED" Never,
    TransactionalIdAuthorizationFailed = 53 "TRANSACTIONAL_ID_AUTHORIZATION_FAILED" Never,
    SecurityDisabled = 54 "SECURITY_DISABLED" Never,
    OperationNotAttempted = 55 "OPERATION_NOT_ATTEMPTED" Never,
    KafkaStorageError = 56 "KAFKA_STORAGE_ERROR" AfterMetadata,
    LogDirNotFound = 57 "LOG_DIR_NOT_FOUND" Never,
    SaslAuthenticationFailed = 58 "SASL_AUTHENTICATION_FAILED" Never,
    UnknownProducerId = 59 "UNKNOWN_PRODUCER_ID" Never,
    ReassignmentInProgress = 60 "REASSIGNMENT_IN_PROGRESS" Never,
    DelegationTokenAuthDisabled = 61 "DELEGATION_TOKEN_AUTH_DISABLED" Never,
    DelegationTokenNotFound = 62 "DELEGATION_TOKEN_NOT_FOUND" Never,
    DelegationTokenOwnerMismatch = 63 "DELEGATION_TOKEN_OWNER_MISMATCH" Never,
    DelegationTokenRequestNotAllowed = 64 "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED" Never,
    DelegationTokenAuthorizationFailed = 65 "DELEGATION_TOKEN_AUTHORIZATION_FAILED" Never,
    DelegationTokenExpired = 66 "DELEGATION_TOKEN_EXPIRED" Never,
    InvalidPrincipalType = 67 "INVALID_PRINCIPAL_TYPE" Never,
    NonEmptyGroup = 68 "NON_EMPTY_GROUP" Never,
    GroupIdNotFound = 69 "GROUP_ID_NOT_FOUND" Never,
    FetchSessionIdNotFound = 70 "FETCH_SESSION_ID_NOT_FOUND" Yes,
    InvalidFetchSessionEpoch = 71 "INVALID_FETCH_SESSION_EPOCH" Yes,
    ListenerNotFound = 72 "LISTENER_NOT_FOUND" AfterMetadata,
    TopicDeletionDisabled = 73 "TOPIC_DELETION_DISABLED" Never,
    FencedLeaderEpoch = 74 "FENCED_LEADER_EPOCH" AfterMetadata,
    UnknownLeaderEpoch = 75 "UNKNOWN_LEADER_EPOCH" Yes,
    UnsupportedCompressionType = 76 "UNSUPPORTED_COMPRESSION_TYPE" Never,
    StaleBrokerEpoch = 77 "STALE_BROKER_EPOCH" Never,
    OffsetNotAvailable = 78 "OFFSET_NOT_AVAILABLE" Yes,
    MemberIdRequired = 79 "MEMBER_ID_REQUIRED" Never,
    PreferredLeaderNotAvailable = 80 "PREFERRED_LEADER_NOT_AVAILABLE" AfterMetadata,
    GroupMaxSizeReached = 81 "GROUP_MAX_SIZE_REACHED" Never,
    FencedInstanceId = 82 "FENCED_INSTANCE_ID" Never,
    EligibleLeadersNotAvailable = 83 "ELIGIBLE_LEADERS_NOT_AVAILABLE" AfterMetadata,
    ElectionNotNeeded = 84 "ELECTION_NOT_NEEDED" AfterMetadata,
    NoReassignmentInProgress = 85 "NO_REASSIGNMENT_IN_PROGRESS" Never,
    GroupSubscribedToTopic = 86 "GROUP_SUBSCRIBED_TO_TOPIC" Never,
    InvalidRecord = 87 "INVALID_RECORD" Never,
    UnstableOffsetCommit = 88 "UNSTABLE_OFFSET_COMMIT" Yes,
    ThrottlingQuotaExceeded = 89 "THROTTLING_QUOTA_EXCEEDED" Yes,
    ProducerFenced = 90 "PRODUCER_FENCED" Never,
    ResourceNotFound = 91 "RESOURCE_NOT_FOUND" Never,
    DuplicateResource = 92 "DUPLICATE_RESOURCE" Never,
    UnacceptableCredential = 93 "UNACCEPTABLE_CREDENTIAL" Never,
    InconsistentVoterSet = 94 "INCONSISTENT_VOTER_SET" Never,
    InvalidUpdateVersion = 95 "INVALID_UPDATE_VERSION" Never,
    FeatureUpdateFailed = 96 "FEATURE_UPDATE_FAILED" Never,
    PrincipalDeserializationFailure = 97 "PRINCIPAL_DESERIALIZATION_FAILURE" Never,
    SnapshotNotFound = 98 "SNAPSHOT_NOT_FOUND" Never,
    PositionOutOfRange = 99 "POSITION_OUT_OF_RANGE" Never,
    UnknownTopicId = 100 "UNKNOWN_TOPIC_ID" AfterMetadata,
    DuplicateBrokerRegistration = 101 "DUPLICATE_BROKER_REGISTRATION" Never,
    BrokerIdNotRegistered = 102 "BROKER_ID_NOT_REGISTERED" Never,
    InconsistentTopicId = 103 "INCONSISTENT_TOPIC_ID" AfterMetadata,
    InconsistentClusterId = 104 "INCONSISTENT_CLUSTER_ID" Never,
    TransactionalIdNotFound = 105 "TRANSACTIONAL_ID_NOT_FOUND" Never,
    FetchSessionTopicIdError = 106 "FETCH_SESSION_TOPIC_ID_ERROR" Yes,
    IneligibleReplica = 107 "INELIGIBLE_REPLICA" Never,
    NewLeaderElected = 108 "NEW_LEADER_ELECTED" Never,
    OffsetMovedToTieredStorage = 109 "OFFSET_MOVED_TO_TIERED_STORAGE" Never,
    FencedMemberEpoch = 110 "FENCED_MEMBER_EPOCH" Never,
    UnreleasedInstanceId = 111 "UNRELEASED_INSTANCE_ID" Never,
    UnsupportedAssignor = 112 "UNSUPPORTED_ASSIGNOR" Never,
    StaleMemberEpoch = 113 "STALE_MEMBER_EPOCH" Never,
    MismatchedEndpointType = 114 "MISMATCHED_ENDPOINT_TYPE" Never,
    UnsupportedEndpointType = 115 "UNSUPPORTED_ENDPOINT_TYPE" Never,
    UnknownControllerId = 116 "UNKNOWN_CONTROLLER_ID" Never,
    UnknownSubscriptionId = 117 "UNKNOWN_SUBSCRIPTION_ID" Never,
    TelemetryTooLarge = 118 "TELEMETRY_TOO_LARGE" Never,
    InvalidRegistration = 119 "INVALID_REGISTRATION" Never,
    TransactionAbortable = 120 "TRANSACTION_ABORTABLE" Never,
    InvalidRecordState = 121 "INVALID_RECORD_STATE" Never,
    ShareSessionNotFound = 122 "SHARE_SESSION_NOT_FOUND" Yes,
    InvalidShareSessionEpoch = 123 "INVALID_SHARE_SESSION_EPOCH" Yes,
    FencedStateEpoch = 124 "FENCED_STATE_EPOCH" Never,
    InvalidVoterKey = 125 "INVALID_VOTER_KEY" Never,
    DuplicateVoter = 126 "DUPLICATE_VOTER" Never,
    VoterNotFound = 127 "VOTER_NOT_FOUND" Never,
    InvalidRegularExpression = 128 "INVALID_REGULAR_EXPRESSION" Never,
    RebootstrapRequired = 129 "REBOOTSTRAP_REQUIRED" Never,
    StreamsInvalidTopology = 130 "STREAMS_INVALID_TOPOLOGY" Never,
    StreamsInvalidTopologyEpoch = 131 "STREAMS_INVALID_TOPOLOGY_EPOCH" Never,
    StreamsTopologyFenced = 132 "STREAMS_TOPOLOGY_FENCED" Never,
    ShareSessionLimitReached = 133 "SHARE_SESSION_LIMIT_REACHED" Yes,
}

impl ErrorCode {
    /// The number on the wire.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Whether the code means success.
    pub const fn is_none(self) -> bool {
        matches!(self, ErrorCode::None)
    }

    /// Whether the same request may succeed later.
    pub const fn is_retriable(self) -> bool {
        !matches!(self.retry(), Retry::Never)
    }

    /// Whether a client refreshes its metadata before it retries.
    pub const fn refreshes_metadata(self) -> bool {
        matches!(self.retry(), Retry::AfterMetadata)
    }
}

impl std::fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

impl From<ErrorCode> for i16 {
    fn from(code: ErrorCode) -> i16 {
        code.code()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_round_trips() {
        for &code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_code(code.code()), code);
        }
        assert_eq!(ErrorCode::from_code(0), ErrorCode::None);
        assert_eq!(ErrorCode::from_code(i16::MAX), ErrorCode::UnknownServerError);
    }

    #[test]
    fn retriable_codes_are_kafkas() {
        assert!(ErrorCode::NotLeaderOrFollower.refreshes_metadata());
        assert!(ErrorCode::CoordinatorLoadInProgress.is_retriable());
        assert!(!ErrorCode::TopicAuthorizationFailed.is_retriable());
    }
}
