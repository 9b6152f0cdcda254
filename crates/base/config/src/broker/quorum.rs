//! Controller quorum and metadata log: how the controllers elect a leader and how they keep the cluster's metadata.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "controller.listener.names" List = Required, Any, High, ReadOnly, Yes;
        "A comma-separated list of the controller listener names. The first is used to connect to controllers."
    "controller.quorum.voters" List = Is(""), Voters, High, ReadOnly, Yes;
        "The static set of voters, as a comma-separated list of `id@host:port`. Leave it empty for a dynamic quorum, \
         whose voters are stored in the metadata log."
    "controller.quorum.bootstrap.servers" List = Is(""), HostPorts, High, ReadOnly, Yes;
        "The `host:port` addresses used to discover a dynamic quorum, whose voters are stored in the metadata log."
    "controller.quorum.election.timeout.ms" Int = Is("1000"), AtLeast(0), High, ReadOnly, Yes;
        "How long a candidate waits for votes before it starts a new election, in milliseconds."
    "controller.quorum.election.backoff.max.ms" Int = Is("1000"), AtLeast(0), High, ReadOnly, Yes;
        "The maximum backoff before a voter starts an election after the leader resigns, in milliseconds."
    "controller.quorum.fetch.timeout.ms" Int = Is("2000"), AtLeast(0), High, ReadOnly, Yes;
        "How long a follower waits without a response from the leader before it starts an election, and a leader \
         without fetches from a majority before it resigns, in milliseconds."
    "controller.quorum.fetch.max.bytes" Int = Is("1048576"), AtLeast(1), Low, ReadOnly, Yes;
        "The maximum number of metadata log bytes returned by one fetch between controllers."
    "controller.quorum.fetch.snapshot.max.bytes" Int = Is("1048576"), AtLeast(1), Low, ReadOnly, Yes;
        "The maximum number of metadata snapshot bytes returned by one request."
    "controller.quorum.request.timeout.ms" Int = Is("2000"), AtLeast(0), Medium, ReadOnly, Yes;
        "The timeout after which a request between controllers is retried, in milliseconds."
    "controller.quorum.retry.backoff.ms" Int = Is("20"), AtLeast(0), Low, ReadOnly, Yes;
        "The backoff before a failed request between controllers is retried, in milliseconds."
    "controller.quorum.append.linger.ms" Int = Is("25"), AtLeast(0), Medium, ReadOnly, COMMIT_NOW;
        "How long the leader collects metadata records before it writes them, in milliseconds."
    "controller.quorum.auto.join.enable" Bool = Is("false"), Any, Low, ReadOnly, Yes;
        "Whether a controller that is not a voter joins the quorum automatically."
    "controller.performance.always.log.threshold.ms" Long = Is("2000"), AtLeast(0), Internal, ReadOnly, SLOW_EVENTS;
        "Controller events slower than this many milliseconds are always logged."
    "controller.performance.sample.period.ms" Long = Is("60000"), AtLeast(100), Internal, ReadOnly, SLOW_EVENTS;
        "The period over which slow controller events are summarized, in milliseconds."
    "controller.socket.timeout.ms" Int = Is("30000"), Any, Medium, ReadOnly, ONE_TIMEOUT;
        "The timeout for requests from a broker to the controller, in milliseconds."
    "metadata.log.dir" Str = Null, Any, High, ReadOnly, Yes;
        "The directory of the metadata log. If not set, the first log directory is used."
    "metadata.log.segment.bytes" Int = Is("1073741824"), AtLeast(8388608), High, ReadOnly, Yes;
        "The size at which the metadata log rolls a new segment, in bytes."
    "metadata.log.segment.ms" Long = Is("604800000"), Any, High, ReadOnly, Yes;
        "The age at which the metadata log rolls a new segment, in milliseconds."
    "metadata.log.max.record.bytes.between.snapshots" Long = Is("20971520"), AtLeast(1), High, ReadOnly, Yes;
        "The number of bytes of new metadata records that triggers a snapshot."
    "metadata.log.max.snapshot.interval.ms" Long = Is("3600000"), AtLeast(0), High, ReadOnly, BY_SIZE;
        "The maximum time between snapshots while there are new records, in milliseconds. 0 means no limit."
    "metadata.max.idle.interval.ms" Int = Is("500"), AtLeast(0), Low, ReadOnly, NO_IDLE_RECORDS;
        "How often an idle active controller writes a no-op record, in milliseconds. 0 disables these records."
    "metadata.max.retention.bytes" Long = Is("104857600"), Any, High, ReadOnly, Yes;
        "The combined size of metadata log and snapshots above which the oldest are deleted, in bytes. A negative \
         value means no limit."
    "metadata.max.retention.ms" Long = Is("604800000"), Any, High, ReadOnly, BY_SIZE;
        "How long the metadata log and snapshots are retained, in milliseconds. A negative value means no limit."
    "internal.metadata.delete.delay.millis" Long = Is("60000"), Any, Internal, ReadOnly, BY_SIZE;
        "The delay before a deleted metadata file is removed from disk, in milliseconds."
    "internal.metadata.log.segment.bytes" Int = Null, Any, Internal, ReadOnly, Yes;
        "Overrides `metadata.log.segment.bytes` in tests, in bytes, without its lower bound."
    "internal.metadata.max.batch.size.in.bytes" Int = Is("8388608"), Any, Internal, ReadOnly, FIXED;
        "The maximum size of a batch of metadata records, in bytes."
};
