//! The bytes that workers exchange in JoinGroup and SyncGroup: Apache's `sessioned` protocol.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes};

use crate::job::Job;

const VERSION: i16 = 2;
/// The task number that stands for the connector itself.
const CONNECTOR_TASK: i32 = -1;

/// What a worker reports when it joins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Metadata {
    /// Its REST API.
    pub(super) url: String,
    /// How far it has read the config topic.
    pub(super) config_offset: i64,
    /// The jobs that it runs. A job is a connector or one of its tasks.
    pub(super) owned: BTreeSet<Job>,
}

/// What the leader sends to one worker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Assignment {
    /// The leader could not read the config topic as far as a member has. All workers join again.
    pub(super) is_config_mismatch: bool,
    /// The leader's member id.
    pub(super) leader: String,
    pub(super) leader_url: String,
    /// The offset of the config topic on which this assignment is based.
    pub(super) config_offset: i64,
    pub(super) added: BTreeSet<Job>,
    pub(super) revoked: BTreeSet<Job>,
    /// The time until the jobs of a lost worker are assigned again, or 0.
    pub(super) delay_ms: i32,
}

impl Metadata {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_i16(VERSION);
        put_string(&mut out, &self.url);
        out.put_i64(self.config_offset);
        // The jobs that the worker runs travel as a nested assignment, with its length in front.
        let current = Assignment { added: self.owned.clone(), ..Assignment::default() }.encode();
        out.put_i32(current.len() as i32);
        out.put_slice(&current);
        out.into()
    }

    /// Returns `None` for malformed bytes.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Metadata> {
        // The version is skipped.
        bytes.try_get_i16().ok()?;
        let url = get_string(&mut bytes)?;
        let config_offset = bytes.try_get_i64().ok()?;
        let has_assignment = bytes.try_get_i32().ok()? > 0;
        let owned = if has_assignment { Assignment::decode(bytes)?.added } else { BTreeSet::new() };
        Some(Metadata { url, config_offset, owned })
    }
}

impl Assignment {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_i16(VERSION);
        out.put_i16(self.is_config_mismatch.into());
        put_string(&mut out, &self.leader);
        put_string(&mut out, &self.leader_url);
        out.put_i64(self.config_offset);
        put_jobs(&mut out, &self.added);
        put_jobs(&mut out, &self.revoked);
        out.put_i32(self.delay_ms);
        out.into()
    }

    /// Returns `None` for malformed bytes.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Assignment> {
        // The version is skipped.
        bytes.try_get_i16().ok()?;
        Some(Assignment {
            is_config_mismatch: bytes.try_get_i16().ok()? != 0,
            leader: get_string(&mut bytes)?,
            leader_url: get_string(&mut bytes)?,
            config_offset: bytes.try_get_i64().ok()?,
            added: get_jobs(&mut bytes)?,
            revoked: get_jobs(&mut bytes)?,
            delay_ms: bytes.try_get_i32().ok()?,
        })
    }
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}

fn get_string(bytes: &mut &[u8]) -> Option<String> {
    let length = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
    String::from_utf8(bytes.split_off(..length)?.to_vec()).ok()
}

/// Writes an array of connectors, each with its name and the array of its task numbers. A job without a task number is
/// the connector itself.
fn put_jobs(out: &mut Vec<u8>, jobs: &BTreeSet<Job>) {
    let mut by_connector: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for job in jobs {
        by_connector.entry(&job.connector).or_default().push(job.task.map_or(CONNECTOR_TASK, u32::cast_signed));
    }
    out.put_i32(by_connector.len() as i32);
    for (connector, tasks) in by_connector {
        put_string(out, connector);
        out.put_i32(tasks.len() as i32);
        for task in tasks {
            out.put_i32(task);
        }
    }
}

/// A null list has the length -1, and is read as an empty one.
fn get_jobs(bytes: &mut &[u8]) -> Option<BTreeSet<Job>> {
    let mut jobs = BTreeSet::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let connector = get_string(bytes)?;
        for _ in 0..bytes.try_get_i32().ok()? {
            // `CONNECTOR_TASK` is negative, so it becomes `None`.
            jobs.insert(Job { connector: connector.clone(), task: bytes.try_get_i32().ok()?.try_into().ok() });
        }
    }
    Some(jobs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_round_trips_and_truncated_metadata_is_rejected() {
        let owned = [Job::connector("a"), Job::task("a", 1), Job::task("b", 0)].into();
        let metadata = Metadata { url: "http://w:1/".to_owned(), config_offset: 7, owned };
        let bytes = metadata.encode();
        assert_eq!(Metadata::decode(&bytes), Some(metadata));
        assert!((0..bytes.len()).all(|length| Metadata::decode(&bytes[..length]).is_none()));
    }

    #[test]
    fn assignment_with_a_null_list_is_read() {
        let bytes = b"\0\x02\0\0\0\x01m\0\x01u\0\0\0\0\0\0\0\x05\0\0\0\x01\0\x01a\0\0\0\x01\xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\x09";
        let assignment = Assignment::decode(bytes).unwrap();
        assert_eq!((assignment.config_offset, assignment.delay_ms), (5, 9));
        assert_eq!((assignment.added, assignment.revoked), ([Job::connector("a")].into(), BTreeSet::new()));
    }
}
