//! Lends the group coordinators to the mirrors and to the backup, which do not depend on the crate `coordinators`.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinators::coordinator::{GroupCoordinators, Persister};
use groups::{Answer, Command, GroupRecord, ShareGroup};
use mirrors::{GroupReader, LocalGroups};
use remote_storage::wal::CommittedOffsets;
use shares::coordinator::ShareKey;
use tasks::BoxFuture;
use types::{ErrorCode, Offset, Str, Uuid};

type StartOffsets = Result<BTreeMap<(Uuid, i32), Offset>, ErrorCode>;

#[derive(Debug)]
pub(super) struct SharedGroups(pub(super) Arc<GroupCoordinators>, pub(super) Arc<Persister>);

/// A share group's start offsets, by topic id and partition. A partition whose leader has not chosen one yet is left
/// out. `persister` queries the share coordinators, which store them.
async fn start_offsets(persister: &Persister, id: &Str, group: &ShareGroup) -> StartOffsets {
    // The group lists the partitions for which the share coordinators have its state.
    let mut keys = Vec::new();
    for (&topic_id, numbers) in group.initialized() {
        keys.extend(numbers.iter().map(|&partition| ShareKey { group: id.clone(), topic_id, partition }));
    }
    // Start offsets that were copied into this cluster, as by a mirror, stay in the group until they have reached the
    // share coordinators.
    let mut offsets = group.arriving_offsets();
    for (key, summary) in keys.iter().zip(persister.summaries(keys.clone()).await) {
        match summary {
            Ok(state) if state.start_offset >= 0 => {
                _ = offsets.insert((key.topic_id, key.partition), state.start_offset)
            }
            // The partition has no start offset yet, or the share coordinator's metadata does not have the partition.
            Ok(_) | Err(ErrorCode::UnknownTopicOrPartition) => {}
            Err(code) => return Err(code),
        }
    }
    Ok(offsets)
}

impl CommittedOffsets for SharedGroups {
    fn offset_records(&self, partition: i32) -> Option<Vec<GroupRecord>> {
        self.0.offset_records(partition)
    }

    fn share_groups(&self, partition: i32) -> Option<Vec<(Str, ShareGroup)>> {
        self.0.share_groups(partition)
    }

    fn start_offsets<'a>(&'a self, id: &'a Str, group: &'a ShareGroup) -> BoxFuture<'a, StartOffsets> {
        Box::pin(start_offsets(&self.1, id, group))
    }
}

impl LocalGroups for SharedGroups {
    fn start_offsets<'a>(&'a self, id: &'a Str, group: &'a ShareGroup) -> BoxFuture<'a, StartOffsets> {
        Box::pin(start_offsets(&self.1, id, group))
    }

    fn is_loading(&self) -> bool {
        self.0.is_loading()
    }

    fn for_each_group_id(&self, visit: &mut dyn FnMut(&Str)) {
        self.0.for_each_group_id(visit);
    }

    fn read(&self, group: &str, partitions: usize, read: &mut GroupReader<'_>) {
        // `partitions` is the partition count of `__consumer_offsets`. `ledger` is the coordinator's replicated state,
        // and `soft` its in-memory state. `read` is not called if the coordinator is not loaded on this node.
        self.0.look_at(group, partitions, |ledger, soft| {
            read(ledger, soft);
            Some(())
        });
    }

    fn submit(
        &self,
        group: &str,
        partitions: usize,
        command: Command,
    ) -> Result<BoxFuture<'static, Answer>, ErrorCode> {
        Ok(Box::pin(self.0.ask(group, Some(partitions), command)?.answer()))
    }
}
