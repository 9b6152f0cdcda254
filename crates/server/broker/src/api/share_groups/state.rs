//! The share coordinator's APIs, which only brokers call: InitializeShareGroupState (83), ReadShareGroupState (84),
//! WriteShareGroupState (85), DeleteShareGroupState (86) and ReadShareGroupStateSummary (87).
//!
//! An order is the group coordinator's log position, in a tagged field of Vltava. The share coordinator uses it to
//! fence a delayed initialization or deletion.
//!
//! Version notes: 1 of Write and ReadSummary has the number of finished records (KIP-1226).
//! Authorization: ClusterAction on the cluster.

use std::collections::BTreeSet;

use request_path::request::Context;
use shares::coordinator::{DeletedRecords, LogEpoch, Operation, OrderId, ShareKey, ShareState, SkippedRecords};
use shares::{decode_batches, encode_batches};
use types::{ErrorCode, Str, Uuid};
use wire::{
    delete_share_group_state_response as deleted, initialize_share_group_state_response as initialized,
    read_share_group_state_response as was_read, read_share_group_state_summary_response as summarized,
    write_share_group_state_response as written,
};

use crate::api::together::{AT_ONCE, together};

/// The five APIs have one shape. They differ in the operation and the order for a partition, and in its result. The
/// operation is `None` for a partition whose fields are invalid.
macro_rules! handler {
    ($name:ident($request:ident) -> $module:ident::$response:ident,
     |$asked:ident| $operation:expr,
     order: $order:expr,
     |$state:pat_param| $result:expr) => {
        pub(crate) async fn $name(context: Context, request: wire::$request) -> $module::$response {
            let mut operations = Vec::new();
            for topic in &request.topics {
                operations.extend(
                    topic.partitions.iter().map(|$asked| (topic.topic_id, $asked.partition, $operation, $order)),
                );
            }
            let mut states = run_all(&context, &request.group_id, operations).await.into_iter();
            let results = request.topics.iter().map(|topic| {
                let partitions =
                    topic.partitions.iter().map(|partition| partition.partition).zip(&mut states).map(|outcome| {
                        match outcome {
                            (partition, Ok($state)) => $module::Partition { partition, ..$result },
                            (partition, Err(code)) => {
                                $module::Partition { partition, error_code: code.code(), ..Default::default() }
                            }
                        }
                    });
                $module::Result { topic_id: topic.topic_id, partitions: partitions.collect(), ..Default::default() }
            });
            $module::$response { results: results.collect(), ..Default::default() }
        }
    };
}

handler! {
    initialize(InitializeShareGroupStateRequest) -> initialized::InitializeShareGroupStateResponse,
    |asked| Some(Operation::Initialize { state_epoch: asked.state_epoch, start_offset: asked.start_offset }),
    order: asked.share_order().map(OrderId::from_field),
    |_| Default::default()
}

handler! {
    read(ReadShareGroupStateRequest) -> was_read::ReadShareGroupStateResponse,
    |asked| Some(Operation::Read(asked.leader_epoch)),
    order: None,
    |state| read_result(&state)
}

fn read_result(state: &ShareState) -> was_read::Partition {
    let mut result = was_read::Partition {
        state_epoch: state.state_epoch,
        start_offset: state.start_offset,
        state_batches: encode_batches!(state.batches, was_read),
        ..Default::default()
    };
    // Vltava's tagged fields: the leader epoch of the log that the offsets refer to, which detects a truncation, and
    // the records that were deleted or skipped.
    result.set_share_log_epoch(state.log_epoch.map(LogEpoch::to_field));
    result.set_share_deleted_records(state.deleted.map(DeletedRecords::to_field));
    result.set_share_skipped_records(state.skipped.map(SkippedRecords::to_field));
    result
}

handler! {
    write(WriteShareGroupStateRequest) -> written::WriteShareGroupStateResponse,
    |asked| decode_batches!(asked.state_batches).map(|batches| Operation::Write(ShareState {
        state_epoch: asked.state_epoch,
        leader_epoch: asked.leader_epoch,
        start_offset: asked.start_offset,
        complete_count: asked.delivery_complete_count,
        log_epoch: asked.share_log_epoch().and_then(LogEpoch::from_field),
        deleted: asked.share_deleted_records().map(DeletedRecords::from_field),
        skipped: asked.share_skipped_records().map(SkippedRecords::from_field),
        batches,
    })),
    order: None,
    |_| Default::default()
}

handler! {
    delete(DeleteShareGroupStateRequest) -> deleted::DeleteShareGroupStateResponse,
    |asked| Some(Operation::Delete),
    order: asked.share_order().map(OrderId::from_field),
    |_| Default::default()
}

handler! {
    summarize(ReadShareGroupStateSummaryRequest) -> summarized::ReadShareGroupStateSummaryResponse,
    |asked| Some(Operation::Summary),
    order: None,
    |state| summarized::Partition {
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch.max(0),
        start_offset: state.start_offset,
        delivery_complete_count: state.complete_count,
        ..Default::default()
    }
}

/// With Vltava's tagged field, a share coordinator has this broker load share partitions that it leads, which brings
/// them up to date with their logs. The response to that is empty. Any other request gets the summaries, or the
/// authorization error.
pub(crate) async fn read_summary(
    context: Context,
    request: wire::ReadShareGroupStateSummaryRequest,
) -> summarized::ReadShareGroupStateSummaryResponse {
    if !request.wants_load() || context.require_cluster_action().is_err() {
        return summarize(context, request).await;
    }
    for topic in &request.topics {
        for asked in &topic.partitions {
            context.node.broker().share_partitions.load(&request.group_id, (topic.topic_id, asked.partition));
        }
    }
    summarized::ReadShareGroupStateSummaryResponse::default()
}

/// Authorizes a request, and runs its operations in chunks of `AT_ONCE` concurrent ones. Returns a result for each, in
/// the same sequence. An entry is a topic id, a partition, the operation, and the order that fences it. An operation of
/// `None` or a negative partition gives INVALID_REQUEST.
async fn run_all(
    context: &Context,
    group: &Str,
    operations: Vec<(Uuid, i32, Option<Operation>, Option<OrderId>)>,
) -> Vec<Result<ShareState, ErrorCode>> {
    if let Err(code) = context.require_cluster_action() {
        return vec![Err(code); operations.len()];
    }
    let mut results = Vec::new();
    let mut started = Vec::new();
    let mut were_read = BTreeSet::new();
    for (topic_id, partition, operation, order) in operations {
        // Only a read returns a partition's state batches, so repeating it would multiply the size of the response. The
        // caller retries the rejected repetitions.
        let is_repeated = matches!(operation, Some(Operation::Read(_))) && !were_read.insert((topic_id, partition));
        let operation = if is_repeated {
            // This code is used only because it is retriable.
            Err(ErrorCode::CoordinatorLoadInProgress)
        } else {
            operation.filter(|_| partition >= 0).ok_or(ErrorCode::InvalidRequest)
        };
        let key = ShareKey { group: group.clone(), topic_id, partition };
        // `serve` runs the operation on this broker's share coordinator. `together` starts all futures before it awaits
        // any, and keeps their order.
        started.push(async move { context.node.broker().persister.serve(key, operation?, order).await });
        if started.len() == AT_ONCE {
            results.extend(together(std::mem::take(&mut started)).await);
        }
    }
    results.extend(together(started).await);
    results
}
