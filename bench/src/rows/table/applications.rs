//! The application benchmarks on three nodes. The suffixes `-java` and `-tls` select the Java client and TLS.

use super::super::Must::{AtMost, Nothing, Times};
use super::super::{self as rows, Figure, Must, Row};
use super::cluster::row_with;
use super::{baseline, broker_cpu_per_record, higher, lower, records_per_second};
use crate::leg::Measurement;
use crate::loads::cluster::Load;
use crate::loads::cluster::application::{Application, Scenario};
use crate::loads::cluster::producers::Client;
use crate::report::Spread;
use crate::servers::cluster::Setup;

/// A load with each client, in plaintext and over TLS.
macro_rules! variants {
    ($name:literal, $what:literal, $figures:expr, $load:expr) => {{
        let (librdkafka, java) = ($load, Application { client: Client::Java, ..$load });
        &[
            row($name, concat!("librdkafka: ", $what), $figures, librdkafka, Setup::Plain),
            row(concat!($name, "-java"), concat!("Java: ", $what), $figures, java, Setup::Plain),
            row(concat!($name, "-tls"), concat!("librdkafka, TLS: ", $what), $figures, librdkafka, Setup::Tls),
            row(concat!($name, "-java-tls"), concat!("Java, TLS: ", $what), $figures, java, Setup::Tls),
        ]
    }};
}

/// The rows, grouped by load.
pub const ROWS: &[&[Row]] = &[
    variants!("cluster-keyed-100", "100 partitions, 5,000 records a second", COST, keyed(100, 5_000)),
    variants!(
        "cluster-sustained-100",
        "100 partitions, the highest rate with a p99 below 100 ms",
        SUSTAINED,
        Application { scenario: Scenario::Sustained, ..keyed(100, 4_000) }
    ),
    variants!("cluster-lz4", "6 partitions, lz4, linger.ms=50, 15,000 records a second", COMPRESSED_COST, LZ4),
    &[
        row(
            "cluster-lz4-floor",
            "The load of cluster-lz4, while three bare nodes get the same batches at the same pace",
            BESIDE_FLOOR,
            Application { scenario: Scenario::BesideFloor, ..LZ4 },
            Setup::Plain,
        ),
        Row {
            name: "cluster-idle-cpu",
            what: "Three nodes that were just started and get no request for 15 seconds",
            figures: &[
                lower("CPU of all nodes", "% of a core", AtMost(1.2), |leg| leg.cost.cpu_seconds * 100.0),
                lower("wake-ups of all nodes", "per second", Nothing, |leg| leg.cost.wake_ups),
            ],
            most_rounds: 3,
            load: rows::Load::IdleClusterCost,
        },
    ],
    variants!(
        "cluster-zstd",
        "6 partitions, zstd, linger.ms=50, 15,000 records a second",
        COMPRESSED_COST,
        Application { batching: ("zstd", 50), ..keyed(6, 15_000) }
    ),
    variants!("cluster-keyed-1000", "1,000 partitions, 2,000 records a second", COST, keyed(1_000, 2_000)),
    variants!(
        "cluster-sustained-1000",
        "1,000 partitions, the highest rate with a p99 below 100 ms",
        SUSTAINED,
        Application { scenario: Scenario::Sustained, ..keyed(1_000, 1_000) }
    ),
    variants!("cluster-producers-50", "50 producers, 6 partitions, 250 records a second in all", COST, PRODUCERS_50),
    &[
        row(
            "cluster-keyed-300-java",
            "Java: 300 partitions, linger.ms=20, 5,000 records a second, so that a request has about 30 partitions",
            COST,
            KEYED_300_JAVA,
            Setup::Plain,
        ),
        row(
            "cluster-lz4-16-workers",
            "The load of cluster-lz4, with 16 worker threads in Vltava",
            COST,
            LZ4,
            Setup::SixteenWorkers,
        ),
        row(
            "cluster-producers-50-16-workers",
            "The load of cluster-producers-50, with 16 worker threads in Vltava",
            COST,
            PRODUCERS_50,
            Setup::SixteenWorkers,
        ),
        row(
            "cluster-keyed-300-java-16-workers",
            "The load of cluster-keyed-300-java, with 16 worker threads in Vltava",
            COST,
            KEYED_300_JAVA,
            Setup::SixteenWorkers,
        ),
        row(
            "cluster-omb-16",
            "Java: one producer, 16 partitions, linger.ms=1, 20,000 records a second",
            COST,
            OMB_16,
            Setup::Plain,
        ),
        row(
            "cluster-omb-16-sustained",
            "The load of cluster-omb-16 at the highest rate with a p99 below 100 ms",
            SUSTAINED,
            Application { scenario: Scenario::Sustained, ..OMB_16 },
            Setup::Plain,
        ),
        row(
            "cluster-omb-100",
            "Java: four producers, 100 partitions, linger.ms=1, 5,000 records a second in all",
            COST,
            OMB_100,
            Setup::Plain,
        ),
        row(
            "cluster-omb-100-sustained",
            "The load of cluster-omb-100 at the highest rate with a p99 below 100 ms",
            SUSTAINED,
            Application { scenario: Scenario::Sustained, ..OMB_100 },
            Setup::Plain,
        ),
        row(
            "cluster-retention",
            "librdkafka: 6 partitions, 10,000 records a second, past a retention of 16 MiB in segments of 4 MiB",
            COST,
            Application { scenario: Scenario::PastRetention, ..keyed(6, 10_000) },
            Setup::FrequentRetention,
        ),
        row(
            "cluster-backlog",
            "librdkafka: 6 partitions, 500 records a second, alone and beside a consumer of a cold backlog",
            &beside_backlog(Nothing),
            BESIDE_BACKLOG,
            Setup::Plain,
        ),
        row(
            "cluster-backlog-slow-disk",
            "The load of cluster-backlog on a disk with 2 ms of latency and 250 MB/s",
            &beside_backlog(AtMost(1.5)),
            BESIDE_BACKLOG,
            Setup::SlowDisk,
        ),
        Row {
            most_rounds: 1,
            ..row(
                "cluster-soak",
                "librdkafka, TLS: 6 partitions, lz4, linger.ms=50, 10,000 records a second for 90 times the length of a \
                 timed run, with a retention of six minutes and a consumer that catches up from disk; runs only if named",
                SOAK,
                Application { scenario: Scenario::Soak, rate: 10_000, ..LZ4 },
                Setup::Tls,
            )
        },
    ],
];

const LZ4: Application = Application { batching: ("lz4", 50), ..keyed(6, 15_000) };
const PRODUCERS_50: Application = Application { producers: 50, ..keyed(6, 250) };
const KEYED_300_JAVA: Application = Application { client: Client::Java, batching: ("none", 20), ..keyed(300, 5_000) };
// Two shapes of the OpenMessaging Benchmark. Their fixed rates are estimates of what Kafka sustains on two cores.
const OMB_16: Application = Application { client: Client::Java, batching: ("none", 1), ..keyed(16, 20_000) };
const OMB_100: Application = Application { producers: 4, partitions: 100, rate: 5_000, ..OMB_16 };
const BESIDE_BACKLOG: Application = Application { scenario: Scenario::ColdBacklog, ..keyed(6, 500) };

const END_TO_END: Figure = lower("end-to-end p99", "ms", Nothing, |leg| leg.latency.p99_us / 1e3);
const CLIENT_SHARE: Figure = baseline("CPU of the clients", "% of the machine", |leg| leg.client_share * 100.0);
const COST: &[Figure] = &[END_TO_END, cpu(Nothing), CLIENT_SHARE];
const COMPRESSED_COST: &[Figure] = &[cpu(Times(5.0)), END_TO_END, CLIENT_SHARE];
const SUSTAINED: &[Figure] = &[higher("sustained rate", "records/s", Times(4.0), records_per_second), CLIENT_SHARE];

const BESIDE_FLOOR: &[Figure] = &[
    lower("CPU of all nodes", "µs/batch", Nothing, |leg| leg.cost.cpu_seconds * 1e6),
    baseline("CPU of the bare nodes", "µs/batch", |leg| leg.bare_cost.cpu_seconds * 1e6),
    Figure {
        must: AtMost(1.25),
        ..baseline("CPU relative to the bare nodes", "times", |leg| leg.cost.cpu_seconds / leg.bare_cost.cpu_seconds)
    },
    lower("wake-ups", "per batch", Nothing, |leg| leg.cost.wake_ups),
    baseline("wake-ups of the bare nodes", "per batch", |leg| leg.bare_cost.wake_ups),
    lower("system calls", "per batch", Nothing, |leg| leg.cost.system_calls.unwrap_or(f64::NAN)),
    baseline("system calls of the bare nodes", "per batch", |leg| leg.bare_cost.system_calls.unwrap_or(f64::NAN)),
    lower("cache misses", "per batch", Nothing, |leg| leg.cost.cache_misses.unwrap_or(f64::NAN)),
    baseline("cache misses of the bare nodes", "per batch", |leg| leg.bare_cost.cache_misses.unwrap_or(f64::NAN)),
    baseline("batches", "per second", |leg| leg.requests as f64 / leg.seconds),
    baseline("size of a batch", "kB", |leg| leg.bytes as f64 / leg.requests as f64 / 1e3),
];

const SOAK: &[Figure] = &[
    lower("p99 of the median interval", "ms", Nothing, |leg| interval_p99_ms(leg).map_or(f64::NAN, |it| it.median)),
    lower("p99 of the worst interval", "ms", Nothing, |leg| interval_p99_ms(leg).map_or(f64::NAN, |it| it.highest)),
    END_TO_END,
    cpu(Nothing),
    higher("catch-up rate", "MB/s", Nothing, |leg| leg.read_rate / 1e6),
    baseline("catch-up read from disk", "%", |leg| leg.cold_share * 100.0),
    baseline("deleted by retention", "records", |leg| leg.deleted_records as f64),
    CLIENT_SHARE,
];

fn interval_p99_ms(leg: &Measurement) -> Option<Spread> {
    Spread::of(leg.timeline.p99_us.iter().map(|us| us / 1e3))
}

const fn row(
    name: &'static str,
    what: &'static str,
    figures: &'static [Figure],
    load: Application,
    setup: Setup,
) -> Row {
    row_with(setup, name, what, figures, Load::Application(load))
}

const fn keyed(partitions: i32, rate: u32) -> Application {
    let (client, batching) = (Client::Librdkafka, ("none", 5));
    Application { client, producers: 1, partitions, batching, rate, scenario: Scenario::FixedRate }
}

/// A run in which the brokers did not keep up has no value.
const fn cpu(must: Must) -> Figure {
    lower(
        "CPU of all nodes",
        "µs/record",
        must,
        |leg| if leg.is_overloaded { f64::NAN } else { broker_cpu_per_record(leg) },
    )
}

const fn beside_backlog(must: Must) -> [Figure; 4] {
    [
        END_TO_END,
        lower("p99 without the cold reader", "ms", Nothing, |leg| leg.latency_alone.p99_us / 1e3),
        lower("p99 relative to no cold reader", "times", must, |leg| leg.latency.p99_us / leg.latency_alone.p99_us),
        higher("cold reader", "MB/s", Nothing, |leg| leg.read_rate / 1e6),
    ]
}
