//! Formats control records as Kafka's dump tool does: transaction markers, and the quorum's own records.

use batch::EndTransactionMarker;
use internal_records::control::ControlRecord;
use serde_json::json;
use types::Uuid;
use wire::DecodeError;

/// A control record as text, in Kafka's format.
pub fn control(record: &batch::Record) -> String {
    match read(record) {
        Ok(Said::Marker(marker)) => {
            format!(" endTxnMarker: {} coordinatorEpoch: {}", word(&marker), marker.coordinator_epoch)
        }
        Ok(Said::OfQuorum(record)) => control_text(&record),
        Err(error) => format!(" controlType: UNKNOWN ({error})"),
    }
}

/// The same as a document: `{"type":"COMMIT","data":{"coordinatorEpoch":0}}`.
pub(crate) fn document(record: &batch::Record) -> String {
    let (name, data) = match read(record) {
        Ok(Said::Marker(marker)) => {
            (word(&marker).to_owned(), format!(r#"{{"coordinatorEpoch":{}}}"#, marker.coordinator_epoch))
        }
        Ok(Said::OfQuorum(record)) => match fields(&record) {
            Some((name, data)) => (name.to_owned(), data),
            None => (format!("UNKNOWN({})", record.record_type().code()), "{}".to_owned()),
        },
        Err(error) => return format!("cannot read the control record: {error}"),
    };
    format!(r#"{{"type":"{name}","data":{data}}}"#)
}

/// A control record, by its origin.
enum Said {
    Marker(EndTransactionMarker),
    OfQuorum(ControlRecord),
}

/// Decodes a control record as a transaction marker or, failing that, as a record of the KRaft quorum.
fn read(record: &batch::Record) -> Result<Said, DecodeError> {
    let key = record.key.clone().unwrap_or_default();
    match EndTransactionMarker::parse(Some(&key), record.value.as_deref()) {
        Ok(Some(marker)) => Ok(Said::Marker(marker)),
        _ => ControlRecord::decode(key, record.value.clone().unwrap_or_default()).map(Said::OfQuorum),
    }
}

fn word(marker: &EndTransactionMarker) -> &'static str {
    if marker.committed { "COMMIT" } else { "ABORT" }
}

/// A quorum record in the text format of Kafka's dump tool, in which only `LeaderChange` is followed by a colon.
fn control_text(record: &ControlRecord) -> String {
    match (record, fields(record)) {
        (ControlRecord::LeaderChange(_), Some((name, data))) => format!(" {name}: {data}"),
        (_, Some((name, data))) => format!(" {name} {data}"),
        (ControlRecord::Unknown(code), None) => format!(" controlType: UNKNOWN({code})"),
        // These are transaction markers, which `control` formats itself.
        (_, None) => String::new(),
    }
}

/// Kafka's name for a quorum record, and its fields as JSON. `None` for any other or unknown record.
fn fields(record: &ControlRecord) -> Option<(&'static str, String)> {
    Some(match record {
        ControlRecord::SnapshotHeader(body) => (
            "SnapshotHeader",
            format!(
                r#"{{"version":{},"lastContainedLogTimestamp":{}}}"#,
                body.version, body.last_contained_log_timestamp
            ),
        ),
        ControlRecord::SnapshotFooter(body) => ("SnapshotFooter", format!(r#"{{"version":{}}}"#, body.version)),
        ControlRecord::KRaftVersion(body) => {
            ("KRaftVersion", format!(r#"{{"version":{},"kRaftVersion":{}}}"#, body.version, body.k_raft_version))
        }
        ControlRecord::Voters(body) => {
            let voters: Vec<String> = body.voters.iter().map(voter).collect();
            ("KRaftVoters", format!(r#"{{"version":{},"voters":[{}]}}"#, body.version, voters.join(",")))
        }
        ControlRecord::LeaderChange(body) => {
            // `voters` is the whole quorum, and `granting_voters` are those that voted for the new leader.
            let voters =
                body.voters.iter().map(|voter| elector(voter.voter_id, voter.voter_directory_id, body.version));
            let granting = body
                .granting_voters
                .iter()
                .map(|voter| elector(voter.voter_id, voter.voter_directory_id, body.version));
            let data = format!(
                r#"{{"version":{},"leaderId":{},"voters":[{}],"grantingVoters":[{}]}}"#,
                body.version,
                body.leader_id,
                voters.collect::<Vec<_>>().join(","),
                granting.collect::<Vec<_>>().join(",")
            );
            ("LeaderChange", data)
        }
        ControlRecord::Unknown(_) | ControlRecord::Abort(_) | ControlRecord::Commit(_) => return None,
    })
}

/// A voter of a `LeaderChange` as JSON. The directory id exists from version 1 of that record.
fn elector(id: i32, directory: Uuid, version: i16) -> String {
    match version {
        0 => format!(r#"{{"voterId":{id}}}"#),
        _ => format!(r#"{{"voterId":{id},"voterDirectoryId":"{directory}"}}"#),
    }
}

/// A voter of a `VotersRecord` as JSON, with its endpoints and the range of `kraft.version` that it supports.
fn voter(voter: &wire::voters_record::Voter) -> String {
    let endpoints = voter.endpoints.iter().map(|endpoint| {
        let name = json!(endpoint.name.as_str());
        let host = json!(endpoint.host.as_str());
        format!(r#"{{"name":{name},"host":{host},"port":{}}}"#, endpoint.port)
    });
    let range = &voter.k_raft_version_feature;
    format!(
        r#"{{"voterId":{},"voterDirectoryId":"{}","endpoints":[{}],"kRaftVersionFeature":{{"minSupportedVersion":{},"maxSupportedVersion":{}}}}}"#,
        voter.voter_id,
        voter.voter_directory_id,
        endpoints.collect::<Vec<_>>().join(","),
        range.min_supported_version,
        range.max_supported_version
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use internal_records::control::{ControlRecordType, LeaderChangeMessage};
    use wire::leader_change_message::{GrantingVoter, Voter};

    #[test]
    fn markers_and_records_of_the_quorum_are_documents() {
        let record = |kind: ControlRecordType, value: &'static [u8]| batch::Record {
            offset: 0,
            offset_delta: 0,
            timestamp: 0,
            key: Some(kind.to_key()),
            value: Some(value.into()),
            headers: Vec::new(),
        };
        let marker = record(ControlRecordType::Commit, &[0, 0, 0, 0, 0, 7]);
        assert_eq!(document(&marker), r#"{"type":"COMMIT","data":{"coordinatorEpoch":7}}"#);
        let level = record(ControlRecordType::KRaftVersion, &[0, 0, 0, 1, 0]);
        assert_eq!(document(&level), r#"{"type":"KRaftVersion","data":{"version":0,"kRaftVersion":1}}"#);
        assert_eq!(control(&level), r#" KRaftVersion {"version":0,"kRaftVersion":1}"#);
    }

    #[test]
    fn leader_change_is_printed_with_the_fields_of_its_version() {
        let change = |version| {
            control_text(&ControlRecord::LeaderChange(LeaderChangeMessage {
                version,
                leader_id: 1,
                voters: vec![Voter { voter_id: 1, ..Voter::default() }, Voter { voter_id: 2, ..Voter::default() }],
                granting_voters: vec![GrantingVoter { voter_id: 1, ..GrantingVoter::default() }],
                ..LeaderChangeMessage::default()
            }))
        };
        assert_eq!(
            change(0),
            r#" LeaderChange: {"version":0,"leaderId":1,"voters":[{"voterId":1},{"voterId":2}],"grantingVoters":[{"voterId":1}]}"#
        );
        assert!(
            change(1).ends_with(r#""grantingVoters":[{"voterId":1,"voterDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA"}]}"#)
        );
    }
}
