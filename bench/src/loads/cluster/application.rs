//! An application's load: idempotent producers of keyed 1 KB JSON with `acks=all`, and two consumer groups.
//!
//! The programs are in `bench/producers`. For each input line `RATE COUNT LIMIT`, a program sends that many records on a
//! fixed schedule. It pauses while half a second's records are unread, so an overload leaves no long queue. It stops
//! 200 ms after the schedule's end, or once the p99 must exceed a `LIMIT` other than 0. It prints `done` when both groups
//! have read each record once. It then prints the records sent, and the p50 and p99 from a record's scheduled time to
//! its consumption. Times are in microseconds. Records without a key are ignored.
//!
//! librdkafka's program accepts a number of intervals as a fourth field. Directly after `done`, it then prints a line
//! with the p99 of each interval.

mod beside_floor;
mod soak;
mod topic_reader;

use std::time::{Duration, Instant};

use super::many_partitions::{replicas, write_to_each};
use super::producers::Client;
use super::rate_search::{self, MAX_P99_US};
use super::{Leg, Rounds, TOPIC_SETTINGS, backlog};
use crate::failure::Failure;
use crate::leg::{Latency, Measurement, Timeline};
use crate::machine;
use crate::meter::Meter;
use crate::raw::cluster::wait_until;
use crate::raw::topics;
use crate::servers::cluster::NODE_IDS;
use crate::tool::Tool;

const PROBE: Duration = Duration::from_millis(1500);
const RETENTION_SETTINGS: [(&str, &str); 3] =
    [TOPIC_SETTINGS[0], ("segment.bytes", "4194304"), ("retention.bytes", "16777216")];
const RETENTION_TIMEOUT: Duration = Duration::from_secs(120);

/// The shape of the load.
#[derive(Clone, Copy, Debug)]
pub struct Application {
    /// The client library.
    pub client: Client,
    /// The producer instances, which take turns.
    pub producers: u32,
    /// The topic's partitions.
    pub partitions: i32,
    /// The producers' `compression.type` and `linger.ms`.
    pub batching: (&'static str, u32),
    /// Records per second of all producers.
    pub rate: u32,
    /// What a round does.
    pub scenario: Scenario,
}

/// What a round does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// One run at the rate.
    FixedRate,
    /// Finds the highest sustained rate, starting at the rate.
    Sustained,
    /// One run while retention deletes segments.
    PastRetention,
    /// One run alone, and one beside a consumer of a topic that is not in the page cache.
    ColdBacklog,
    /// One run while bare nodes get the same batches at the same pace.
    BesideFloor,
    /// One long run, with retention and a consumer that catches up from disk.
    Soak,
}

/// Warms the cluster and the client up on the load, and then measures all rounds on the same topic.
pub fn run(leg: &Leg<'_>, load: Application, rounds: &mut Rounds) -> Result<(), Failure> {
    let mut running = Running::start(leg, load)?;
    // The clients connect and the groups form.
    running.run(load.rate, PROBE, 0.0)?;
    let pids = [leg.cluster.pids(), vec![running.program.pid()]].concat();
    rounds.warm_up(&pids, |duration| running.run(load.rate, duration, 0.0))?;
    match load.scenario {
        Scenario::FixedRate => rounds.repeat(|| running.run(load.rate, leg.duration, 0.0))?,
        Scenario::Sustained => {
            let probe = PROBE.min(leg.duration);
            let mut rate = rate_search::estimate(load.rate, |rate| running.run(rate, probe, MAX_P99_US))?;
            rounds.repeat(|| rate_search::confirm(&mut rate, |rate| running.run(rate, leg.duration, MAX_P99_US)))?;
        }
        Scenario::PastRetention => {
            running.fill_past_retention(load.rate)?;
            rounds.repeat(|| running.run(load.rate, leg.duration, 0.0))?;
        }
        Scenario::ColdBacklog => backlog::run(leg, rounds, |duration| running.run(load.rate, duration, 0.0))?,
        Scenario::BesideFloor => beside_floor::run(&mut running, load, rounds)?,
        Scenario::Soak => rounds.repeat(|| soak::run(&mut running, load))?,
    }
    drop(running);
    leg.delete_topic(true)
}

/// Each node leads a third of the partitions. Each gets a record, so that all replicas have their files before the load.
pub(super) fn create_topic(leg: &Leg<'_>, partitions: i32, settings: &[(&str, &str)]) -> Result<(), Failure> {
    let led_by = |id: i32| (id - 1) * partitions / 3..id * partitions / 3;
    let placement: Vec<_> = NODE_IDS.into_iter().flat_map(|id| led_by(id).map(move |it| replicas(id, it))).collect();
    topics::create_placed(&mut leg.cluster.connect(NODE_IDS[0])?, &leg.topic, &placement, settings)?;
    leg.await_full_isr()?;
    NODE_IDS.into_iter().try_for_each(|id| {
        let mut written = Ok(());
        let waited = wait_until("all partitions accept records", || {
            written = write_to_each(leg, id, &leg.topic, led_by(id));
            Ok(written.is_ok())
        });
        written.and(waited)
    })
}

struct Running<'a> {
    leg: &'a Leg<'a>,
    program: Tool,
}

/// A schedule that the program is sending.
struct Schedule {
    duration: Duration,
    records: f64,
    intervals: Option<u32>,
    meter: Meter,
    client_seconds_before: f64,
}

impl<'a> Running<'a> {
    fn start(leg: &'a Leg<'a>, load: Application) -> Result<Running<'a>, Failure> {
        let settings: &[_] = match load.scenario {
            Scenario::PastRetention => &RETENTION_SETTINGS,
            Scenario::Soak => &soak::SETTINGS,
            _ => &TOPIC_SETTINGS,
        };
        create_topic(leg, load.partitions, settings)?;
        let directory = leg.scratch.directory();
        let mut command = leg.programs()?.application_command(load.client, directory)?;
        command.args([
            leg.topic.clone(),
            load.producers.to_string(),
            format!("bootstrap.servers={}", leg.cluster.bootstrap_servers()),
            "enable.idempotence=true".to_owned(),
            format!("compression.type={}", load.batching.0),
            format!("linger.ms={}", load.batching.1),
        ]);
        if let Some(certificate) = leg.cluster.certificate() {
            command.args(load.client.tls_settings(&certificate.trust_store()));
        }
        Ok(Running { leg, program: Tool::spawn(load.client.name(), &mut command, directory)? })
    }

    fn run(&mut self, rate: u32, duration: Duration, limit_us: f64) -> Result<Measurement, Failure> {
        let schedule = self.begin(rate, duration, limit_us, None)?;
        self.finish(schedule)
    }

    fn begin(
        &mut self,
        rate: u32,
        duration: Duration,
        limit_us: f64,
        intervals: Option<u32>,
    ) -> Result<Schedule, Failure> {
        let records = (f64::from(rate) * duration.as_secs_f64()).ceil();
        let meter = self.leg.meter()?;
        let client_seconds_before = machine::process_cpu_seconds(self.program.pid())?;
        let last_field = intervals.map(|count| format!(" {count}")).unwrap_or_default();
        self.program.write_line(&format!("{rate} {records} {limit_us}{last_field}"))?;
        Ok(Schedule { duration, records, intervals, meter, client_seconds_before })
    }

    fn finish(&self, schedule: Schedule) -> Result<Measurement, Failure> {
        let seconds = schedule.duration.as_secs_f64();
        self.program.next_line_after(schedule.duration)?;
        let usage = schedule.meter.stop()?;
        let client_seconds = machine::process_cpu_seconds(self.program.pid())? - schedule.client_seconds_before;

        let mut timeline = Timeline::default();
        if let Some(intervals) = schedule.intervals {
            timeline.interval_seconds = seconds / f64::from(intervals);
            timeline.p99_us = numbers(&self.program.next_line()?).leak();
        }

        let line = self.program.next_line()?;
        let [sent, p50_us, p99_us] = numbers(&line)[..] else {
            return Err(self.program.failure(&format!("printed '{line}' instead of three numbers")));
        };
        let is_overloaded = sent < schedule.records;
        Ok(Measurement {
            seconds: if is_overloaded { usage.seconds } else { seconds },
            records: sent as u64,
            is_overloaded,
            client_share: client_seconds / (usage.seconds * machine::cpus() as f64),
            latency: Latency { p50_us, p99_us, ..Latency::default() },
            timeline,
            ..Measurement::of(usage)
        })
    }

    /// Runs the load until every replica of the first partition has deleted its first segment.
    fn fill_past_retention(&mut self, rate: u32) -> Result<(), Failure> {
        let (begin, first_segment) = (Instant::now(), format!("{}-0/{:020}.log", self.leg.topic, 0));
        while self.leg.cluster.nodes().iter().any(|node| node.data().join(&first_segment).exists()) {
            if begin.elapsed() > RETENTION_TIMEOUT {
                return Err(Failure::new("retention has deleted no segment"));
            }
            self.run(rate, PROBE, 0.0)?;
        }
        Ok(())
    }
}

fn numbers(line: &str) -> Vec<f64> {
    line.split(' ').map_while(|it| it.parse().ok()).collect()
}
