//! What the mirrors need from the group coordinators on their broker.

use std::collections::BTreeMap;

use groups::{Answer, Command, GroupCoordinator, ShareGroup};
use state_machine::Ledger;
use tasks::BoxFuture;
use types::{ErrorCode, Offset, Str, Uuid};

/// By topic id and partition.
type StartOffsets = BTreeMap<(Uuid, i32), Offset>;

/// Reads a coordinator's replicated state and its in-memory (soft) state.
pub type GroupReader<'a> = dyn FnMut(&GroupCoordinator, &<GroupCoordinator as Ledger>::Soft) + 'a;

/// The group coordinators on this broker. `partitions` is the partition count of `__consumer_offsets`.
pub trait LocalGroups: Send + Sync {
    /// Is a coordinator still reading its partition?
    fn is_loading(&self) -> bool;

    /// Visits the ids of all groups, in no particular order.
    fn for_each_group_id(&self, visit: &mut dyn FnMut(&Str));

    /// Calls `read` if the group's coordinator is on this broker and loaded.
    fn read(&self, group: &str, partitions: usize, read: &mut GroupReader<'_>);

    /// Reads a share group's start offsets from the share coordinators.
    fn start_offsets<'a>(
        &'a self,
        id: &'a Str,
        group: &'a ShareGroup,
    ) -> BoxFuture<'a, Result<StartOffsets, ErrorCode>>;

    /// Submits a command to the group's coordinator at once. The future only waits for the response.
    fn submit(&self, group: &str, partitions: usize, command: Command)
    -> Result<BoxFuture<'static, Answer>, ErrorCode>;
}
