//! The keys that Kafka does not have. They begin with `vltava.`, so that a file with them still starts Apache Kafka.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "vltava.durability" Str = Is("replicated-or-synced"), OneOf(&["replicated-or-synced", "synced", "kafka"]),
        High, ReadOnly, Yes;
        "When a write with acks=all is acknowledged: with `replicated-or-synced` once two machines have it or it is \
        synced to disk, with `synced` once every in-sync replica has synced it, with `kafka` without any sync."
    "vltava.log.padding.writes.per.second" Int = Is("200"), AtLeast(-1), Low, ReadOnly, Yes;
        "While a log is written so often, up to 1 MiB of zeros follow its last batch: writing and syncing over them takes \
        half the time. -1 for never, as suits file systems that copy on write."
    "vltava.idle.poll.us" Int = Is("0"), Between(0, 10000), Medium, ReadOnly, Yes;
        "While requests come at shorter intervals than so many microseconds, one thread waits for the next without sleeping: \
        less latency for the price of a processor. 0: never. Linux only."
    "vltava.metrics.listener" Str = Is("localhost:9644"), HostPortOrEmpty, Medium, ReadOnly, Yes;
        "Where metrics and health are served over HTTP, as `host:port`. Empty: nowhere."
    "vltava.advertised.listeners.verify" Bool = Is("true"), Any, Medium, ReadOnly, Yes;
        "Whether the node refuses to start when a name in `advertised.listeners` has no address. Turn it off where only clients \
        can resolve the name, or where the name exists only once the node is up."
    "vltava.memory.bytes" Long = Is("-1"), AtLeast(-1), High, ReadOnly, Yes;
        "The most memory that this node takes, in bytes, 268435456 at least; -1: half of what the machine or the container has. \
        Every other limit of memory is held to its share of this one."
    "vltava.connection.memory.bytes" Long = Is("8589934592"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The most memory that all connections hold with their buffers, requests in work and answers, in bytes; beyond it \
        those that hold most are closed."
    "vltava.work.memory.bytes" Long = Is("8589934592"), AtLeast(16777216), Medium, ReadOnly, Yes;
        "The most memory for reading requests, unpacking batches and making answers, in bytes. Work that needs more than \
        a thread's part of it is done one piece after the other; what needs more than half is refused."
    "vltava.request.memory.bytes" Long = Is("268435456"), AtLeast(1048576), High, ReadOnly, Yes;
        "The most memory that received requests in work take on this node, in bytes; when it is used up, connections \
        wait. Never less than one request of `socket.request.max.bytes`."
    "vltava.unauthenticated.memory.bytes" Long = Is("16777216"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The same for requests of clients that have not logged in yet: they take nothing from those who have."
    "vltava.answer.memory.bytes" Long = Is("268435456"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The most memory that answers take on this node that wait to be read, in bytes; records that go out as slices of \
        files take none. When it is used up, requests are answered one by one, and who does not read is disconnected."
    "vltava.connection.pipeline" Int = Is("64"), Between(1, 4096), Medium, ReadOnly, Yes;
        "How many requests of one connection are worked on at once; their answers keep their order."
    "vltava.connection.answer.bytes" Int = Is("8388608"), AtLeast(65536), Medium, ReadOnly, Yes;
        "While answers of so many bytes wait to be read on one connection, no further request of it is read."
    "vltava.unauthenticated.timeout.ms" Int = Is("30000"), AtLeast(1), Medium, ReadOnly, Yes;
        "How long a client may take to log in, its TLS handshake included, in milliseconds."
    "vltava.max.partitions" Int = Is("4000000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The most partitions in the cluster."
    "vltava.metadata.memory.bytes" Long = Is("536870912"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The most memory that configurations, quotas, ACLs, SCRAM credentials and delegation tokens take together, in bytes."
    "vltava.max.groups" Int = Is("100000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The most groups in one partition of the offsets topic."
    "vltava.max.groups.per.node" Int = Is("1000000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The most groups whose coordinator is this node."
    "vltava.max.group.members" Int = Is("100000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The most members of one group, where `group.max.size` and `group.consumer.max.size` allow more."
    "vltava.group.memory.bytes" Long = Is("268435456"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The most memory that the members of all groups on this node take with what they say when they join and what they are \
        given, in bytes."
    "vltava.offset.memory.bytes" Long = Is("1073741824"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The most memory that committed offsets take on this node, with the names of their groups, in bytes."
    "vltava.max.fetch.session.partitions" Int = Is("500000"), AtLeast(0), Medium, ReadOnly, Yes;
        "The most partitions in all fetch sessions of this node; clients without a session name every partition each time."
    "vltava.max.transactional.ids" Int = Is("100000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The most transactional ids, and so open transactions, in one partition of the transaction topic."
    "vltava.transaction.memory.bytes" Long = Is("1073741824"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The most memory that transactional ids take on this node, with the partitions of their transactions, in bytes."
    "vltava.max.producers.per.partition" Int = Is("100000"), AtLeast(1), Medium, ReadOnly, Yes;
        "The most idempotent producers remembered for one partition."
    "vltava.producer.memory.bytes" Long = Is("4294967296"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The most memory for what all partitions remember of idempotent producers, in bytes. From three quarters on those \
        are forgotten that were idle for an hour; at the limit new ones are refused with an error that clients retry."
    "vltava.index.memory.bytes" Long = Is("8589934592"), AtLeast(1048576), Medium, ReadOnly, Yes;
        "The most memory for the indexes of segments that are being written, in bytes; beyond it the segments with the \
        largest ones are closed early."
    "vltava.max.segments" Int = Is("1000000"), AtLeast(1), Medium, ReadOnly, Yes;
        "While the logs that are written have so many segments together, one with four or more closes none before it has \
        512 MiB, whatever its topic says."
    "vltava.disk.warn.bytes" Long = Is("4294967296"), AtLeast(0), Medium, ReadOnly, Yes;
        "When the disk of a log directory has less free space, the log and the metrics say so. At most a tenth of the disk."
    "vltava.disk.refuse.producers.bytes" Long = Is("536870912"), AtLeast(0), High, ReadOnly, Yes;
        "When the disk of a log directory has less free space, records of producers are refused with an error that clients \
        retry. At most a twentieth of the disk."
    "vltava.disk.read.only.bytes" Long = Is("134217728"), AtLeast(0), Medium, ReadOnly, Yes;
        "When the disk of a log directory has less free space, committed offsets, groups and transactions are refused as \
        well; what makes room goes on. At most a fiftieth of the disk."
    "vltava.disk.reserve.bytes" Long = Is("33554432"), AtLeast(0), Medium, ReadOnly, Yes;
        "Size of a file in each log directory that is given up when the disk is full, so that checkpoints, deletions and \
        the metadata log go on; it is made again when there is room. At most a hundredth of the disk; 0: no such file."
};
