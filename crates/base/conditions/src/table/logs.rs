//! What a broker raises about its logs and replicas.

use crate::Kind;

/// Every replica has a copy, so this names no broker and no path, and is the same for all of them.
const RESEND: &str = "count the saved records with `vltava log resend --only {topic} --dry-run`; send each once and \
     delete its copies on all brokers with `vltava log resend --only {topic} --delete`; or, if no saved record of \
     {topic} is needed, run `vltava log resend --only {topic} --discard`";
/// The partition may still have these records, so the operator compares them first.
const RECOVER: &str = "on {reporter}, read the copy with `vltava log dump --records {path}`; if the partition lacks \
     its records, run `vltava log resend {path}` there; then run `rm -r {path}`";

kinds! {
    /// A replica is [corrupt](../explanation/replicas.md#corruption) and not repaired yet.
    CORRUPT_LOG = Kind::error("corrupt-log")
        .affects_clients_if("they read the corrupt records from this broker")
        .problem("{reporter} has corrupt logs")
        .cause("no other replica has supplied the records yet")
        .remedy("start all replicas; if this stays, run `vltava log verify {path}` and restore a backup");

    /// A partition came back [shorter than its high watermark was](../explanation/durability.md#lost-records). This is stored until a dismissal.
    RECORDS_LOST = Kind::error("records-lost")
        .affects_clients()
        .never_clears_by_itself()
        .problem("committed records are lost")
        .remedy(
            "produce them again if they are needed, and check the offsets of their consumers; then dismiss this and \
             all earlier losses with `vltava configs alter --broker-defaults --set vltava.lost.records.dismissed.ms={time}`",
        );

    /// A broker has a copy of committed records that it [truncated](../explanation/replicas.md#truncated-records), after a [failback](../how-to/fail-back.md) or an unclean election.
    TRUNCATED_COMMITTED = Kind::error("truncated-committed")
        .affects_clients()
        .never_clears_by_itself()
        .problem("committed records were truncated, and are saved in copies")
        .cause("a leader did not have them, as after an unclean election")
        .remedy(RESEND);

    /// A broker has a copy of records that it truncated after an election outside the ISR. They may have been committed.
    TRUNCATED_AFTER_OUTAGE = Kind::error("truncated-after-outage")
        .affects_clients()
        .never_clears_by_itself()
        .problem("records that may have been acknowledged were truncated, and are saved in copies")
        .cause("the leader lacked them, and was elected without this log; its disk may hold an older state")
        .remedy(RESEND);

    /// A broker has a copy of batches that it truncated because they followed a torn or corrupt one, or that it could not compare with the bucket.
    TRUNCATED_UNCONFIRMED = Kind::warning("truncated-unconfirmed")
        .affects_clients_if("the partition lacks these records")
        .problem("{reporter} truncated records that may have been committed")
        .cause("they followed a torn or corrupt batch at the start, Apache Kafka or an earlier version handled \
             the election, or a follower skipped ahead while it could not check that the bucket has them")
        .remedy(RECOVER);

    /// A broker has a copy of journal entries that [did not continue their segment](../explanation/durability.md#replay).
    JOURNAL_UNPLACED = Kind::error("journal-unplaced")
        .affects_clients()
        .never_clears_by_itself()
        .problem("{reporter} could not replay acknowledged records from its journal")
        .cause("the partition's files were copied, removed or written by another program")
        .remedy(RECOVER);

    /// A replica [starts later than its leader](../explanation/replicas.md#deleted-records), and is about to be fetched again.
    MISSING_RECORDS = Kind::error("missing-records")
        .problem("logs on {reporter} lack their first records")
        .cause("files were removed, or a wrong clock expired them; each log is fetched again once its leader's is verified")
        .remedy(stops_node!(
            "if this stays, repair the log of the leader that `vltava topics describe {topic}` shows; or, if that log is \
             intact, stop this broker and run `rm -r {path}`"
        ));

    /// A broker has [set a log aside](node.md#stray-logs).
    STRAY_LOG = Kind::warning("stray-log")
        .problem("{reporter} has set logs aside")
        .cause("they were corrupt or outdated and are fetched again, or their topic is unknown")
        .remedy("check the log with `vltava log dump {path}`, and run `rm -r {path}` when the ISR is complete");

    /// A node found its [journal](../explanation/durability.md#the-journal) corrupt or missing after a power failure.
    CORRUPT_JOURNAL = Kind::error("corrupt-journal")
        .affects_clients()
        .never_clears_by_itself()
        .problem("{reporter} may have lost acknowledged records")
        .cause("the journal was corrupt or missing after an unclean shutdown")
        .remedy(
            "check the disk; find the partitions without another replica with `vltava topics describe --long`, and \
             resend their last records; then run `rm {path}`",
        );

    /// A follower cannot fetch from a leader that is not fenced.
    LEADER_UNREACHABLE = Kind::error("leader-unreachable")
        .problem("{reporter} cannot fetch from broker {node}")
        .remedy(
            "correct the network, the credentials or advertised.listeners of broker {node}, whose address \
             `vltava cluster describe` shows; if its machine is lost for good, format a new one with node.id={node}, as in \
             docs/how-to/replace-a-machine.md",
        )
        .private_cause()
        .after_seconds(8);

    /// The leader rejects the fetches of one replica, or the replica cannot be written.
    REPLICA_STUCK = Kind::error("replica-stuck")
        .problem("{reporter} cannot replicate partitions")
        .remedy("remove the cause, and the replica catches up by itself; `vltava topics describe {topic}` shows the ISR")
        .after_seconds(8);

    /// A compacted log cannot be compacted, so it grows.
    COMPACTION_FAILED = Kind::warning("compaction-failed")
        .repair("The broker tries again after five minutes, and then less and less often.")
        .problem("{reporter} cannot compact logs")
        .remedy(stops_node!(
            "check the log with `vltava log verify {path}` and remove the cause; a restart of the broker tries again at once"
        ));

    /// A transaction has been open for longer than `transaction.max.timeout.ms`, so `read_committed` consumers are blocked.
    TRANSACTION_HANGING = Kind::error("transaction-hanging")
        .affects_clients()
        .problem("open transactions block read_committed consumers")
        .remedy(
            "if `vltava transactions find-hanging {topic}:{partition} --longer-than-ms {timeout}` lists it, run \
             `vltava transactions abort {topic}:{partition} --start-offset {offset}`; otherwise its coordinator is down",
        );

    /// Compacted logs [keep tombstones](../explanation/replicas.md#compaction-and-absent-replicas) for an absent replica.
    COMPACTION_WAITS = Kind::warning("compaction-waits")
        .problem("compacted logs grow on {reporter}")
        .cause("expired tombstones and transaction markers stay until every replica has them")
        .remedy(
            "start broker {node} or make it reachable, and wait with `vltava cluster health --wait 300`; if its machine is \
             lost for good, format a new one with node.id={node}, as in docs/how-to/replace-a-machine.md",
        );

    /// A topic has [too many producer ids](limits.md#producers), and rejects new producers.
    PRODUCERS_REJECTED = Kind::warning("producers-rejected")
        .affects_clients()
        .problem("{reporter} rejects new producers of {topic}")
        .cause("too many producer ids have used up the topic's part of vltava.producer.memory.bytes")
        .remedy(
            "make the applications reuse their producers; idle ones expire after an hour, or sooner after \
             `vltava configs alter --broker-defaults --set producer.id.expiration.ms=600000`; if all are needed, raise \
             vltava.memory.bytes",
        );

    /// A partition has evicted [idle producers](limits.md#producers) within the last five minutes.
    PRODUCERS_EVICTED = Kind::warning("producers-evicted")
        .affects_clients_if("an evicted producer retries a batch")
        .lingers_minutes(5)
        .problem("{reporter} evicts idle producers of {topic}")
        .cause("too many producer ids have reached vltava.max.producers.per.partition; a retry of an evicted producer \
             can be written twice")
        .remedy(
            "make the applications reuse their producers, or expire idle ones sooner with \
             `vltava configs alter --broker-defaults --set producer.id.expiration.ms=600000`; if all are needed, raise \
             vltava.max.producers.per.partition and vltava.memory.bytes",
        );
}
