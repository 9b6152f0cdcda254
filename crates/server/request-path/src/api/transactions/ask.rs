//! How the handlers of transactions reach a coordinator.

use broker_state::node::Node;
use transactions::{Answer, Command, Producer};
use types::{ErrorCode, TRANSACTION_STATE};

/// Submits a command to the coordinator of a transactional id, and waits for the result. The coordinator handles the
/// command before this function first yields. A result that is only an error code becomes `Err`.
pub async fn ask(node: &Node, transactional_id: &str, command: Command) -> Result<Answer, ErrorCode> {
    // The partition count maps the id to its coordinator. It is `None` while the topic does not exist, which fails
    // with COORDINATOR_NOT_AVAILABLE.
    let partitions = node.cluster.image().topic(TRANSACTION_STATE).map(|topic| topic.partitions.len());
    match node.broker().transactions.ask(transactional_id, partitions, command)?.answer().await {
        Answer::Done(code) if !code.is_none() => Err(code),
        answer => Ok(answer),
    }
}

/// Submits a command that may need an unused producer id, as for a new transactional id or when the epochs of a
/// producer id are exhausted. `command` builds it without one first, so that no id is wasted, and again with one if the
/// coordinator needs it. Returns the producer's id and epoch.
pub async fn ask_producer(
    node: &Node,
    transactional_id: &str,
    command: impl Fn(Option<i64>) -> Command,
) -> Result<Producer, ErrorCode> {
    let mut fresh = None;
    loop {
        match ask(node, transactional_id, command(fresh)).await? {
            Answer::Producer(result) => return result,
            Answer::NeedsProducerId if fresh.is_none() => {
                fresh = Some(node.broker().producer_ids.next(&node.cluster).await?)
            }
            _ => return Err(UNEXPECTED),
        }
    }
}

/// PRODUCER_FENCED is newer than these APIs, and `since` is the API's first version that has it. Older versions get
/// INVALID_PRODUCER_EPOCH, which their clients handle in the same way.
pub fn known_since(code: ErrorCode, version: i16, since: i16) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced if version < since => ErrorCode::InvalidProducerEpoch,
        code => code,
    }
}

/// The error for a result whose type does not match its command. Only a bug in Vltava can cause it.
pub const UNEXPECTED: ErrorCode = ErrorCode::UnknownServerError;
