//! How the handlers of transactions reach a coordinator.

use broker_state::node::Node;
use transactions::{Answer, Command, Producer};
use types::{ErrorCode, TRANSACTION_STATE};

/// Asks the coordinator of a transactional id and waits for its answer. What it decides is decided before the first wait.
pub async fn ask(node: &Node, transactional_id: &str, command: Command) -> Result<Answer, ErrorCode> {
    let partitions = node.cluster.image().topic(TRANSACTION_STATE).map(|topic| topic.partitions.len());
    match node.broker().transactions.ask(transactional_id, partitions, command)?.answer().await {
        Answer::Done(code) if !code.is_none() => Err(code),
        answer => Ok(answer),
    }
}

/// Asks something that may take a producer id that was never given to anybody.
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

/// PRODUCER_FENCED came later than the APIs: older versions know INVALID_PRODUCER_EPOCH, and do the same on it.
pub fn known_since(code: ErrorCode, version: i16, since: i16) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced if version < since => ErrorCode::InvalidProducerEpoch,
        code => code,
    }
}

/// The answer was not of the kind that the command has: it cannot happen, and is an error of ours if it does.
pub const UNEXPECTED: ErrorCode = ErrorCode::UnknownServerError;
