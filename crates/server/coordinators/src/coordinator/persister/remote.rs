//! Sends one operation to a share coordinator on another broker, with APIs 83 to 87.

use replica_manager::peers::BrokerClient;
use shares::coordinator::{DeletedRecords, LogEpoch, Operation, OrderId, ShareKey, ShareState, SkippedRecords};
use shares::{decode_batches, encode_batches};
use types::{ErrorCode, NodeId};
use wire::{
    delete_share_group_state_request as delete, initialize_share_group_state_request as initialize,
    read_share_group_state_request as read, read_share_group_state_summary_request as summary,
    write_share_group_state_request as write,
};

/// Sends the operation to `leader`, the broker that runs the key's share coordinator. Returns the stored state for a
/// read or a summary, and an empty one for the other operations. `order` is the group coordinator's log position, by
/// which the share coordinator fences a delayed initialization or deletion.
pub(super) async fn ask(
    brokers: &BrokerClient,
    leader: NodeId,
    key: &ShareKey,
    operation: &Operation,
    order: Option<OrderId>,
) -> Result<ShareState, ErrorCode> {
    /// Sends a request for the one partition, and evaluates to that partition of a successful response.
    macro_rules! send {
        ($module:ident::$request:ident, $partition:expr) => {{
            let partitions = vec![$module::Partition { partition: key.partition, ..$partition }];
            let topics = vec![$module::Topic { topic_id: key.topic_id, partitions, ..Default::default() }];
            let request = $module::$request { group_id: key.group.clone(), topics, ..Default::default() };
            let mut response =
                Box::pin(brokers.ask(leader, &request)).await.map_err(|_| ErrorCode::NetworkException)?;
            match response.results.pop().and_then(|mut topic| topic.partitions.pop()) {
                Some(result) if result.error_code == 0 => result,
                Some(result) => return Err(ErrorCode::from_code(result.error_code)),
                None => return Err(ErrorCode::UnknownServerError),
            }
        }};
    }

    let mut state = ShareState::default();
    match operation {
        Operation::Initialize { state_epoch, start_offset } => {
            let mut partition =
                initialize::Partition { state_epoch: *state_epoch, start_offset: *start_offset, ..Default::default() };
            // Kafka's request has no field for the log position, so it goes into a tagged field of Vltava's.
            partition.set_share_order(order.map(OrderId::to_field));
            send!(initialize::InitializeShareGroupStateRequest, partition);
        }
        Operation::Read(leader_epoch) => {
            let partition = read::Partition { leader_epoch: *leader_epoch, ..Default::default() };
            let stored = send!(read::ReadShareGroupStateRequest, partition);
            state.state_epoch = stored.state_epoch;
            // The response has no leader epoch, because a successful read makes the request's epoch the stored one.
            state.leader_epoch = *leader_epoch;
            state.start_offset = stored.start_offset;
            // Vltava's tagged fields add the leader epoch in the partition's log to which the state refers, which
            // reveals a truncation, and the counts of deleted and skipped records.
            state.log_epoch = stored.share_log_epoch().and_then(LogEpoch::from_field);
            state.deleted = stored.share_deleted_records().map(DeletedRecords::from_field);
            state.skipped = stored.share_skipped_records().map(SkippedRecords::from_field);
            // The decoding fails if a batch has an unknown delivery state.
            state.batches = decode_batches!(stored.state_batches).ok_or(ErrorCode::UnknownServerError)?;
        }
        Operation::Write(change) => {
            let mut partition = write::Partition {
                state_epoch: change.state_epoch,
                leader_epoch: change.leader_epoch,
                start_offset: change.start_offset,
                delivery_complete_count: change.complete_count,
                state_batches: encode_batches!(change.batches, write),
                ..Default::default()
            };
            partition.set_share_log_epoch(change.log_epoch.map(LogEpoch::to_field));
            partition.set_share_deleted_records(change.deleted.map(DeletedRecords::to_field));
            partition.set_share_skipped_records(change.skipped.map(SkippedRecords::to_field));
            send!(write::WriteShareGroupStateRequest, partition);
        }
        Operation::Delete => {
            let mut partition = delete::Partition::default();
            partition.set_share_order(order.map(OrderId::to_field));
            send!(delete::DeleteShareGroupStateRequest, partition);
        }
        Operation::Summary => {
            let stored = send!(summary::ReadShareGroupStateSummaryRequest, Default::default());
            state.state_epoch = stored.state_epoch;
            state.leader_epoch = stored.leader_epoch;
            state.start_offset = stored.start_offset;
            state.complete_count = stored.delivery_complete_count;
        }
    }
    Ok(state)
}
