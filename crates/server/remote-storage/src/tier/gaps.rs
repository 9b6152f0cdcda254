//! An upload is permanent, so the gaps that a segment has inherited are examined first. Each one waits until the other
//! replicas have explained or confirmed it, or until an operator has accepted it with a marker file.
//!
//! A gap is a range of offsets without a batch. A log has two limits: the gaps below `known` have a known cause, such
//! as compaction. Those below `inherited` come from a broker that does not record its gaps, and may be lost records.
//! The *chain* is the remote part of the log.

use std::ops::Range;
use std::sync::Arc;

use log_upkeep::scrub::{Doubt, Finding, OtherReplicas};
use replica_manager::partition::{Partition, gaps};
use storage::{GapLimits, GapVerdict, Gaps, Log, StorageError};
use tiering::Chain;
use types::{Offset, canary};

use super::clean::read;
use super::leader::READ_BYTES;
use crate::remote::{Access, Cursor, Remote, RemoteError};

/// The examination of one local segment. It continues where it has stopped, so a wait does not read the segment again.
#[derive(Debug, Default)]
pub(super) struct GapCheck {
    /// The arguments and the log's truncation count for which the other fields hold.
    subject: Option<(Range<Offset>, Offset, u64)>,
    /// The offset at which the upload starts, given the gaps that were found so far.
    upload_start: Offset,
    /// The gaps before this offset may be uploaded.
    examined_end: Offset,
}

impl GapCheck {
    /// Returns the offset from which these offsets of a local segment may be uploaded. It fails while a gap in the part
    /// to upload is in doubt, or if the segment is corrupt.
    ///
    /// The store already has the offsets before `needed`. The upload would take their place, so a gap there would hide
    /// stored records. It therefore starts after any such gap.
    pub(super) async fn upload_start(
        &mut self,
        remote: &Arc<Remote>,
        partition: &Partition,
        chain: &Chain,
        offsets: Range<Offset>,
        needed: Offset,
    ) -> Result<Offset, RemoteError> {
        let log = partition.log();
        let subject = Some((offsets.clone(), needed, log.truncation_count()));
        if self.subject != subject {
            *self = GapCheck { subject, upload_start: offsets.start, examined_end: offsets.start };
        }
        // Compaction explains all gaps, and its segments are uploaded whole.
        // A canary is a deliberate bug that only tests turn on.
        if log.options().compact || canary::planted("upload-trusts-inherited-gaps") {
            return Ok(offsets.start);
        }

        let mut limits = gap_limits(remote, partition).await?;
        loop {
            let mut start = self.examined_end.max(partition.log_start());
            // From `needed` on, the gaps with a known cause need no examination.
            if start >= needed {
                start = start.max(limits.known);
            }
            // `limits.end()` is the higher of the two limits. The upload itself rejects any gap beyond it.
            if start >= offsets.end.min(limits.end()) {
                return Ok(self.upload_start);
            }

            let log = log.clone();
            let range = start..offsets.end;
            let (gap, reason) = match remote.blocking(move || next_step(&log, range)).await? {
                Step::Batches(next_offset) => {
                    self.examined_end = next_offset;
                    continue;
                }
                Step::Gap(gap, reason) => (gap, reason),
                // The repair accepts the gaps within the log's limits, because the problem here is not a gap.
                Step::Corrupt(reason) => return Err(repair(partition, start, Gaps::Allowed, &reason)),
            };

            // The store has the offsets before `needed` already, so the upload starts after this gap.
            if gap.start < needed {
                self.upload_start = gap.end.min(needed);
                self.examined_end = self.upload_start;
                continue;
            }

            // A gap is explained if it ends below `known` or the log start offset. Any other one must be confirmed,
            // which can raise the limits.
            if limits.judge(gap.end, partition.log_start()) != GapVerdict::Explained {
                limits = confirm(remote, partition, chain, gap.clone(), &reason).await?;
            }
            self.examined_end = gap.end;
        }
    }
}

/// What a range of a log starts with.
enum Step {
    /// Batches without a gap, up to this offset.
    Batches(Offset),
    /// A gap within the log's limits, and its description.
    Gap(Range<Offset>, String),
    Corrupt(String),
}

/// Reads the start of the range, and tells a gap from corruption.
fn next_step(log: &Log, range: Range<Offset>) -> Result<Step, StorageError> {
    // With `Gaps::Rejected`, the check reports every gap as corruption, so `gap_at` must tell the two apart.
    let checked = log.check_batches(range.clone(), READ_BYTES, Gaps::Rejected)?;
    let Some(reason) = checked.corruption else { return Ok(Step::Batches(checked.next_offset)) };
    Ok(match log.gap_at(range)? {
        Some(gap) if !gap.is_empty() => Step::Gap(gap, reason),
        _ => Step::Corrupt(reason),
    })
}

/// Whether the local log lacks any of these offsets, or is corrupt there. It reads them all.
pub(super) async fn has_gap(
    remote: &Remote,
    partition: &Partition,
    mut offsets: Range<Offset>,
) -> Result<bool, RemoteError> {
    while !offsets.is_empty() {
        let log = partition.log().clone();
        let range = offsets.clone();
        match remote.blocking(move || next_step(&log, range)).await? {
            Step::Batches(next_offset) => offsets.start = next_offset,
            Step::Gap(..) | Step::Corrupt(_) => return Ok(true),
        }
    }
    Ok(false)
}

/// Succeeds if no copy of the log has records in the gap, or if the gap has a cause. Returns the log's limits.
/// `reason` describes the gap. It fails with `UnconfirmedGap` while the gap is in doubt, and starts a repair if another
/// replica has its records.
async fn confirm(
    remote: &Arc<Remote>,
    partition: &Partition,
    chain: &Chain,
    gap: Range<Offset>,
    reason: &str,
) -> Result<GapLimits, RemoteError> {
    let log = partition.log().clone();
    // An operator may have accepted the gap with a marker file since the last attempt.
    remote.blocking(move || log.adopt_gap_markers()).await?;
    let limits = gap_limits(remote, partition).await?;
    if limits.judge(gap.end, partition.log_start()) == GapVerdict::Explained {
        return Ok(limits);
    }

    let others = OtherReplicas { logs: &remote.logs, brokers: &remote.client.brokers, partition };
    let finding = others.examine_gap(gap.clone(), limits.inherited).await;
    // Another replica's cause for the gap does not allow an upload to hide records that the store has there.
    let is_in_chain = !chain.within(gap.clone()).is_empty();
    let doubt = match finding {
        // Another replica knows the cause, which this log records too. Limits only rise, so `inherited: 0` changes
        // nothing.
        Finding::Explained(known) if !is_in_chain => {
            let log = partition.log().clone();
            remote.blocking(move || log.allow_gaps(GapLimits { known, inherited: 0 })).await?;
            return Ok(GapLimits { known, ..limits });
        }
        // Another replica has the records, so the repair must treat every gap of the segment as a loss.
        Finding::Loss => return Err(repair(partition, gap.start, Gaps::Rejected, reason)),
        // `Confirmed` means that the other replicas lack the records too. The upload may pass such a gap unless the
        // store has records there.
        Finding::Explained(_) | Finding::Confirmed => {
            if !is_stored(remote, partition, chain, gap.clone()).await? {
                return Ok(limits);
            }
            "the object store has records there".to_owned()
        }
        Finding::Unconfirmed(Doubt::NoOtherReplica) => "the partition has no other replica".to_owned(),
        Finding::Unconfirmed(Doubt::NoResponse(node)) => format!("the replica on broker {node} does not respond"),
        Finding::Unconfirmed(Doubt::Unsupported(node)) => format!("broker {node} cannot compare logs"),
        Finding::Unconfirmed(Doubt::HasRecords(node)) => format!("broker {node} has only some of the records"),
    };

    // No later gap of an only replica can be confirmed either, so one marker accepts them all.
    let known = if finding == Finding::Unconfirmed(Doubt::NoOtherReplica) { limits.inherited } else { gap.end };
    // The error names the file with which an operator accepts the gaps below `known`.
    let marker = GapLimits { known, inherited: 0 }.file_name();
    Err(RemoteError::UnconfirmedGap { gap, doubt, marker })
}

/// Whether the store has a readable batch at these offsets.
async fn is_stored(
    remote: &Arc<Remote>,
    partition: &Partition,
    chain: &Chain,
    offsets: Range<Offset>,
) -> Result<bool, RemoteError> {
    // The cursor waits for the downloads that it needs, and starts no others.
    let mut cursor = Cursor::new(remote, partition, chain, offsets, Access { waits: true, reads_ahead: false });
    match read(&mut cursor).await {
        Ok(batches) => Ok(!batches.is_empty()),
        // A missing or corrupt object has no records that an upload could hide.
        Err(error) if error.is_loss() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Starts the repair of the segment with this offset. Returns the error that ends its upload.
/// That is `Outdated`, which the replica's task retries without reporting it. `gaps` says whether the repair accepts
/// gaps within the log's limits.
pub(super) fn repair(partition: &Partition, offset: Offset, gaps: Gaps, reason: &str) -> RemoteError {
    if let Some(segment) = partition.log().segment_range(offset) {
        partition.note_corruption(segment.start, gaps, &reason);
    }
    RemoteError::Outdated
}

/// The offsets below which this log may have gaps.
pub(super) async fn gap_limits(remote: &Remote, partition: &Partition) -> Result<GapLimits, RemoteError> {
    let log = partition.log().clone();
    // Inherited gaps count as known if this directory's `cleaner-offset-checkpoint` shows an earlier compaction.
    let directory = remote.logs.directories.at(partition.directory()).cloned();
    remote.blocking(move || gaps::explained(&log, directory.as_deref())).await
}
