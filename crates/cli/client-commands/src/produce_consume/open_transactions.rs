//! Waits for open transactions. One hides all later records of its partition from a `read_committed` consumer, also
//! committed ones. So a complete result ends at the high watermark, and not at the last stable offset.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use terminal::exit::Failure;
use terminal::waiting;
use tokio::time::Instant;
use types::{Offset, TopicPartition};
use vltava_client::{Admin, IsolationLevel, OffsetSpec};

/// Twice the default of a producer's `transaction.timeout.ms`, so it also covers the transaction of a crashed one.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn high_watermarks(
    admin: &Admin,
    partitions: Vec<TopicPartition>,
) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
    latest_offsets(admin, partitions, IsolationLevel::ReadUncommitted).await
}

async fn latest_offsets(
    admin: &Admin,
    partitions: Vec<TopicPartition>,
    isolation: IsolationLevel,
) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
    let specs = Vec::from_iter(partitions.into_iter().map(|partition| (partition, OffsetSpec::Latest)));
    let listed = admin.list_offsets(specs, isolation).await;
    listed.into_iter().map(|(partition, listed)| Ok((partition, listed?.offset.unwrap_or(0)))).collect()
}

/// Waits until the transactions that are open now have ended.
pub(super) async fn wait(admin: Admin, partitions: Vec<TopicPartition>, timeout: Duration) -> Result<(), Failure> {
    let ends = high_watermarks(&admin, partitions.clone()).await?;
    let began = Instant::now();
    loop {
        let stable = latest_offsets(&admin, partitions.clone(), IsolationLevel::ReadCommitted)
            .await
            .map_err(|cause| Failure::new(format!("cannot tell whether the open transactions have ended: {cause}")))?;
        let hidden = stable.iter().find(|(partition, offset)| ends.get(partition).is_some_and(|end| *offset < end));
        let Some((partition, offset)) = hidden else { return Ok(()) };
        report(partition, *offset, began.elapsed(), timeout)?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// For a consumer that has got none of its `unread` offsets for the time `waited`. If an open transaction is the cause,
/// this reports it, and fails after `timeout`.
pub(super) async fn check_stall(
    admin: &Admin,
    unread: BTreeMap<TopicPartition, Range<Offset>>,
    waited: Duration,
    timeout: Duration,
) -> Result<(), Failure> {
    if waited < timeout.min(waiting::SILENCE) || unread.is_empty() {
        return Ok(());
    }
    // The reading itself reports a partition that does not respond.
    let stable = latest_offsets(admin, unread.keys().cloned().collect(), IsolationLevel::ReadCommitted).await;
    let stable = stable.unwrap_or_default();
    let hidden =
        stable.iter().find(|(partition, offset)| unread.get(partition).is_some_and(|range| **offset <= range.start));
    hidden.map_or(Ok(()), |(partition, offset)| report(partition, *offset, waited, timeout))
}

fn report(partition: &TopicPartition, offset: Offset, waited: Duration, timeout: Duration) -> Result<(), Failure> {
    let cause = format!("an open transaction hides the records of {partition} from offset {offset}");
    if waited >= timeout {
        return Err(Failure::new(format!(
            "{cause}, and has not ended within {timeout:?}; --no-wait stops before it, and --timeout-ms waits longer"
        )));
    }
    if waited >= waiting::SILENCE {
        waiting::report_silence(&cause);
    }
    Ok(())
}
