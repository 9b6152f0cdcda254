//! A copy that misses a tombstone keeps a deleted key. That can happen once the source has removed records that the copy
//! has not read: by compaction after `delete.retention.ms`, or by moving its log start offset.

use runtime::Clock;
use terminal::exit::Failure;
use types::TopicPartition;
use vltava_client::{Admin, IsolationLevel, OffsetSpec};

use super::progress::Resumed;
use crate::topics::layout::Layout;

/// Whether compaction may have removed a tombstone since the copy started. An unknown start counts as long ago.
pub(super) fn may_have_expired(source: &Layout, started_ms: Option<i64>) -> bool {
    let retention_ms: i64 = source.value("delete.retention.ms").parse().unwrap_or(0);
    is_compacted(source) && started_ms.is_none_or(|started_ms| Clock::system().now_ms() - started_ms >= retention_ms)
}

/// Fails if a copy that has written records cannot continue safely.
pub(super) async fn check_resumption(
    admin: &Admin,
    [name, target]: [&str; 2],
    source: &Layout,
    resumed: &[Resumed],
    started_ms: Option<i64>,
) -> Result<(), Failure> {
    let begun = (0..).zip(resumed).filter(|(_, partition)| partition.next_offset > 0);
    let begun: Vec<_> = begun.map(|(number, partition)| (TopicPartition::new(name, number), partition)).collect();
    if begun.is_empty() {
        return Ok(());
    }
    let refuse = |cause: &str| {
        Err(Failure::new(format!(
            "cannot continue, because {cause}, so {target} could keep a key that was deleted; run `vltava topics delete \
             {target}`, and copy again"
        )))
    };
    if may_have_expired(source, started_ms) {
        return refuse(&format!("the copy is older than the `delete.retention.ms` of {name}"));
    }

    let specs = begun.iter().map(|(partition, _)| (partition.clone(), OffsetSpec::Earliest));
    let starts = admin.list_offsets(specs, IsolationLevel::ReadUncommitted).await;
    for (partition, resumed) in &begun {
        let unread = resumed.arrived.last().map_or(resumed.read_from, |last| last + 1);
        let start = starts.get(partition).and_then(|listed| listed.as_ref().ok()?.offset).unwrap_or(0);
        if start > unread {
            let cause =
                format!("the offsets {unread} to {} of {partition} were deleted before they were copied", start - 1);
            if is_compacted(source) {
                return refuse(&cause);
            }
            terminal::warn(&cause);
        }
    }
    Ok(())
}

fn is_compacted(source: &Layout) -> bool {
    source.value("cleanup.policy").contains("compact")
}
