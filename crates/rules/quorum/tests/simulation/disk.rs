//! A simulated disk. The quorum state is durable when written, and the log only after an fsync.

use bytes::Bytes;
use quorum::{
    BatchInfo, Batches, ControlRecord, EpochEnd, EpochStart, LogIdentity, Quorum, QuorumState, RecoveredLog,
    SnapshotId, SnapshotInfo, VoterSet,
};
use types::{LeaderEpoch, Offset, Uuid};

use crate::simulation::random::Random;

/// The size of every snapshot. It is downloaded one byte at a time.
pub const SNAPSHOT_BYTES: i64 = 2;

/// One batch of the log: control records, or the numbers of client records.
#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    pub base_offset: Offset,
    pub epoch: LeaderEpoch,
    pub control: Vec<ControlRecord>,
    pub data: Vec<u64>,
    /// The time at which a control batch was written. It serves as the checksum.
    pub written_at: u64,
}

impl Batch {
    pub fn end_offset(&self) -> Offset {
        self.base_offset + (self.control.len() + self.data.len()) as Offset
    }
}

#[derive(Clone, Default)]
pub struct Disk {
    /// The directory id; `None` stands for the one that the node has had from the start.
    pub directory: Option<Uuid>,
    pub state: Option<QuorumState>,
    pub identity: Option<LogIdentity>,
    /// Written without an fsync.
    pub committed: Option<EpochEnd>,
    /// The whole history, for the checker. The node sees only what follows the snapshot.
    pub log: Vec<Batch>,
    pub snapshot: Option<SnapshotId>,
    pub synced_end: Offset,
    /// Counts truncations and power failures, which invalidate an fsync in progress.
    pub truncations: u64,
    /// The voters of the bootstrap checkpoint, with kraft.version 1.
    pub bootstrap: Option<VoterSet>,
}

impl Disk {
    /// A disk as formatting leaves it, with the initial voters if the node is one of them.
    pub fn formatted(bootstrap: Option<VoterSet>) -> Disk {
        Disk { identity: bootstrap.is_none().then(LogIdentity::default), bootstrap, ..Disk::default() }
    }

    /// Stores what the driver stores before it executes the outputs of a step.
    pub fn store_identity(&mut self, quorum: &Quorum) {
        self.directory = quorum.local().directory_id;
        self.identity = Some(quorum.log_identity());
    }

    pub fn end(&self) -> EpochEnd {
        EpochEnd { epoch: self.log.last().map_or(0, |batch| batch.epoch), end_offset: self.end_offset() }
    }

    /// The log start offset.
    pub fn start_offset(&self) -> Offset {
        self.snapshot.map_or(0, |id| id.end_offset)
    }

    /// Replaces the log with a snapshot of these batches.
    pub fn install(&mut self, id: SnapshotId, batches: &[Batch]) {
        self.log = batches.iter().filter(|batch| batch.end_offset() <= id.end_offset).cloned().collect();
        assert_eq!(self.end(), EpochEnd { epoch: id.epoch, end_offset: id.end_offset }, "a snapshot is committed");
        self.snapshot = Some(id);
        self.synced_end = id.end_offset;
        self.truncations += 1;
    }

    pub fn end_offset(&self) -> Offset {
        self.log.last().map_or(0, Batch::end_offset)
    }

    pub fn append(&mut self, batch: Batch) {
        assert_eq!(batch.base_offset, self.end_offset(), "appends are gapless");
        self.log.push(batch);
    }

    pub fn truncate(&mut self, end_offset: Offset) {
        self.log.retain(|batch| batch.base_offset < end_offset);
        assert_eq!(self.end_offset(), end_offset, "truncation is on a batch boundary");
        self.synced_end = self.synced_end.min(end_offset);
        self.truncations += 1;
    }

    /// Simulates a power failure: a random prefix of the unflushed batches survives.
    pub fn lose_power(&mut self, random: &mut Random) {
        let unsynced = self.log.iter().filter(|batch| batch.end_offset() > self.synced_end).count();
        let lost = random.between(0, unsynced as u64 + 1) as usize;
        self.log.truncate(self.log.len() - lost);
        self.committed.take_if(|_| self.truncations.is_multiple_of(3));
        self.truncations += 1;
    }

    /// Returns the state of the log at startup. `sync_first` fsyncs the whole log first.
    pub fn open(&mut self, sync_first: bool) -> RecoveredLog {
        if sync_first {
            self.synced_end = self.end_offset();
        }

        let start_offset = self.start_offset();
        let mut recovered = RecoveredLog {
            start_offset,
            snapshots: Vec::from_iter(self.snapshot.map(|id| SnapshotInfo { id, size_bytes: SNAPSHOT_BYTES })),
            end_offset: self.end_offset(),
            synced_end_offset: self.synced_end,
            ..RecoveredLog::default()
        };
        recovered.identity = self.identity;
        recovered.committed.extend(self.committed);
        if let Some(voters) = &self.bootstrap {
            recovered.kraft_versions.push((-1, 1));
            recovered.voters.push((-1, voters.clone()));
        }

        for batch in &self.log {
            let is_new_epoch = recovered.epochs.last().is_none_or(|last| last.epoch < batch.epoch);
            if is_new_epoch && batch.base_offset >= start_offset {
                recovered.epochs.push(EpochStart { epoch: batch.epoch, start_offset: batch.base_offset });
            }
            for (offset, record) in (batch.base_offset..).zip(&batch.control) {
                match record {
                    ControlRecord::KRaftVersion(level) => recovered.kraft_versions.push((offset, *level)),
                    ControlRecord::Voters(voters) => recovered.voters.push((offset, voters.clone())),
                    _ => {}
                }
            }
        }
        if start_offset > 0 {
            fold_into_snapshot(&mut recovered.kraft_versions, start_offset);
            fold_into_snapshot(&mut recovered.voters, start_offset);
        }
        recovered
    }

    pub fn checksum(&self, offset: Offset) -> Option<u64> {
        let batch = self.log.iter().find(|batch| batch.base_offset == offset && offset >= self.start_offset())?;
        matches!(batch.control.first(), Some(ControlRecord::LeaderChange(_))).then_some(batch.written_at + 1)
    }

    /// Reads up to `batches` whole batches, starting at `offset`.
    pub fn read(&self, offset: Offset, batches: usize) -> Vec<Batch> {
        self.log.iter().filter(|batch| batch.base_offset >= offset).take(batches).cloned().collect()
    }
}

/// A snapshot has only the last value before its end.
fn fold_into_snapshot<T>(history: &mut Vec<(Offset, T)>, end_offset: Offset) {
    let covered = history.partition_point(|(offset, _)| *offset < end_offset);
    if covered > 0 {
        history.drain(..covered - 1);
        history[0].0 = end_offset - 1;
    }
}

/// Encodes batches for the state machine. The bytes contain the numbers of the client records.
pub fn encode_batches(batches: &[Batch]) -> Batches {
    let mut bytes = Vec::new();
    let mut infos = Vec::new();
    for batch in batches {
        bytes.extend((batch.data.len() as u64).to_be_bytes());
        bytes.extend(batch.written_at.to_be_bytes());
        bytes.extend(batch.data.iter().flat_map(|number| number.to_be_bytes()));
        infos.push(BatchInfo {
            base_offset: batch.base_offset,
            last_offset: batch.end_offset() - 1,
            epoch: batch.epoch,
            control: batch.control.clone(),
        });
    }
    Batches { bytes: Bytes::from(bytes), batches: infos }
}

/// Decodes the batches on the follower.
pub fn decode_batches(batches: &Batches) -> Vec<Batch> {
    let mut numbers = batches.bytes.chunks_exact(8).map(|chunk| {
        let mut number = [0; 8];
        number.copy_from_slice(chunk);
        u64::from_be_bytes(number)
    });
    let read = batches.batches.iter().map(|info| {
        let count = numbers.next().expect("a count") as usize;
        Batch {
            base_offset: info.base_offset,
            epoch: info.epoch,
            control: info.control.clone(),
            written_at: numbers.next().expect("a time"),
            data: numbers.by_ref().take(count).collect(),
        }
    });
    read.collect()
}
