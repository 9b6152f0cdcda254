//! Transcript tests of adding, removing and updating voters.

use quorum::message::{
    AddVoterRequest, ApiVersionsResponse, BeginQuorumEpochResponse, RemoveVoterRequest, Request, Response,
    UpdateVoterRequest, UpdateVoterResponse,
};
use quorum::{
    ControlRecord, Endpoints, EpochStart, Input, QuorumOptions, QuorumState, RecoveredLog, RoleName, VersionRange,
    Voter, VoterSet,
};
use types::{ErrorCode, NodeId, Offset};

use crate::script::{LISTENER, Script, batch, endpoints, fetch, fetched, hint, key, options};

pub fn voter(id: NodeId) -> Voter {
    Voter { key: key(id), endpoints: endpoints(id), kraft_version: VersionRange::SUPPORTED }
}

pub fn voters(ids: &[NodeId]) -> VoterSet {
    VoterSet::new(ids.iter().map(|&id| voter(id))).expect("valid")
}

pub fn dynamic_options() -> QuorumOptions {
    QuorumOptions::new(crate::script::CLUSTER, key(1), LISTENER, endpoints(1))
}

/// A formatted directory with kraft.version 1 and the voters in the bootstrap checkpoint.
pub fn formatted(ids: &[NodeId]) -> RecoveredLog {
    RecoveredLog { kraft_versions: vec![(-1, 1)], voters: vec![(-1, voters(ids))], ..RecoveredLog::default() }
}

/// A sole voter with kraft.version 1 that has committed a record of its epoch. Observer 2 has caught up.
fn leader() -> Script {
    let mut script = Script::start(dynamic_options(), None, &formatted(&[1]));
    script.synced(3);
    script.fetch(2, 1, 3, 1);
    script.lines();
    script
}

fn add(id: NodeId, ack_when_committed: bool) -> Request {
    Request::AddVoter(AddVoterRequest {
        cluster_id: None,
        voter: key(id),
        endpoints: endpoints(id),
        ack_when_committed,
        timeout_ms: 1_000,
    })
}

fn remove(id: NodeId) -> Request {
    Request::RemoveVoter(RemoveVoterRequest { cluster_id: None, voter: key(id) })
}

fn supports(min: i16, max: i16) -> Result<Response, ErrorCode> {
    Ok(Response::ApiVersions(ApiVersionsResponse { kraft_version: Some(VersionRange { min, max }), responder: None }))
}

fn fetch_from(script: &mut Script, id: NodeId, offset: Offset) -> Vec<String> {
    let mut request = fetch(id, script.quorum.epoch(), offset, script.quorum.epoch());
    request.max_wait_ms = 0;
    script.request(Request::Fetch(request))
}

#[test]
fn voter_is_not_added_if_another_node_answers_at_its_address() {
    let mut script = leader();
    script.request(add(2, true));
    let versions = ApiVersionsResponse { kraft_version: Some(VersionRange::SUPPORTED), responder: Some(key(1)) };
    let lines = script.respond(2, Ok(Response::ApiVersions(versions)));
    assert_eq!(lines, [format!("respond add-voter {}", ErrorCode::InvalidRequest)]);
    assert_eq!(script.quorum.voters().len(), 1);
}

#[test]
fn leader_that_has_removed_itself_resigns_without_the_last_voter() {
    let mut script = leader();
    script.request(add(2, true));
    script.respond(2, supports(0, 1));
    script.synced(4);
    fetch_from(&mut script, 2, 4);
    script.request(remove(1));
    assert_eq!(script.quorum.voters().ids().collect::<Vec<_>>(), [2]);
    script.pass(3_100);
    assert_eq!(script.quorum.role(), RoleName::Resigned);
}

/// The candidate's voters include node 1, which has not fetched its own addition yet.
#[test]
fn observer_grants_a_pre_vote_once_its_leader_is_silent() {
    let mut script = Script::start(dynamic_options(), None, &formatted(&[2, 3, 4]));
    script.begin(2, 1);
    keep_fetching(&mut script, 500);
    let is_granted = |script: &mut Script| script.vote(3, 1, (1, 10), true).join(",").contains("vote granted");
    assert!(!is_granted(&mut script));
    script.pass(2_100);
    assert!(is_granted(&mut script));
}

#[test]
fn first_leader_copies_the_bootstrap_voters_into_the_log() {
    let mut script = Script::start(dynamic_options(), None, &formatted(&[1]));
    let lines = script.lines();
    assert_eq!(lines[1], "append leader-change 1 + kraft.version 1 + voters 1 at 0 e1");
    assert_eq!(script.stored.as_ref().map(|state| state.data_version), Some(1));
}

#[test]
fn later_leader_rewrites_the_voters_only_if_its_endpoints_changed() {
    let log = RecoveredLog {
        end_offset: 5,
        synced_end_offset: 5,
        epochs: vec![EpochStart { epoch: 1, start_offset: 0 }],
        kraft_versions: vec![(1, 1)],
        voters: vec![(2, voters(&[1]))],
        ..RecoveredLog::default()
    };

    let stored = QuorumState { epoch: 1, leader_id: Some(1), voted: None, data_version: 1, voters: Vec::new() };
    let mut same = Script::start(dynamic_options(), Some(stored.clone()), &log);
    assert_eq!(same.lines()[1], "append leader-change 1 at 5 e2");
    let mut options = dynamic_options();
    options.endpoints = Endpoints::single(LISTENER, "elsewhere", 1);
    let mut moved = Script::start(options, Some(stored), &log);
    assert_eq!(moved.lines()[1], "append leader-change 1 + kraft.version 1 + voters 1 at 5 e2");
}

#[test]
fn voter_is_added_when_it_responds_and_has_caught_up() {
    let mut script = leader();
    assert_eq!(script.request(add(2, true)), ["send api-versions to 2"]);
    assert_eq!(script.respond(2, supports(0, 1)), ["append voters 1,2 at 3 e1", "sync 4 e1"]);
    assert_eq!(script.quorum.voters().len(), 2, "the voter set takes effect on append");
    assert_eq!(script.synced(4), Vec::<String>::new(), "the new majority is two");
    assert_eq!(fetch_from(&mut script, 2, 4), ["commit 4", "respond add-voter NONE", "respond fetch nothing hw 4"]);
}

/// As a broker, such a node would fetch without an fsync.
#[test]
fn fetch_of_a_voter_counts_only_once_it_knows_of_its_addition() {
    let mut script = leader();
    script.request(add(2, true));
    script.respond(2, supports(0, 1));
    script.synced(4);
    let mut commits_with = |known_voters: &[NodeId]| {
        let options = QuorumOptions::new(crate::script::CLUSTER, key(2), LISTENER, endpoints(2));
        let summary = Script::start(options, None, &formatted(known_voters)).quorum.log_summary();
        let lines = script.request_with_summary(&summary, Request::Fetch(fetch(2, 1, 4, 1)));
        lines.contains(&"commit 4".to_owned())
    };

    assert!(!commits_with(&[1]));
    assert!(commits_with(&[1, 2]));
}

#[test]
fn voter_change_is_in_progress_until_it_is_committed() {
    let mut script = leader();
    assert!(!script.quorum.is_changing_voters());
    script.request(add(2, true));
    script.respond(2, supports(0, 1));
    script.synced(4);
    assert!(script.quorum.is_changing_voters());
    fetch_from(&mut script, 2, 4);
    assert!(!script.quorum.is_changing_voters());
}

#[test]
fn add_voter_can_be_acknowledged_before_the_commit() {
    let mut script = leader();
    script.request(add(2, false));
    let lines = script.respond(2, supports(0, 1));
    assert_eq!(lines, ["append voters 1,2 at 3 e1", "respond add-voter NONE", "sync 4 e1"]);
    assert_eq!(script.request(remove(2)), ["respond remove-voter REQUEST_TIMED_OUT"], "one change at a time");
    script.synced(4);
    assert_eq!(fetch_from(&mut script, 2, 4)[0], "commit 4");
}

#[test]
fn invalid_add_voter_requests_are_rejected() {
    let mut script = leader();
    assert_eq!(script.request(add(1, true)), ["respond add-voter DUPLICATE_VOTER"]);
    script.request(add(2, true));
    assert_eq!(script.respond(2, supports(0, 0)), ["respond add-voter INVALID_REQUEST"], "no kraft.version 1");
    script.request(add(2, true));
    let lines = script.respond(2, Err(ErrorCode::BrokerNotAvailable));
    assert_eq!(lines, ["respond add-voter REQUEST_TIMED_OUT"]);
    script.request(add(3, true));
    assert_eq!(script.respond(3, supports(0, 1)), ["respond add-voter REQUEST_TIMED_OUT"], "has never fetched");
    let mut without_directory = add(2, true);
    if let Request::AddVoter(request) = &mut without_directory {
        request.voter.directory_id = None;
    }

    assert_eq!(script.request(without_directory), ["respond add-voter INVALID_REQUEST"]);
    assert_eq!(script.quorum.voters().len(), 1);
}

#[test]
fn change_waits_for_the_epochs_first_commit() {
    let mut script = Script::start(dynamic_options(), None, &formatted(&[1]));
    script.lines();
    assert_eq!(script.request(add(2, true)), ["respond add-voter REQUEST_TIMED_OUT"]);
    assert_eq!(script.request(remove(1)), ["respond remove-voter REQUEST_TIMED_OUT"]);
}

#[test]
fn static_voters_do_not_change() {
    let mut script = Script::fresh(&[1]);
    script.synced(1);
    assert_eq!(script.request(add(2, true)), ["respond add-voter UNSUPPORTED_VERSION"]);
}

#[test]
fn add_voter_times_out_if_the_new_voter_does_not_respond() {
    let mut script = leader();
    script.request(add(2, true));
    let lines = script.pass(2_000);
    assert_eq!(lines, ["respond add-voter REQUEST_TIMED_OUT"]);
    assert_eq!(script.quorum.voters().len(), 1);
}

/// The leader of voters 1, 2 and 3, which have all fetched up to the log end offset 5.
fn leader_of_three() -> Script {
    let mut script = leader();
    script.request(add(2, true));
    script.respond(2, supports(0, 1));
    script.synced(4);
    fetch_from(&mut script, 2, 4);
    fetch_from(&mut script, 3, 4);
    script.request(add(3, true));
    script.respond(3, supports(0, 1));
    script.synced(5);
    fetch_from(&mut script, 2, 5);
    fetch_from(&mut script, 3, 5);
    script.lines();
    assert_eq!((script.quorum.voters().len(), script.quorum.high_watermark()), (3, Some(5)));
    script
}

#[test]
fn removed_voter_does_not_count_towards_the_high_watermark() {
    let mut script = leader_of_three();
    assert_eq!(script.request(remove(3)), ["append voters 1,2 at 5 e1", "sync 6 e1"]);
    script.synced(6);
    let lines = fetch_from(&mut script, 3, 6);
    assert_eq!(lines, ["respond fetch nothing hw 5"], "an observer's fetch does not advance the high watermark");
    let lines = fetch_from(&mut script, 2, 6);
    assert_eq!(lines[..2], ["commit 6", "respond remove-voter NONE"]);
}

#[test]
fn timed_out_change_blocks_the_next_until_it_is_committed() {
    let mut script = leader_of_three();
    script.request(remove(3));
    script.synced(6);
    script.pass(1_900);
    // Voter 2 keeps fetching, but no follower has the record that removes voter 3.
    fetch_from(&mut script, 2, 5);
    let lines = script.pass(200);
    assert!(lines.contains(&"respond remove-voter REQUEST_TIMED_OUT".to_owned()), "{lines:?}");
    assert_eq!(script.request(remove(2)), ["respond remove-voter REQUEST_TIMED_OUT"]);
    assert_eq!(script.quorum.voters().len(), 2, "one change at a time");
    assert_eq!(fetch_from(&mut script, 2, 6)[0], "commit 6");
    assert_eq!(script.request(remove(2)), ["append voters 1 at 6 e1", "sync 7 e1"]);
}

#[test]
fn voter_is_not_removed_while_the_majority_needs_it() {
    let mut script = leader_of_three();
    for _ in 0..2 {
        script.pass(1_200);
        fetch_from(&mut script, 2, 5);
    }
    for needed in [1, 2] {
        assert_eq!(script.request(remove(needed)), ["respond remove-voter INVALID_REQUEST"], "voter 3 is down");
    }
    assert_eq!(script.request(remove(3)), ["append voters 1,2 at 5 e1", "sync 6 e1"]);
}

#[test]
fn unknown_voter_and_last_voter_are_not_removed() {
    let mut script = leader_of_three();
    assert_eq!(script.request(remove(9)), ["respond remove-voter VOTER_NOT_FOUND"]);
    let mut script = leader();
    assert_eq!(script.request(remove(1)), ["respond remove-voter VOTER_NOT_FOUND"]);
}

#[test]
fn removed_leader_resigns_when_the_other_voters_commit_the_removal() {
    let mut script = leader_of_three();
    assert_eq!(script.request(remove(1)), ["append voters 2,3 at 5 e1", "sync 6 e1"]);
    script.synced(6);
    fetch_from(&mut script, 2, 6);
    assert_eq!(script.quorum.high_watermark(), Some(5), "voter 2 alone is not a majority of voters 2 and 3");
    let lines = fetch_from(&mut script, 3, 6);
    assert_eq!(lines[..2], ["commit 6", "respond remove-voter NONE"]);
    assert!(lines.contains(&"lost e1".to_owned()), "{lines:?}");
    assert_eq!(script.quorum.role(), RoleName::Resigned);
}

/// The log of node 1, whose last record removes it from voters 1 and 2.
fn log_with_own_removal() -> RecoveredLog {
    RecoveredLog {
        end_offset: 5,
        synced_end_offset: 5,
        epochs: vec![EpochStart { epoch: 1, start_offset: 0 }],
        kraft_versions: vec![(1, 1)],
        voters: vec![(2, voters(&[1, 2])), (4, voters(&[2]))],
        ..RecoveredLog::default()
    }
}

/// Node 2 may lack the removal. It then needs the vote of node 1, which has the longer log and so cannot grant it.
#[test]
fn removed_voter_is_elected_to_commit_its_removal() {
    let mut script = Script::start(dynamic_options(), None, &log_with_own_removal());
    script.pass(2_000);
    assert_eq!(script.quorum.role(), RoleName::Prospective, "its own vote does not count");
    script.respond_to_vote(2, true, hint(1, None));
    script.respond_to_vote(2, true, hint(2, None));
    assert_eq!(script.quorum.append_epoch(), Some(2));

    script.synced(6);
    assert_eq!(script.quorum.high_watermark(), None, "its own log does not count");
    fetch_from(&mut script, 2, 6);
    assert_eq!((script.quorum.high_watermark(), script.quorum.role()), (Some(6), RoleName::Resigned));

    let lines = script.pass(20_000);
    assert!(!lines.iter().any(|line| line.starts_with("send pre-vote")), "{lines:?}");
    assert_eq!(script.quorum.role(), RoleName::Unattached);
}

#[test]
fn removed_voter_starts_no_election_if_the_removal_is_committed_or_it_is_only_a_broker() {
    let committed = vec![quorum::EpochEnd { epoch: 1, end_offset: 5 }];
    let committed_log = RecoveredLog { committed, ..log_with_own_removal() };
    let mut broker_options = dynamic_options();
    broker_options.can_become_voter = false;

    for (options, log) in [(dynamic_options(), committed_log), (broker_options, log_with_own_removal())] {
        let mut script = Script::start(options, None, &log);
        let lines = script.pass(20_000);
        assert!(!lines.iter().any(|line| line.starts_with("send pre-vote")), "{lines:?}");
    }
}

/// Without the record, nodes 3 and 4 need three of four votes, and node 1 has the longer log.
#[test]
fn removed_follower_starts_an_election_when_its_leader_is_lost() {
    let history = vec![(2, voters(&[1, 2, 3, 4])), (4, voters(&[2, 3, 4]))];
    let log = RecoveredLog { voters: history, ..log_with_own_removal() };
    let mut script = Script::start(dynamic_options(), None, &log);
    script.begin(2, 1);
    assert_eq!(script.quorum.role(), RoleName::Follower);

    script.pass(2_500);
    assert_eq!(script.quorum.role(), RoleName::Prospective);
    script.respond_to_vote(3, true, hint(1, None));
    script.respond_to_vote(4, true, hint(1, None));
    assert_eq!(script.quorum.role(), RoleName::Candidate);
}

#[test]
fn removed_voter_does_not_skip_the_pre_vote() {
    let mut script = Script::start(dynamic_options(), None, &log_with_own_removal());
    script.pass(2_000);
    assert_eq!(script.quorum.role(), RoleName::Prospective);
    script.respond(2, Err(ErrorCode::UnsupportedVersion));
    assert_eq!(script.quorum.epoch(), 1);
}

#[test]
fn replica_starts_no_election_as_another_directory_of_its_node() {
    let other_directory = quorum::ReplicaKey::new(1, types::Uuid::from_random([99; 16]));
    let replaced = VoterSet::new([Voter { key: other_directory, ..voter(1) }, voter(2)]).expect("valid");
    let log = RecoveredLog { voters: vec![(2, voters(&[1, 2])), (4, replaced)], ..log_with_own_removal() };
    let mut script = Script::start(dynamic_options(), None, &log);
    let lines = script.pass(20_000);
    assert!(!lines.iter().any(|line| line.starts_with("send pre-vote")), "{lines:?}");
}

/// It would not follow that leader, because it takes any other leader for one of another quorum.
#[test]
fn sole_voter_that_has_committed_grants_no_vote() {
    let mut script = leader();
    script.vote(2, 2, (1, 3), false);
    assert_eq!(script.quorum.voted_id(), None);
}

fn update(epoch: i32, id: NodeId, endpoints: Endpoints) -> Request {
    Request::UpdateVoter(UpdateVoterRequest {
        cluster_id: None,
        epoch,
        voter: key(id),
        endpoints,
        kraft_version: VersionRange::SUPPORTED,
    })
}

#[test]
fn updated_endpoints_are_written_to_the_log() {
    let mut script = leader_of_three();
    let moved = Endpoints::single(LISTENER, "elsewhere", 1);
    assert_eq!(script.request(update(1, 2, moved.clone())), ["send api-versions to 2"]);
    let lines = script.respond(2, supports(0, 1));
    assert_eq!(lines, ["append voters 1,2,3 at 5 e1", "respond update-voter NONE (e1 leader 1)", "sync 6 e1"]);
    assert_eq!(script.quorum.voters().endpoints(2), moved);
    assert_eq!(script.request(update(1, 3, moved)), ["respond update-voter REQUEST_TIMED_OUT (e1 leader 1)"]);
}

#[test]
fn static_voter_sends_update_voter_once_per_leader() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.begin(2, 1);
    script.lines();
    let lines = keep_fetching(&mut script, 4_000);
    assert!(lines.contains(&"send update-voter 1 to 2".to_owned()), "{lines:?}");
    let done = UpdateVoterResponse { error: ErrorCode::None, leader: hint(1, Some(2)) };
    script.respond(2, Ok(Response::UpdateVoter(done)));
    let lines = keep_fetching(&mut script, 10_000);
    assert!(!lines.contains(&"send update-voter 1 to 2".to_owned()), "once is enough: {lines:?}");
}

/// Completes one fetch from leader 2 every 500 ms.
pub fn keep_fetching(script: &mut Script, ms: u64) -> Vec<String> {
    let mut lines = Vec::new();
    for _ in 0..ms / 500 {
        lines.extend(script.pass(500));
        lines.extend(script.respond(2, Ok(Response::Fetch(fetched(2, 1, None)))));
    }
    lines
}

#[test]
fn upgrade_requires_update_voter_from_all_voters() {
    let mut script = Script::fresh(&[1, 2]);
    script.next_timer();
    script.respond_to_vote(2, true, hint(0, None));
    script.respond_to_vote(2, true, hint(1, None));
    let begin_response = BeginQuorumEpochResponse { error: ErrorCode::None, leader: hint(1, Some(1)) };
    script.respond(2, Ok(Response::BeginQuorumEpoch(begin_response)));
    script.synced(1);
    script.fetch(2, 1, 1, 1);
    script.lines();
    let upgrade = |validate_only| Input::UpgradeKRaftVersion { ticket: 77, level: 1, validate_only };
    assert_eq!(script.step(upgrade(false)), ["reject INVALID_UPDATE_VERSION"], "voter 2 has not sent UpdateRaftVoter");
    script.request(update(1, 2, endpoints(2)));
    assert!(script.respond(2, supports(0, 1)).contains(&"respond update-voter NONE (e1 leader 1)".to_owned()));
    assert_eq!(script.step(upgrade(true)), ["respond upgraded"]);
    let lines = script.step(upgrade(false));
    assert_eq!(lines, ["append kraft.version 1 + voters 1,2 at 1 e1", "respond upgraded", "sync 3 e1"]);
    assert_eq!((script.quorum.kraft_version(), script.quorum.voters()), (1, &voters(&[1, 2])));
}

#[test]
fn fetched_voters_take_effect_on_append_and_revert_on_truncation() {
    let mut script = Script::start(dynamic_options(), None, &formatted(&[1, 2, 3]));
    script.begin(2, 1);
    let more = vec![ControlRecord::KRaftVersion(1), ControlRecord::Voters(voters(&[1, 2, 3, 4]))];
    let fetched_more = quorum::message::FetchResponse { records: batch(0, 2, 1, more), ..fetched(2, 1, None) };
    script.respond(2, Ok(Response::Fetch(fetched_more)));
    assert_eq!(script.quorum.voters().len(), 4);
    script.synced(2);
    let diverging = quorum::message::FetchResponse {
        diverging: Some(quorum::EpochEnd { epoch: 0, end_offset: 0 }),
        ..fetched(2, 1, None)
    };
    script.respond(2, Ok(Response::Fetch(diverging)));
    assert_eq!((script.quorum.voters().len(), script.quorum.log_end_offset()), (3, 0));
}

#[test]
fn observer_with_auto_join_sends_add_voter() {
    let mut options = dynamic_options();
    options.auto_join = true;
    let mut script = Script::start(options, None, &formatted(&[2]));
    script.begin(2, 1);
    script.lines();
    let lines = keep_fetching(&mut script, 4_500);
    assert!(lines.contains(&"send add-voter 1 to 2".to_owned()), "{lines:?}");
}

#[test]
fn static_voters_are_ignored_once_the_log_has_voters() {
    let script = Script::start(options(&[7, 8, 9]), None, &formatted(&[1]));
    assert_eq!(script.quorum.role(), RoleName::Leader);
}

#[test]
fn sole_voter_does_not_follow_the_leader_of_another_quorum() {
    for epoch in [1, 4] {
        let mut script = leader();
        let alarm = quorum::Alarm::ForeignLeader { leader_id: 2, epoch };
        assert_eq!(
            script.begin(2, epoch),
            [format!("alarm: {alarm}"), format!("reject {}", ErrorCode::InvalidRequest)]
        );
        assert_eq!((script.quorum.append_epoch(), script.quorum.log_end_offset()), (Some(1), 3));
    }
}

#[test]
fn sole_voter_does_not_follow_another_quorum_after_its_vote_request() {
    let mut script = leader();
    script.vote(2, 4, (3, 100), false);
    let alarm = quorum::Alarm::ForeignLeader { leader_id: 2, epoch: 4 };
    assert_eq!(script.begin(2, 4)[0], format!("alarm: {alarm}"));
    assert_ne!(script.quorum.role(), RoleName::Follower);
}

#[test]
fn sole_voter_follows_a_voter_that_it_added() {
    let mut script = leader();
    script.request(add(2, true));
    script.respond(2, supports(0, 1));
    script.begin(2, 2);
    assert_eq!((script.quorum.role(), script.quorum.leader_id()), (RoleName::Follower, Some(2)));
}

#[test]
fn sole_voter_follows_an_added_voter_after_losing_the_voters_record_in_a_crash() {
    let mut before = leader();
    before.request(add(2, true));
    before.respond(2, supports(0, 1));
    // The record of the new voter, at offset 3, was not fsynced.
    let log = RecoveredLog {
        end_offset: 3,
        synced_end_offset: 3,
        epochs: vec![EpochStart { epoch: 1, start_offset: 0 }],
        ..formatted(&[1])
    };
    let mut script = Script::start(dynamic_options(), before.stored, &log);
    script.begin(2, script.quorum.epoch() + 1);
    assert_eq!((script.quorum.role(), script.quorum.leader_id()), (RoleName::Follower, Some(2)));
}

#[test]
fn sole_voter_with_a_higher_epoch_does_not_depose_the_leader_of_another_quorum() {
    let mut script = leader();
    let voter = Some(quorum::ReplicaKey::new(1, types::Uuid::from_random([9; 16])));
    let rejection = format!("reject {}", ErrorCode::InvalidRequest);
    let vote = quorum::message::VoteRequest {
        cluster_id: None,
        voter,
        candidate: key(2),
        epoch: 0,
        last_epoch: 0,
        end_offset: 9,
        pre_vote: true,
    };

    assert_eq!(script.request(Request::Vote(vote)), std::slice::from_ref(&rejection));
    let begin = quorum::message::BeginQuorumEpochRequest {
        cluster_id: None,
        voter,
        leader_id: 2,
        epoch: 0,
        endpoints: endpoints(2),
    };

    let alarm = quorum::Alarm::ForeignLeader { leader_id: 2, epoch: 0 };
    assert_eq!(script.request(Request::BeginQuorumEpoch(begin)), [format!("alarm: {alarm}"), rejection]);
    // A former leader of its own quorum is only fenced.
    assert!(!script.begin(2, 0)[0].starts_with("alarm"));
}

#[test]
fn observer_finds_the_voters_of_its_log_after_all_bootstrap_servers_were_replaced() {
    const BOOTSTRAP_SERVER: NodeId = -2;
    let mut options = dynamic_options();
    options.bootstrap_servers = quorum::parse_bootstrap_servers("gone:9093").expect("valid");
    let mut script = Script::start(options, None, &formatted(&[5]));

    let mut lines = script.lines();
    if lines.iter().any(|line| line.ends_with("to -2")) {
        lines.extend(script.respond(BOOTSTRAP_SERVER, Err(ErrorCode::NetworkException)));
    }
    assert!(lines.iter().any(|line| line.starts_with("send fetch") && line.ends_with("to 5")), "{lines:?}");
}

/// After an upgrade to a dynamic quorum, the file may still have only `controller.quorum.voters`.
#[test]
fn observer_finds_a_moved_voter_at_the_address_of_its_static_entry() {
    let mut options = dynamic_options();
    options.static_voters = VoterSet::parse("5@moved:9093", LISTENER).expect("valid");
    let mut script = Script::start(options, None, &formatted(&[5]));

    let mut lines = script.lines();
    if lines.iter().any(|line| line.ends_with("to 5")) {
        lines.extend(script.respond(5, Err(ErrorCode::NetworkException)));
    }
    assert!(lines.iter().any(|line| line.starts_with("send fetch") && line.ends_with("to -2")), "{lines:?}");
}

#[test]
fn follower_replaces_the_address_of_its_log_by_the_one_that_its_leader_reports() {
    let mut options = dynamic_options();
    options.bootstrap_servers = quorum::parse_bootstrap_servers("host:9005").expect("valid");
    let outdated = VoterSet::new([Voter { endpoints: endpoints(6), ..voter(5) }]).expect("valid");
    let stored = QuorumState { epoch: 1, leader_id: Some(5), voted: None, data_version: 1, voters: Vec::new() };
    let mut script =
        Script::start(options, Some(stored), &RecoveredLog { voters: vec![(-1, outdated)], ..formatted(&[5]) });
    assert_eq!(script.quorum.leader_endpoints(), &endpoints(6));

    script.respond(5, Err(ErrorCode::BrokerNotAvailable));
    script.respond(-2, Ok(Response::Fetch(fetched(5, 1, None))));
    assert_eq!(script.quorum.leader_endpoints(), &endpoints(5));
}
