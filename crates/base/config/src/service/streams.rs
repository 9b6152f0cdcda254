//! The keys of the Streams library, with the names of Kafka Streams.

use super::Fallback::{Derived, Is, Unset};
use super::{Ignored, Row, Table, rows};

/// The library's own keys. Others go to its clients.
pub const KEYS: Table = Table { rows: ROWS, ignored: &[JAVA_ONLY, OVERRIDDEN] };

const ROWS: &[Row] = rows! {
    "application.id" = Derived("the topology's");
        "If it is set, it must be the id of the topology."
    "processing.guarantee" = Derived("`exactly_once_v2` with a store or a table, otherwise `at_least_once`");
        "See [Commits](../explanation/streams-guarantees.md#commits)."
    "num.stream.threads" = Is("1");
        "Threads that run tasks."
    "commit.interval.ms" = Derived("1000; 100 with exactly-once");
        "Java's default without exactly-once is 30000."
    "state.dir" = Derived("`vltava-streams` in the temporary directory");
        "The instance uses the subdirectory named after the application."
    "statestore.cache.max.bytes" | "cache.max.bytes.buffering" = Is("10485760");
        "The caches of aggregates."
    "statestore.uncommitted.max.bytes" = Is("33554432");
        "Writes that wait for a commit. At the limit, a thread commits early."
    "statestore.disk.memory.bytes" = Is("67108864");
        "The block cache, the write buffers and the compactions of the database. A commit waits while the buffers are \
         full."
    "num.standby.replicas" = Unset;
        "In a streams group, it sets the group's `streams.num.standby.replicas`, which needs AlterConfigs on the \
         group."
    "replication.factor" = Derived("the cluster's");
        "For new internal topics."
    "topic.*" = Derived("the cluster's");
        "Keys of new internal topics. A store's own settings take precedence, and repartition topics are never \
         compacted."
    "application.server" = Unset;
        "The `host:port` that `locate_key` returns for this instance."
    "max.task.idle.ms" = Is("0");
        "How long to wait for an input without lag. With -1, a task does not wait for lag either."
    "group.protocol" = Is("auto");
        "Or `streams`, or `classic`."
    "task.timeout.ms" = Is("300000");
        "How long a thread retries after errors of the cluster."
    "state.cleanup.delay.ms" = Is("600000");
        "How long the state of a task that has moved is kept."
    "state.lost.action" = Is("stop");
        "Or `rewrite`, or `accept`; see [A lost changelog](#a-lost-changelog) and \
         [Lost input or offsets](#lost-input-or-offsets)."
    "state.changed.action" = Is("stop");
        "Or `accept`; see [A changed store](#a-changed-store)."
    "repartition.purge.interval.ms" = Is("30000");
        "How often processed records are deleted from repartition topics."
    "deserialization.exception.handler" | "default.deserialization.exception.handler" = Derived("fail");
        "`continue` or `fail`, or the name of Java's `LogAndContinue…` or `LogAndFail…` class."
    "processing.exception.handler" = Derived("fail");
        "The same for errors of operators."
    "production.exception.handler" | "default.production.exception.handler" = Derived("fail");
        "The same for results that cannot be encoded."
    "errors.dead.letter.queue.topic.name" = Unset;
        "Failed records go there and processing continues, unless their handler is set to `fail`."
};

const JAVA_ONLY: Ignored = Ignored {
    reason: "These keys of Kafka Streams have no effect",
    names: &[
        "acceptable.recovery.lag",
        "admin.*",
        "buffered.records.per.partition",
        "built.in.metrics.version",
        "client.tag.*",
        "default.client.supplier",
        "default.dsl.store",
        "default.key.serde",
        "default.list.*",
        "default.timestamp.extractor",
        "default.value.serde",
        "dsl.store.suppliers.class",
        "ensure.explicit.internal.resource.naming",
        "global.consumer.*",
        "log.summary.interval.ms",
        "max.warmup.replicas",
        "poll.ms",
        "probing.rebalance.interval.ms",
        "processor.wrapper.class",
        "rack.aware.assignment.*",
        "restore.consumer.*",
        "rocksdb.config.setter",
        "task.assignor.class",
        "topology.optimization",
        "upgrade.from",
        "window.size.ms",
        "windowed.inner.class.serde",
        "windowstore.changelog.additional.retention.ms",
    ],
};

/// Client keys for functions that the library handles itself. They are also ignored after a client's prefix.
pub const OVERRIDDEN: Ignored = Ignored {
    reason: "The library handles membership, commits, transactions and partitioning itself, so its clients do not get",
    names: &[
        "allow.auto.create.topics",
        "auto.commit.interval.ms",
        "enable.auto.commit",
        "exclude.internal.topics",
        "group.id",
        "group.instance.id",
        "group.protocol",
        "group.remote.assignor",
        "partition.assignment.strategy",
        "partitioner.*",
        "transactional.id",
    ],
};
