//! The commands of the tests, for the transactional id "x".

use transactions::{
    AddPartitions, Command, EndTransaction, InitProducerId, MarkerOrder, MarkersWritten, Partitions, Producer,
    VerifyPartitions,
};
use types::Str;

pub const TIMEOUT_MS: i32 = 60_000;

pub fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id, epoch }
}

/// Partitions of topic "t".
pub fn partitions(numbers: &[i32]) -> Partitions {
    [(Str::from("t"), numbers.iter().copied().collect())].into()
}

/// A producer that starts, with a producer id for it if it needs one.
pub fn init(fresh: Option<i64>) -> InitProducerId {
    InitProducerId {
        transactional_id: Str::from("x"),
        timeout_ms: TIMEOUT_MS,
        expected: None,
        fresh_producer_id: fresh,
    }
}

/// A producer that recovers, and sends its id and epoch.
pub fn recover(expected: Producer, fresh: Option<i64>) -> InitProducerId {
    InitProducerId { expected: Some(expected), ..init(fresh) }
}

pub fn add(producer: Producer, numbers: &[i32], client_version: i16) -> Command {
    let (transactional_id, partitions) = (Str::from("x"), partitions(numbers));
    Command::AddPartitions(AddPartitions { transactional_id, producer, client_version, partitions })
}

pub fn verify(producer: Producer, numbers: &[i32]) -> Command {
    let (transactional_id, partitions) = (Str::from("x"), partitions(numbers));
    Command::VerifyPartitions(VerifyPartitions { transactional_id, producer, partitions })
}

pub fn end(producer: Producer, committed: bool, client_version: i16) -> EndTransaction {
    let transactional_id = Str::from("x");
    EndTransaction { transactional_id, producer, committed, client_version, fresh_producer_id: None }
}

pub fn commit(producer: Producer, client_version: i16) -> Command {
    Command::End(end(producer, true, client_version))
}

pub fn abort(producer: Producer, client_version: i16) -> Command {
    Command::End(end(producer, false, client_version))
}

/// The markers of this order are in all logs.
pub fn written(order: &MarkerOrder) -> Command {
    let (transactional_id, producer) = (order.transactional_id.clone(), order.producer);
    Command::MarkersWritten(MarkersWritten { transactional_id, producer })
}
