//! The numbers of Vltava's private tagged fields, in requests, responses and stored records. Apache Kafka skips them.
//!
//! Released builds and stored records depend on these numbers, so a number never changes and is never reused. Each
//! has one constant, whatever messages carry it, and the table is in rising order. Integers are big-endian.

/// ShareSnapshotValue: the offset from which a replay is complete, as an int64.
pub const SHARE_REPLAY_FROM_TAG: u32 = 10_000;
/// ShareSnapshotValue, ShareUpdateValue, and a partition of WriteShareGroupStateRequest and ReadShareGroupStateResponse:
/// the leader epoch that the state refers to, as an int32. An int64 and an int32 follow for the epoch of a record.
pub const SHARE_LOG_EPOCH_TAG: u32 = 10_001;
/// A partition of InitializeShareGroupStateRequest and DeleteShareGroupStateRequest: the group coordinator's log
/// position, as an int32 and an int64. In ShareSnapshotValue, an int64 timestamp follows.
pub const SHARE_ORDER_TAG: u32 = 10_002;
/// PartitionRecord: the leader epochs of the last two unclean elections, as two int32.
pub const UNCLEAN_ELECTIONS_TAG: u32 = 10_003;
/// The messages of [`SHARE_LOG_EPOCH_TAG`]: the number of records that were deleted before the group had finished
/// them, and the times of the first and the last such deletion, as three int64.
pub const SHARE_DELETED_RECORDS_TAG: u32 = 10_004;
/// ReadShareGroupStateSummaryRequest: empty. A share coordinator asks the partitions' leader to load their state.
pub const SHARE_LOAD_TAG: u32 = 10_005;
/// ShareGroupStatePartitionMetadataValue: the names of deleted topics that the group has read, separated by commas.
pub const SHARE_DELETED_TOPICS_TAG: u32 = 10_006;

/// BrokerHeartbeatRequest: a [`LogReportData`](crate::LogReportData).
pub const LOG_REPORT_TAG: u32 = 10_010;
/// ApiVersions and DescribeActivity, in both directions: a [`FitnessData`](crate::FitnessData).
pub const FITNESS_TAG: u32 = 10_011;
/// LogReportData: empty, and present if the broker's machine has rebooted.
pub const REBOOTED_TAG: u32 = 10_016;
/// The requests and responses of the controller quorum: a summary of the sender's metadata log.
pub const LOG_SUMMARY_TAG: u32 = 10_020;

/// ApiVersions: a [`ProbeRequest`](crate::ProbeRequest) or a [`ProbeResponse`](crate::ProbeResponse).
pub const PROBE_TAG: u32 = 10_030;
/// A voter's ProbeRequest and the active controller's ProbeResponse: the controller's monotonic clock in
/// milliseconds, as an int64.
pub const LEASE_STAMP_TAG: u32 = 10_031;
/// ProbeResponse: the metadata offset that the broker must have applied before the lease starts, as an int64.
pub const LEASE_OFFSET_TAG: u32 = 10_032;
/// ProbeResponse: the duration of the lease in milliseconds, as an int64.
pub const LEASE_DURATION_TAG: u32 = 10_033;

/// A partition of FetchResponse: the leader's purged offset and the offset up to which it has compacted, as int64.
/// Only a follower that fetches below the first gets the field. Earlier versions omit the second.
pub const PURGED_OFFSET_TAG: u32 = 10_040;
/// DescribeActivityRequest: empty. The status in the response: [`LogAlerts`](crate::LogAlerts). One alert: its cause.
pub const LOG_ALERTS_TAG: u32 = 10_041;
/// OffsetForLeaderEpoch: a [`ReplicaQuery`](crate::ReplicaQuery) or a [`ReplicaReport`](crate::ReplicaReport).
pub const REPLICA_QUERY_TAG: u32 = 10_042;
/// A partition of FetchResponse, and ReplicaReport: the log's gap limits, as two int64.
pub const GAP_LIMITS_TAG: u32 = 10_043;
/// The first FetchRequest of a session: empty, and present if the follower matches the leader's log start offset.
/// A partition of FetchResponse, ReplicaQuery and ReplicaReport: a log start offset and the last deletion.
pub const LOG_START_TAG: u32 = 10_046;
/// PartitionChangeRecord: empty, and present if the elected replica has all committed records. PartitionRecord: the
/// leader epoch since which all elections were clean, as an int32. A byte follows that is 1 if that epoch's election
/// was doubtful. Earlier versions omit it.
pub const CLEAN_ELECTION_TAG: u32 = 10_047;
/// A log in LogReportData: the leader epoch of its last deletion of records, as an int32.
pub const DELETION_TAG: u32 = 10_048;
/// DescribeActivity: a [`CopyRequest`](crate::CopyRequest) or a [`CopyReport`](crate::CopyReport).
pub const SAVED_COPY_TAG: u32 = 10_049;

/// DescribeActivityRequest: empty. The response: the pushed client metrics, as JSON.
pub const CLIENT_METRICS_TAG: u32 = 10_050;
/// DescribeActivityRequest: list only the groups that read this topic. A broker that supports it returns it empty.
pub const GROUPS_OF_TOPIC_TAG: u32 = 10_051;
/// DescribeActivityRequest: topics to leave out, separated by commas.
pub const EXCLUDED_TOPICS_TAG: u32 = 10_052;
/// DescribeActivityRequest and SaslAuthenticateRequest: empty. The response: the caller's principal.
pub const PRINCIPAL_TAG: u32 = 10_053;
/// DescribeActivityRequest: the subject whose conditions the caller wants, as JSON. The response: their listing, as JSON.
pub const CONDITIONS_TAG: u32 = 10_054;
/// DescribeActivityRequest: a service's report of its conditions, as JSON.
pub const CONDITIONS_REPORT_TAG: u32 = 10_055;
/// DescribeActivityRequest: a query for graphs, lag or traffic, as JSON. The response: its result, as JSON.
pub const TRAFFIC_TAG: u32 = 10_056;
/// DefaultPrincipalData, and beside [`PRINCIPAL_TAG`] in a response: the principal's groups, as a JSON array of names.
pub const PRINCIPAL_GROUPS_TAG: u32 = 10_057;
/// A log in LogReportData: a byte that is 0 if the log lacks its first records, and 1 if it lacks records in the middle.
pub const MISSING_RECORDS_TAG: u32 = 10_058;
/// DescribeActivityRequest: the changes that a service has made, for the cluster's history, as a JSON array.
pub const CHANGES_REPORT_TAG: u32 = 10_059;
/// DescribeActivityRequest: a principal whose connections the broker closes. The response: their number, as text.
pub const DISCONNECT_TAG: u32 = 10_060;

/// RemoteLogSegmentMetadataRecord and its update: the writer's leader epoch, as an int64.
pub const SEGMENT_LEADER_EPOCH_TAG: u32 = 10_100;
/// RemoteLogSegmentMetadataRecord: the writer's metadata offset, as an int64.
pub const SEGMENT_METADATA_OFFSET_TAG: u32 = 10_101;
/// RemoteLogSegmentMetadataRecord: the generation of a compacted segment, as an int64.
pub const SEGMENT_GENERATION_TAG: u32 = 10_102;
/// RemoteLogSegmentMetadataRecord: the offset up to which the segment is compacted, as an int64.
pub const SEGMENT_CLEANED_TO_TAG: u32 = 10_103;
/// RemoteLogSegmentMetadataUpdateRecord: the int64 1, if the deletion applies only to a copy that has not finished.
pub const SEGMENT_IF_UNFINISHED_TAG: u32 = 10_104;

/// A partition of ListOffsetsRequest: empty, and requests the state at which a follower of a tiered topic starts.
/// The response: the offset of that state, as an int64.
pub const START_OFFSET_TAG: u32 = 10_110;
/// A partition of ListOffsetsResponse: the leader epochs of that state.
pub const START_EPOCHS_TAG: u32 = 10_111;
/// A partition of ListOffsetsResponse: the producers of that state.
pub const START_PRODUCERS_TAG: u32 = 10_112;

/// FetchRequest: the bytes that the follower can download from the object store, as a uint32. A partition of
/// FetchResponse: a referral to the objects of a diskless partition.
pub const REFERRAL_TAG: u32 = 10_120;
/// AllocateProducerIdsRequest: the object store that the cluster uses, as the text that the metadata log stores.
pub const STORE_CLAIM_TAG: u32 = 10_121;

/// DescribeActivity: a [`MirrorRequest`](crate::MirrorRequest) or a [`MirrorResponse`](crate::MirrorResponse).
pub const MIRROR_REQUEST_TAG: u32 = 10_140;
/// DescribeActivityRequest: a [`MirrorTask`](crate::MirrorTask). Its response, and that to a mirror update: a
/// [`MirrorReport`](crate::MirrorReport).
pub const MIRROR_TASK_TAG: u32 = 10_141;
/// AllocateProducerIdsRequest: a [`MirrorUpdate`](crate::MirrorUpdate).
pub const MIRROR_UPDATE_TAG: u32 = 10_142;
/// OffsetCommitValue: present if a client committed without a leader epoch while the topic was mirrored. It is the byte
/// 1 if that client was no member of the group, and otherwise empty.
pub const LOCAL_COMMIT_TAG: u32 = 10_143;
/// MirrorReport: empty, and present if the broker raises the mirror's conditions. A mirror in a MirrorResponse: all do.
pub const MIRROR_CONDITIONS_TAG: u32 = 10_144;
/// A replica in a MirrorReport, and a topic in a MirrorResponse: the number of offsets that the source deleted before
/// they were copied, as text.
pub const MIRROR_SKIPPED_TAG: u32 = 10_145;

/// ShareGroupStatePartitionMetadataValue: the start offsets that a restore or a mirror has carried here.
pub const CARRIED_OFFSETS_TAG: u32 = 10_160;

/// A partition in ListOffsetsRequest: empty. In the response, for a diskless topic: the last stable offset, and the offset
/// below which all records are in the bucket.
pub const STORED_END_TAG: u32 = 10_190;

/// ListOffsetsRequest: partitions, each with offsets of groups. The response: the bounds of each log, and the first
/// unread record behind each offset.
pub const LAG_LOGS_TAG: u32 = 10_210;
/// ListOffsetsRequest: share partitions. The response: the start offset and the finished records of each.
pub const LAG_SHARE_OFFSETS_TAG: u32 = 10_211;

/// ApiVersionsResponse: empty, and identifies Vltava. EnvelopeResponse: the metadata offset that includes the request's
/// effect. BrokerRegistrationRequest: the broker epoch that it replaces, and a byte that is 1 if the logs are intact.
pub const VLTAVA_TAG: u32 = 22_100;
