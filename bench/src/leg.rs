//! `Leg`: one timed run of a load against one server, and `Measurement`: its result.

use std::ops::Range;
use std::time::Duration;

use crate::failure::{Failure, Within};
use crate::loads::cluster::producers::Producers;
use crate::meter::{Meter, Usage};
use crate::pages::Ballast;
use crate::raw::connection::Connection;
use crate::raw::{login, topics};
use crate::scratch::Scratch;
use crate::servers::certificate::Certificate;
use crate::servers::{Program, Server};

/// A leg is unreliable if the host of a virtual machine steals more than this fraction of its CPU time.
const STOLEN_LIMIT: f64 = 0.05;

/// A leg is one timed run of a load against one server. This holds what the load needs for it.
pub struct Leg<'a> {
    /// The program under test, for loads that start one of their own.
    pub program: &'a Program,
    /// The server under test.
    pub server: &'a Server,
    /// The other server, which is idle during this leg.
    pub bystander: Option<&'a Server>,
    /// The listener that the load connects to.
    pub door: Door,
    /// The certificate that servers present to TLS clients.
    pub certificate: &'a Certificate,
    /// The client programs, if a row of the run needs them.
    pub producers: Option<&'a Producers>,
    /// Where loads that start a server of their own put it.
    pub scratch: &'a Scratch,
    /// How long the load runs.
    pub duration: Duration,
    /// No other leg of the run has this number.
    pub number: u32,
}

/// The listener to which connections go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Door {
    /// Plaintext without authentication.
    Plain,
    /// The same through TLS.
    Tls,
    /// Plaintext with SASL authentication.
    Login,
}

/// All results that a leg can have. Each row reads the fields that it reports, and the others stay zero.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Measurement {
    /// How long the load took.
    pub seconds: f64,
    /// CPU time of the broker's process during the load.
    pub broker_cpu_seconds: f64,
    /// CPU time of everything but the client and the bystander.
    pub system_cpu_seconds: f64,
    /// The fraction of the machine's CPU time that its host stole during the load.
    pub stolen_share: f64,
    /// CPU time of the broker's process for the same load in plaintext, if the load was encrypted.
    pub clear_cpu_seconds: f64,
    /// The bytes of the batches in that plaintext run.
    pub clear_bytes: u64,
    /// The share of the machine's CPU time, 0 to 1, that the application's clients used.
    pub client_share: f64,
    /// The application could not send all records of its schedule.
    pub is_overloaded: bool,
    /// Bytes per second of a raw consumer beside or after the load.
    pub read_rate: f64,
    /// Bytes per second of `kafka-producer-perf-test` and `kafka-consumer-perf-test`.
    pub perf_test_rates: [f64; 2],
    /// The completed requests.
    pub requests: u64,
    /// Records written or read.
    pub records: u64,
    /// Bytes of their batches.
    pub bytes: u64,
    /// Bytes that the whole leg wrote, preparation included.
    pub written_bytes: u64,
    /// From the intended moment of sending until the record was read.
    pub latency: Latency,
    /// The same without the competing load.
    pub latency_alone: Latency,
    /// From the scheduled time until the sender ran. The sender never waits for the server, and every latency includes
    /// this delay.
    pub lateness: Latency,
    /// The p99 of heartbeats, Metadata requests and cached fetches while producers saturate the slow disk.
    pub slow_disk_p99_us: [f64; 3],
    /// The same with the same load on a fast disk.
    pub fast_disk_p99_us: [f64; 3],
    /// From exec to the first response.
    pub start_seconds: f64,
    /// CPU time that the broker's process uses in a second without any request.
    pub idle_cpu_seconds: f64,
    /// The broker's resident memory.
    pub resident_bytes: u64,
    /// The memory limit in its settings.
    pub memory_limit_bytes: u64,
    /// Until all connections were open.
    pub opened_seconds: f64,
    /// The same at a port where a thread accepts and does nothing else.
    pub bare_opened_seconds: f64,
    /// Until each had its first response, counted from when all were open.
    pub answered_seconds: f64,
    /// Until every partition of a new topic could be read.
    pub usable_seconds: f64,
    /// From exec until every partition could be read, after a clean stop.
    pub restart_seconds: f64,
    /// The same after a kill.
    pub recovery_seconds: f64,
    /// A group of consumers.
    pub group: Rebalances,
    /// The longest waits for an acknowledgement during a failover.
    pub longest_waits: LongestWaits,
    /// Elections of partition leaders and of the active controller.
    pub leader_changes: i32,
    /// How long the machine's disk takes to fsync a write, in microseconds.
    pub sync_us: f64,
    /// The median latency of a thread behind a socket that makes the system calls of this load, and does nothing else.
    pub bare_server_us: f64,
    /// How often one thread can append to as many files as the load has partitions.
    pub bare_appends_per_second: f64,
    /// The rate of a thread that makes only the system calls of the load, in the unit of its throughput per second.
    pub bare_rate: f64,
    /// What the brokers spent on one batch, or in one idle second.
    pub cost: Cost,
    /// What bare nodes spent on one batch at the same time.
    pub bare_cost: Cost,
    /// The latency of a long run over time.
    pub timeline: Timeline,
    /// The share, 0 to 1, of a lagging consumer's bytes that the brokers read from disk.
    pub cold_share: f64,
    /// Records that retention deleted from all their replicas during the load.
    pub deleted_records: u64,
}

/// What threads spent on some work.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Cost {
    /// CPU time, from the scheduler's nanosecond counters.
    pub cpu_seconds: f64,
    /// Voluntary context switches.
    pub wake_ups: f64,
    /// System calls, if `perf` can count them.
    pub system_calls: Option<f64>,
    /// Misses of the last cache level, if `perf` can count them.
    pub cache_misses: Option<f64>,
}

/// The course of a long run. The slices are leaked, because a run keeps its measurements until the process exits.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Timeline {
    /// The length of an interval.
    pub interval_seconds: f64,
    /// The end-to-end p99 of the records that were due in each interval.
    pub p99_us: &'static [f64],
    /// When the lagging consumer caught up, in seconds since the start.
    pub catch_ups: &'static [Range<f64>],
}

/// How long a group takes until every partition has exactly one member again.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rebalances {
    /// All members join at once.
    pub joined_seconds: f64,
    /// One more member joins.
    pub grown_seconds: f64,
    /// One member leaves.
    pub shrunk_seconds: f64,
}

/// The longest time from sending a record to its acknowledgement, for each client.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LongestWaits {
    /// librdkafka's producer.
    pub librdkafka: Duration,
    /// Apache Kafka's Java producer.
    pub java: Duration,
    /// The producer of `vltava-client`.
    pub vltava: Duration,
}

/// Quantiles in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Latency {
    /// Half are at most this.
    pub p50_us: f64,
    /// 99 % are at most this.
    pub p99_us: f64,
    /// 99.9 % are at most this.
    pub p999_us: f64,
}

impl Measurement {
    /// A measurement with only the cost of a load. The caller adds the amount of work.
    pub fn of(usage: Usage) -> Measurement {
        Measurement {
            seconds: usage.seconds,
            broker_cpu_seconds: usage.broker_cpu_seconds,
            system_cpu_seconds: usage.system_cpu_seconds,
            stolen_share: usage.stolen_share,
            ..Measurement::default()
        }
    }

    /// Whether the host stole so much CPU time that the figures describe the host rather than the server.
    pub fn is_disturbed(&self) -> bool {
        self.stolen_share > STOLEN_LIMIT
    }
}

impl Leg<'_> {
    /// A new connection to the server under test.
    pub fn connect(&self) -> Result<Connection, Failure> {
        match self.door {
            Door::Plain => Connection::open(self.server.address()),
            Door::Tls => Connection::open_encrypted(self.server.tls_address(), self.certificate.client()),
            Door::Login => {
                let mut connection = Connection::open(self.server.login_address())?;
                login::log_in(&mut connection)?;
                Ok(connection)
            }
        }
    }

    /// Holds this many bytes of pages.
    pub fn ballast(&self, bytes: u64) -> Result<Ballast, Failure> {
        Ballast::take_on(self.scratch.directory(), bytes).within("holding pages")
    }

    /// Begins to measure the server under test.
    pub fn meter(&self) -> Result<Meter, Failure> {
        Meter::start(self.server.pid(), self.bystander.map(Server::pid))
    }

    /// Runs a load on a topic that exists for it alone. A topic that cannot be deleted fails the leg: it would burden the next.
    pub fn with_topic<T>(&self, partitions: i32, load: impl FnOnce(&str) -> Result<T, Failure>) -> Result<T, Failure> {
        self.with_named_topic(format!("bench-{}", self.number), partitions, load)
    }

    /// The same for a load beside another one, which needs a name of its own.
    pub fn with_named_topic<T>(
        &self,
        name: String,
        partitions: i32,
        load: impl FnOnce(&str) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut connection = self.connect()?;
        topics::create(&mut connection, &name, partitions).within(format!("creating {name}"))?;
        let result = load(&name);
        let deleted = topics::delete(&mut connection, std::slice::from_ref(&name), &self.server.data());
        let result = result?;
        deleted.within(format!("deleting {name}"))?;
        Ok(result)
    }
}
