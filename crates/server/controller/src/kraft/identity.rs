//! Two files beside the metadata log, which let the quorum recognize an unrelated log after a restart.
//!
//! `vltava-log-identity` is replaced durably. `LogIdentity` has its format.
//!
//! `vltava-committed` has the epoch (4 bytes) and end offset (8 bytes) of the committed records, and then the same
//! bytes inverted. It is overwritten without an fsync, so after a power failure it can be old or invalid.

use std::io::IoSlice;
use std::path::Path;

use batch::Records;
use quorum::{ControlRecord, EpochEnd, LOG_IDENTITY_FILE, LogIdentity};
use runtime::{Disk, Open};
use types::Offset;

use super::log::{AppendFailure, MetadataLog, Replayed};

pub(super) const COMMITTED_FILE: &str = "vltava-committed";
/// More than either file has.
const MAX_FILE_BYTES: usize = 256;

impl MetadataLog {
    /// Adds the identity and the committed positions to `replayed.facts`, from which the quorum starts. The identity
    /// consists of the origin, which is the checksum of the log's first batch, and of whether the log has every record
    /// that this node has acknowledged. A committed position beyond the log's end shows that the log has lost records.
    pub(super) fn read_identity(&self, replayed: &mut Replayed) -> Result<(), String> {
        let facts = &mut replayed.facts;
        facts.identity = read_identity_file(&self.disk, &self.path)?;
        facts.committed.extend(read_committed_file(&self.disk, &self.path));
        // A controller, also Apache Kafka's, writes metadata records only when the start of its epoch is committed. So
        // the last one, at the offset `last`, proves that the LeaderChange record of its epoch is committed. `last` is
        // `None` if no metadata record follows the snapshot, and then no epoch is found.
        let last = replayed.last_record;
        let start = facts.epochs.iter().rfind(|epoch| Some(epoch.start_offset) < last);
        // The checksum exists only if the log still has the epoch's first batch, and that has a LeaderChange record.
        let start = start.filter(|start| self.epoch_checksum(start.start_offset).is_some());
        facts.committed.extend(start.map(|start| EpochEnd { epoch: start.epoch, end_offset: start.start_offset + 1 }));
        Ok(())
    }

    pub(super) fn store_identity(&self, identity: LogIdentity) -> Result<(), AppendFailure> {
        self.write_file(LOG_IDENTITY_FILE, identity.to_line().as_bytes())
    }

    /// Overwrites `vltava-committed`, and ignores errors.
    pub(super) fn store_committed(&self, end: EpochEnd) {
        let file = self.disk.open(&self.path.join(COMMITTED_FILE), Open::Create);
        let content = encode_committed(end);
        // The file has 12 bytes and their inverse.
        let mut stored = [0; 24];
        // A start that changes nothing leaves the file's modification time alone.
        if file.as_ref().is_ok_and(|file| file.read_exact_at(&mut stored, 0).is_ok()) && content == stored {
            return;
        }
        // An older position stays true, and the log's own writes report a full or failed disk.
        let _ = file.and_then(|file| file.write_all_at(&[IoSlice::new(&content)], 0));
    }

    /// The timestamp and CRC of the batch at `offset`, if an epoch starts with it.
    /// Such a batch begins with a LeaderChange record. Nodes compare these values to find out whether their logs are
    /// related.
    pub(super) fn epoch_checksum(&self, offset: Offset) -> Option<u64> {
        // A read returns at least one whole batch, whatever the byte limit is.
        batch_checksum(&self.read(offset, 1).ok()?, offset)
    }
}

/// [`MetadataLog::epoch_checksum`] of the first batch in `bytes`.
pub(super) fn batch_checksum(bytes: &bytes::Bytes, offset: Offset) -> Option<u64> {
    let batch = batch::Batches::new(bytes).next()?.ok()?;
    if !batch.is_control() || batch.base_offset() != offset || batch.check_crc().is_err() {
        return None;
    }
    let first = Records::new(&bytes.slice_ref(batch.bytes())).ok()?.next()?.ok()?;
    let record = ControlRecord::read(&first.key?, first.value?).ok()??;
    let checksum = (batch.max_timestamp() as u64) << 32 | u64::from(batch.header().crc());
    matches!(record, ControlRecord::LeaderChange(_)).then_some(checksum)
}

/// The stored committed position; `None` if the file is missing or torn.
pub(super) fn read_committed_file(disk: &Disk, directory: &Path) -> Option<EpochEnd> {
    decode_committed(&disk.read_at_most(&directory.join(COMMITTED_FILE), MAX_FILE_BYTES).ok()?)
}

/// The stored identity; `None` if the file does not exist.
pub(super) fn read_identity_file(disk: &Disk, directory: &Path) -> Result<Option<LogIdentity>, String> {
    let path = directory.join(LOG_IDENTITY_FILE);
    if !disk.exists(&path) {
        return Ok(None);
    }
    let bytes = disk.read_at_most(&path, MAX_FILE_BYTES);
    let bytes = bytes.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let corrupt = || format!("{} is corrupt: delete it, and start this node while the others run", path.display());
    LogIdentity::from_line(&String::from_utf8_lossy(&bytes)).map(Some).ok_or_else(corrupt)
}

pub(super) fn encode_committed(EpochEnd { epoch, end_offset }: EpochEnd) -> Vec<u8> {
    [&epoch.to_be_bytes()[..], &end_offset.to_be_bytes(), &(!epoch).to_be_bytes(), &(!end_offset).to_be_bytes()]
        .concat()
}

/// `None` unless the second half is the inverse of the first, which detects a torn write.
fn decode_committed(bytes: &[u8]) -> Option<EpochEnd> {
    let (epoch, rest) = bytes.split_first_chunk()?;
    let end = EpochEnd { epoch: i32::from_be_bytes(*epoch), end_offset: i64::from_be_bytes(*rest.first_chunk()?) };
    (encode_committed(end) == bytes).then_some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_write_gives_the_old_position_the_new_one_or_none() {
        let ends = [EpochEnd { epoch: 3, end_offset: 255 }, EpochEnd { epoch: 4, end_offset: 256 }];
        let [old, new] = ends.map(encode_committed);
        assert_eq!(decode_committed(&new), Some(ends[1]));
        for cut in 0..new.len() {
            assert!(decode_committed(&[&new[..cut], &old[cut..]].concat()).is_none_or(|end| ends.contains(&end)));
            assert_eq!(decode_committed(&new[..cut]), None);
        }
    }
}
