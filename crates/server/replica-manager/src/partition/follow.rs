//! The follower's writes: it appends what it fetched, and truncates what the leader does not have. Each names the
//! leader epoch that the fetcher follows, and fails once the role has changed.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use replication::{Position, truncation_offset};
use storage::{GapLimits, LogDirectory, Purged, SpaceLevel, StorageError};
use types::{LeaderEpoch, NO_EPOCH, Offset, canary};
use wire::fetch_response;

use super::reconcile::FetchedData;
use super::role::Role;
use super::{AppendError, LogStart, Partition, compacted_copy};

/// What a leader's response says about its log, with Vltava's private tagged fields decoded.
struct LeaderLog {
    high_watermark: Offset,
    /// The log start offset, with the deliberate deletion that explains it if there is one.
    start: LogStart,
    /// The offset below which the leader's compaction may have removed tombstones and transaction markers.
    purged: Purged,
    /// The offsets below which the log may have gaps. Apache Kafka and earlier versions send none.
    gap_limits: Option<GapLimits>,
}

impl LeaderLog {
    fn decode(fetched: &fetch_response::Partition, epoch: LeaderEpoch) -> LeaderLog {
        let deletion = fetched.log_start().and_then(|field| LogStart::from_field(field).deletion);
        LeaderLog {
            high_watermark: fetched.high_watermark,
            start: LogStart { offset: fetched.log_start_offset, deletion },
            purged: compacted_copy::from_field(fetched.purged_offset(), epoch),
            gap_limits: fetched.gap_limits().map(|field| GapLimits { known: field.known, inherited: field.inherited }),
        }
    }
}

impl Partition {
    /// Where this replica's log ends, for a fetch in this leader epoch.
    pub fn position(&self, leader_epoch: LeaderEpoch) -> Position {
        // The fetch confirms only a log start offset that this replica has stored.
        let log_start = self.stored_log_start();
        let fetch_offset = self.log_end();
        let last_fetched_epoch = self.log.latest_epoch().filter(|_| fetch_offset > 0).unwrap_or(NO_EPOCH);
        Position { leader_epoch, fetch_offset, last_fetched_epoch, log_start }
    }

    /// Appends fetched batches, and takes over the leader's high watermark and log start offset. `fetched` is the
    /// partition's part of the response, and `directory` is the log directory that has this replica.
    pub fn append_fetched(
        &self,
        epoch: LeaderEpoch,
        directory: &Arc<LogDirectory>,
        records: &Bytes,
        fetched: &fetch_response::Partition,
    ) -> Result<(), AppendError> {
        let leader = LeaderLog::decode(fetched, epoch);
        let before = (self.high_watermark(), self.log_start());
        // A full disk stops the records, but not the log start offset, whose move can free it.
        let space = if records.is_empty() { Ok(()) } else { self.check_free_space(directory) };
        let records = (!records.is_empty() && space.is_ok()).then_some(records);

        let appended = self.as_follower(epoch, || {
            // The log may first have to be emptied and copied again. For example, if the leader has purged tombstones
            // beyond this log's end, this replica would keep deleted keys. The response is then outdated.
            if self.reconcile_with_leader(directory, records, leader.start, leader.purged)? == FetchedData::Discard {
                return Ok(());
            }

            if let Some(records) = records {
                // With the gap limits, the follower distinguishes legitimate gaps in the offsets from lost records.
                self.append_from_leader(epoch, records, leader.gap_limits, leader.high_watermark)?;
                // A follower learns only one fetch later that records are committed. So a truncation saves a copy of
                // those below this end if the replica has left the ISR, and so may have missed that.
                self.truncations.fetched_end.store(self.log_end(), Ordering::Relaxed);
                // The records that a replica copies to catch up do not count as the partition's write traffic.
                if self.is_in_isr() {
                    self.count_written(records.len());
                }
            }
            self.log.advance_high_watermark(leader.high_watermark);
            self.follow_log_start(leader.start)
        });

        // This wakes the parked fetches, also after an error, because consumers may read from this follower.
        if (self.high_watermark(), self.log_start()) != before {
            // The flag makes the periodic task write the checkpoint of the high watermarks.
            self.context.activity.high_watermarks.raise();
            self.waiters.wake();
            // The canary is a deliberate bug that only tests enable.
            if canary::planted("wait-ignores-term") {
                self.commits.wake_up_to(self.high_watermark());
            }
        }

        appended?;
        // A log can count as offline for the controller until the leader has responded to its first fetch. This
        // reports such a replica, which brings it online.
        self.note_fetched();
        // A lack of disk space is returned last, after the offsets have been applied.
        Ok(space?)
    }

    /// A follower stops at the free-space threshold at which a leader would, which leaves the rest to the metadata log.
    pub fn check_free_space(&self, directory: &LogDirectory) -> Result<(), StorageError> {
        // Internal topics stop only at the last threshold, as the coordinators' writes do.
        let limit = if types::is_internal(self.topic_name()) { SpaceLevel::Exhausted } else { SpaceLevel::Scarce };
        // The catalog of remote segments never stops, because a segment can leave the disk only after its upload is
        // recorded there.
        if directory.space_level() < limit || self.topic_name() == storage::CATALOG_TOPIC {
            Ok(())
        } else {
            Err(StorageError::NearlyFull { path: directory.path().to_owned() })
        }
    }

    /// Truncates after a diverging-epoch response: `common_epoch` ends at `leader_end` in the leader's log.
    pub fn truncate_diverging(
        &self,
        epoch: LeaderEpoch,
        directory: &Arc<LogDirectory>,
        (common_epoch, leader_end): (LeaderEpoch, Offset),
    ) -> Result<(), AppendError> {
        self.as_follower(epoch, || {
            let own = self.log.epoch_end_offset(common_epoch)?;
            // `None` if this log knows no end for that epoch.
            let own_end = (own.epoch != NO_EPOCH).then_some(own.end_offset);
            self.truncate(directory, truncation_offset(leader_end, own_end, self.log_end()))
        })
    }

    /// Moves the log end into the leader's range of offsets, after OFFSET_OUT_OF_RANGE.
    pub fn move_into_range(
        &self,
        epoch: LeaderEpoch,
        directory: &Arc<LogDirectory>,
        (leader_start, leader_end): (Offset, Offset),
    ) -> Result<(), AppendError> {
        self.as_follower(epoch, || match self.log_end() {
            end if end > leader_end => self.truncate(directory, leader_end),
            end if end < leader_start => {
                tracing::info!(target: "replication", partition = %self, end, leader_start, "the leader has deleted the records after this replica's log end offset; restarting at the \
                     leader's log start offset");
                // The leader may have lost those records instead of deleting them, in which case they are saved first.
                self.keep_lost_start(directory, LogStart { offset: leader_start, deletion: None })?;
                self.restart_log(directory, leader_start)
            }
            // No leader has written an epoch above the current one. A corrupt last batch can give it to the log.
            _ => match self.log.epoch_starts()?.into_iter().find(|start| start.epoch > epoch) {
                Some(start) => self.truncate(directory, start.start_offset),
                None => Ok(()),
            },
        })
    }

    /// Runs a write under the write gate, which is the lock on the replica's writes, if this replica follows in this
    /// leader epoch. If the disk is slow, this thread first hands off its other tasks.
    pub fn as_follower(
        &self,
        epoch: LeaderEpoch,
        write: impl FnOnce() -> Result<(), StorageError>,
    ) -> Result<(), AppendError> {
        self.block_if_slow(|| {
            let _gate = self.lock_write_gate();
            let follows = matches!(*self.role.lock(), Role::Follower { epoch: current, .. } if current == epoch);
            if !follows && !canary::planted("fetched-batch-ignores-role") {
                return Err(AppendError::NotLeader);
            }
            let written = write();
            // The file `vltava-run` lists the segments, and must follow a roll or a truncation, also after an error.
            self.log.record_end();
            Ok(written?)
        })
    }
}
