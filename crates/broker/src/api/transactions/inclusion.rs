//! Is a partition part of the transaction in which a client writes to it? The coordinator knows (KIP-890).
//!
//! Clients of version 1 of transactions add their partitions beforehand, and the question is only whether they did: a record that
//! arrives after its transaction has ended must not open another one that nobody would end. Clients of version 2 leave the
//! adding to the first write.

use std::collections::{BTreeMap, BTreeSet};

use transactions::{AddPartitions, Answer, Command, Partitions, Producer, VerifyPartitions};
use types::{ErrorCode, Str};

use super::ask;
use crate::node::Node;

/// What the version of a request says about its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Inclusion {
    /// It adds partitions by itself, and does not know TRANSACTION_ABORTABLE.
    VerifiedOld,
    /// It adds partitions by itself.
    Verified,
    /// Writing to a partition adds it.
    Added,
}

impl Inclusion {
    /// From the version of a Produce request.
    pub(crate) fn of_produce(version: i16) -> Inclusion {
        match version {
            12.. => Inclusion::Added,
            11 => Inclusion::Verified,
            _ => Inclusion::VerifiedOld,
        }
    }

    /// From the version of a TxnOffsetCommit request.
    pub(crate) fn of_offset_commit(version: i16) -> Inclusion {
        match version {
            5.. => Inclusion::Added,
            4 => Inclusion::Verified,
            _ => Inclusion::VerifiedOld,
        }
    }

    pub(crate) fn adds(self) -> bool {
        self == Inclusion::Added
    }
}

/// What the coordinator said.
#[derive(Debug)]
pub(crate) enum Included {
    /// The same of all partitions.
    All(ErrorCode),
    /// Of each partition.
    Each(BTreeMap<(Str, i32), ErrorCode>),
}

impl Included {
    /// What it said of one partition; none means that it is part of the transaction.
    pub(crate) fn code(&self, topic: &str, partition: i32) -> ErrorCode {
        match self {
            Included::All(code) => *code,
            Included::Each(codes) => codes.get(&(Str::from(topic), partition)).copied().unwrap_or(ask::UNEXPECTED),
        }
    }

    /// For how many of so many partitions it was an error.
    fn failures(&self, partitions: usize) -> usize {
        match self {
            Included::All(ErrorCode::None) => 0,
            Included::All(_) => partitions,
            Included::Each(codes) => codes.values().filter(|code| !code.is_none()).count(),
        }
    }
}

/// Asks the coordinator. What it decides is decided before the first wait.
pub(crate) async fn include(
    node: &Node,
    transactional_id: &Str,
    producer: Producer,
    partitions: Partitions,
    inclusion: Inclusion,
) -> Included {
    let began = node.clock.monotonic();
    let count: usize = partitions.values().map(BTreeSet::len).sum();
    let id = transactional_id.clone();
    let command = match inclusion {
        Inclusion::Added => {
            Command::AddPartitions(AddPartitions { transactional_id: id, producer, client_version: 2, partitions })
        }
        _ => Command::VerifyPartitions(VerifyPartitions { transactional_id: id, producer, partitions }),
    };
    let told = |code| match code {
        // What producers expect in the answer to a write.
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::TransactionAbortable if inclusion == Inclusion::VerifiedOld => ErrorCode::InvalidTxnState,
        code => code,
    };
    let included = match ask::ask(node, transactional_id, command).await {
        Ok(Answer::Verified(verified)) => {
            let each = verified.into_iter().map(|it| ((it.topic, it.partition), told(it.error)));
            Included::Each(each.collect())
        }
        Ok(Answer::Done(_)) => Included::All(ErrorCode::None),
        Ok(_) => Included::All(ask::UNEXPECTED),
        Err(code) => Included::All(told(code)),
    };
    let took = node.clock.monotonic().saturating_sub(began);
    node.metrics.verifications.record(took, included.failures(count));
    included
}
