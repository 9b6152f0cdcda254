//! Producers and transactions: producer ids, and transactions over several partitions.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "producer.id.expiration.ms" Int = Is("86400000"), AtLeast(1), Low, ClusterWide, Yes;
        "How long a partition retains the state of an idle producer id, in milliseconds."
    "producer.id.expiration.check.interval.ms" Int = Is("600000"), AtLeast(1), Internal, ReadOnly, Yes;
        "How often the broker checks for expired producer ids, in milliseconds."
    "add.partitions.to.txn.retry.backoff.ms" Int = Is("20"), AtLeast(1), High, ReadOnly, WAITS;
        "The backoff before adding a partition to a transaction is retried, in milliseconds."
    "add.partitions.to.txn.retry.backoff.max.ms" Int = Is("100"), AtLeast(0), High, ReadOnly, Yes;
        "How long a request waits for the producer's previous transaction to complete, in milliseconds. It then fails \
         with CONCURRENT_TRANSACTIONS, and the client retries."
    "transaction.max.timeout.ms" Int = Is("900000"), AtLeast(1), High, ReadOnly, Yes;
        "The maximum transaction timeout that a producer can request, in milliseconds."
    "transaction.abort.timed.out.transaction.cleanup.interval.ms" Int = Is("10000"), AtLeast(1),
        Low, ReadOnly, Yes;
        "How often the coordinator aborts transactions that have timed out, in milliseconds. With 1, it aborts each \
         at its deadline, at no extra cost."
    "transaction.remove.expired.transaction.cleanup.interval.ms" Int = Is("3600000"), AtLeast(1),
        Low, ReadOnly, Yes;
        "How often the coordinator removes expired transactional ids, in milliseconds."
    "transactional.id.expiration.ms" Int = Is("604800000"), AtLeast(1), High, ReadOnly, Yes;
        "The time after which an unused transactional id expires, in milliseconds."
    "transaction.partition.verification.enable" Bool = Is("true"), Any, Low, ClusterWide, Yes;
        "Whether the broker verifies with the coordinator that a partition is in an open transaction before it \
         accepts transactional records."
    "transaction.two.phase.commit.enable" Bool = Is("false"), Any, Low, ReadOnly, UNSTABLE;
        "Whether producers can participate in a two-phase commit with an external coordinator."
    "transaction.state.log.load.buffer.size" Int = Is("5242880"), AtLeast(1), High, ReadOnly, FIXED;
        "The read size for loading the transaction state topic into a coordinator, in bytes."
    "transaction.state.log.min.isr" Int = Is("2"), AtLeast(1), High, ReadOnly, Yes;
        "The `min.insync.replicas` of the transaction state topic."
    "transaction.state.log.num.partitions" Int = Is("50"), AtLeast(1), High, ReadOnly, Yes;
        "The number of partitions of the transaction state topic. Do not change it after the topic is created."
    "transaction.state.log.replication.factor" Short = Is("3"), AtLeast(1), High, ReadOnly, Yes;
        "The replication factor that the transaction state topic is created with."
    "transaction.state.log.segment.bytes" Int = Is("104857600"), AtLeast(1), High, ReadOnly, Yes;
        "The segment size that the transaction state topic is created with, in bytes."
};
