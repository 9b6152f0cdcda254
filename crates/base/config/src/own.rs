//! The keys that Kafka does not have. They begin with `vltava.`, so that a file with them still starts Apache Kafka.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "vltava.durability" Str = Is("replicated-or-synced"), OneOf(&["replicated-or-synced", "synced", "kafka"]),
        High, ReadOnly, Yes;
        "When a write with acks=all is acknowledged. `replicated-or-synced`: when two brokers have it or it is \
         flushed to disk (fsync). `synced`: when every in-sync replica has flushed it. `kafka`: without any fsync."
    "vltava.log.padding.writes.per.second" Int = Is("200"), AtLeast(-1), Low, ReadOnly, Yes;
        "The write rate at which a log is padded with up to 1 MiB of zeros after its last batch. Overwriting the \
         padding halves the time of a write and fsync. -1 disables padding, which suits copy-on-write file systems."
    "vltava.log.journal.bytes" Long = Is("268435456"), AtLeast(0), Low, ReadOnly, Yes;
        "The most that the journal of a log directory takes, and never more than 2 % of its file system. With the \
         journal, one fsync serves the small batches of all partitions. 0 disables it."
    "vltava.lost.records.dismissed.ms" Long = Is("0"), AtLeast(0), Low, ClusterWide, Yes;
        "Dismisses the condition `records-lost` for losses up to this time, in milliseconds since 1970."
    "vltava.idle.poll.us" Int = Is("0"), Between(0, 10000), Medium, ReadOnly, Yes;
        "While requests arrive less than this many microseconds apart, one thread busy-polls for the next one. This \
         lowers latency and costs one CPU core. 0 disables busy polling. Linux only."
    "vltava.runtime.min.workers" Int = Is("16"), AtLeast(4), Low, ReadOnly, Yes;
        "A node divides its worker threads into groups of at least this size, each with its own connections and \
         timers. Smaller groups raise the highest request rate of a large node, but each request costs more CPU time."
    "vltava.fetch.pause.max.ms" Int = Is("8"), Between(0, 100), Medium, ReadOnly, Yes;
        "The longest pause between two small responses to a consumer that fetches at least 100 partitions without a \
         fetch session. The pause saves CPU time on the broker and the client. 0 disables it."
    "vltava.heartbeat.hold.ms" Int = Is("0"), Between(0, 60000), Medium, ClusterWide, Yes;
        "The longest time for which a coordinator holds a heartbeat until it has something to report, in \
         milliseconds. That shortens rebalances, but needs suitable client settings. With 0, heartbeats and their \
         intervals are Kafka's for all clients except `vltava-client`."
    "vltava.librdkafka.workarounds.enable" Bool = Is("true"), Any, Low, ClusterWide, Yes;
        "Whether the broker keeps a transactional producer of librdkafka from hanging after a failover. For that, it \
         briefly rejects the lookup of a coordinator, and closes a connection that is idle before a commit."
    "vltava.auto.repair.enable" Bool = Is("true"), Any, Medium, ClusterWide, Yes;
        "Whether a node applies the remedies that lose nothing and need no decision, such as another attempt at a \
         failed compaction. If not, it only raises their conditions."
    "vltava.history.enable" Bool = Is("false"), Any, Medium, ClusterWide, Yes;
        "Whether a node records administrative changes and denied attempts in `__vltava_history`, for \
         `vltava cluster history`. A node without a file sets it."
    "vltava.balancer.enable" Bool = Is("false"), Any, High, ClusterWide, Yes;
        "Whether the active controller moves replicas by itself: after a broker is added, drained or lost, and when a \
         disk fills or the traffic is uneven. Turning it off cancels its moves."
    "vltava.balancer.broker.timeout.ms" Long = Is("1800000"), Between(1000, 31536000000), Medium, ClusterWide, Yes;
        "How long a broker or a log directory may be down before the balancer replaces its replicas, in milliseconds."
    "vltava.balancer.bytes.per.second" Long = Is("52428800"), AtLeast(1024), Medium, ClusterWide, Yes;
        "The rate at which a broker sends, and at which it fetches, the balancer's copies. New writes come on top."
    "vltava.balancer.window.ms" Long = Is("86400000"), Between(60000, 2678400000), Low, ClusterWide, Yes;
        "The time over which the traffic of a partition is averaged for a plan, in milliseconds."
    "vltava.balancer.drain" List = Is(""), NodeIds, Medium, ClusterWide, Yes;
        "The ids of the brokers that the balancer empties. `vltava cluster drain` adds one, and `unregister` removes it."
    "vltava.metrics.naming" Str = Is("strimzi"), OneOf(&["strimzi", "confluent"]), Medium, ReadOnly, Yes;
        "The rules of the JMX exporter that the names of Kafka's metrics follow. `confluent` adds \
         Confluent's names to Strimzi's, and puts label names in lower case. If this key is set at all, only \
         controllers report offline partitions, as in Kafka."
    "vltava.metrics.listener" Str = Is("localhost:9644"), HostPortOrEmpty, Medium, ReadOnly, Yes;
        "The `host:port` of the HTTP endpoint for metrics and health checks. An empty value disables it."
    "vltava.metrics.max.lag.series" Int = Is("2000"), Between(0, 1000000), Low, ReadOnly, Yes;
        "The maximum number of pairs of a group and a topic whose lag this broker reports as metrics. Those that are \
         furthest behind come first. With 0, the lag metrics name no group."
    "vltava.connect.listener" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "The `host:port` or URL of a Connect worker inside this node. An empty value disables it. Other keys that \
         begin with `vltava.connect.` are passed to the worker without that prefix."
    "vltava.registry.listener" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "The `host:port` or URL of a Schema Registry inside this node. An empty value disables it. Other keys that \
         begin with `vltava.registry.` are passed to the registry without that prefix."
    "vltava.tables.listener" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "The `host:port` or URL of the Iceberg table writer and catalog inside this node. An empty value disables it. \
         Other keys that begin with `vltava.tables.` are passed to it without that prefix."
    "vltava.proxy.listener" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "The `host:port` or URL of a REST proxy inside this node. An empty value disables it. Other keys that begin \
         with `vltava.proxy.` are passed to the proxy without that prefix."
    "vltava.console.listener" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "The `host:port` or URL of the web console inside this node. An empty value disables it. Other keys that \
         begin with `vltava.console.` are passed to the console without that prefix."
    "vltava.identity.dir" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "The directory with a certificate for each service of this node. The services then connect to the listener \
         `SERVICES`, serve HTTPS, and verify their callers at the listener `CLIENT`. An empty value disables this."
    "vltava.advertised.listeners.verify" Bool = Is("false"), Any, Medium, ReadOnly, Yes;
        "Whether the start fails if a name in `advertised.listeners` does not resolve. If the key is not set, such a \
        name gives a warning. An explicit `false` skips the lookup."
    "vltava.failure.detection.timeout.ms" Int = Is("800"), AtLeast(0), Medium, ReadOnly, Yes;
        "How long a Vltava node may be silent before the others replace it, in milliseconds. Nodes send eight probes \
        in this time. Set it to at least ten round trips between the nodes. 0 leaves only Apache Kafka's timeouts."
    "vltava.fitness.timeout.ms" Int = Is("2500"), AtLeast(0), Medium, ReadOnly, Yes;
        "How long a disk may hang, or writes to the object store may fail, before fitter replicas take over, in \
        milliseconds. A full disk gets half of this time, and stale metadata a fifth more. 0 disables these checks."
    "vltava.quorum.unanimous.bootstrap" Bool = Is("true"), Any, Medium, ReadOnly, Yes;
        "Whether a controller with an empty metadata log needs the votes of all voters to become leader. A new cluster \
        then starts only when all its controllers run, and controllers that lost their disks cannot outvote one that \
        still has the log."
    "vltava.memory.bytes" Long = Is("-1"), AtLeast(-1), High, ReadOnly, Yes;
        "The memory limit of this node, in bytes, at least 268435456. -1 means half of the memory of the machine or \
         container. Every other memory limit is capped at a fraction of this one."
    "vltava.connection.memory.bytes" Long = Is("8589934592"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for all connections, including their buffers, in-flight requests and responses, in bytes. \
         Above it, the node closes the connections that use the most."
    "vltava.work.memory.bytes" Long = Is("8589934592"), AtLeast(16777216), Medium, ReadOnly, Yes;
        "The memory limit for decoding requests, decompressing batches and building responses, in bytes. Operations \
         that need more than one thread's fraction of it run one at a time. Operations that need more than half of it \
         are rejected."
    "vltava.request.memory.bytes" Long = Is("4294967296"), AtLeast(1048576), High, ReadOnly, Yes;
        "The memory limit for in-flight requests on this node, in bytes. At the limit, connections wait. It is never \
         less than `socket.request.max.bytes`. If not set, it exceeds 256 MiB only up to half of \
         `vltava.connection.memory.bytes`."
    "vltava.unauthenticated.memory.bytes" Long = Is("16777216"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for requests from unauthenticated connections, in bytes. It is separate from the limit for \
         authenticated clients."
    "vltava.answer.memory.bytes" Long = Is("268435456"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for responses that clients have not read yet, in bytes. Records sent directly from files do \
         not count. At the limit, the node responds to requests one at a time and disconnects clients that do not \
         read."
    "vltava.connection.pipeline" Int = Is("64"), Between(1, 4096), Medium, ReadOnly, Yes;
        "The maximum number of requests per connection that are processed concurrently. Responses are sent in request \
         order."
    "vltava.connection.answer.bytes" Int = Is("8388608"), AtLeast(65536), Medium, ReadOnly, Yes;
        "The node stops reading requests from a connection while this many bytes of its responses are unread."
    "vltava.unauthenticated.timeout.ms" Int = Is("30000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The time that a client has to authenticate, including the TLS handshake, in milliseconds."
    "vltava.max.partitions" Int = Is("4000000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of partitions in the cluster."
    "vltava.metadata.memory.bytes" Long = Is("536870912"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for configurations, quotas, ACLs, SCRAM credentials and delegation tokens combined, in \
         bytes."
    "vltava.max.groups" Int = Is("100000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of groups in one partition of the offsets topic."
    "vltava.max.groups.per.node" Int = Is("1000000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of groups that this node coordinates."
    "vltava.max.group.members" Int = Is("100000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of members in a group, even if `group.max.size`, `group.consumer.max.size` or `group.streams.max.size` allows more."
    "vltava.group.memory.bytes" Long = Is("268435456"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for the members of all groups on this node, including their subscription metadata and \
         assignments, in bytes."
    "vltava.share.memory.bytes" Long = Is("268435456"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for share sessions and the in-flight records of share partitions, in bytes."
    "vltava.telemetry.memory.bytes" Long = Is("67108864"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for client instances and the metrics that they push, in bytes."
    "vltava.mirror.memory.bytes" Long = Is("268435456"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for the fetch responses of all mirrors on this broker, in bytes."
    "vltava.mirror.allowed.locations" List = Is(""), Any, Medium, ReadOnly, Yes;
        "The token endpoint URLs and local files that a mirror may name, and the `host:port` addresses to which it may \
         authenticate with this broker's AWS role or keytabs."
    "vltava.ssl.crl.location" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "A PEM file with certificate revocation lists. They apply to all TLS listeners and clients of the node, and of \
         the services in it. The file is reloaded when it changes. An empty value disables this."
    "vltava.acl.groups.claim" Str = Is(""), Any, Medium, ReadOnly, Yes;
        "The OAuth token claim whose groups ACLs for `Group:NAME` apply to. An empty value disables this."
    "vltava.offset.memory.bytes" Long = Is("1073741824"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for committed offsets on this node, including their group ids, in bytes."
    "vltava.max.fetch.session.partitions" Int = Is("500000"), AtLeast(0), Medium, ReadOnly, Yes;
        "The maximum number of partitions in all fetch sessions on this node. Clients without a session send full \
         fetch requests."
    "vltava.max.transactional.ids" Int = Is("100000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of transactional ids, and therefore of open transactions, in one partition of the \
         transaction state topic."
    "vltava.transaction.memory.bytes" Long = Is("1073741824"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for transactional ids on this node, including the partitions of their transactions, in \
         bytes."
    "vltava.max.producers.per.partition" Int = Is("100000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The maximum number of idempotent producers tracked per partition."
    "vltava.replica.fetch.memory.bytes" Long = Is("1073741824"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for the responses that this broker's replica fetchers hold, in bytes."
    "vltava.producer.memory.bytes" Long = Is("4294967296"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for the idempotent producer state of all partitions, in bytes. A topic may use two thirds of \
         what the other topics leave. Above three quarters of that, its producers expire after an idle hour. At its \
         limit, its new producers are rejected with a retriable error."
    "vltava.index.memory.bytes" Long = Is("8589934592"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The memory limit for the indexes of active segments, in bytes. Above it, the largest indexes are \
         moved to their files."
    "vltava.max.segments" Int = Is("1000000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The limit on the total number of segments in all logs open for writing. At the limit, a log with four or \
         more segments rolls only at 512 MiB, regardless of its topic configuration."
    "vltava.log.scan.bytes.per.second" Long = Is("4194304"), AtLeast(0), Medium, ReadOnly, Yes;
        "The rate at which a broker checks its logs for corruption in the background. 0 disables the scan."
    "vltava.log.scan.max.pause.ms" Long = Is("604800000"), AtLeast(100), Low, ReadOnly, Yes;
        "The longest pause between two passes of the background scan. Below this limit, the pause is 100 times the \
         duration of the last pass, and at least 30 seconds."
    "vltava.log.truncated.max.bytes" Long = Is("4294967296"), AtLeast(0), Medium, ReadOnly, Yes;
        "The size limit for the copies of truncated records in each log directory. Half of it is reserved for records \
         that are known to have been committed."
    "vltava.disk.eviction.enable" Bool = Is("true"), Any, Medium, ClusterWide, Yes;
        "Whether a broker whose disk runs short removes local segments that the object store has, \
         whatever their local retention. Consumers then read those records from the store."
    "vltava.disk.eviction.bytes" Long = Is("68719476736"), AtLeast(0), Medium, ReadOnly, Yes;
        "The free disk space of a log directory below which the broker evicts segments. Writes continue in this space \
         while the object store is down. Raised to twice the thresholds for the warning and for producers, and capped \
         at 12 % of the disk."
    "vltava.disk.warn.bytes" Long = Is("4294967296"), AtLeast(0), Medium, ReadOnly, Yes;
        "The free disk space of a log directory below which the node logs a warning and reports it in the metrics. \
         Capped at a tenth of the disk."
    "vltava.disk.refuse.producers.bytes" Long = Is("536870912"), AtLeast(0), High, ReadOnly, Yes;
        "The free disk space of a log directory below which produce requests are rejected with a retriable error. \
         Capped at a twentieth of the disk."
    "vltava.disk.read.only.bytes" Long = Is("134217728"), AtLeast(0), Medium, ReadOnly, Yes;
        "The free disk space of a log directory below which offset commits, group updates and transactions are also \
         rejected. Operations that free space continue. Capped at a fiftieth of the disk."
    "vltava.disk.reserve.bytes" Long = Is("33554432"), AtLeast(0), Medium, ReadOnly, Yes;
        "The size of a reserve file in each log directory. The node deletes it when the disk is full, so that \
         checkpoints, deletions and metadata log writes can continue, and recreates it when space is available. \
         Capped at a hundredth of the disk. 0 disables the file."
};
