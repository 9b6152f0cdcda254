//! Compares a group's stored state with the log. After an unclean election or the loss of the log's tail, new records
//! get offsets that the group has finished. The state of these offsets must be removed, or the group would skip them.

use std::ops::Range;

use batch::Header;
use replica_manager::partition::{Isolation, Partition};
use shares::coordinator::{LogEpoch, ShareState};
use storage::EpochStart;
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, Offset};

use super::scan;

/// The epochs of a log that this broker leads.
pub(super) fn epochs_of(partition: &Partition) -> Result<Vec<EpochStart>, ErrorCode> {
    let epochs = partition.log().epoch_starts().map_err(|error| error.code())?;
    // A follower may have replaced its records, so the epochs count only if this broker still leads, in any epoch.
    partition.check_leader(NO_EPOCH)?;
    Ok(epochs)
}

/// The leader epoch of the record at this offset, or -1.
pub(super) fn epoch_at(epochs: &[EpochStart], offset: Offset) -> LeaderEpoch {
    epochs.iter().rfind(|epoch| epoch.start_offset <= offset).map_or(NO_EPOCH, |epoch| epoch.epoch)
}

/// The leader epoch of the record before this offset, with that epoch's start offset and the epoch before it. `None`
/// if the log has no earlier record.
pub(super) fn epoch_before(epochs: &[EpochStart], end: Offset) -> Option<LogEpoch> {
    let EpochStart { epoch, start_offset } = *epochs.iter().rfind(|epoch| epoch.start_offset < end)?;
    Some(LogEpoch::Record { epoch, start_offset, previous: epoch_at(epochs, start_offset - 1) })
}

/// The offset from which this log may differ from the one that a share group's stored state describes. The result is
/// within the log. The state ends before `end`. `known` is what the state has stored about its log: the epoch of its
/// last record, or the partition's epoch when its start offset was reset. `unclean` has the epochs of the last two
/// unclean elections.
pub(super) fn common_end(
    partition: &Partition,
    known: Option<LogEpoch>,
    end: Offset,
    unclean: [LeaderEpoch; 2],
) -> Result<Offset, ErrorCode> {
    // Without a stored epoch, only a log that ends too early can be detected.
    let Some(known) = known else { return Ok(partition.log_end()) };
    let epochs = epochs_of(partition)?;
    let end_here = end.min(partition.log_end());
    let common = match (known, common_by_epochs(&epochs, known)) {
        (_, Some(common)) => common,
        // The log has no record of the reset's epoch, which is normal if nothing was written in it.
        (LogEpoch::Reset(epoch), None) => common_by_elections(&epochs, epoch, end_here, unclean),
        // A replica that was copied after compaction lacks the epochs whose records were all removed. That explains the
        // missing epoch if the log has no batch from the epoch's start up to `end`.
        (LogEpoch::Record { epoch, start_offset, .. }, None)
            if first_batch_offset(partition, start_offset).is_some_and(|first| first >= end) =>
        {
            common_by_elections(&epochs, epoch, start_offset, unclean)
        }
        // The logs can differ anywhere.
        _ => 0,
    };
    Ok(common.min(partition.log_end()).max(partition.log_start()))
}

/// The offset at which the next higher epoch starts; `Offset::MAX` if there is none.
fn end_of_epoch(epochs: &[EpochStart], epoch: LeaderEpoch) -> Offset {
    epochs.iter().find(|later| later.epoch > epoch).map_or(Offset::MAX, |later| later.start_offset)
}

/// How far, up to `end`, the leader of `epoch` had this log's committed records. It lacked those of later epochs. It
/// lacked older ones only if one unclean election has truncated them and another has brought them back.
fn common_by_elections(epochs: &[EpochStart], epoch: LeaderEpoch, end: Offset, unclean: [LeaderEpoch; 2]) -> Offset {
    let common = end_of_epoch(epochs, epoch).min(end);
    // `unclean[0]` is the older election. The result 0 means that the logs can differ anywhere.
    if unclean[0] > epoch_at(epochs, common - 1) && unclean[1] > epoch { 0 } else { common }
}

/// Two logs with the same epoch are equal until it ends in one of them. Returns that offset, or `None` if this log has
/// none of the epochs that `known` names.
fn common_by_epochs(epochs: &[EpochStart], known: LogEpoch) -> Option<Offset> {
    let has = |epoch: LeaderEpoch| epochs.iter().any(|known| known.epoch == epoch);
    let end = |epoch: LeaderEpoch| end_of_epoch(epochs, epoch);
    match known {
        LogEpoch::Reset(epoch) => has(epoch).then(|| end(epoch)),
        LogEpoch::Record { epoch, .. } if has(epoch) => Some(end(epoch)),
        // This log lacks the record's epoch, so the logs agree at most until the epoch before it ends.
        LogEpoch::Record { start_offset, previous, .. } => has(previous).then(|| end(previous).min(start_offset)),
    }
}

/// The base offset of the first batch that a read at this offset returns.
fn first_batch_offset(partition: &Partition, offset: Offset) -> Option<Offset> {
    // A limit of one byte, with `true` for at least one batch, reads exactly one batch.
    let bytes = scan::read(partition, offset, 1, true, Isolation::Uncommitted).ok()?.data?.read().ok()?;
    Header::parse_stored(&bytes).ok().map(|header| header.base_offset())
}

/// Reads a state with the first of these leader epochs that the coordinator accepts.
///
/// After an offset reset, Kafka's coordinator reports epoch 0, but still fences the epochs before that of the last
/// reader. The search is linear, because a read with a later epoch would replace that one.
pub(super) async fn first_unfenced<F: Future<Output = Result<ShareState, ErrorCode>>>(
    epochs: Range<LeaderEpoch>,
    read: impl Fn(LeaderEpoch) -> F,
) -> Result<Option<(LeaderEpoch, ShareState)>, ErrorCode> {
    // Kafka rejects a negative epoch.
    for epoch in epochs.start.max(0)..epochs.end {
        match read(epoch).await {
            Err(ErrorCode::FencedLeaderEpoch) => {}
            result => return result.map(|state| Some((epoch, state))),
        }
    }
    Ok(None)
}

/// Removes the state from this offset on.
pub(super) fn truncate(stored: &mut ShareState, end: Offset) {
    stored.start_offset = stored.start_offset.min(end);
    // The epoch described a record that is gone.
    stored.log_epoch = None;
    stored.batches.retain(|batch| batch.first_offset < end);
    for batch in stored.batches.iter_mut() {
        batch.last_offset = batch.last_offset.min(end - 1);
    }
}

#[cfg(test)]
mod tests {
    use runtime::Random;

    use super::*;

    /// A log is the list of its records' epochs.
    fn starts(log: &[LeaderEpoch]) -> Vec<EpochStart> {
        let mut epochs: Vec<_> =
            log.iter().zip(0..).map(|(&epoch, start_offset)| EpochStart { epoch, start_offset }).collect();
        epochs.dedup_by_key(|it| it.epoch);
        epochs
    }

    #[tokio::test]
    async fn last_reader_is_found_when_kafka_reports_an_older_epoch() {
        for (reported, last_reader, expected) in [(-1, -1, Some(0)), (3, 3, Some(3)), (0, 4, Some(4)), (0, 5, None)] {
            let read = |epoch: LeaderEpoch| {
                std::future::ready(match epoch {
                    ..0 => Err(ErrorCode::InvalidRequest),
                    _ if epoch < last_reader => Err(ErrorCode::FencedLeaderEpoch),
                    _ => Ok(ShareState::default()),
                })
            };
            assert_eq!(first_unfenced(reported..5, read).await.unwrap().map(|(epoch, _)| epoch), expected);
        }
        let failed = first_unfenced(0..5, |_| std::future::ready(Err(ErrorCode::RequestTimedOut))).await;
        assert_eq!(failed, Err(ErrorCode::RequestTimedOut));
    }

    #[test]
    fn leader_epoch_alone_skips_no_record_and_repeats_none_after_clean_elections() {
        for seed in 0..500 {
            let random = Random::seeded(seed);
            let below = |limit: usize| random.next_u64() as usize % limit;
            let (mut logs, mut unclean): (Vec<Vec<LeaderEpoch>>, _) = (vec![vec![0; 6]], [NO_EPOCH; 2]);
            for epoch in 1..8 {
                let mut log = logs[logs.len() - 1].clone();
                if below(3) == 0 {
                    (log, unclean) = (logs[below(logs.len())].clone(), [unclean[1], epoch]);
                    log.truncate(log.len().saturating_sub(below(4)));
                }
                log.resize(log.len() + below(3), epoch);
                for (old, writer) in logs.iter().zip(0..) {
                    let (epochs, end) = (starts(&log), old.len().min(log.len()) as Offset);
                    let equal = old.iter().zip(&log).take_while(|(a, b)| a == b).count() as Offset;
                    let common = common_by_epochs(&epochs, LogEpoch::Reset(writer))
                        .map_or_else(|| common_by_elections(&epochs, writer, end, unclean), |it| it.min(end));
                    let may_repeat = unclean[0] > NO_EPOCH && unclean[1] > writer;
                    assert!(common == equal || (common == 0 && may_repeat), "seed {seed}: {old:?} {log:?}");
                }
                logs.push(log);
            }
        }
    }

    #[test]
    fn common_end_is_exact_or_unknown_after_any_elections() {
        for seed in 0..200 {
            let random = Random::seeded(seed);
            let below = |limit: usize| random.next_u64() as usize % limit;
            let mut logs: Vec<Vec<LeaderEpoch>> = vec![vec![0; 6]];
            for epoch in 1..8 {
                let mut log = logs[below(logs.len())].clone();
                log.truncate(log.len().saturating_sub(below(4)));
                log.resize(log.len() + 1 + below(4), epoch);
                logs.push(log);
            }
            for old in &logs {
                let known = epoch_before(&starts(old), old.len() as Offset).unwrap();
                for new in &logs {
                    let equal = old.iter().zip(new).take_while(|(a, b)| a == b).count();
                    let shorter = old.len().min(new.len()) as Offset;
                    match common_by_epochs(&starts(new), known) {
                        Some(common) => assert_eq!(common.min(shorter), equal as Offset, "{old:?} {new:?}"),
                        None => assert!(starts(&old[equal..]).len() > 1 || equal == 0, "{old:?} {new:?}"),
                    }
                }
            }
        }
    }
}
