//! Replication: how followers copy their leaders.

use crate::key::row::*;

pub(crate) const KEYS: &[Key] = rows! { Broker;
    "replica.lag.time.max.ms" Long = Is("30000"), Any, High, ReadOnly, Yes;
        "The leader removes a follower from the ISR if it has not caught up for this long, in milliseconds."
    "replica.fetch.max.bytes" Int = Is("1048576"), AtLeast(0), Medium, ReadOnly, Yes;
        "The maximum number of bytes per partition that a follower requests in one fetch. If not set, a follower \
         requests more when the round trip to the leader would limit its throughput."
    "replica.fetch.response.max.bytes" Int = Is("10485760"), AtLeast(0), Medium, ReadOnly, Yes;
        "The maximum total number of bytes that a follower requests in one fetch. If not set, a follower requests \
         more when the round trip to the leader would limit its throughput."
    "replica.fetch.min.bytes" Int = Is("1"), Any, High, ReadOnly, Yes;
        "The minimum number of bytes for which the leader responds to a follower's fetch without waiting."
    "replica.fetch.wait.max.ms" Int = Is("500"), Any, High, ReadOnly, Yes;
        "The maximum time that the leader delays a follower's fetch while it waits for data, in milliseconds."
    "replica.fetch.backoff.ms" Int = Is("1000"), AtLeast(0), Medium, ReadOnly, Yes;
        "The backoff after a follower's fetch fails, in milliseconds."
    "replica.high.watermark.checkpoint.interval.ms" Long = Is("5000"), Any, High, ReadOnly, Yes;
        "How often high watermarks are checkpointed, in milliseconds."
    "replica.selector.class" Str = Null, Any, Medium, ReadOnly, Yes;
        "With `org.apache.kafka.common.replica.RackAwareReplicaSelector`, a leader sends consumers to an in-sync replica \
        in their `client.rack`. Other classes are not supported."
    "replica.socket.receive.buffer.bytes" Int = Is("65536"), Any, High, ReadOnly, Yes;
        "The socket receive buffer of connections to other nodes, in bytes. If not set, the operating system sizes it."
    "replica.socket.timeout.ms" Int = Is("30000"), Any, High, ReadOnly, Yes;
        "How long a follower waits for a response, in milliseconds."
    "num.replica.fetchers" Int = Is("1"), AtLeast(1), High, ClusterWide, Yes;
        "The number of fetcher connections to each leader. If not set, a follower uses one, and more while the load \
         or a long round trip needs them: one for every two worker threads, up to 8 and within the memory budget."
    "num.replica.alter.log.dirs.threads" Int = Null, Any, High, ReadOnly, Yes;
        "The number of partitions moved between log directories concurrently. If not set, the number of log \
         directories is used."
};
