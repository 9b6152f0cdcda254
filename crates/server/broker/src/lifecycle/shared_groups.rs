//! Lends the group coordinators to the mirrors and to the backup, which do not depend on the crate `coordinators`.

use std::sync::Arc;

use coordinators::coordinator::GroupCoordinators;
use groups::{Answer, Command, GroupRecord};
use mirrors::{GroupReader, LocalGroups};
use object_storage::wal::CommittedOffsets;
use tasks::BoxFuture;
use types::{ErrorCode, Str};

#[derive(Debug)]
pub(super) struct SharedGroups(pub(super) Arc<GroupCoordinators>);

impl CommittedOffsets for SharedGroups {
    fn offset_records(&self, partition: i32) -> Option<Vec<GroupRecord>> {
        self.0.offset_records(partition)
    }
}

impl LocalGroups for SharedGroups {
    fn is_loading(&self) -> bool {
        self.0.is_loading()
    }

    fn for_each_group_id(&self, visit: &mut dyn FnMut(&Str)) {
        self.0.for_each_group_id(visit);
    }

    fn read(&self, group: &str, partitions: usize, read: &mut GroupReader<'_>) {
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
