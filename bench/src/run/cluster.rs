//! Runs the benchmarks on three nodes.
//!
//! Only one cluster runs at a time, because three idle JVMs would take CPU time from the other program. A cluster serves
//! all rounds of all benchmarks with its setup, so that Kafka stays warm. A failure replaces it.

use std::time::Duration;

use super::{FIRST_WARM_UP_FACTOR, Options, Run};
use crate::failure::Failure;
use crate::loads::cluster::{Leg, Load, Rounds};
use crate::meter;
use crate::rows::Row;
use crate::servers::cluster::{Cluster, Setup};

/// What is the same for every cluster of a run.
pub struct Plan {
    rows: Vec<(&'static Row, Load)>,
    duration: Duration,
}

impl Plan {
    /// Takes the cluster benchmarks among the rows.
    pub fn new(options: &Options, rows: &[&'static Row]) -> Result<Plan, Failure> {
        let mut rows: Vec<_> = rows.iter().filter_map(|&row| Some((row, row.cluster_load()?))).collect();
        // Faults restart nodes, which are then cold.
        rows.sort_by_key(|(row, load)| (row.setup().of_nodes(), !matches!(load, Load::Idle), !load.warms_up()));
        Ok(Plan { rows, duration: options.leg_duration()? })
    }
}

struct Current {
    cluster: Cluster,
    setup: Setup,
    is_warm: bool,
}

impl Run<'_> {
    /// Measures the plan. The subject comes first, so that an interrupted run has ratios for the reference's rows.
    pub(super) fn cluster_rows(&mut self, plan: &Plan) {
        for index in (0..self.contestants.len()).rev() {
            let mut current = None;
            for &(row, load) in &plan.rows {
                let count = self.options.rounds_of(row);
                let (clusters, count) = if load.needs_new_cluster() { (count, 1) } else { (1, count) };
                for _ in 0..clusters {
                    let mut rounds = Rounds { count, warm_up_limit: self.options.warm_up(), ..Rounds::default() };
                    let outcome = self.cluster_rounds(plan, index, (row, load), current.take(), &mut rounds);
                    if let Some(warning) = rounds.warning {
                        self.warn(row, index, &warning);
                    }
                    rounds.measurements.into_iter().for_each(|it| self.record(row, index, Ok(it)));
                    current = outcome.map_err(|failure| self.record(row, index, Err(failure))).ok();
                }
            }
        }
    }

    /// Returns the cluster for the next benchmark.
    fn cluster_rounds(
        &mut self,
        plan: &Plan,
        index: usize,
        (row, load): (&Row, Load),
        previous: Option<Current>,
        rounds: &mut Rounds,
    ) -> Result<Current, Failure> {
        let setup = row.setup().of_nodes();
        let mut current = match previous.filter(|it| it.setup == setup && !load.needs_new_cluster()) {
            Some(current) => current,
            None => {
                eprintln!("starting three nodes of {}", self.contestants[index].label);
                let cluster =
                    Cluster::start(&self.contestants[index].program, &self.scratch, setup, &self.certificate)?;
                Current { cluster, setup, is_warm: false }
            }
        };
        if load.warms_up() && !std::mem::replace(&mut current.is_warm, true) {
            rounds.warm_up_limit *= FIRST_WARM_UP_FACTOR;
        }
        let cluster = &mut current.cluster;
        self.warn_of_noise(row, index, meter::share_of_others(cluster.pids(), None)?);
        let (scratch, producers, duration) = (&self.scratch, self.producers.as_ref(), plan.duration);
        let link = (row.setup() == Setup::RoundTrip).then(|| cluster.delay_packets(scratch)).transpose()?;
        row.measure_cluster(&mut Leg { cluster, producers, scratch, duration, topic: scratch.topic() }, rounds)?;
        link.map_or(Ok(()), |link| link.check_used())?;
        Ok(current)
    }
}
