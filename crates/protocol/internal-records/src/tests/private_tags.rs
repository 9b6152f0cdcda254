//! The numbers and bytes of the private tagged fields, on which released builds and stored records depend.

use bytes::Bytes;
use wire::{
    ApiVersionsRequest, BrokerRegistrationRequest, DecodeError, DescribeActivityRequest, FetchRequest, Message,
    OffsetForLeaderEpochRequest, ProbeRequest, ProbeResponse, ReplicaQuery, UnknownTags, fetch_response,
    list_offsets_response, log_report_data,
};

use crate::tags::*;
use crate::{OffsetCommitValue, PartitionChangeRecord, PartitionRecord, ShareSnapshotValue};

/// Add a row for a new tag. Never change or remove one.
const NUMBERS: &[(u32, &str)] = &[
    (10_000, "ShareReplayFrom"),
    (10_001, "ShareLogEpoch"),
    (10_002, "ShareOrder"),
    (10_003, "UncleanElections"),
    (10_004, "ShareDeletedRecords"),
    (10_005, "ShareLoad"),
    (10_006, "ShareDeletedTopics"),
    (10_007, "IneligibleHolders"),
    (10_008, "ShareSkippedRecords"),
    (10_010, "LogReport"),
    (10_011, "Fitness"),
    (10_016, "Rebooted"),
    (10_020, "LogSummary"),
    (10_021, "Responder"),
    (10_030, "Probe"),
    (10_031, "LeaseStamp"),
    (10_032, "LeaseOffset"),
    (10_033, "LeaseDuration"),
    (10_040, "PurgedOffset"),
    (10_041, "LogAlerts"),
    (10_042, "ReplicaQuery"),
    (10_043, "GapLimits"),
    (10_046, "LogStart"),
    (10_047, "CleanElection"),
    (10_048, "Deletion"),
    (10_049, "SavedCopy"),
    (10_050, "ClientMetrics"),
    (10_051, "GroupsOfTopic"),
    (10_052, "ExcludedTopics"),
    (10_053, "Principal"),
    (10_054, "Conditions"),
    (10_055, "ConditionsReport"),
    (10_056, "Traffic"),
    (10_057, "PrincipalGroups"),
    (10_058, "MissingRecords"),
    (10_059, "ChangesReport"),
    (10_060, "Disconnect"),
    (10_061, "Caller"),
    (10_070, "UploadBefore"),
    (10_075, "Passwords"),
    (10_076, "OldPassword"),
    (10_077, "OldStoredKey"),
    (10_078, "OldServerKey"),
    (10_079, "RequiredFeature"),
    (10_100, "SegmentLeaderEpoch"),
    (10_101, "SegmentMetadataOffset"),
    (10_102, "SegmentGeneration"),
    (10_103, "SegmentCleanedTo"),
    (10_104, "SegmentIfUnfinished"),
    (10_110, "StartOffset"),
    (10_111, "StartEpochs"),
    (10_112, "StartProducers"),
    (10_120, "Referral"),
    (10_121, "StoreClaim"),
    (10_140, "MirrorRequest"),
    (10_141, "MirrorTask"),
    (10_142, "MirrorUpdate"),
    (10_143, "LocalCommit"),
    (10_144, "MirrorConditions"),
    (10_145, "MirrorSkipped"),
    (10_160, "CarriedOffsets"),
    (10_190, "StoredEnd"),
    (10_210, "LagLogs"),
    (10_211, "LagShareOffsets"),
    (10_230, "BalancerCall"),
    (10_231, "BalancerReason"),
    (10_232, "BalancerBacklog"),
    (10_260, "QuorumReplica"),
    (10_261, "QuorumLeader"),
    (22_100, "Vltava"),
];

#[test]
fn numbers_never_change() {
    let mut sections = schema::protocol_sections().unwrap();
    sections.extend(schema::parse(include_str!("../../schema/records.txt")).unwrap());
    assert_eq!(Vec::from_iter(schema::private_tag_names(&sections).unwrap()), NUMBERS);
}

fn tags(number: u32, hex: &str) -> UnknownTags {
    let digits = hex.replace(' ', "");
    let bytes = (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap());
    let mut tags = UnknownTags::default();
    tags.push(number, bytes.collect());
    tags
}

/// A struct whose only tagged field has these bytes.
macro_rules! carrying {
    ($carrier:ty, $number:expr, $hex:expr) => {{
        let mut carrier = <$carrier>::default();
        carrier.unknown_tags = tags($number, $hex);
        carrier
    }};
}

/// Each value is written as these bytes, and is read from them.
macro_rules! golden {
    ($($carrier:ty, $get:ident, $set:ident, $number:literal: $($hex:literal = $value:expr),+;)+) => {$($(
        let mut written = <$carrier>::default();
        written.$set($value);
        assert_eq!(written.unknown_tags, tags($number, $hex), "{}", stringify!($set));
        assert_eq!(written.$get(), ($value).into(), "{}", stringify!($get));
    )+)+};
}

#[test]
fn values_have_the_bytes_of_released_builds() {
    type Fetched = fetch_response::Partition;
    golden! {
        PartitionChangeRecord, is_clean_election, set_is_clean_election, 10_047: "" = true;
        PartitionChangeRecord, balancer_reason, set_balancer_reason, 10_231: "02" = 2_i8;
        DescribeActivityRequest, wants_principal, set_wants_principal, 10_053: "" = true;
        DescribeActivityRequest, excluded_topics, set_excluded_topics, 10_052: "612c62" = "a,b";
        log_report_data::Log, missing_records, set_missing_records, 10_058: "01" = 1_i8;
        log_report_data::Log, deletion_epoch, set_deletion_epoch, 10_048: "fffffffe" = -2_i32;
        FetchRequest, download_bytes, set_download_bytes, 10_120: "80000001" = 0x8000_0001_u32;
        ProbeResponse, lease_duration_ms, set_lease_duration_ms, 10_033: "0000000000000102" = 258_i64;
        crate::UserScramCredentialRecord, old_password_end_ms, set_old_password_end_ms, 10_076:
            "0000000000000102" = 258_i64;
        ShareSnapshotValue, share_log_epoch, set_share_log_epoch, 10_001:
            "00000001" = ShareLogEpochField { epoch: 1, start_offset: None, previous_epoch: None },
            "00000001 0000000000000002 00000003" =
                ShareLogEpochField { epoch: 1, start_offset: Some(2), previous_epoch: Some(3) };
        wire::delete_share_group_state_request::Partition, share_order, set_share_order, 10_002:
            "00000001 0000000000000002" = ShareOrderField { epoch: 1, offset: 2 };
        ShareSnapshotValue, fence, set_fence, 10_002:
            "00000001 0000000000000002 0000000000000003" = ShareFenceField { epoch: 1, offset: 2, at_ms: 3 };
        ShareSnapshotValue, share_deleted_records, set_share_deleted_records, 10_004:
            "0000000000000001 0000000000000002 0000000000000003" =
                ShareDeletedRecordsField { count: 1, first_ms: 2, last_ms: 3 };
        ShareSnapshotValue, share_skipped_records, set_share_skipped_records, 10_008:
            "0000000000000001 0000000000000002 0000000000000003 0000000000000004 0000000000000005" =
                ShareSkippedRecordsField { count: 1, first_ms: 2, last_ms: 3, lowest_offset: 4, highest_offset: 5 };
        PartitionRecord, unclean_elections, set_unclean_elections, 10_003:
            "ffffffff 00000002" = UncleanElectionsField { older: -1, last: 2 };
        PartitionRecord, clean_since, set_clean_since, 10_047:
            "00000007" = CleanSinceField { epoch: 7, is_doubtful: None },
            "00000007 01" = CleanSinceField { epoch: 7, is_doubtful: Some(1) };
        Fetched, purged_offset, set_purged_offset, 10_040:
            "0000000000000001" = PurgedOffsetField { offset: 1, cleaned_to: None },
            "0000000000000001 0000000000000002" = PurgedOffsetField { offset: 1, cleaned_to: Some(2) };
        Fetched, gap_limits, set_gap_limits, 10_043:
            "0000000000000001 0000000000000002" = GapLimitsField { known: 1, inherited: 2 };
        Fetched, log_start, set_log_start, 10_046:
            "0000000000000001" = LogStartField { offset: 1, deletion_offset: None, deletion_epoch: None },
            "0000000000000001 0000000000000002 00000003" =
                LogStartField { offset: 1, deletion_offset: Some(2), deletion_epoch: Some(3) };
        OffsetCommitValue, local_commit, set_local_commit, 10_143:
            "" = LocalCommitField { is_reset: None },
            "01" = LocalCommitField { is_reset: Some(1) };
        list_offsets_response::Partition, stored_end, set_stored_end, 10_190:
            "0000000000000001 0000000000000002" = StoredEndField { stable: 1, stored: 2 };
        BrokerRegistrationRequest, replacement, set_replacement, 22_100:
            "0000000000000009" = ReplacementField { broker_epoch: 9, is_intact: None },
            "0000000000000009 00" = ReplacementField { broker_epoch: 9, is_intact: Some(0) };
    }
}

#[test]
fn bytes_and_messages_are_stored_without_framing() {
    let mut request = FetchRequest::default();
    request.set_log_summary(vec![0xff, 0]);
    assert_eq!(request.unknown_tags, tags(10_020, "ff00"));
    assert_eq!(request.log_summary(), Some(&Bytes::from_static(&[0xff, 0])));

    let query = ReplicaQuery { partition: 3, ..Default::default() };
    let mut request = OffsetForLeaderEpochRequest::default();
    assert_eq!(request.replica_query(), Err(DecodeError::Truncated));
    request.set_replica_query(&query);
    assert_eq!(request.unknown_tags.as_slice(), [(10_042, query.to_bytes(0).unwrap())]);
    assert_eq!(request.replica_query(), Ok(query));
}

#[test]
fn malformed_values_read_as_absent() {
    let short = carrying!(ProbeResponse, 10_032, "00000000000001");
    assert!(short.has_lease_offset() && short.lease_offset().is_none());
    assert_eq!(carrying!(DescribeActivityRequest, 10_060, "ff").disconnect(), None);
    assert!(!carrying!(DescribeActivityRequest, 10_053, "ff").wants_principal());
    assert!(carrying!(DescribeActivityRequest, 10_041, "ff").wants_log_alerts());

    // The rest of a truncated int64 is not the next part.
    let epoch = carrying!(ShareSnapshotValue, 10_001, "00000001 00000002").share_log_epoch();
    assert_eq!(epoch, Some(ShareLogEpochField { epoch: 1, start_offset: None, previous_epoch: None }));
}

#[test]
fn trailing_bytes_are_ignored_unless_the_field_is_exact() {
    assert_eq!(carrying!(ProbeResponse, 10_032, "0000000000000001 ff").lease_offset(), Some(1));
    assert_eq!(carrying!(ShareSnapshotValue, 10_000, "0000000000000001").share_replay_from(), Some(1));
    assert_eq!(carrying!(ShareSnapshotValue, 10_000, "0000000000000001 ff").share_replay_from(), None);
    assert_eq!(carrying!(PartitionRecord, 10_003, "00000001 00000002 ff").unclean_elections(), None);

    let longer = |bytes: Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "ff";
    let probe = longer(ProbeRequest::default().to_bytes(0).unwrap());
    assert_eq!(carrying!(ApiVersionsRequest, 10_030, &probe).probe(), Ok(ProbeRequest::default()));
    let query = longer(ReplicaQuery::default().to_bytes(0).unwrap());
    let decoded = carrying!(OffsetForLeaderEpochRequest, 10_042, &query).replica_query();
    assert_eq!(decoded, Err(DecodeError::TrailingBytes(1)));
}

#[test]
fn replica_query_with_too_many_tagged_fields_is_rejected() {
    for count in [0, 64, 65] {
        let mut query = ReplicaQuery::default();
        (0..count).for_each(|tag| query.unknown_tags.push(tag, Bytes::new()));
        let mut request = OffsetForLeaderEpochRequest::default();
        request.set_replica_query(&query);
        assert_eq!(request.replica_query().is_ok(), count <= 64, "{count} fields");
    }
}

#[test]
fn setters_keep_the_order_of_numbers_and_replace_or_remove_a_field() {
    let mut request = FetchRequest::default();
    request.set_download_bytes(1);
    request.set_matches_log_starts(true);
    request.set_download_bytes(2);
    let expected = [(10_046, Bytes::new()), (10_120, Bytes::from_static(&[0, 0, 0, 2]))];
    assert_eq!(request.unknown_tags.as_slice(), expected);

    request.set_download_bytes(None);
    request.set_matches_log_starts(false);
    assert_eq!(request, FetchRequest::default());
}
