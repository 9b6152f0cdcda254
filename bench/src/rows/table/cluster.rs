//! The benchmarks on three nodes, in the order in which one cluster serves them.

use super::super::Must::{AtLeast, AtMost, Nothing, Times};
use super::super::{Figure, Load, Must, Row};
use super::{LARGE_BATCH, OF_BARE_SERVER, USUAL_BATCH, higher, lower, records_per_second, window};
use super::{broker_cpu_per_gigabyte, broker_cpu_per_record, megabytes_of_memory, megabytes_per_second};
use crate::leg::Measurement;
use crate::loads::cluster;
use crate::loads::cluster::failover::{Fault, Victim};
use crate::loads::cluster::producers::Client;
use crate::loads::produce::Shape;
use crate::servers::Ending;
use crate::servers::cluster::Setup;

/// A round takes minutes.
const ROUNDS: u32 = 3;

const BESIDE_FLOOR: &[Figure] = &[
    higher("throughput", "records/s", Nothing, records_per_second),
    Figure { must: AtLeast(0.8), ..OF_BARE_SERVER },
    lower("CPU of all nodes", "µs/record", Nothing, broker_cpu_per_record),
];

/// The rows. Their names begin with `cluster-`.
pub const ROWS: &[Row] = &[
    row(
        "cluster-idle",
        "Three nodes that were just started and get no request for five seconds",
        &[
            lower("memory of the largest node", "MB", Times(15.0), megabytes_of_memory),
            lower("idle CPU of a node", "ms/s", AtMost(5.0), |leg| leg.idle_cpu_seconds * 1e3),
        ],
        cluster::Load::Idle,
    ),
    row(
        "cluster-1mb",
        "Three replicas, acks=all, 1 MB batches of 1 KiB records, 5 requests in flight, one connection",
        &throughput(2.5, Times(2.0)),
        produce(LARGE_BATCH),
    ),
    row("cluster-16kb", "The same with 16 KB batches", &throughput(3.0, Times(4.0)), produce(USUAL_BATCH)),
    row(
        "cluster-partitions-100",
        "Three replicas, acks=all, one 100 B record for each of a leader's 100 partitions in a request, 5 in flight",
        BESIDE_FLOOR,
        cluster::Load::BesideFloor(Shape { value_bytes: 100, batch_bytes: 0, partitions: 100, depth: 5 }),
    ),
    row(
        "cluster-record",
        "The same with one partition and a record of 1 KiB",
        BESIDE_FLOOR,
        cluster::Load::BesideFloor(shape(0)),
    ),
    row(
        "cluster-window-1000",
        "The load of window-1000 with three replicas",
        &window(Nothing),
        cluster::Load::Window { partitions: 1_000 },
    ),
    row_with(
        Setup::Synced,
        "cluster-window-1000-synced",
        "The same with vltava.durability=synced, which Kafka ignores",
        &window(Nothing),
        cluster::Load::Window { partitions: 1_000 },
    ),
    row_with(
        Setup::RoundTrip,
        "cluster-1mb-rtt",
        "The load of cluster-1mb with 2 ms of round trip between the nodes",
        &throughput(2.0, Nothing),
        produce(LARGE_BATCH),
    ),
    row_with(
        Setup::RoundTrip,
        "cluster-16kb-rtt",
        "The load of cluster-16kb with 2 ms of round trip between the nodes",
        &throughput(2.0, Nothing),
        produce(USUAL_BATCH),
    ),
    row_with(
        Setup::Tls,
        "cluster-1mb-tls",
        "The load of cluster-1mb with TLS everywhere",
        &throughput(2.0, Nothing),
        produce(LARGE_BATCH),
    ),
    row_with(
        Setup::Tls,
        "cluster-16kb-tls",
        "The load of cluster-16kb with TLS everywhere",
        &throughput(2.0, Nothing),
        produce(USUAL_BATCH),
    ),
    row(
        "cluster-perf-test",
        "The load of cluster-16kb and its consumption, by bench and by Apache Kafka's perf-test tools",
        &[
            higher("bench's producer", "MB/s", Nothing, megabytes_per_second),
            higher("kafka-producer-perf-test", "MB/s", Nothing, |leg| leg.perf_test_rates[0] / 1e6),
            higher("bench's consumer", "MB/s", Nothing, |leg| leg.read_rate / 1e6),
            higher("kafka-consumer-perf-test", "MB/s", Nothing, |leg| leg.perf_test_rates[1] / 1e6),
        ],
        cluster::Load::PerfTest(shape(USUAL_BATCH)),
    ),
    row(
        "cluster-latency",
        "Three replicas, acks=all, 500 records of 1 KiB a second: from the time a record is due to its acknowledgement",
        &[
            lower("acknowledgement p50", "µs", Times(2.0), |leg| leg.latency.p50_us),
            lower("acknowledgement p99", "µs", Nothing, |leg| leg.latency.p99_us),
            lower("CPU of all nodes", "µs/record", Nothing, broker_cpu_per_record),
        ],
        cluster::Load::Latency { records_per_second: 500 },
    ),
    row_with(
        Setup::RoundTrip,
        "cluster-latency-rtt",
        "The load of cluster-latency with 2 ms of round trip between the nodes",
        &[lower("acknowledgement p50", "µs", Nothing, |leg| leg.latency.p50_us)],
        cluster::Load::Latency { records_per_second: 500 },
    ),
    row(
        "cluster-kill-leader",
        "kill -9 of the leader while default librdkafka and Java producers each send 200 records a second",
        &longest_waits(Times(20.0)),
        fault(Victim::Leader, Ending::Killed),
    ),
    row("cluster-kill-follower", "The same for a follower", AFTER_KILL, fault(Victim::Follower, Ending::Killed)),
    row(
        "cluster-kill-controller",
        "The same for the active controller, which also leads the partition",
        AFTER_KILL,
        fault(Victim::Controller, Ending::Killed),
    ),
    row(
        "cluster-stop-leader",
        "SIGTERM to the leader, with the same producers",
        AFTER_SIGTERM,
        fault(Victim::Leader, Ending::Clean),
    ),
    row("cluster-stop-follower", "The same for a follower", AFTER_SIGTERM, fault(Victim::Follower, Ending::Clean)),
    row(
        "cluster-stop-controller",
        "The same for the active controller, which also leads the partition",
        AFTER_SIGTERM,
        fault(Victim::Controller, Ending::Clean),
    ),
    once(row(
        "cluster-rolling-restart",
        "Each node in turn gets SIGTERM and is started again, until it is back in the ISR, while the same producers write",
        ROLLING_RESTART,
        cluster::Load::RollingRestart,
    )),
    row(
        "cluster-freeze-leader",
        "SIGSTOP to the leader while vltava-client writes, and librdkafka and Java with the recommended timeouts",
        AFTER_SILENCE,
        silence(Victim::Leader, Ending::Frozen),
    ),
    row(
        "cluster-freeze-controller",
        "The same for the active controller, which also leads the partition",
        AFTER_SILENCE,
        silence(Victim::Controller, Ending::Frozen),
    ),
    row(
        "cluster-drop-leader",
        "The leader's packets are dropped, with the same producers",
        AFTER_SILENCE,
        silence(Victim::Leader, Ending::Unplugged),
    ),
    row(
        "cluster-drop-controller",
        "The same for the active controller, which also leads the partition",
        AFTER_SILENCE,
        silence(Victim::Controller, Ending::Unplugged),
    ),
    once(row(
        "cluster-freeze-defaults",
        "SIGSTOP to the leader while librdkafka and Java write with default settings",
        &longest_waits(Nothing),
        fault(Victim::Leader, Ending::Frozen),
    )),
    once(row(
        "cluster-drop-defaults",
        "The same when the leader's packets are dropped",
        &longest_waits(Nothing),
        fault(Victim::Leader, Ending::Unplugged),
    )),
    once(row(
        "cluster-saturated",
        "Other threads keep all cores and the disk busy for 120 times the length of a timed run: ten minutes by default",
        &[lower("leader changes", "count", AtMost(0.0), |leg| leg.leader_changes.into())],
        cluster::Load::Saturation,
    )),
    once(row_with(
        Setup::SlowDisk,
        "cluster-throttled-slow-disk",
        "Heartbeats, Metadata and cached fetches while producers saturate a disk of 250 MB/s, against the same rate on a fast disk",
        THROTTLED,
        cluster::Load::Throttled,
    )),
    row(
        "cluster-catch-up",
        "A reassignment adds a replica to a partition of 2 GB, until that replica is in the ISR",
        &[higher("throughput", "MB/s", Times(1.2), megabytes_per_second)],
        cluster::Load::CatchUp { bytes: 2_000_000_000 },
    ),
    once(row(
        "cluster-10000",
        "10,002 partitions with three replicas and one record each: idle, then kill -9 of a broker that leads a third of them",
        MANY_PARTITIONS,
        cluster::Load::ManyPartitions { partitions: 10_000 },
    )),
    row(
        "cluster-queue",
        "Eight share consumers accept a backlog of 100-byte records in 16 KB batches on one partition",
        &[
            higher("accepted per second of broker CPU", "records", Times(5.0), |leg| {
                leg.records as f64 / leg.broker_cpu_seconds
            }),
            higher("throughput", "records/s", Nothing, |leg| leg.records as f64 / leg.seconds),
        ],
        cluster::Load::QueueThroughput,
    ),
    row(
        "cluster-queue-latency",
        "The same consumers receive 1,000 records a second, produced with acks=all and linger.ms=0",
        &[
            lower("produce to delivery p99", "µs", Times(3.0), |leg| leg.latency.p99_us),
            lower("produce to delivery p50", "µs", Nothing, |leg| leg.latency.p50_us),
            lower("CPU of all nodes", "µs/record", Nothing, broker_cpu_per_record),
        ],
        cluster::Load::QueueLatency,
    ),
    row(
        "cluster-queue-kill",
        "The same load while the partition's leader gets SIGKILL",
        &[lower("longest pause in deliveries", "ms", Times(10.0), |leg| leg.longest_waits.vltava.as_secs_f64() * 1e3)],
        cluster::Load::QueueFailover,
    ),
];

const THROTTLED: &[Figure] = &[
    lower("heartbeat p99", "µs", Nothing, |leg| leg.slow_disk_p99_us[0]),
    lower("heartbeat p99 relative to a fast disk", "times", AtMost(2.0), relative_to_fast_disk::<0>),
    lower("Metadata p99", "µs", Nothing, |leg| leg.slow_disk_p99_us[1]),
    lower("Metadata p99 relative to a fast disk", "times", AtMost(2.0), relative_to_fast_disk::<1>),
    lower("cached fetch p99", "µs", Nothing, |leg| leg.slow_disk_p99_us[2]),
    lower("cached fetch p99 relative to a fast disk", "times", AtMost(2.0), relative_to_fast_disk::<2>),
    higher("throughput", "MB/s", Nothing, megabytes_per_second),
];
const ROLLING_RESTART: &[Figure] =
    &[lower("time for all three", "s", Times(5.0), |leg| leg.restart_seconds), AFTER_SIGTERM[0], AFTER_SIGTERM[1]];
const MANY_PARTITIONS: &[Figure] = &[
    lower("memory of the largest node", "MB", Times(8.0), megabytes_of_memory),
    lower("idle CPU of a node", "ms/s", Times(10.0), |leg| leg.idle_cpu_seconds * 1e3),
    lower("kill until all have leaders", "ms", Times(5.0), |leg| leg.recovery_seconds * 1e3),
];
const AFTER_KILL: &[Figure] = &longest_waits(Times(10.0));
const AFTER_SIGTERM: &[Figure] = &longest_waits(Times(1.0));
const TUNED_WAITS: [Figure; 2] = longest_waits(AtMost(5_000.0));
const AFTER_SILENCE: &[Figure] = &[
    lower("time until a new leader", "ms", AtMost(1_500.0), |leg| leg.recovery_seconds * 1e3),
    lower("longest wait of vltava-client", "ms", AtMost(2_000.0), |leg| leg.longest_waits.vltava.as_secs_f64() * 1e3),
    TUNED_WAITS[0],
    TUNED_WAITS[1],
];

fn relative_to_fast_disk<const REQUEST: usize>(leg: &Measurement) -> f64 {
    leg.slow_disk_p99_us[REQUEST] / leg.fast_disk_p99_us[REQUEST]
}

const fn row(name: &'static str, what: &'static str, figures: &'static [Figure], load: cluster::Load) -> Row {
    row_with(Setup::Plain, name, what, figures, load)
}

pub(super) const fn row_with(
    setup: Setup,
    name: &'static str,
    what: &'static str,
    figures: &'static [Figure],
    load: cluster::Load,
) -> Row {
    Row { name, what, figures, most_rounds: ROUNDS, load: Load::Cluster(load, setup) }
}

/// A row that takes Apache Kafka minutes.
const fn once(row: Row) -> Row {
    Row { most_rounds: 1, ..row }
}

const fn produce(batch_bytes: usize) -> cluster::Load {
    cluster::Load::Produce(shape(batch_bytes))
}

const fn shape(batch_bytes: usize) -> Shape {
    Shape { value_bytes: 1024, batch_bytes, partitions: 1, depth: 5 }
}

const fn fault(victim: Victim, ending: Ending) -> cluster::Load {
    cluster::Load::Failover(Fault { victim, ending, clients: Client::DEFAULTS })
}

const fn silence(victim: Victim, ending: Ending) -> cluster::Load {
    cluster::Load::Failover(Fault { victim, ending, clients: Client::TUNED })
}

const fn throughput(times_faster: f64, cost: Must) -> [Figure; 2] {
    [
        higher("throughput", "MB/s", Times(times_faster), megabytes_per_second),
        lower("CPU of all nodes", "s/GB", cost, broker_cpu_per_gigabyte),
    ]
}

const fn longest_waits(must: Must) -> [Figure; 2] {
    [
        lower("longest wait of librdkafka", "ms", must, |leg| leg.longest_waits.librdkafka.as_secs_f64() * 1e3),
        lower("longest wait of Java", "ms", must, |leg| leg.longest_waits.java.as_secs_f64() * 1e3),
    ]
}
