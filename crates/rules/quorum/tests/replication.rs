//! Transcript tests of fetching, commits, truncation and snapshots.

use bytes::Bytes;
use quorum::message::{
    BeginQuorumEpochRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse, FetchedRecords, Request,
    Response, SnapshotBytes,
};
use quorum::{
    Alarm, Endpoints, EpochEnd, EpochStart, Input, QuorumState, RecoveredLog, RoleName, SnapshotId, SnapshotInfo,
};
use types::{ErrorCode, Offset, Str};

use crate::script::{CLUSTER, Script, batch, endpoints, fetch, fetched, hint, key, options};

/// A leader of epoch 1 with voters 1, 2, 3 and a durable log that ends at 1.
fn leader() -> Script {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.elect();
    script.synced(1);
    script.lines();
    script
}

/// A follower of node 2 in epoch 1 with a durable log that ends at `end_offset`. Its high watermark is `committed`.
fn follower(end_offset: Offset, committed: Offset) -> Script {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.begin(2, 1);
    let records = batch(0, end_offset, 1, Vec::new());
    respond(&mut script, FetchResponse { records, ..fetched(2, 1, Some(committed)) });
    script.synced(end_offset);
    script.lines();
    script
}

fn respond(script: &mut Script, response: FetchResponse) -> Vec<String> {
    script.respond(2, Ok(Response::Fetch(response)))
}

#[test]
fn fetch_acknowledges_and_a_majority_commits() {
    let mut script = leader();
    assert_eq!(script.fetch(2, 1, 0, 0), ["respond fetch from 0 hw -"]);
    assert_eq!(script.fetch(2, 1, 1, 1), ["commit 1", "respond fetch nothing hw 1"]);
    assert_eq!(script.step(Input::Appended { epoch: 1, end_offset: 4 }), ["sync 4 e1"]);
    assert_eq!(script.fetch(2, 1, 1, 1), ["respond fetch from 1 hw 1"]);
    let mut third = fetch(3, 1, 4, 1);
    third.high_watermark = 1;
    let lines = script.request(Request::Fetch(third));
    assert_eq!(lines, Vec::<String>::new(), "one follower is not a majority before the leader's fsync");
    assert_eq!(script.synced(4), ["commit 4", "respond fetch nothing hw 4"]);
}

#[test]
fn older_records_are_not_committed_before_the_first_record_of_the_epoch() {
    let log = RecoveredLog {
        end_offset: 10,
        synced_end_offset: 10,
        epochs: vec![EpochStart { epoch: 1, start_offset: 0 }],
        ..RecoveredLog::default()
    };

    let stored = QuorumState { epoch: 1, leader_id: None, voted: None, data_version: 0, voters: vec![1, 2, 3] };
    let mut script = Script::start(options(&[1, 2, 3]), Some(stored), &log);
    script.elect();
    script.synced(11);
    script.lines();
    script.fetch(2, 2, 10, 1);
    assert_eq!(script.quorum.high_watermark(), None, "R8");
    assert_eq!(script.fetch(2, 2, 11, 2)[0], "commit 11");
}

#[test]
fn parked_fetch_completes_on_append_or_timeout() {
    let mut script = leader();
    let mut parked = fetch(3, 1, 1, 1);
    parked.high_watermark = 1;
    script.fetch(2, 1, 1, 1);
    assert_eq!(script.request(Request::Fetch(parked.clone())), Vec::<String>::new());
    let lines = script.step(Input::Appended { epoch: 1, end_offset: 2 });
    assert_eq!(lines, ["respond fetch from 1 hw 1", "sync 2 e1"]);
    parked.fetch_offset = 2;
    assert_eq!(script.request(Request::Fetch(parked)), Vec::<String>::new());
    let lines = script.pass(500);
    assert!(lines.contains(&"respond fetch nothing hw 1".to_owned()), "{lines:?}");
}

#[test]
fn fetch_with_a_lower_high_watermark_is_not_parked() {
    let mut script = leader();
    script.fetch(2, 1, 1, 1);
    let mut lagging = fetch(3, 1, 1, 1);
    lagging.high_watermark = 0;
    assert_eq!(script.request(Request::Fetch(lagging.clone())), ["respond fetch nothing hw 1"]);
    lagging.high_watermark = Offset::MAX;
    assert_eq!(script.request(Request::Fetch(lagging)), Vec::<String>::new(), "versions before 18 wait");
}

#[test]
fn parked_fetches_fail_when_leadership_is_lost() {
    let mut script = leader();
    script.fetch(2, 1, 1, 1);
    let mut parked = fetch(3, 1, 1, 1);
    parked.high_watermark = 1;
    script.request(Request::Fetch(parked));
    let lines = script.begin(3, 2);
    assert_eq!(
        lines[..3],
        ["persist e2 leader 3 voted -", "lost e1", "respond fetch NOT_LEADER_OR_FOLLOWER (e2 leader 3)"]
    );
}

#[test]
fn fetch_with_a_wrong_epoch_or_invalid_fields_is_rejected() {
    let mut script = leader();
    assert_eq!(script.fetch(2, 0, 0, 0), ["respond fetch FENCED_LEADER_EPOCH (e1 leader 1)"]);
    assert_eq!(script.fetch(2, 2, 0, 0), ["respond fetch UNKNOWN_LEADER_EPOCH (e1 leader 1)"]);
    assert_eq!(script.fetch(2, 1, -1, 0), ["reject INVALID_REQUEST"]);
    assert_eq!(script.fetch(2, 1, 0, 2), ["reject INVALID_REQUEST"]);
    assert_eq!(script.fetch(1, 1, 0, 0), ["respond fetch UNKNOWN_SERVER_ERROR (e1 leader 1)"], "its own id");
    let mut follower = Script::fresh(&[1, 2, 3]);
    follower.begin(2, 1);
    assert_eq!(follower.fetch(3, 1, 0, 0)[0], "respond fetch NOT_LEADER_OR_FOLLOWER (e1 leader 2)");
}

#[test]
fn fetch_without_a_replica_id_does_not_advance_the_high_watermark() {
    let mut script = leader();
    let mut reader = fetch(2, 1, 1, 1);
    reader.replica.id = -1;
    reader.max_wait_ms = 0;
    assert_eq!(script.request(Request::Fetch(reader)), ["respond fetch nothing hw -"]);
}

#[test]
fn high_watermark_does_not_decrease_with_a_fetch_offset() {
    let mut script = leader();
    script.step(Input::Appended { epoch: 1, end_offset: 4 });
    script.fetch(2, 1, 3, 1);
    script.fetch(2, 1, 1, 1);
    script.synced(4);
    assert_eq!(script.quorum.high_watermark(), Some(1), "the high watermark never decreases");
    script.fetch(2, 1, 4, 1);
    assert_eq!(script.quorum.high_watermark(), Some(4));
}

#[test]
fn diverging_fetch_returns_the_diverging_epoch() {
    let mut script = leader();
    assert_eq!(script.fetch(2, 1, 1, 0), ["respond fetch diverging 0/0"]);
    assert_eq!(script.fetch(2, 1, 9, 1), ["respond fetch diverging 1/1"]);
}

#[test]
fn follower_fetches_again_only_when_its_log_is_durable() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.begin(2, 1);
    let lines = respond(&mut script, FetchResponse { records: batch(0, 3, 1, Vec::new()), ..fetched(2, 1, Some(2)) });
    assert_eq!(lines, ["append fetched up to 2", "commit 2", "sync 3 e1"]);
    assert_eq!(script.synced(3), ["send fetch e1 3/1 to 2"]);
}

#[test]
fn follower_repeats_its_durable_offset_during_a_slow_fsync_and_discards_the_records() {
    let mut script = follower(3, 3);
    let with_records = || FetchResponse { records: batch(3, 5, 1, Vec::new()), ..fetched(2, 1, Some(3)) };
    assert_eq!(respond(&mut script, with_records()), ["append fetched up to 4", "sync 5 e1"]);
    for _ in 0..7 {
        assert_eq!(script.pass(500), ["send fetch e1 3/1 to 2"]);
        assert!(respond(&mut script, with_records()).is_empty());
    }
    assert_eq!(script.synced(5), ["send fetch e1 5/1 to 2"]);
}

#[test]
fn broker_does_not_fsync() {
    let mut options = options(&[2, 3]);
    options.can_become_voter = false;
    let mut script = Script::start(options, None, &RecoveredLog::default());
    script.begin(2, 1);
    let lines = respond(&mut script, FetchResponse { records: batch(0, 3, 1, Vec::new()), ..fetched(2, 1, Some(3)) });
    assert_eq!(lines, ["append fetched up to 2", "commit 3", "send fetch e1 3/1 to 2"]);
    script.pass(60_000);
    assert_eq!(
        (script.quorum.role(), script.quorum.epoch()),
        (RoleName::Follower, 1),
        "an observer never becomes a candidate"
    );
}

#[test]
fn fsync_completion_of_an_earlier_epoch_is_ignored() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.begin(2, 1);
    respond(&mut script, FetchResponse { records: batch(0, 3, 1, Vec::new()), ..fetched(2, 1, None) });
    script.begin(3, 2);
    assert_eq!(script.step(Input::LogSynced { end_offset: 3, epoch: 1 }), Vec::<String>::new());
    assert_eq!(script.synced(3), ["send fetch e2 3/1 to 3"]);
}

#[test]
fn records_that_do_not_continue_the_log_are_dropped() {
    for records in [batch(4, 5, 1, Vec::new()), batch(2, 5, 1, Vec::new()), batch(3, 5, 2, Vec::new())] {
        let mut script = follower(3, 3);
        let lines = respond(&mut script, FetchResponse { records, ..fetched(2, 1, Some(5)) });
        assert_eq!(lines[0], format!("alarm: {}", Alarm::InvalidRecords { end_offset: 3 }));
        assert_eq!((script.quorum.log_end_offset(), script.quorum.high_watermark()), (3, Some(3)));
    }
}

#[test]
fn diverging_log_is_truncated_but_not_below_the_high_watermark() {
    let mut script = follower(10, 4);
    script.begin(3, 2);
    script.lines();
    let diverging =
        |end_offset, epoch| FetchResponse { diverging: Some(EpochEnd { epoch, end_offset }), ..fetched(3, 2, None) };
    let lines = script.respond(3, Ok(Response::Fetch(diverging(7, 1))));
    assert_eq!(lines, ["truncate to 7", "send fetch e2 7/1 to 3"]);
    let lines = script.respond(3, Ok(Response::Fetch(diverging(3, 1))));
    let alarm = Alarm::TruncationBelowHighWatermark { end_offset: 3, high_watermark: 4 };
    assert_eq!(lines[0], format!("alarm: {alarm}"));
    assert_eq!(script.quorum.log_end_offset(), 7, "R6");
}

#[test]
fn divergence_that_truncates_nothing_raises_an_alarm() {
    let mut script = follower(10, 4);
    let response = FetchResponse { diverging: Some(EpochEnd { epoch: 1, end_offset: 12 }), ..fetched(2, 1, None) };
    let lines = respond(&mut script, response);
    assert_eq!(lines[0], format!("alarm: {}", Alarm::DivergenceWithoutTruncation));
}

#[test]
fn observer_fetches_from_other_voters_if_the_leader_is_unreachable() {
    let mut options = options(&[2, 3]);
    options.can_become_voter = false;
    let mut script = Script::start(options, None, &RecoveredLog::default());
    script.begin(2, 1);
    script.lines();
    script.respond(2, Err(ErrorCode::BrokerNotAvailable));
    assert_eq!(script.quorum.leader_id(), Some(2));
    let moved = FetchResponse { error: ErrorCode::FencedLeaderEpoch, ..fetched(3, 2, None) };
    script.respond(3, Ok(Response::Fetch(moved)));
    assert_eq!((script.quorum.epoch(), script.quorum.leader_id()), (2, Some(3)));
}

#[test]
fn observer_finds_leader_and_records_in_one_response() {
    let mut options = options(&[2]);
    options.can_become_voter = false;
    let mut script = Script::start(options, None, &RecoveredLog::default());
    script.lines();
    let no_leader = FetchResponse { error: ErrorCode::FencedLeaderEpoch, leader: hint(4, None), ..fetched(2, 4, None) };
    let lines = respond(&mut script, no_leader);
    assert_eq!(lines[..2], ["persist e4 leader - voted -", "send fetch e4 0/0 to 2"]);
    let lines = respond(&mut script, FetchResponse { records: batch(0, 2, 4, Vec::new()), ..fetched(2, 4, Some(2)) });
    assert_eq!(
        lines,
        [
            "persist e4 leader 2 voted -",
            "append fetched up to 1",
            "commit 2",
            "send fetch e4 2/4 to 2",
            "leader of e4 is 2",
        ]
    );
}

#[test]
fn leader_without_an_address_is_recorded_and_followed_later() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.lines();
    let mut request = BeginQuorumEpochRequest {
        cluster_id: None,
        voter: None,
        leader_id: 7,
        epoch: 3,
        endpoints: Endpoints::default(),
    };

    let lines = script.request(Request::BeginQuorumEpoch(request.clone()));
    assert_eq!(lines[..2], ["persist e3 leader 7 voted -", "respond begin NONE (e3 leader -)"]);
    assert_eq!(
        script.vote(2, 3, (0, 0), false)[0],
        "respond vote rejected (e3 leader -)",
        "the epoch already has a leader"
    );
    request.endpoints = endpoints(7);
    assert_eq!(script.request(Request::BeginQuorumEpoch(request))[0], "respond begin NONE (e3 leader 7)");
    assert_eq!(script.quorum.role(), RoleName::Follower);
}

const SNAPSHOT: SnapshotId = SnapshotId::new(100, 3);

fn chunk(position: i64, size: i64, bytes: &'static [u8]) -> FetchSnapshotResponse {
    FetchSnapshotResponse {
        error: ErrorCode::None,
        leader: hint(4, Some(2)),
        id: Some(SNAPSHOT),
        size,
        position,
        bytes: SnapshotBytes::Received(Bytes::from_static(bytes)),
    }
}

/// A follower of node 2 in epoch 4 that downloads the snapshot.
fn downloading() -> Script {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.begin(2, 4);
    script.lines();
    let lines = respond(&mut script, FetchResponse { snapshot: Some(SNAPSHOT), ..fetched(2, 4, Some(120)) });
    assert_eq!(lines, ["begin snapshot 100/3", "send fetch-snapshot e4 at 0 to 2"]);
    script
}

#[test]
fn downloaded_snapshot_replaces_the_log() {
    let mut script = downloading();
    let lines = script.respond(2, Ok(Response::FetchSnapshot(chunk(0, 5, b"abc"))));
    assert_eq!(lines, ["append snapshot at 0 +3", "send fetch-snapshot e4 at 3 to 2"]);
    let lines = script.respond(2, Ok(Response::FetchSnapshot(chunk(3, 5, b"de"))));
    assert_eq!(lines, ["append snapshot at 3 +2", "install snapshot 100/3"]);
    assert!(script.pass(3_000).is_empty(), "no fetch or election starts during the installation");
    let snapshot = SnapshotInfo { id: SNAPSHOT, size_bytes: 5 };
    let lines = script.step(Input::SnapshotInstalled { snapshot, kraft_version: 0, voters: None });
    assert_eq!(lines, ["commit 100", "send fetch e4 100/3 to 2"]);
}

#[test]
fn rejected_snapshot_is_fetched_again() {
    let mut script = downloading();
    script.respond(2, Ok(Response::FetchSnapshot(chunk(0, 3, b"abc"))));
    let lines = script.step(Input::SnapshotRejected { id: SNAPSHOT });
    assert_eq!(lines[0], format!("alarm: {}", Alarm::InvalidSnapshot(SNAPSHOT)));
    assert_eq!(script.quorum.log_end_offset(), 0);
    assert!(lines.iter().any(|line| line.starts_with("send fetch e4 0/0")), "{lines:?}");
}

#[test]
fn download_is_aborted_on_an_error_a_wrong_position_or_a_new_leader() {
    let mut script = downloading();
    let not_found =
        FetchSnapshotResponse { error: ErrorCode::SnapshotNotFound, bytes: SnapshotBytes::Nothing, ..chunk(0, 0, b"") };
    let lines = script.respond(2, Ok(Response::FetchSnapshot(not_found)));
    assert_eq!(lines, ["abandon snapshot 100/3", "send fetch e4 0/0 to 2"]);
    let mut script = downloading();
    assert_eq!(script.respond(2, Ok(Response::FetchSnapshot(chunk(1, 5, b"bc"))))[0], "abandon snapshot 100/3");
    let mut script = downloading();
    assert_eq!(script.begin(3, 5)[..2], ["persist e5 leader 3 voted -", "abandon snapshot 100/3"]);
}

#[test]
fn stale_or_invalid_snapshot_is_not_fetched() {
    for id in [SnapshotId::new(3, 1), SnapshotId::new(10, 1), SnapshotId::new(20, 9), SnapshotId::new(-1, 1)] {
        let mut script = follower(10, 4);
        let lines = respond(&mut script, FetchResponse { snapshot: Some(id), ..fetched(2, 1, None) });
        assert_eq!(lines[0], format!("alarm: {}", Alarm::InvalidSnapshot(id)));
    }
}

#[test]
fn leader_serves_snapshots_by_position() {
    let mut script = leader();
    script.step(Input::Appended { epoch: 1, end_offset: 50 });
    script.synced(50);
    script.fetch(2, 1, 50, 1);
    let id = SnapshotId::new(40, 1);
    script.step(Input::SnapshotStored(SnapshotInfo { id, size_bytes: 10 }));
    assert_eq!(script.fetch(3, 1, 0, 0), ["respond fetch snapshot 40/1"], "faster than the whole log");
    let request = |id, position| {
        Request::FetchSnapshot(FetchSnapshotRequest {
            cluster_id: Some(Str::from(CLUSTER)),
            replica: key(3),
            epoch: 1,
            id,
            position,
            max_bytes: 4,
        })
    };

    assert_eq!(script.request(request(id, 4)), ["respond fetch-snapshot NONE at 4 of 10"]);
    assert_eq!(script.request(request(id, 10)), ["respond fetch-snapshot POSITION_OUT_OF_RANGE at 0 of 0"]);
    assert_eq!(script.request(request(id, -1)), ["respond fetch-snapshot POSITION_OUT_OF_RANGE at 0 of 0"]);
    let other = SnapshotId::new(41, 1);
    assert_eq!(script.request(request(other, 0)), ["respond fetch-snapshot SNAPSHOT_NOT_FOUND at 0 of 0"]);
    let bootstrap = SnapshotId::BOOTSTRAP;
    assert_eq!(script.request(request(bootstrap, 0)), ["respond fetch-snapshot SNAPSHOT_NOT_FOUND at 0 of 0"]);
    script.step(Input::LogStartAdvanced { start_offset: 40 });
    assert_eq!(script.fetch(3, 1, 20, 1), ["respond fetch snapshot 40/1"]);
    assert_eq!(script.fetch(3, 1, 40, 1), ["respond fetch from 40 hw 50"]);
}

#[test]
fn fetch_snapshot_counts_for_check_quorum() {
    let mut script = leader();
    script.step(Input::SnapshotStored(SnapshotInfo { id: SnapshotId::new(1, 1), size_bytes: 10 }));
    for _ in 0..5 {
        script.pass(2_000);
        script.request(Request::FetchSnapshot(FetchSnapshotRequest {
            cluster_id: None,
            replica: key(2),
            epoch: 1,
            id: SnapshotId::new(1, 1),
            position: 0,
            max_bytes: 4,
        }));
    }
    assert_eq!(script.quorum.role(), RoleName::Leader);
}

#[test]
fn follower_ignores_records_that_were_not_received() {
    let mut script = follower(3, 3);
    let records = FetchedRecords::ReadFrom { offset: 3, max_bytes: 10 };
    respond(&mut script, FetchResponse { records, ..fetched(2, 1, Some(3)) });
    assert_eq!(script.quorum.log_end_offset(), 3);
}
