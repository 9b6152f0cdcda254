//! The table of everything that is measured.

pub mod applications;
pub mod cluster;

use super::Must::{AtLeast, AtMost, Nothing, Times};
use super::{Better, Figure, Load, Must, Row};
use crate::leg::Measurement;
use crate::loads::compaction::Content;
use crate::loads::consume::Readers;
use crate::loads::produce::Shape;
use crate::loads::window::IN_FLIGHT;
use crate::raw::member::Protocol;

/// No limit on the rounds.
const ANY: u32 = u32::MAX;

/// A batch as large as stock settings allow for.
const LARGE_BATCH: usize = 1_000_000;
/// `batch.size` of Kafka's producer.
const USUAL_BATCH: usize = 16_384;

/// The lower bound of any server's latency.
const LATENESS: Figure = baseline("p99 scheduling delay of the sender", "µs", |leg| leg.lateness.p99_us);

/// The rows on one node, in the order in which they are run and reported.
pub const ROWS: &[Row] = &[
    Row {
        name: "produce-1mb",
        what: "Produce, 1 MB batches of 1 KiB records, 5 requests in flight, one connection, acks=1",
        figures: &[
            higher("throughput", "MB/s", Times(1.5), megabytes_per_second),
            lower("broker CPU", "s/GB", Times(2.0), broker_cpu_per_gigabyte),
            lower("broker and kernel CPU", "s/GB", Nothing, system_cpu_per_gigabyte),
        ],
        most_rounds: ANY,
        load: Load::Produce(Shape { value_bytes: 1024, batch_bytes: LARGE_BATCH, partitions: 1, depth: 5 }),
    },
    Row {
        name: "produce-16kb",
        what: "Produce, 16 KB batches of 1 KiB records, 5 requests in flight, one connection, acks=1",
        figures: &[
            higher("throughput", "MB/s", Times(4.0), megabytes_per_second),
            lower("broker CPU", "s/GB", Times(6.0), broker_cpu_per_gigabyte),
            lower("broker and kernel CPU", "s/GB", Nothing, system_cpu_per_gigabyte),
            lower("memory", "MB", Times(6.0), megabytes_of_memory),
        ],
        most_rounds: ANY,
        load: Load::Produce(Shape { value_bytes: 1024, batch_bytes: USUAL_BATCH, partitions: 1, depth: 5 }),
    },
    Row {
        name: "record-depth-5",
        what: "Produce, one 100 B record a request, 5 requests in flight, one connection, acks=1",
        figures: &[
            higher("throughput", "requests/s", Times(6.0), requests_per_second),
            OF_BARE_SERVER,
            lower("broker CPU", "µs/request", Nothing, broker_cpu_per_request),
        ],
        most_rounds: ANY,
        load: Load::ProduceBesideFloor(Shape { value_bytes: 100, batch_bytes: 0, partitions: 1, depth: 5 }),
    },
    Row {
        name: "record-depth-64",
        what: "Produce, one 100 B record a request, 64 requests in flight, one connection, acks=1",
        figures: &[
            higher("throughput", "requests/s", Times(10.0), requests_per_second),
            lower("broker CPU", "µs/request", Nothing, broker_cpu_per_request),
        ],
        most_rounds: ANY,
        load: Load::Produce(Shape { value_bytes: 100, batch_bytes: 0, partitions: 1, depth: 64 }),
    },
    Row {
        name: "partitions-100",
        what: "Produce, one 100 B record for each of 100 partitions a request, 5 in flight, one connection, acks=1",
        figures: &[
            higher("throughput", "records/s", Times(4.0), records_per_second),
            Figure { must: AtLeast(0.6), ..OF_BARE_SERVER },
            lower("broker CPU", "µs/record", Nothing, broker_cpu_per_record),
        ],
        most_rounds: ANY,
        load: Load::ProduceBesideFloor(Shape { value_bytes: 100, batch_bytes: 0, partitions: 100, depth: 5 }),
    },
    Row {
        name: "default-1mb",
        what: "The load of produce-1mb with acks=all and default durability: Vltava fsyncs before it acknowledges, and Kafka \
               does not. The disk's rate is that of one thread that appends five batches and calls fdatasync",
        figures: &default_durability(AtLeast(0.7)),
        most_rounds: ANY,
        load: Load::Defaults(Shape { value_bytes: 1024, batch_bytes: LARGE_BATCH, partitions: 1, depth: 5 }),
    },
    Row {
        name: "default-16kb",
        what: "The load of default-1mb with 16 KB batches, which is the Java producer's default",
        figures: &default_durability(Nothing),
        most_rounds: ANY,
        load: Load::Defaults(Shape { value_bytes: 1024, batch_bytes: USUAL_BATCH, partitions: 1, depth: 5 }),
    },
    Row {
        name: "window-1000",
        what: "librdkafka sends keyed 1 KB records to 1,000 partitions with acks=all, at most 5,000 unacknowledged. With \
               default durability, Vltava fsyncs before it acknowledges, and Kafka does not",
        figures: &window_beside_disk(Times(1.5)),
        most_rounds: ANY,
        load: Load::Window { partitions: 1_000 },
    },
    Row {
        name: "window-100",
        what: "The load of window-1000 with 100 partitions",
        figures: &window_beside_disk(Times(1.8)),
        most_rounds: ANY,
        load: Load::Window { partitions: 100 },
    },
    Row {
        name: "window-100-without-fsync",
        what: "The load of window-100 with equal guarantees: Vltava has vltava.durability=kafka",
        figures: &window(Times(1.5)),
        most_rounds: ANY,
        load: Load::WindowWithoutFsync { partitions: 100 },
    },
    Row {
        name: "window-1",
        what: "The load of window-1000 with one partition",
        figures: &window_beside_disk(Times(1.0)),
        most_rounds: ANY,
        load: Load::Window { partitions: 1 },
    },
    Row {
        name: "consume-16kb",
        what: "Fetch of 1 MB, one in flight, of 16 KB batches that were just written",
        figures: CONSUME,
        most_rounds: ANY,
        load: Load::Consume { batch_bytes: USUAL_BATCH, readers: Readers::Cached(1) },
    },
    Row {
        name: "consume-1mb",
        what: "Fetch of 1 MB, one in flight, of 1 MB batches that were just written",
        figures: CONSUME,
        most_rounds: ANY,
        load: Load::Consume { batch_bytes: LARGE_BATCH, readers: Readers::Cached(1) },
    },
    Row {
        name: "tls-produce",
        what: "The load of produce-16kb in plaintext, and then over TLS",
        figures: &encrypted(Nothing),
        most_rounds: ANY,
        load: Load::Encrypted(&Load::Produce(Shape {
            value_bytes: 1024,
            batch_bytes: USUAL_BATCH,
            partitions: 1,
            depth: 5,
        })),
    },
    Row {
        name: "tls-consume",
        what: "The load of consume-16kb in plaintext, and then over TLS",
        figures: &encrypted(AtMost(0.5)),
        most_rounds: ANY,
        load: Load::Encrypted(&Load::Consume { batch_bytes: USUAL_BATCH, readers: Readers::Cached(1) }),
    },
    Row {
        name: "end-to-end",
        what: "2,000 records of 1 KiB a second, open loop: from the scheduled send time to a waiting consumer",
        figures: &[
            lower("p50", "µs", Nothing, |leg| leg.latency.p50_us),
            baseline("p50 of a bare relay", "µs", |leg| leg.bare_server_us),
            lower("p50 relative to the relay", "times", AtMost(1.25), |leg| leg.latency.p50_us / leg.bare_server_us),
            lower("p99", "µs", Nothing, |leg| leg.latency.p99_us),
            lower("p99.9", "µs", Times(5.0), |leg| leg.latency.p999_us),
            lower("broker CPU", "µs/record", Nothing, broker_cpu_per_record),
        ],
        most_rounds: ANY,
        load: Load::EndToEnd { records_per_second: 2000, value_bytes: 1024 },
    },
    Row {
        name: "end-to-end-polling",
        what: "The load of end-to-end with busy polling in Vltava (vltava.idle.poll.us=1000), which is off by default",
        figures: &[
            lower("p50", "µs", Times(3.0), |leg| leg.latency.p50_us),
            lower("p99", "µs", Nothing, |leg| leg.latency.p99_us),
            lower("p99.9", "µs", Nothing, |leg| leg.latency.p999_us),
            lower("broker CPU", "µs/record", Nothing, broker_cpu_per_record),
        ],
        most_rounds: ANY,
        load: Load::Polling { records_per_second: 2000, value_bytes: 1024 },
    },
    Row {
        name: "start",
        what: "Start in an empty, formatted directory: from exec to the first ApiVersions response",
        figures: &[
            lower("time", "ms", Times(50.0), |leg| leg.start_seconds * 1e3),
            lower("CPU", "ms", Nothing, |leg| leg.broker_cpu_seconds * 1e3),
        ],
        most_rounds: ANY,
        load: Load::Start,
    },
    Row {
        name: "idle",
        what: "Memory and CPU of a server that was just started and gets no request for five seconds",
        figures: &[lower("memory", "MB", Times(20.0), megabytes_of_memory), IDLE_CPU],
        most_rounds: ANY,
        load: Load::Idle,
    },
    Row {
        name: "connections-5000",
        what: "5,000 connections are opened in sequence, then each sends one request at a time, then all are idle",
        figures: &[
            lower("time to open all", "ms", Times(100.0), |leg| leg.opened_seconds * 1e3),
            baseline("time to open them at a bare port", "ms", |leg| leg.bare_opened_seconds * 1e3),
            higher("throughput", "requests/s", Times(2.0), requests_per_second),
            lower("first response on all", "ms", Nothing, |leg| leg.answered_seconds * 1e3),
            lower("broker CPU", "µs/request", Nothing, broker_cpu_per_request),
            lower("memory", "MB", Nothing, megabytes_of_memory),
            IDLE_CPU,
        ],
        most_rounds: 2,
        load: Load::Connections { count: 5000 },
    },
    Row {
        name: "consume-ten",
        what: "Ten concurrent consumers, each with fetches of 1 MB, one in flight, of 1 MB batches that were just written",
        figures: &[
            higher("throughput", "MB/s", Times(1.1), megabytes_per_second),
            lower("broker CPU", "s/GB", Nothing, broker_cpu_per_gigabyte),
        ],
        most_rounds: ANY,
        load: Load::Consume { batch_bytes: LARGE_BATCH, readers: Readers::Cached(10) },
    },
    Row {
        name: "consume-cold",
        what: "Fetch of 1 MB, one in flight, of 1 GB in 1 MB batches that are on disk and not in memory",
        figures: &[
            higher("throughput", "MB/s", Times(1.0), megabytes_per_second),
            lower("broker CPU", "s/GB", Nothing, broker_cpu_per_gigabyte),
        ],
        most_rounds: ANY,
        load: Load::Consume { batch_bytes: LARGE_BATCH, readers: Readers::Cold },
    },
    Row {
        name: "end-to-end-busy",
        what: "The load of end-to-end at 7,000 records a second",
        figures: &[
            lower("p99", "µs", Times(20.0), |leg| leg.latency.p99_us),
            LATENESS,
            lower("p50", "µs", Nothing, |leg| leg.latency.p50_us),
            lower("p99.9", "µs", Nothing, |leg| leg.latency.p999_us),
        ],
        most_rounds: ANY,
        load: Load::EndToEnd { records_per_second: 7000, value_bytes: 1024 },
    },
    Row {
        name: "end-to-end-beside",
        what: "500 records of 1 KiB a second, as in end-to-end, beside a producer that keeps the disk busy with 1 MB batches",
        figures: &[
            lower("p99", "µs", Times(3.0), |leg| leg.latency.p99_us),
            LATENESS,
            lower("p50", "µs", Nothing, |leg| leg.latency.p50_us),
        ],
        most_rounds: 3,
        load: Load::BesideWriter { records_per_second: 500, value_bytes: 1024 },
    },
    Row {
        name: "flood",
        what: "The load of end-to-end at 500 records a second by an authenticated client, beside 1,000 unauthenticated connections \
               that stay silent, send slowly, abandon TLS handshakes, or send oversized or incomplete frames",
        figures: &[
            lower("p99 relative to no flood", "times", AtMost(2.0), |leg| {
                leg.latency.p99_us / leg.latency_alone.p99_us
            }),
            lower("p50 relative to no flood", "times", AtMost(2.0), |leg| {
                leg.latency.p50_us / leg.latency_alone.p50_us
            }),
            lower("memory relative to its limit", "times", AtMost(1.0), share_of_allowed_memory),
            lower("p99", "µs", Nothing, |leg| leg.latency.p99_us),
            lower("memory", "MB", Nothing, megabytes_of_memory),
        ],
        most_rounds: 3,
        load: Load::Flood { records_per_second: 500, value_bytes: 1024 },
    },
    Row {
        name: "partitions-9990",
        what: "A topic of 9,990 partitions on a server of its own: one 100 B record for each of 100 partitions a request, 5 in \
               flight, to all in turn; then a clean restart, one more record for each, and kill -9",
        figures: &[
            higher("throughput", "records/s", Times(20.0), records_per_second),
            baseline("bare appends to as many files", "writes/s", |leg| leg.bare_appends_per_second),
            lower("creation until all are readable", "s", Times(20.0), |leg| leg.usable_seconds),
            lower("memory", "MB", Times(8.0), megabytes_of_memory),
            lower("clean start until all are readable", "s", Times(20.0), |leg| leg.restart_seconds),
            lower("start after kill -9 until all are readable", "s", Times(20.0), |leg| leg.recovery_seconds),
            IDLE_CPU,
        ],
        most_rounds: 1,
        load: Load::Partitions { count: 9990 },
    },
    Row {
        name: "topics",
        what: "Topics of one partition, created one after the other",
        figures: &[higher("throughput", "topics/s", Times(30.0), requests_per_second)],
        most_rounds: ANY,
        load: Load::Topics,
    },
    Row {
        name: "rebalance-classic",
        what: "50 members of a group over 200 partitions by the classic protocol: all join, one more joins, one leaves",
        figures: REBALANCE,
        most_rounds: 2,
        load: Load::Rebalance { members: 50, protocol: Protocol::Classic, holds: false },
    },
    Row {
        name: "rebalance-classic-held",
        what: "The same with vltava.heartbeat.hold.ms=5000, which Kafka lacks",
        figures: REBALANCE,
        most_rounds: 2,
        load: Load::Rebalance { members: 50, protocol: Protocol::Classic, holds: true },
    },
    Row {
        name: "rebalance-consumer",
        what: "The load of rebalance-classic with the consumer protocol (KIP-848)",
        figures: REBALANCE,
        most_rounds: 2,
        load: Load::Rebalance { members: 50, protocol: Protocol::Consumer, holds: false },
    },
    Row {
        name: "rebalance-consumer-held",
        what: "The same with vltava.heartbeat.hold.ms=5000, which Kafka lacks",
        figures: REBALANCE,
        most_rounds: 2,
        load: Load::Rebalance { members: 50, protocol: Protocol::Consumer, holds: true },
    },
    Row {
        name: "transactions-1",
        what: "Transactions of one 100 B record, one after the other, by one producer",
        figures: TRANSACTIONS,
        most_rounds: ANY,
        load: Load::Transactions { producers: 1 },
    },
    Row {
        name: "transactions-32",
        what: "The load of transactions-1 by 32 producers, each with its own partition",
        figures: TRANSACTIONS,
        most_rounds: ANY,
        load: Load::Transactions { producers: 32 },
    },
    Row {
        name: "durable-16",
        what: "16 KB batches from 16 connections, one in flight on each, acks=all, with an fsync before each response: Vltava by default, Kafka with \
               log.flush.interval.messages=1",
        figures: &[
            higher("throughput", "MB/s", Times(10.0), megabytes_per_second),
            lower("acknowledgement p50", "µs", Nothing, |leg| leg.latency.p50_us),
            lower("acknowledgement p99", "µs", Nothing, |leg| leg.latency.p99_us),
        ],
        most_rounds: 3,
        load: Load::Durable { connections: 16 },
    },
    Row {
        name: "durable-1",
        what: "The load of durable-16 from one connection. One fsync is the time of a 16 KB append with fdatasync, and the bare \
               server is one thread that does only that behind a socket",
        figures: &[
            lower("acknowledgement p50", "fsyncs", AtMost(1.5), |leg| leg.latency.p50_us / leg.sync_us),
            baseline("p50 of a bare server", "fsyncs", |leg| leg.bare_server_us / leg.sync_us),
            lower("acknowledgement p50", "µs", Nothing, |leg| leg.latency.p50_us),
        ],
        most_rounds: 3,
        load: Load::Durable { connections: 1 },
    },
    Row {
        name: "compaction-1kb",
        what: "1.2 GB of 1 KiB records, 200,000 keys six times each, from enabling compaction until the cleaner has finished",
        figures: &[higher("throughput", "MB/s", Times(1.5), megabytes_per_second)],
        most_rounds: 3,
        load: Load::Compaction(Content { value_bytes: 1024, keys: 200_000, versions: 6 }),
    },
    Row {
        name: "compaction-100b",
        what: "0.8 GB of 100 B records, 1,000,000 keys seven times each, in the same way",
        figures: &[higher("throughput", "MB/s", Times(4.0), megabytes_per_second)],
        most_rounds: 3,
        load: Load::Compaction(Content { value_bytes: 100, keys: 1_000_000, versions: 7 }),
    },
];

/// Nothing that can be measured: at most one tick of the kernel's clock while `meter` watches.
const IDLE_CPU: Figure = lower("idle CPU", "ms/s", AtMost(2.0), |leg| leg.idle_cpu_seconds * 1e3);

const OF_BARE_SERVER: Figure = Figure {
    must: AtLeast(0.7),
    ..baseline("throughput relative to a bare server", "times", |leg| records_per_second(leg) / leg.bare_rate)
};

const CONSUME: &[Figure] = &[
    higher("throughput", "MB/s", Times(1.0), megabytes_per_second),
    lower("broker CPU", "s/GB", Times(1.0), broker_cpu_per_gigabyte),
    lower("broker and kernel CPU", "s/GB", Nothing, system_cpu_per_gigabyte),
];

const REBALANCE: &[Figure] = &[
    lower("all join", "s", Nothing, |leg| leg.group.joined_seconds),
    lower("one more joins", "s", Nothing, |leg| leg.group.grown_seconds),
    lower("one leaves", "s", Nothing, |leg| leg.group.shrunk_seconds),
];

const TRANSACTIONS: &[Figure] = &[
    higher("throughput", "transactions/s", Times(5.0), records_per_second),
    lower("broker CPU", "µs/transaction", Nothing, broker_cpu_per_record),
];

/// The bytes read or written per CPU time, and the part of that time that TLS takes.
const fn encrypted(on_top: Must) -> [Figure; 3] {
    [
        higher("data per second of broker CPU", "MB", Times(2.0), megabytes_per_cpu_second),
        lower("broker CPU added by TLS", "s/GB", on_top, cpu_of_encryption_per_gigabyte),
        higher("throughput", "MB/s", Nothing, megabytes_per_second),
    ]
}

const fn window(must: Must) -> [Figure; 2] {
    [
        higher("throughput", "records/s", must, records_per_second),
        lower("broker CPU", "µs/record", Nothing, broker_cpu_per_record),
    ]
}

const fn window_beside_disk(must: Must) -> [Figure; 6] {
    let [throughput, cpu] = window(must);
    [
        throughput,
        cpu,
        baseline("size of a request", "records", |leg| leg.records as f64 / leg.requests as f64),
        baseline("time of a request", "µs", request_us),
        baseline("the disk's fsync of five requests", "µs", |leg| leg.sync_us),
        // This is also the fsync's share of a request's time.
        baseline("throughput relative to the disk's fsync rate", "times", |leg| leg.sync_us / request_us(leg)),
    ]
}

/// By Little's law, if the producer always has all its requests in flight.
fn request_us(leg: &Measurement) -> f64 {
    IN_FLIGHT as f64 * 1e6 / requests_per_second(leg)
}

const fn default_durability(of_disk: Must) -> [Figure; 2] {
    let relative = baseline("throughput relative to the disk's fsync rate", "times", |leg| {
        leg.bytes as f64 / leg.seconds / leg.bare_rate
    });
    [higher("throughput", "MB/s", Nothing, megabytes_per_second), Figure { must: of_disk, ..relative }]
}

const fn higher(name: &'static str, unit: &'static str, must: Must, of: fn(&Measurement) -> f64) -> Figure {
    Figure { name, unit, is_baseline: false, better: Better::Higher, must, of }
}

const fn lower(name: &'static str, unit: &'static str, must: Must, of: fn(&Measurement) -> f64) -> Figure {
    Figure { name, unit, is_baseline: false, better: Better::Lower, must, of }
}

const fn baseline(name: &'static str, unit: &'static str, of: fn(&Measurement) -> f64) -> Figure {
    Figure { is_baseline: true, ..lower(name, unit, Nothing, of) }
}

fn megabytes_per_second(leg: &Measurement) -> f64 {
    leg.bytes as f64 / leg.seconds / 1e6
}

fn requests_per_second(leg: &Measurement) -> f64 {
    leg.requests as f64 / leg.seconds
}

fn records_per_second(leg: &Measurement) -> f64 {
    leg.records as f64 / leg.seconds
}

fn megabytes_per_cpu_second(leg: &Measurement) -> f64 {
    leg.bytes as f64 / leg.broker_cpu_seconds / 1e6
}

fn broker_cpu_per_gigabyte(leg: &Measurement) -> f64 {
    per_gigabyte(leg.broker_cpu_seconds, leg.bytes)
}

fn system_cpu_per_gigabyte(leg: &Measurement) -> f64 {
    per_gigabyte(leg.system_cpu_seconds, leg.bytes)
}

fn cpu_of_encryption_per_gigabyte(leg: &Measurement) -> f64 {
    broker_cpu_per_gigabyte(leg) - per_gigabyte(leg.clear_cpu_seconds, leg.clear_bytes)
}

fn per_gigabyte(seconds: f64, bytes: u64) -> f64 {
    seconds / (bytes as f64 / 1e9)
}

fn broker_cpu_per_request(leg: &Measurement) -> f64 {
    leg.broker_cpu_seconds * 1e6 / leg.requests as f64
}

fn broker_cpu_per_record(leg: &Measurement) -> f64 {
    leg.broker_cpu_seconds * 1e6 / leg.records as f64
}

fn megabytes_of_memory(leg: &Measurement) -> f64 {
    leg.resident_bytes as f64 / 1e6
}

fn share_of_allowed_memory(leg: &Measurement) -> f64 {
    leg.resident_bytes as f64 / leg.memory_limit_bytes as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cost_is_per_gigabyte_and_per_record() {
        let leg = Measurement {
            seconds: 2.0,
            broker_cpu_seconds: 1.0,
            bytes: 500_000_000,
            records: 100_000,
            ..Measurement::default()
        };
        assert_eq!(megabytes_per_second(&leg), 250.0);
        assert_eq!(broker_cpu_per_gigabyte(&leg), 2.0);
        assert_eq!(broker_cpu_per_record(&leg), 10.0);
    }

    #[test]
    fn cost_of_encryption_is_the_difference_from_plaintext() {
        let leg = Measurement {
            broker_cpu_seconds: 1.0,
            bytes: 500_000_000,
            clear_cpu_seconds: 1.5,
            clear_bytes: 1_000_000_000,
            ..Measurement::default()
        };
        assert_eq!(megabytes_per_cpu_second(&leg), 500.0);
        assert_eq!(cpu_of_encryption_per_gigabyte(&leg), 0.5);
    }
}
