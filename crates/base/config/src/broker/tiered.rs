//! Remote storage: segments that move to an object store.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "remote.log.storage.system.enable" Bool = Is("false"), Any, Medium, ReadOnly, Yes;
        "Whether the `rsm.config.*` keys of Aiven's plug-in select the object store. `vltava.store.url` does not need it."
    "remote.log.storage.manager.class.name" Str = Null, NonEmpty, Medium, ReadOnly, Yes;
        "The remote storage plug-in. Vltava loads no class, and translates the keys of Aiven's plug-in only."
    "remote.log.storage.manager.class.path" Str = Null, Any, Medium, ReadOnly, JVM;
        "The class path of the remote storage manager."
    "remote.log.storage.manager.impl.prefix" Str = Is("rsm.config."), NonEmpty, Medium, ReadOnly, Yes;
        "The prefix of the keys that are passed to the remote storage manager."
    "remote.log.metadata.manager.class.name" Str =
        Is("org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager"), NonEmpty,
        Medium, ReadOnly, Yes;
        "The class that manages the metadata of remote segments. Only the default is supported."
    "remote.log.metadata.manager.class.path" Str = Null, Any, Medium, ReadOnly, JVM;
        "The class path of the remote log metadata manager."
    "remote.log.metadata.manager.impl.prefix" Str = Is("rlmm.config."), NonEmpty, Medium, ReadOnly, Yes;
        "The prefix of the keys that are passed to the remote log metadata manager."
    "remote.log.metadata.manager.listener.name" Str = Null, NonEmpty, Medium, ReadOnly, INTER_BROKER;
        "The listener used to read and write remote log metadata."
    "remote.log.metadata.custom.metadata.max.bytes" Int = Is("128"), AtLeast(0), Low, ReadOnly, FIXED;
        "The maximum size of the custom metadata that remote storage can attach to a segment, in bytes."
    "remote.log.index.file.cache.total.size.bytes" Long = Is("1073741824"), AtLeast(1), Low, ClusterWide, REMOTE_CACHE;
        "The local disk space for cached indexes of remote segments, in bytes."
    "remote.log.index.file.cache.ttl.ms" Long = Is("900000"), AtLeast(-1), Internal, ReadOnly, REMOTE_CACHE;
        "How long an unused remote index stays in the local cache, in milliseconds. -1 means no limit."
    "remote.log.manager.thread.pool.size" Int = Is("2"), AtLeast(1), Medium, ReadOnly, THREADS;
        "The number of threads that track remote segments."
    "remote.log.manager.copier.thread.pool.size" Int = Is("10"), AtLeast(1), Medium, ClusterWide, THREADS;
        "The number of segments copied to remote storage concurrently."
    "remote.log.manager.expiration.thread.pool.size" Int = Is("10"), AtLeast(1), Medium, ClusterWide, THREADS;
        "The number of partitions whose expired remote segments are deleted concurrently."
    "remote.log.manager.follower.thread.pool.size" Int = Is("2"), AtLeast(1), Medium, ClusterWide, THREADS;
        "The number of follower partitions that read remote log metadata concurrently."
    "remote.log.manager.copy.max.bytes.per.second" Long = Is("9223372036854775807"), AtLeast(1),
        Medium, ClusterWide, Yes;
        "The limit on data copied to remote storage, in bytes per second."
    "remote.log.manager.copy.quota.window.num" Int = Is("11"), AtLeast(1), Medium, ReadOnly, FIXED;
        "The number of sample windows for the remote copy quota."
    "remote.log.manager.copy.quota.window.size.seconds" Int = Is("1"), AtLeast(1), Medium, ReadOnly, FIXED;
        "The length of each sample window for the remote copy quota, in seconds."
    "remote.log.manager.fetch.max.bytes.per.second" Long = Is("9223372036854775807"), AtLeast(1),
        Medium, ClusterWide, Yes;
        "The limit on data read from remote storage, in bytes per second."
    "remote.log.manager.fetch.quota.window.num" Int = Is("11"), AtLeast(1), Medium, ReadOnly, FIXED;
        "The number of sample windows for the remote fetch quota."
    "remote.log.manager.fetch.quota.window.size.seconds" Int = Is("1"), AtLeast(1), Medium, ReadOnly, FIXED;
        "The length of each sample window for the remote fetch quota, in seconds."
    "remote.log.manager.task.interval.ms" Long = Is("30000"), AtLeast(1), Low, ReadOnly, Yes;
        "How often the broker checks for segments to copy or delete, in milliseconds."
    "remote.log.manager.task.retry.backoff.ms" Long = Is("500"), AtLeast(1), Internal, ReadOnly, FIXED;
        "The initial backoff after a remote storage failure, in milliseconds."
    "remote.log.manager.task.retry.backoff.max.ms" Long = Is("30000"), AtLeast(1), Internal, ReadOnly, FIXED;
        "The maximum backoff after a remote storage failure, in milliseconds."
    "remote.log.manager.task.retry.jitter" Double = Is("0.2"), Within(0.0, 0.5), Internal, ReadOnly, FIXED;
        "The random jitter applied to the retry backoff, from 0 to 0.5."
    "remote.log.reader.threads" Int = Is("10"), AtLeast(1), Medium, ClusterWide, THREADS;
        "The number of concurrent remote reads."
    "remote.log.reader.max.pending.tasks" Int = Is("100"), AtLeast(1), Medium, ReadOnly, FIXED;
        "The maximum number of queued remote reads."
    "remote.fetch.max.wait.ms" Int = Is("500"), AtLeast(1), Medium, ClusterWide, REMOTE_WAIT;
        "How long a fetch waits for remote storage, in milliseconds."
    "remote.list.offsets.request.timeout.ms" Long = Is("30000"), AtLeast(1), Medium, ClusterWide, Yes;
        "The timeout for an offset lookup in remote storage, in milliseconds."
    "follower.fetch.last.tiered.offset.enable" Bool = Is("false"), Any, Medium, ClusterWide, FIXED;
        "Whether an empty follower starts after the last tiered offset instead of replicating the whole log."
    "log.remote.copy.lag.bytes" Long = Is("-1"), AtLeast(-1), Medium, ClusterWide, Yes;
        "A segment is copied to remote storage once this many newer bytes follow it."
    "log.remote.copy.lag.ms" Long = Is("0"), AtLeast(-1), Medium, ClusterWide, Yes;
        "A segment is copied to remote storage once its newest record is this old, in milliseconds."
};
