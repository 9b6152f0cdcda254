//! Runs the benchmarks on three nodes.
//!
//! Only one cluster runs at a time, because three idle JVMs would take CPU time from the other program. In each round,
//! each program starts a new cluster, which then serves all selected benchmarks.

use std::time::Duration;

use super::{Options, Run};
use crate::failure::Failure;
use crate::leg::Measurement;
use crate::loads::cluster::producers::Producers;
use crate::loads::cluster::{Leg, Load};
use crate::meter;
use crate::report::{Round, RowResult};
use crate::rows::Row;
use crate::servers::Server;
use crate::servers::cluster::Cluster;

/// What is the same for every cluster of a run.
pub struct Plan {
    /// Each row with its load and its number of rounds.
    rows: Vec<(&'static Row, Load, u32)>,
    producers: Option<Producers>,
    rounds: u32,
    duration: Duration,
    warm_up: Duration,
}

impl Plan {
    /// Takes the cluster benchmarks among the rows, and installs the producers if one of them needs those.
    pub fn new(options: &Options, rows: &[&'static Row]) -> Result<Plan, Failure> {
        let rows: Vec<_> =
            rows.iter().filter_map(|&row| Some((row, row.cluster_load()?, options.rounds_of(row)))).collect();
        let needs_producers = rows.iter().any(|(_, load, _)| {
            matches!(load, Load::Failover(_) | Load::RollingRestart | Load::Saturation | Load::Application(_))
        });
        let prepare = || Producers::prepare(options.kafka()?, options.python.as_deref());
        Ok(Plan {
            producers: needs_producers.then(prepare).transpose()?,
            rounds: rows.iter().map(|&(_, _, rounds)| rounds).max().unwrap_or(0),
            duration: options.leg_duration()?,
            warm_up: options.warm_up(),
            rows,
        })
    }
}

impl Run {
    /// Measures all rounds of the plan.
    pub(super) fn cluster_rows(&mut self, plan: &Plan) -> Vec<RowResult> {
        let mut results: Vec<_> = plan.rows.iter().map(|&(row, ..)| RowResult { row, rounds: Vec::new() }).collect();
        for round in 1..=plan.rounds {
            let mut turns: Vec<_> = (0..self.contestants.len()).map(|index| self.turn(plan, index, round)).collect();
            let subjects = turns.pop().unwrap_or_default();
            let mut references = turns.pop().unwrap_or_default().into_iter();
            let due = results.iter_mut().zip(&plan.rows).filter(|(_, (.., rounds))| round <= *rounds);
            for ((result, _), subject) in due.zip(subjects) {
                result.rounds.push(Round { reference: references.next(), subject });
            }
        }
        results
    }

    /// Measures every row of the round on a new cluster of one program. The idle row comes first, before the warm-up.
    fn turn(&mut self, plan: &Plan, index: usize, round: u32) -> Vec<Result<Measurement, Failure>> {
        eprintln!("starting three nodes of {}", self.contestants[index].label);
        let mut cluster = Cluster::start(&self.contestants[index].program, &self.scratch);
        let mut is_warm = false;
        let mut outcomes = Vec::new();
        for &(row, load, rounds) in plan.rows.iter().filter(|(.., rounds)| round <= *rounds) {
            let outcome = cluster.as_mut().map_err(|failure| failure.clone()).and_then(|cluster| {
                if !is_warm && !matches!(load, Load::Idle) {
                    is_warm = true;
                    self.warm_up_cluster(plan, index, cluster);
                }
                let noise = meter::share_of_others(cluster.nodes().iter().map(Server::pid).collect(), None)?;
                self.warn_of_noise(row, index, noise);
                let measurement = self.cluster_leg(plan, cluster, load, plan.duration)?;
                self.warn_of_host(row, index, &measurement);
                Ok(measurement)
            });
            self.progress(row, round, rounds, index, &outcome);
            outcomes.push(outcome);
        }
        outcomes
    }

    /// Runs the selected loads that have no fault. A failover takes too long to depend on compiled code.
    fn warm_up_cluster(&mut self, plan: &Plan, index: usize, cluster: &mut Cluster) {
        let warms_up = |(_, load, _): &&(&Row, Load, u32)| matches!(load, Load::Produce(_) | Load::Latency { .. });
        let rows: Vec<_> = plan.rows.iter().filter(warms_up).collect();
        for &&(row, load, _) in &rows {
            if let Err(failure) = self.cluster_leg(plan, cluster, load, plan.warm_up / rows.len() as u32) {
                self.warn(format!("{}: warm-up of {}: {failure}", self.contestants[index].label, row.name));
            }
        }
    }

    fn cluster_leg(
        &mut self,
        plan: &Plan,
        cluster: &mut Cluster,
        load: Load,
        duration: Duration,
    ) -> Result<Measurement, Failure> {
        self.legs += 1;
        let topic = format!("bench-{}", self.legs);
        load.measure(&mut Leg { cluster, producers: plan.producers.as_ref(), scratch: &self.scratch, duration, topic })
    }
}
