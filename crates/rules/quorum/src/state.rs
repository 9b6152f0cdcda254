//! The `quorum-state` file: the epoch, vote and leader that must survive a crash.
//!
//! The file is one line of JSON. The vote is a node id with kraft.version 0 (`data_version` 0), and a node id and a
//! directory id with kraft.version 1 (`data_version` 1). −1 and the zero id mean none. The driver writes a temporary
//! file, fsyncs it, renames it over the old one and fsyncs the directory.

use serde_json::{Map, Value};
use types::{LeaderEpoch, NodeId, Uuid};

use crate::replica::ReplicaKey;
use crate::voters::MAX_VOTERS;

/// The file's name in the directory of the metadata log.
pub const QUORUM_STATE_FILE: &str = "quorum-state";
/// The size limit of a valid file. A longer file need not be read.
pub const MAX_QUORUM_STATE_BYTES: usize = 64 * 1024;

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Default, Hash)]
pub struct QuorumState {
    /// The replica's current epoch; 0 before the first election.
    pub epoch: LeaderEpoch,
    /// The leader of that epoch, if known.
    pub leader_id: Option<NodeId>,
    /// The candidate that the replica voted for in that epoch.
    pub voted: Option<ReplicaKey>,
    /// The file format version: 0 (kraft.version 0) or 1.
    pub data_version: i16,
    /// The voters. Informational, and written only with `data_version` 0.
    pub voters: Vec<NodeId>,
}

/// The file cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuorumState {
    /// Not JSON, or not an object.
    #[error("not a JSON object: {0}")]
    NotAnObject(String),
    /// A field is missing or has the wrong type.
    #[error("field '{0}' is missing or invalid")]
    Field(&'static str),
    /// An unsupported `data_version`.
    #[error("data_version {0} is not supported: expected 0 or 1")]
    Version(i64),
    /// Longer than any valid file.
    #[error("the file is too large ({0} bytes)")]
    TooLong(usize),
}

impl QuorumState {
    /// The file's content.
    pub fn to_json(&self) -> String {
        let leader = self.leader_id.unwrap_or(types::NO_NODE);
        let voted = self.voted.map_or(types::NO_NODE, |key| key.id);
        let epoch = self.epoch;
        // Format 0 has `clusterId` and `appliedOffset` only because Kafka's schema does. `parse` ignores them.
        if self.data_version == 0 {
            let voters: Vec<String> = self.voters.iter().map(|id| format!("{{\"voterId\":{id}}}")).collect();
            let voters = voters.join(",");
            format!(
                "{{\"clusterId\":\"\",\"leaderId\":{leader},\"leaderEpoch\":{epoch},\"votedId\":{voted},\
                 \"appliedOffset\":0,\"currentVoters\":[{voters}],\"data_version\":0}}"
            )
        } else {
            let directory = self.voted.map_or(Uuid::ZERO, |key| key.directory_or_zero());
            format!(
                "{{\"leaderId\":{leader},\"leaderEpoch\":{epoch},\"votedId\":{voted},\
                 \"votedDirectoryId\":\"{directory}\",\"data_version\":1}}"
            )
        }
    }

    /// Parses the file's content.
    pub fn parse(text: &str) -> Result<QuorumState, InvalidQuorumState> {
        if text.len() > MAX_QUORUM_STATE_BYTES {
            return Err(InvalidQuorumState::TooLong(text.len()));
        }

        let value: Value =
            serde_json::from_str(text.trim()).map_err(|error| InvalidQuorumState::NotAnObject(error.to_string()))?;
        let Value::Object(fields) = value else {
            return Err(InvalidQuorumState::NotAnObject("found another JSON type".to_owned()));
        };

        let data_version = match fields.get("data_version").and_then(Value::as_i64) {
            Some(0) => 0,
            Some(1) => 1,
            Some(other) => return Err(InvalidQuorumState::Version(other)),
            None => return Err(InvalidQuorumState::Field("data_version")),
        };

        let leader_id = some_node(number(&fields, "leaderId")?);
        let epoch = number(&fields, "leaderEpoch")?;
        if epoch < 0 {
            return Err(InvalidQuorumState::Field("leaderEpoch"));
        }

        // Format 0 has no directory id, and `ReplicaKey::new` takes the zero id for none.
        let directory = if data_version == 1 { directory(&fields)? } else { Uuid::ZERO };
        let voted = some_node(number(&fields, "votedId")?).map(|id| ReplicaKey::new(id, directory));
        let voters = if data_version == 0 { voters(&fields)? } else { Vec::new() };
        Ok(QuorumState { epoch, leader_id, voted, data_version, voters })
    }
}

fn number(fields: &Map<String, Value>, name: &'static str) -> Result<i32, InvalidQuorumState> {
    let value = fields.get(name).and_then(Value::as_i64).and_then(|value| i32::try_from(value).ok());
    value.ok_or(InvalidQuorumState::Field(name))
}

fn some_node(id: NodeId) -> Option<NodeId> {
    if id < 0 { None } else { Some(id) }
}

fn directory(fields: &Map<String, Value>) -> Result<Uuid, InvalidQuorumState> {
    let text = fields.get("votedDirectoryId").and_then(Value::as_str);
    text.and_then(|text| text.parse().ok()).ok_or(InvalidQuorumState::Field("votedDirectoryId"))
}

/// The node ids in `currentVoters`; empty if the field is missing or null.
fn voters(fields: &Map<String, Value>) -> Result<Vec<NodeId>, InvalidQuorumState> {
    let invalid = InvalidQuorumState::Field("currentVoters");
    let list = match fields.get("currentVoters") {
        None | Some(Value::Null) => return Ok(Vec::new()),
        Some(Value::Array(list)) if list.len() <= MAX_VOTERS => list,
        Some(_) => return Err(invalid),
    };
    let ids = list.iter().map(|voter| {
        let id = voter.get("voterId").and_then(Value::as_i64);
        id.and_then(|id| i32::try_from(id).ok()).ok_or_else(|| invalid.clone())
    });
    ids.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_0_is_written_as_kafka_writes_it() {
        let state = QuorumState { epoch: 2, leader_id: Some(1), voted: None, data_version: 0, voters: vec![1, 2] };
        let text = "{\"clusterId\":\"\",\"leaderId\":1,\"leaderEpoch\":2,\"votedId\":-1,\"appliedOffset\":0,\
                    \"currentVoters\":[{\"voterId\":1},{\"voterId\":2}],\"data_version\":0}";
        assert_eq!(state.to_json(), text);
        assert_eq!(QuorumState::parse(text), Ok(state));
    }

    #[test]
    fn version_1_is_written_as_kafka_writes_it() {
        let directory: Uuid = "J8aAPcfLQt2bqs1JT_rMgQ".parse().expect("valid");
        let voted = Some(ReplicaKey::new(1, directory));
        let state = QuorumState { epoch: 2, leader_id: None, voted, data_version: 1, voters: Vec::new() };
        let text = "{\"leaderId\":-1,\"leaderEpoch\":2,\"votedId\":1,\
                    \"votedDirectoryId\":\"J8aAPcfLQt2bqs1JT_rMgQ\",\"data_version\":1}";
        assert_eq!(state.to_json(), text);
        assert_eq!(QuorumState::parse(text), Ok(state));
    }

    #[test]
    fn unset_vote_of_version_1_has_the_zero_directory() {
        let state = QuorumState { epoch: 5, leader_id: Some(3), voted: None, data_version: 1, voters: Vec::new() };
        assert!(state.to_json().contains("\"votedDirectoryId\":\"AAAAAAAAAAAAAAAAAAAAAA\""));
        assert_eq!(QuorumState::parse(&state.to_json()), Ok(state));
    }

    #[test]
    fn invalid_content_is_rejected() {
        for invalid in [
            "",
            "[]",
            "{}",
            "{\"data_version\":2}",
            "{\"leaderId\":-1,\"leaderEpoch\":2,\"votedId\":1,\"data_version\":1}",
            "{\"leaderId\":-1,\"leaderEpoch\":-2,\"votedId\":-1,\"data_version\":0}",
            "{\"leaderId\":-1,\"leaderEpoch\":99999999999,\"votedId\":-1,\"data_version\":0}",
        ] {
            assert!(QuorumState::parse(invalid).is_err(), "{invalid}");
        }
        assert!(QuorumState::parse(&" ".repeat(MAX_QUORUM_STATE_BYTES + 1)).is_err());
    }
}
