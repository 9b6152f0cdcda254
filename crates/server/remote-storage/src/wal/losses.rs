//! The offsets that `vltava store claim --accept-loss` gives up.
//!
//! An empty bucket does not show what it had, and the command has no connection to the cluster. So each leader writes
//! its loss into the bucket when it finds the claim (`tier/reconcile.rs`), and the command collects that.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use bucket_client::{Store, StoreError};
use tiering::PartitionId;
use types::{Offset, SharedSort};

use super::objects::{MAX_BACKUP_BYTES, MAX_REQUESTS_IN_FLIGHT, if_readable, retried};
use super::{is_tiered, takeover};
use crate::remote::claim_report;

/// How long the command waits for the brokers' next report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const NOWHERE: &str = "neither in the store nor on the leader's disk";

/// Records that a claim gives up.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostOffsets {
    /// The topic's name, or its id if the bucket lacks the name.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The records.
    pub offsets: Range<Offset>,
    /// Why they are lost.
    pub cause: &'static str,
}

impl fmt::Display for LostOffsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "offsets {}-{} of {}-{}", self.offsets.start, self.offsets.end - 1, self.topic, self.partition)
    }
}

/// What the leaders have reported after a claim.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReportedLosses {
    /// The records that the store lacks.
    pub lost: Vec<LostOffsets>,
    /// Every tiered partition has a report.
    pub is_complete: bool,
}

/// Waits for the reports of the claim that started this incarnation. It returns an incomplete result once
/// `REPORT_TIMEOUT` passes without a new one. A claim hands the store to an existing cluster, and the incarnation is a
/// number that rises with each claim or restore of the store.
pub async fn reported_losses(store: &Store, incarnation: u64) -> Result<ReportedLosses, StoreError> {
    let mut found = ReportedLosses::default();
    let mut deadline = tasks::now() + REPORT_TIMEOUT;
    // The brokers back up the metadata when they find the claim. That backup names the partitions that must report.
    let image = loop {
        match takeover::read_image(store, incarnation).await? {
            Some(image) => break image,
            None if tasks::now() >= deadline => return Ok(found),
            None => tasks::sleep(POLL_INTERVAL).await,
        }
    };

    let mut awaited = Vec::new();
    // Only topics with `remote.storage.enable` or `diskless.enable` report. `is_tiered` takes a partition, and every
    // topic has a partition 0.
    for topic in image.topics().filter(|topic| is_tiered(&image, (topic.id, 0))) {
        awaited.extend(topic.partitions.keys().map(|number| PartitionId::new(&topic.name, topic.id, *number)));
    }

    deadline = tasks::now() + REPORT_TIMEOUT;
    while !awaited.is_empty() && tasks::now() < deadline {
        tasks::sleep(POLL_INTERVAL).await;
        for some in std::mem::take(&mut awaited).chunks(MAX_REQUESTS_IN_FLIGHT) {
            let reads: Vec<_> = some.iter().map(|id| read_report(store, id, incarnation)).collect();
            let reports = tasks::join_all(reads).await;
            for (id, report) in some.iter().zip(reports) {
                let Some(lost) = report? else {
                    awaited.push(id.clone());
                    continue;
                };
                found.lost.extend(lost);
                deadline = tasks::now() + REPORT_TIMEOUT;
            }
        }
    }

    // `shared_sort_by` sorts as `sort_by` does, but all types share its machine code.
    found.lost.shared_sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    found.is_complete = awaited.is_empty();
    Ok(found)
}

/// One partition's lost offsets.
/// `None` until the leader has compared its segments with the store.
async fn read_report(
    store: &Store,
    id: &PartitionId,
    incarnation: u64,
) -> Result<Option<Vec<LostOffsets>>, StoreError> {
    // The leader writes this empty marker after its report, and writes no report if nothing is lost. `if_readable`
    // gives `None` for a missing or corrupt object.
    let marker = claim_report::marker(id, incarnation);
    if if_readable(retried(|| store.get(&marker, 0)).await)?.is_none() {
        return Ok(None);
    }
    let name = claim_report::name(id, incarnation);
    let content = if_readable(retried(|| store.get(&name, MAX_BACKUP_BYTES)).await)?.unwrap_or_default();
    let lost = |offsets| LostOffsets { topic: id.topic.to_string(), partition: id.partition, offsets, cause: NOWHERE };
    Ok(Some(claim_report::decode(&content).into_iter().map(lost).collect()))
}
