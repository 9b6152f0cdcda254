//! Transcript tests of elections and role transitions.

use quorum::message::{EndQuorumEpochRequest, Request};
use quorum::{Alarm, EpochStart, Input, QuorumOptions, QuorumState, RecoveredLog, RoleName, SnapshotId, SnapshotInfo};
use state_machine::Machine;
use types::{ErrorCode, Str};

use crate::script::{CLUSTER, Script, batch, endpoints, fetched, hint, key, options};

fn log(end_offset: i64, epoch: i32) -> RecoveredLog {
    RecoveredLog {
        end_offset,
        synced_end_offset: end_offset,
        epochs: vec![EpochStart { epoch, start_offset: 0 }],
        ..RecoveredLog::default()
    }
}

fn stored(epoch: i32, leader_id: Option<i32>, voted: Option<i32>) -> Option<QuorumState> {
    Some(QuorumState { epoch, leader_id, voted: voted.map(key), data_version: 0, voters: vec![1, 2, 3] })
}

#[test]
fn sole_voter_becomes_leader_immediately_and_has_no_timer() {
    let mut script = Script::fresh(&[1]);
    assert_eq!(
        script.lines(),
        [
            "persist e1 leader 1 voted -",
            "append leader-change 1 at 0 e1",
            "leads e1 from 0",
            "sync 1 e1",
            "leader of e1 is 1",
        ]
    );
    assert_eq!(script.quorum.deadline(), None, "an idle sole voter has no timer");
    assert_eq!(script.synced(1), ["commit 1"]);
}

#[test]
fn sole_voter_commits_nothing_before_it_is_durable() {
    let mut script = Script::fresh(&[1]);
    script.lines();
    assert_eq!(script.step(Input::Appended { epoch: 1, end_offset: 5 }), ["sync 5 e1"]);
    assert_eq!(script.quorum.high_watermark(), None);
    assert_eq!(script.synced(3), ["commit 3"]);
    assert_eq!(script.synced(5), ["commit 5"]);
}

#[test]
fn restarted_sole_voter_leads_in_a_higher_epoch() {
    let before = Script::fresh(&[1]);
    let mut script = Script::start(options(&[1]), before.stored, &log(3, 1));
    assert_eq!(
        script.lines(),
        [
            "persist e2 leader 1 voted -",
            "append leader-change 1 at 3 e2",
            "leads e2 from 3",
            "sync 4 e2",
            "leader of e2 is 1",
        ]
    );
}

#[test]
fn restarted_candidate_that_is_the_sole_voter_leads_its_epoch() {
    let state = QuorumState { epoch: 4, leader_id: None, voted: Some(key(1)), data_version: 0, voters: vec![1] };
    let mut script = Script::start(options(&[1]), Some(state), &log(3, 1));
    assert_eq!(script.lines()[..2], ["persist e4 leader 1 voted -", "append leader-change 1 at 3 e4"]);
}

#[test]
fn voter_becomes_leader_after_winning_the_pre_vote_and_the_vote() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.lines();
    assert_eq!(script.next_timer(), ["send pre-vote e0 to 2", "send pre-vote e0 to 3"]);
    assert_eq!(script.quorum.role(), RoleName::Prospective);
    assert_eq!(
        script.respond_to_vote(2, true, hint(0, None)),
        ["persist e1 leader - voted 1", "send vote e1 to 2", "send vote e1 to 3", "leader of e1 is -"]
    );
    assert_eq!(
        script.respond_to_vote(3, true, hint(1, None)),
        [
            "persist e1 leader 1 voted -",
            "append leader-change 1 at 0 e1",
            "leads e1 from 0",
            "send begin e1 to 2",
            "send begin e1 to 3",
            "sync 1 e1",
            "leader of e1 is 1",
        ]
    );
}

#[test]
fn vote_is_persisted_first_and_granted_once_per_epoch() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.lines();
    let first = script.vote(2, 5, (0, 0), false);
    assert_eq!(first[..2], ["persist e5 leader - voted 2", "respond vote granted (e5 leader -)"]);
    assert_eq!(script.vote(3, 5, (4, 9), false)[0], "respond vote rejected (e5 leader -)");
    assert_eq!(script.vote(2, 5, (0, 0), false)[0], "respond vote granted (e5 leader -)");
    assert_eq!(script.vote(3, 4, (0, 0), false)[0], "respond vote FENCED_LEADER_EPOCH (e5 leader -)");
}

#[test]
fn vote_survives_a_restart() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.vote(2, 5, (0, 0), false);
    let mut restarted = Script::start(options(&[1, 2, 3]), script.stored, &RecoveredLog::default());
    restarted.lines();
    assert_eq!(restarted.vote(3, 5, (4, 9), false)[0], "respond vote rejected (e5 leader -)");
    assert_eq!(restarted.vote(2, 5, (0, 0), false)[0], "respond vote granted (e5 leader -)");
}

#[test]
fn candidate_with_an_older_log_gets_no_vote() {
    let mut script = Script::start(options(&[1, 2, 3]), stored(3, None, None), &log(10, 3));
    script.lines();
    assert!(script.vote(2, 4, (3, 9), false).contains(&"respond vote rejected (e4 leader -)".to_owned()));
    assert!(script.vote(2, 5, (2, 50), false).contains(&"respond vote rejected (e5 leader -)".to_owned()));
    assert!(script.vote(2, 6, (3, 10), false).contains(&"respond vote granted (e6 leader -)".to_owned()));
}

#[test]
fn vote_request_with_another_voter_key_is_rejected() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.lines();
    let request = quorum::message::VoteRequest {
        cluster_id: None,
        voter: Some(key(9)),
        candidate: key(2),
        epoch: 5,
        last_epoch: 0,
        end_offset: 0,
        pre_vote: false,
    };

    let lines = script.request(Request::Vote(request));
    assert!(lines.contains(&"respond vote INVALID_VOTER_KEY (e5 leader -)".to_owned()), "{lines:?}");
    assert_eq!(script.quorum.epoch(), 5, "the epoch is still adopted");
}

#[test]
fn invalid_vote_request_fails_with_a_top_level_error() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.lines();
    assert_eq!(script.vote(2, 5, (5, 0), false)[0], "reject INVALID_REQUEST");
    assert_eq!(script.vote(2, 5, (6, 0), true)[0], "reject INVALID_REQUEST");
    assert_eq!(script.vote(2, 5, (0, -1), false)[0], "reject INVALID_REQUEST");
    assert_eq!(script.vote(-1, 5, (0, 0), false)[0], "reject INVALID_REQUEST");
    assert_eq!(script.vote(1, 5, (0, 0), false)[0], "reject INVALID_REQUEST", "the candidate has the local id");
    assert_eq!(script.quorum.epoch(), 0);
}

#[test]
fn other_cluster_id_is_rejected() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.lines();
    let mut request = crate::script::fetch(2, 0, 0, 0);
    request.cluster_id = Some(Str::from("another"));
    assert_eq!(script.request(Request::Fetch(request))[0], "reject INCONSISTENT_CLUSTER_ID");
}

#[test]
fn follower_with_a_working_leader_grants_no_pre_vote() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.begin(2, 1);
    assert_eq!(script.vote(3, 1, (0, 0), true)[0], "respond vote granted (e1 leader 2)", "nothing fetched yet");
    script.respond(2, Ok(quorum::message::Response::Fetch(fetched(2, 1, Some(0)))));
    assert_eq!(script.vote(3, 1, (0, 0), true)[0], "respond vote rejected (e1 leader 2)");
    assert_eq!(script.vote(3, 1, (0, 0), false)[0], "respond vote rejected (e1 leader 2)");
}

#[test]
fn follower_without_a_leader_requests_pre_votes_and_keeps_its_epoch() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.begin(2, 1);
    script.lines();
    let lines = script.pass(2_000);
    assert!(lines.contains(&"send pre-vote e1 to 2".to_owned()), "{lines:?}");
    assert_eq!(script.quorum.role(), RoleName::Prospective);
    script.respond_to_vote(2, false, hint(1, Some(2)));
    script.respond_to_vote(3, false, hint(1, Some(2)));
    assert_eq!((script.quorum.role(), script.quorum.epoch()), (RoleName::Follower, 1), "R14");
}

#[test]
fn prospective_without_responses_never_raises_its_epoch() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.pass(60_000);
    assert_eq!(script.quorum.epoch(), 0, "R14");
}

#[test]
fn pre_vote_is_skipped_if_a_voter_does_not_support_it() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.next_timer();
    script.respond(2, Err(ErrorCode::UnsupportedVersion));
    assert_eq!((script.quorum.role(), script.quorum.epoch()), (RoleName::Candidate, 1));
}

#[test]
fn rejected_candidate_waits_for_its_election_timeout() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.next_timer();
    script.respond_to_vote(2, true, hint(0, None));
    script.respond_to_vote(2, false, hint(1, None));
    assert_eq!(script.respond_to_vote(3, false, hint(1, None)), Vec::<String>::new());
    assert_eq!(script.quorum.role(), RoleName::Candidate);
    script.pass(2_000);
    assert_eq!((script.quorum.role(), script.quorum.epoch()), (RoleName::Prospective, 1));
}

#[test]
fn higher_epoch_with_a_leader_is_followed() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.elect();
    script.lines();
    let lines = script.begin(3, 9);
    assert_eq!(
        lines,
        [
            "persist e9 leader 3 voted -",
            "lost e1",
            "respond begin NONE (e9 leader 3)",
            "sync 1 e9",
            "leader of e9 is 3",
        ],
        "the log's tail is made durable before the first fetch"
    );
    assert_eq!(script.synced(1), ["send fetch e9 1/1 to 3"]);
}

#[test]
fn restarted_leader_is_resigned_and_grants_no_vote_in_its_epoch() {
    let mut script = Script::start(options(&[1, 2, 3]), stored(3, Some(1), None), &log(10, 3));
    assert_eq!(script.lines(), ["send end e3 to 2", "send end e3 to 3", "leader of e3 is 1"]);
    assert_eq!(script.vote(2, 3, (2, 50), false)[0], "respond vote rejected (e3 leader 1)");
    let lines = script.pass(2_000);
    assert_eq!(lines[0], "persist e4 leader - voted -");
    assert_eq!((script.quorum.role(), script.quorum.epoch()), (RoleName::Prospective, 4));
}

#[test]
fn follower_and_candidate_resume_their_roles_after_a_restart() {
    let follower = Script::start(options(&[1, 2, 3]), stored(3, Some(2), None), &log(10, 3));
    assert_eq!(follower.quorum.role(), RoleName::Follower);
    let mut candidate = Script::start(options(&[1, 2, 3]), stored(4, None, Some(1)), &log(10, 3));
    assert_eq!(candidate.quorum.role(), RoleName::Candidate);
    assert_eq!(candidate.lines(), ["send vote e4 to 2", "send vote e4 to 3", "leader of e4 is -"]);
}

#[test]
fn election_state_older_than_the_log_is_discarded() {
    let mut script = Script::start(options(&[1, 2, 3]), stored(2, Some(1), None), &log(10, 3));
    assert_eq!(script.lines()[0], "persist e3 leader - voted -");
    assert_eq!(script.quorum.role(), RoleName::Unattached);
}

#[test]
fn leader_without_a_majority_resigns_and_enters_the_next_epoch() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.elect();
    script.fetch(2, 1, 1, 1);
    let lines = script.pass(2_999);
    assert!(!lines.iter().any(|line| line.starts_with("lost")), "{lines:?}");
    let lines = script.pass(1);
    let resigned = lines.iter().position(|line| line == "lost e1").expect("resigned");
    assert!(lines[..resigned].iter().any(|line| line.starts_with("alarm: resigning")), "{lines:?}");
    assert!(lines.contains(&"send end e1 to 2".to_owned()), "{lines:?}");
    assert_eq!((script.quorum.role(), script.quorum.append_epoch()), (RoleName::Resigned, None));
    script.pass(2_000);
    assert_eq!(script.quorum.epoch(), 2);
}

#[test]
fn first_successor_of_a_resigned_leader_does_not_wait() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.begin(2, 1);
    let end = |successors: &[i32]| {
        Request::EndQuorumEpoch(EndQuorumEpochRequest {
            cluster_id: Some(Str::from(CLUSTER)),
            leader_id: 2,
            epoch: 1,
            preferred_candidates: successors.iter().map(|&id| key(id)).collect(),
            endpoints: endpoints(2),
        })
    };

    assert_eq!(script.request(end(&[3, 1]))[0], "respond end NONE (e1 leader 2)");
    assert_eq!(script.quorum.role(), RoleName::Follower);
    let lines = script.request(end(&[1, 3]));
    assert_eq!(lines[0], "respond end NONE (e1 leader 2)");
    assert_eq!(script.quorum.role(), RoleName::Prospective);
}

#[test]
fn two_leaders_of_one_epoch_are_reported_and_the_first_is_kept() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.begin(2, 1);
    let lines = script.begin(3, 1);
    assert!(lines[0].starts_with("alarm: node 3 reports 3 as the leader of epoch 1"), "{lines:?}");
    assert_eq!(lines[1], "reject INVALID_REQUEST");
    assert_eq!(script.quorum.leader_id(), Some(2));
}

#[test]
fn report_that_names_the_local_node_as_leader_is_rejected() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.next_timer();
    let lines = script.respond_to_vote(2, false, hint(7, Some(1)));
    assert!(lines[0].starts_with("alarm: node 2 reports 1 as the leader of epoch 7"), "{lines:?}");
    assert_eq!(script.quorum.epoch(), 0);
}

#[test]
fn maximum_epoch_raises_an_alarm() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.vote(2, i32::MAX, (0, 0), true);
    assert_eq!(script.quorum.epoch(), i32::MAX);
    let mut alarmed = false;
    for _ in 0..20 {
        script.next_timer();
        if script.quorum.role() == RoleName::Prospective {
            let lines = script.respond_to_vote(2, true, hint(i32::MAX, None));
            alarmed |= lines.contains(&format!("alarm: {}", Alarm::EpochsExhausted(i32::MAX)));
        }
    }
    assert!(alarmed);
}

#[test]
fn leader_resigns_on_shutdown_and_still_grants_pre_votes() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.elect();
    script.fetch(3, 1, 1, 1);
    let lines = script.step(Input::Shutdown);
    assert!(lines.contains(&"lost e1".to_owned()) && lines.contains(&"send end e1 to 3".to_owned()), "{lines:?}");
    assert!(!script.quorum.may_stop());
    script.pass(10_000);
    assert_eq!((script.quorum.role(), script.quorum.epoch()), (RoleName::Resigned, 1));
    assert_eq!(script.vote(3, 1, (1, 1), true)[0], "respond vote granted (e1 leader 1)");
    script.begin(3, 2);
    assert!(script.quorum.may_stop());
}

#[test]
fn unexpected_response_raises_an_alarm() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.next_timer();
    let wrong = quorum::message::Response::Fetch(fetched(2, 0, None));
    let lines = script.respond(2, Ok(wrong));
    assert_eq!(lines[0], format!("alarm: {}", Alarm::UnexpectedResponse { from: 2, error: ErrorCode::CorruptMessage }));
    assert_eq!(script.quorum.role(), RoleName::Prospective);
}

/// Node 1 has fetched from `leader_id` in epoch 1 and its next fetch is parked on that leader.
fn following(voters: &[i32], leader_id: i32) -> Script {
    let mut script = Script::fresh(voters);
    script.begin(leader_id, 1);
    script.respond(leader_id, Ok(quorum::message::Response::Fetch(fetched(leader_id, 1, Some(0)))));
    script
}

/// Delivers the hint and fails the fetch that checks it.
fn lose_leader(script: &mut Script, leader_id: i32) -> Vec<String> {
    let probe = script.step(Input::LeaderLost { epoch: 1, leader_id });
    assert_eq!(probe, [format!("send fetch e1 0/0 to {leader_id}")]);
    script.respond(leader_id, Err(ErrorCode::BrokerNotAvailable))
}

#[test]
fn first_ranked_voter_starts_the_pre_vote_when_the_leader_refuses_connections() {
    let mut script = following(&[1, 2, 3], 2);
    assert_eq!(lose_leader(&mut script, 2), ["send pre-vote e1 to 2", "send pre-vote e1 to 3"]);
    assert_eq!((script.quorum.role(), script.quorum.epoch()), (RoleName::Prospective, 1));
}

#[test]
fn second_ranked_voter_grants_pre_votes_and_delays_its_own() {
    let mut script = following(&[0, 1, 2, 3, 4], 2);
    assert!(lose_leader(&mut script, 2).is_empty());
    assert_eq!(script.vote(0, 1, (0, 0), true), ["respond vote granted (e1 leader 2)"]);
    assert!(script.pass(19).is_empty());
    assert!(script.pass(1).contains(&"send pre-vote e1 to 0".to_owned()));
}

#[test]
fn voter_starts_the_pre_vote_when_the_suspected_leader_does_not_respond() {
    let mut script = following(&[1, 2, 3], 2);
    script.step(Input::LeaderLost { epoch: 1, leader_id: 2 });
    assert!(script.pass(39).is_empty());
    assert_eq!(script.pass(1), ["send pre-vote e1 to 2", "send pre-vote e1 to 3"]);
    assert_eq!(script.respond_to_vote(2, false, hint(1, Some(2))), ["send fetch e1 0/0 to 2"], "the leader is alive");
}

#[test]
fn stale_and_repeated_hints_are_ignored() {
    let mut script = following(&[1, 2, 3], 2);
    assert!(script.step(Input::LeaderLost { epoch: 0, leader_id: 2 }).is_empty());
    assert!(script.step(Input::LeaderLost { epoch: 1, leader_id: 3 }).is_empty());
    assert_eq!(script.vote(3, 1, (0, 0), true), ["respond vote rejected (e1 leader 2)"]);
    lose_leader(&mut script, 2);
    assert!(script.step(Input::LeaderLost { epoch: 1, leader_id: 2 }).is_empty());
}

#[test]
fn successful_fetch_ends_a_false_suspicion() {
    let mut script = following(&[1, 2, 3], 2);
    script.step(Input::LeaderLost { epoch: 1, leader_id: 2 });
    script.respond(2, Ok(quorum::message::Response::Fetch(fetched(2, 1, Some(0)))));
    assert_eq!(script.vote(3, 1, (0, 0), true), ["respond vote rejected (e1 leader 2)"]);
    assert!(script.pass(1_999).is_empty());
}

#[test]
fn rejected_pre_vote_is_retried_during_a_failover() {
    let mut script = following(&[1, 2, 3], 2);
    lose_leader(&mut script, 2);
    assert!(script.respond_to_vote(3, false, hint(1, Some(2))).is_empty());
    assert!(script.pass(20).contains(&"send pre-vote e1 to 3".to_owned()));
    script.respond_to_vote(3, true, hint(1, Some(2)));
    assert_eq!((script.quorum.role(), script.quorum.epoch()), (RoleName::Candidate, 2));
}

#[test]
fn only_the_better_voter_becomes_a_candidate_after_concurrent_pre_votes() {
    for (other_log, role) in [((0, 0), RoleName::Candidate), ((1, 1), RoleName::Prospective)] {
        let mut script = following(&[1, 2, 3], 2);
        lose_leader(&mut script, 2);
        assert_eq!(script.vote(3, 1, other_log, true), ["respond vote granted (e1 leader 2)"]);
        script.respond_to_vote(3, true, hint(1, Some(2)));
        assert_eq!(script.quorum.role(), role);
    }
}

#[test]
fn split_vote_is_retried_soon_during_a_failover() {
    let mut script = following(&[1, 2, 3], 2);
    lose_leader(&mut script, 2);
    script.respond_to_vote(3, true, hint(1, Some(2)));
    script.respond_to_vote(3, false, hint(2, None));
    assert!(script.pass(110).contains(&"send pre-vote e2 to 3".to_owned()));
}

#[test]
fn repeated_hints_do_not_extend_the_short_timers() {
    let mut script = following(&[1, 2, 3], 2);
    lose_leader(&mut script, 2);
    let mut rounds_in = |ms: u64| {
        let lines = (0..ms / 100).flat_map(|_| {
            let mut lines = script.step(Input::LeaderLost { epoch: 1, leader_id: 2 });
            lines.extend(script.pass(100));
            lines
        });
        lines.filter(|line| line == "send pre-vote e1 to 3").count()
    };
    assert!(rounds_in(3_000) >= 8);
    assert!(rounds_in(6_000) <= 2);
}

#[test]
fn observer_retries_discovery_while_voters_report_the_lost_leader() {
    let mut script = following(&[2, 3, 4], 2);
    let lines = script.step(Input::LeaderLost { epoch: 1, leader_id: 2 });
    assert_eq!(lines, ["send fetch e1 0/0 to 2", "send fetch e1 0/0 to 3", "send fetch e1 0/0 to 4"]);
    let rejection = |error, leader_id, epoch| {
        Ok(quorum::message::Response::Fetch(quorum::message::FetchResponse {
            error,
            ..fetched(leader_id, epoch, None)
        }))
    };
    assert!(script.respond(3, rejection(ErrorCode::NotLeaderOrFollower, 2, 1)).is_empty());
    assert_eq!(script.pass(20), ["send fetch e1 0/0 to 3"]);
    let lines = script.respond(3, rejection(ErrorCode::FencedLeaderEpoch, 4, 2));
    assert_eq!(lines, ["persist e2 leader 4 voted -", "send fetch e2 0/0 to 4", "leader of e2 is 4"]);
}

#[test]
fn snapshot_point_has_the_epoch_and_voters_of_its_last_record() {
    let three = options(&[1, 2, 3]).static_voters;
    let two = options(&[1, 2]).static_voters;
    let recovered = RecoveredLog {
        start_offset: 5,
        epochs: vec![EpochStart { epoch: 1, start_offset: 5 }, EpochStart { epoch: 3, start_offset: 20 }],
        snapshots: [5, 8].map(|end| SnapshotInfo { id: SnapshotId::new(end, 1), size_bytes: 1 }).to_vec(),
        kraft_versions: vec![(10, 1)],
        voters: vec![(11, three.clone()), (25, two.clone())],
        ..log(30, 1)
    };

    let script = Script::start(options(&[1, 2, 3]), stored(7, None, None), &recovered);
    let point = |end| script.quorum.snapshot_point(end).map(|it| (it.id, it.kraft_version, it.voters));
    assert_eq!(point(10), Some((SnapshotId::new(10, 1), 0, None)));
    assert_eq!(point(20), Some((SnapshotId::new(20, 1), 1, Some(three.clone()))));
    assert_eq!(point(25), Some((SnapshotId::new(25, 3), 1, Some(three))));
    assert_eq!(point(30), Some((SnapshotId::new(30, 3), 1, Some(two))));
    for end in [-1, 0, 4, 5, 8, 31] {
        assert_eq!(point(end), None, "end offset {end}");
    }
}

#[test]
fn false_hint_during_a_snapshot_download_restarts_the_download() {
    let mut script = following(&[1, 2, 3], 2);
    let offer = quorum::message::FetchResponse { snapshot: Some(SnapshotId::new(50, 1)), ..fetched(2, 1, None) };
    script.respond(2, Ok(quorum::message::Response::Fetch(offer.clone())));
    assert_eq!(script.step(Input::LeaderLost { epoch: 1, leader_id: 2 }), ["send fetch e1 0/0 to 2"]);
    assert_eq!(
        script.respond(2, Ok(quorum::message::Response::Fetch(offer))),
        ["abandon snapshot 50/1", "begin snapshot 50/1", "send fetch-snapshot e1 at 0 to 2"]
    );
}

fn voter_that_lost_its_log() -> Script {
    Script::start(QuorumOptions { has_lost_log: true, ..options(&[1, 2, 3]) }, None, &RecoveredLog::default())
}

#[test]
fn voter_that_lost_its_log_rejects_a_candidate_without_records() {
    for pre_vote in [true, false] {
        let is_granted = |mut script: Script, (last_epoch, end_offset)| {
            // A static quorum's request names no directory id.
            let voter = Some(quorum::ReplicaKey::without_directory(1));
            let request = quorum::message::VoteRequest {
                cluster_id: None,
                voter,
                candidate: key(2),
                epoch: 2,
                last_epoch,
                end_offset,
                pre_vote,
            };
            script.request(Request::Vote(request)).iter().any(|line| line.starts_with("respond vote granted"))
        };
        assert!(is_granted(Script::fresh(&[1, 2, 3]), (0, 0)));
        assert!(!is_granted(voter_that_lost_its_log(), (0, 0)), "a voter with a new disk would start a second log");
        assert!(is_granted(voter_that_lost_its_log(), (1, 10)));
    }
}

#[test]
fn voter_that_lost_its_log_is_not_a_candidate_until_it_has_all_committed_records() {
    for (high_watermark, role) in
        [(None, RoleName::Prospective), (Some(10), RoleName::Prospective), (Some(3), RoleName::Candidate)]
    {
        let mut script = voter_that_lost_its_log();
        script.begin(3, 1);
        let mut response = fetched(3, 1, high_watermark);
        response.records = batch(0, 3, 1, Vec::new());
        script.respond(3, Ok(quorum::message::Response::Fetch(response)));
        script.synced(3);
        let mut lines = Vec::new();
        while script.quorum.role() == RoleName::Follower {
            lines = script.next_timer();
        }
        if lines.iter().any(|line| line == "send pre-vote e1 to 2") {
            script.respond_to_vote(2, true, hint(1, None));
        }
        assert_eq!(script.quorum.role(), role, "high watermark {high_watermark:?}");
    }
}

#[test]
fn leader_that_no_voter_has_reached_lets_the_others_stand_first() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.elect();
    script.pass(3_000);
    assert_eq!(script.quorum.role(), RoleName::Resigned);
    // Another voter stands after its fetch timeout of 2 s, and may need a second round.
    script.pass(4_000);
    assert_eq!(script.quorum.role(), RoleName::Resigned);
    let lines = script.pass(2_000);
    assert!(lines.iter().any(|line| line.starts_with("send pre-vote")), "{lines:?}");
}

#[test]
fn answer_of_another_node_counts_as_a_failure() {
    let mut script = Script::fresh(&[1, 2, 3]);
    script.next_timer();
    let summary_of = |id| {
        let options = QuorumOptions { local: key(id), ..options(&[1, 2, 3]) };
        Script::start(options, None, &RecoveredLog::default()).quorum.log_summary()
    };
    let granted = quorum::message::VoteResponse { error: ErrorCode::None, leader: hint(0, None), granted: true };
    script.respond_with_summary(2, &summary_of(3), Ok(quorum::message::Response::Vote(granted)));
    assert_eq!(script.quorum.role(), RoleName::Prospective);
    let stall = script.quorum.stall().expect("there is no leader").to_string();
    assert_eq!(stall, "voter 2 at host:9002: node 3 answers at this address; voter 3 at host:9003: does not respond");
}

#[test]
fn voter_of_a_new_cluster_says_that_it_needs_all_votes() {
    let options = QuorumOptions { unanimous_bootstrap: true, ..options(&[1, 2, 3]) };
    let mut script = Script::start(options, None, &RecoveredLog::default());
    script.next_timer();
    script.respond_to_vote(2, true, hint(0, None));
    let stall = script.quorum.stall().expect("there is no leader").to_string();
    assert!(stall.ends_with("only when all its voters run (vltava.quorum.unanimous.bootstrap)"), "{stall}");
}
