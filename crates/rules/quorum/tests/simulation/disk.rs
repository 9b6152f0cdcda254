//! A simulated disk. The quorum state is durable when written, and the log only after an fsync.

use bytes::Bytes;
use quorum::{
    BatchInfo, Batches, ControlRecord, EpochEnd, EpochStart, LogIdentity, QuorumState, RecoveredLog, VoterSet,
};
use types::{LeaderEpoch, Offset};

use crate::simulation::random::Random;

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
    pub state: Option<QuorumState>,
    pub identity: Option<LogIdentity>,
    /// Written without an fsync.
    pub committed: Option<EpochEnd>,
    pub log: Vec<Batch>,
    pub synced_end: Offset,
    /// Counts truncations and power failures, which invalidate an fsync in progress.
    pub truncations: u64,
    /// The voters of the bootstrap checkpoint, with kraft.version 1.
    pub bootstrap: Option<VoterSet>,
}

impl Disk {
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

        let mut recovered = RecoveredLog {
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
            if recovered.epochs.last().is_none_or(|last| last.epoch < batch.epoch) {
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
        recovered
    }

    pub fn checksum(&self, offset: Offset) -> Option<u64> {
        self.log.iter().find(|batch| batch.base_offset == offset).map(|batch| batch.written_at + 1)
    }

    /// Reads up to `batches` whole batches, starting at `offset`.
    pub fn read(&self, offset: Offset, batches: usize) -> Vec<Batch> {
        self.log.iter().filter(|batch| batch.base_offset >= offset).take(batches).cloned().collect()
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
