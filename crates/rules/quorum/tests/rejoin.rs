//! Transcript tests of a controller that has lost its log: its new directory id, and its return as a voter.

use quorum::message::{ApiVersionsResponse, RemoveVoterResponse, Response};
use quorum::{
    Completeness, ControlRecord, EpochEnd, EpochStart, LogIdentity, Quorum, QuorumOptions, RecoveredLog, ReplicaKey,
    Standing, VersionRange,
};
use state_machine::Now;
use types::ErrorCode;

use crate::membership::{dynamic_options, formatted, voters};
use crate::script::{Script, batch, fetched, key, options};

fn keeps_its_id(options: QuorumOptions, log: &RecoveredLog) -> bool {
    Quorum::start(options, None, log, Now::at_ms(0), &mut Vec::new()).local() == key(1)
}

fn three_records() -> RecoveredLog {
    let epochs = vec![EpochStart { epoch: 1, start_offset: 0 }];
    RecoveredLog { end_offset: 3, synced_end_offset: 3, epochs, ..formatted(&[1, 2, 3]) }
}

#[test]
fn controller_takes_a_new_directory_id_exactly_if_its_log_may_be_lost() {
    let new = RecoveredLog { identity: Some(LogIdentity::default()), ..RecoveredLog::default() };
    let emptied = LogIdentity { origin: Some(7), completeness: Completeness::Complete, is_rejoining: false };
    let truncated = RecoveredLog { committed: vec![EpochEnd { epoch: 1, end_offset: 4 }], ..three_records() };
    // Release 0.3.0 wrote this while it fetched a lost log again under the old id.
    let refetching = RecoveredLog { identity: LogIdentity::from_line("0 7 catching-up\n"), ..three_records() };
    for log in [new, formatted(&[1, 2, 3]), three_records()] {
        assert!(keeps_its_id(dynamic_options(), &log), "{log:?}");
    }
    for log in [
        RecoveredLog::default(),
        RecoveredLog { identity: Some(emptied), ..formatted(&[1, 2, 3]) },
        truncated,
        refetching,
    ] {
        assert!(!keeps_its_id(dynamic_options(), &log), "{log:?}");
        assert!(keeps_its_id(QuorumOptions { can_become_voter: false, ..dynamic_options() }, &log), "{log:?}");
    }
    assert!(keeps_its_id(options(&[1]), &RecoveredLog::default()), "a sole static voter has no one to deceive");
}

#[test]
fn initial_voter_that_has_missed_the_first_election_has_no_vote() {
    let mut script = Script::start(dynamic_options(), None, &formatted(&[1, 2, 3]));
    let lines = script.vote(2, 2, (1, 10), false);
    assert!(lines.contains(&format!("respond vote {} (e2 leader -)", ErrorCode::InvalidVoterKey)), "{lines:?}");
    assert_eq!(script.quorum.stall().map(|stall| stall.standing), Some(Standing::Succeeds(key(1))));
}

/// Node 1 has lost its log, and has fetched it again from node 2. It has just asked who answers at its old address.
fn caught_up() -> Script {
    let lost = QuorumOptions { has_lost_log: true, ..dynamic_options() };
    let mut script = Script::start(lost, None, &RecoveredLog::default());
    script.begin(2, 1);
    let mut response = fetched(2, 1, Some(2));
    response.records = batch(0, 2, 1, vec![ControlRecord::KRaftVersion(1), ControlRecord::Voters(voters(&[1, 2, 3]))]);
    let lines = script.respond(2, Ok(Response::Fetch(response)));
    assert!(lines.contains(&"send api-versions to 1".to_owned()), "{lines:?}");
    script.synced(2);
    script
}

fn answered_by(responder: Option<ReplicaKey>) -> Result<Response, ErrorCode> {
    Ok(Response::ApiVersions(ApiVersionsResponse { kraft_version: Some(VersionRange::SUPPORTED), responder }))
}

#[test]
fn controller_removes_its_earlier_identity_and_then_adds_itself() {
    for is_same_address in [true, false] {
        let mut script = caught_up();
        let own = answered_by(Some(script.quorum.local()));
        let lines = script.respond(1, if is_same_address { own } else { Err(ErrorCode::BrokerNotAvailable) });
        assert_eq!(lines, ["send remove-voter 1 to 2"]);
        script.respond(2, Ok(Response::RemoveVoter(RemoveVoterResponse { error: ErrorCode::None, message: None })));

        let mut response = fetched(2, 1, Some(3));
        response.records = batch(2, 3, 1, vec![ControlRecord::Voters(voters(&[2, 3]))]);
        let lines = script.respond(2, Ok(Response::Fetch(response)));
        assert!(lines.contains(&"send add-voter 1 to 2".to_owned()), "{lines:?}");
        let identity = script.quorum.log_identity();
        assert!(identity.is_rejoining);
        assert_eq!(LogIdentity::from_line(&identity.to_line()), Some(identity));
    }
}

#[test]
fn controller_does_not_replace_a_running_voter_with_its_node_id() {
    for responder in [Some(key(1)), None] {
        let mut script = caught_up();
        let lines = script.respond(1, answered_by(responder));
        assert!(lines[0].ends_with("has this node's id, and still runs"), "{lines:?}");
        assert!(!lines.iter().any(|line| line.contains("remove-voter")), "{lines:?}");
        assert!(!script.quorum.log_identity().is_rejoining);
    }
}
