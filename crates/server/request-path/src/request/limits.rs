//! Finds the limit behind an error of the log or the controller, and notes the rejection. From these notes, the node
//! raises *conditions*, which are the problems that it reports to the operator.

use batch::{BatchError, DecompressionLimit};
use broker_state::node::Node;
use metadata::{Answer, Refusal};
use replica_manager::partition::AppendError;
use state_machine::limits::{self, Bound};
use storage::StorageError;
use types::ErrorCode;

/// Notes a producer's batch that was rejected for its size.
/// The node's conditions use these notes to name the limit, the topic, and the size that would have sufficed.
#[cold]
pub(crate) fn note_batch(node: &Node, topic: &str, error: &AppendError) {
    let rejections = &node.surveyed.rejections;
    match *error {
        AppendError::Batch(BatchError::TooLarge { size, .. }) => rejections.note_for(&limits::BATCH_SIZE, topic, size),
        AppendError::Storage(StorageError::BatchTooLarge { size, .. }) => {
            rejections.note_for(&limits::SEGMENT_SIZE, topic, size);
        }
        AppendError::Batch(BatchError::Record { reason, .. }) if names_key(reason, &limits::RECORD_SIZE) => {
            let unknown_size = 0;
            rejections.note_for(&limits::RECORD_SIZE, topic, unknown_size);
        }
        AppendError::Batch(BatchError::UnpacksTooLarge { limit }) => {
            // The error has only the limit's value. The compression ratio always allows `ALWAYS_ALLOWED_BYTES`, so a
            // lower value comes from the memory budget, as does one that equals it.
            let is_memory = limit < DecompressionLimit::ALWAYS_ALLOWED_BYTES
                || limit == node.memory.work.large_limit().decompressed_bytes();
            rejections.note(if is_memory { &limits::WORK_MEMORY } else { &limits::COMPRESSION_RATIO });
        }
        _ => {}
    }
}

/// Notes each entry of a command, such as a topic, that the controller has rejected at its limit on partitions or on
/// metadata memory. `answer` is the controller's result. The commands that are not listed here are ignored.
pub(crate) fn note_controller(node: &Node, answer: &Answer) {
    let refusals: Vec<&Refusal> = match answer {
        Answer::CreateTopics(all) => all.iter().filter_map(|topic| topic.result.as_ref().err()).collect(),
        Answer::CreatePartitions(all) => all.iter().filter_map(|topic| topic.result.as_ref().err()).collect(),
        Answer::AlterConfigs(all) | Answer::IncrementalAlterConfigs(all) => {
            all.iter().filter_map(|entry| entry.result.as_ref().err()).collect()
        }
        Answer::CreateAcls(all) => all.iter().filter_map(|result| result.as_ref().err()).collect(),
        Answer::AlterScramCredentials(all) => all.iter().filter_map(|user| user.result.as_ref().err()).collect(),
        Answer::AlterClientQuotas(all) => all.iter().filter_map(|entity| entity.result.as_ref().err()).collect(),
        Answer::CreateDelegationToken(Err(refusal)) => vec![refusal],
        _ => return,
    };

    // These limits all give POLICY_VIOLATION, so only the configuration key in the message distinguishes them.
    for refusal in refusals.into_iter().filter(|refusal| refusal.code == ErrorCode::PolicyViolation) {
        let candidates = [&limits::PARTITIONS, &limits::METADATA_MEMORY];
        if let Some(limit) = candidates.into_iter().find(|limit| names_key(&refusal.message, limit)) {
            node.surveyed.rejections.note(limit);
        }
    }
}

/// Whether an error message mentions a configuration key that sets this limit.
fn names_key(message: &str, limit: &limits::Limit) -> bool {
    match limit.bound {
        Bound::Node(keys) => keys.iter().any(|key| message.contains(key)),
        Bound::Topic(key) => message.contains(key),
        _ => false,
    }
}
