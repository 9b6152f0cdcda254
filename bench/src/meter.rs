//! `Meter`: what a load cost. CPU time of the broker's own threads, and of everything that is not the client.
//!
//! The second figure includes what the kernel does on the broker's behalf in threads of its own, above all writing pages
//! back; without it, a broker that leaves work to the kernel looks cheaper than it is.

pub mod perf;
pub mod threads;

use std::thread;
use std::time::{Duration, Instant};

use self::threads::{ThreadMeter, Threads};
use crate::failure::Failure;
use crate::leg::Cost;
use crate::machine;

/// How long the harness checks before a leg that the machine is quiet.
const GUARD: Duration = Duration::from_millis(500);
/// The time in which a load's remaining background work ends.
const SETTLING: Duration = Duration::from_secs(1);
/// How long an idle broker is watched. One tick of the kernel's clock in this time is 2 ms/s.
const QUIET: Duration = Duration::from_secs(5);
/// The same two times for [`idle_cost`].
const LONG_SETTLING: Duration = Duration::from_secs(4);
const LONG_QUIET: Duration = Duration::from_secs(15);

/// A running measurement.
pub struct Meter {
    brokers: Vec<u32>,
    bystander: Option<u32>,
    at_start: Look,
}

/// The resources used between start and stop.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// Time on the clock.
    pub seconds: f64,
    /// CPU time of the broker's process.
    pub broker_cpu_seconds: f64,
    /// CPU time of the whole machine, without the client and without the other server, which stands by.
    pub system_cpu_seconds: f64,
    /// The fraction of the machine's CPU time that its host stole.
    pub stolen_share: f64,
}

struct Look {
    time: Instant,
    broker: f64,
    bystander: f64,
    client: f64,
    machine: f64,
    stolen: f64,
}

impl Meter {
    /// Begins to measure a broker. The bystander is the other server, which is idle.
    pub fn start(broker: u32, bystander: Option<u32>) -> Result<Meter, Failure> {
        Meter::start_all(vec![broker], bystander)
    }

    /// Begins to measure the sum of several nodes.
    pub fn start_all(brokers: Vec<u32>, bystander: Option<u32>) -> Result<Meter, Failure> {
        Ok(Meter { at_start: look(&brokers, bystander)?, brokers, bystander })
    }

    /// Ends the measurement.
    pub fn stop(self) -> Result<Usage, Failure> {
        let end = look(&self.brokers, self.bystander)?;
        let start = self.at_start;
        let apart = end.client - start.client + end.bystander - start.bystander;
        let broker_cpu_seconds = end.broker - start.broker;
        let seconds = (end.time - start.time).as_secs_f64();
        Ok(Usage {
            seconds,
            stolen_share: (end.stolen - start.stolen) / (seconds * machine::cpus() as f64),
            broker_cpu_seconds,
            // The machine's time is sampled, the broker's is exact: over a short time the part could exceed the whole.
            system_cpu_seconds: (end.machine - start.machine - apart).max(broker_cpu_seconds),
        })
    }
}

/// The share of the machine, 0 to 1, that anything but this harness and its servers takes right now. Takes half a second.
pub fn share_of_others(brokers: Vec<u32>, bystander: Option<u32>) -> Result<f64, Failure> {
    let meter = Meter::start_all(brokers, bystander)?;
    thread::sleep(GUARD);
    let usage = meter.stop()?;
    let share = (usage.system_cpu_seconds - usage.broker_cpu_seconds) / (usage.seconds * machine::cpus() as f64);
    Ok(share.clamp(0.0, 1.0))
}

/// The CPU time that a broker uses per second without any request. Takes six seconds.
pub fn idle_cpu_seconds(broker: u32) -> Result<f64, Failure> {
    idle_cpu_seconds_of_all(&[broker])
}

/// The same for the sum of several nodes.
pub fn idle_cpu_seconds_of_all(brokers: &[u32]) -> Result<f64, Failure> {
    thread::sleep(SETTLING);
    let begin = Instant::now();
    let before = cpu_seconds(brokers)?;
    thread::sleep(QUIET);
    Ok((cpu_seconds(brokers)? - before) / begin.elapsed().as_secs_f64())
}

/// What nodes that get no request spend together in a second, without the error of ticks. Takes 19 seconds.
pub fn idle_cost(brokers: Vec<u32>) -> Result<Cost, Failure> {
    thread::sleep(LONG_SETTLING);
    let threads = Threads::OfProcesses(brokers);
    let begin = Instant::now();
    let meter = ThreadMeter::start(&threads)?;
    thread::sleep(LONG_QUIET);
    Ok(meter.stop()?.per(begin.elapsed().as_secs_f64()))
}

fn cpu_seconds(pids: &[u32]) -> Result<f64, Failure> {
    pids.iter().map(|&pid| machine::process_cpu_seconds(pid)).sum()
}

fn look(brokers: &[u32], bystander: Option<u32>) -> Result<Look, Failure> {
    Ok(Look {
        time: Instant::now(),
        broker: cpu_seconds(brokers)?,
        bystander: bystander.map_or(Ok(0.0), machine::process_cpu_seconds)?,
        client: machine::process_cpu_seconds(std::process::id())?,
        machine: machine::busy_cpu_seconds()?,
        stolen: machine::stolen_cpu_seconds()?,
    })
}
