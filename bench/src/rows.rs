//! A row of the benchmark table: its load, its figures and their targets.

mod table;

use std::time::Duration;

use crate::failure::Failure;
use crate::leg::{Leg, Measurement};
use crate::loads::cluster::application::{Application, Scenario};
use crate::loads::compaction::Content;
use crate::loads::consume::Readers;
use crate::loads::produce::Shape;
use crate::loads::{
    cluster, compaction, connections, consume, defaults, durable, encrypted, flood, latency, partitions, produce,
    rebalance, start, topics, transactions, window,
};
use crate::meter;
use crate::raw::member::Protocol;
use crate::servers::cluster::Setup;

/// `--rows` accepts this name for all rows on three nodes.
const CLUSTER_ROWS: &str = "cluster";

/// One thing that is measured.
pub struct Row {
    /// What `--rows` calls it.
    pub name: &'static str,
    /// What it does, in one line.
    pub what: &'static str,
    /// What it reports; the first is shown in the plot.
    pub figures: &'static [Figure],
    /// The maximum number of rounds unless `--rounds` is given, for a row that takes minutes or varies little.
    pub most_rounds: u32,
    load: Load,
}

/// One number of a row.
#[derive(Clone, Copy)]
pub struct Figure {
    /// What it is.
    pub name: &'static str,
    /// Its unit.
    pub unit: &'static str,
    /// It describes the machine and not a broker, so it has no ratio.
    pub is_baseline: bool,
    /// Which way is good.
    pub better: Better,
    /// What the project promises.
    pub must: Must,
    /// Reads it from a leg's result.
    pub of: fn(&Measurement) -> f64,
}

/// What a figure must reach.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Must {
    /// Nothing is promised.
    Nothing,
    /// This many times better than Kafka.
    Times(f64),
    /// No more than this, whatever Kafka does.
    AtMost(f64),
    /// No less than this, whatever Kafka does.
    AtLeast(f64),
}

/// Which of two numbers is the better one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Better {
    /// The higher.
    Higher,
    /// The lower.
    Lower,
}

/// The load of a row. `Encrypted` runs another load in plaintext and then over TLS.
enum Load {
    Produce(Shape),
    ProduceBesideFloor(Shape),
    Defaults(Shape),
    Window { partitions: i32 },
    WindowWithoutFsync { partitions: i32 },
    Consume { batch_bytes: usize, readers: Readers },
    EndToEnd { records_per_second: u64, value_bytes: usize },
    Polling { records_per_second: u64, value_bytes: usize },
    BesideWriter { records_per_second: u64, value_bytes: usize },
    Start,
    Idle,
    Connections { count: usize },
    Partitions { count: i32 },
    Topics,
    Rebalance { members: usize, protocol: Protocol, holds: bool },
    Transactions { producers: i32 },
    Durable { connections: usize },
    Compaction(Content),
    Encrypted(&'static Load),
    Flood { records_per_second: u64, value_bytes: usize },
    Cluster(cluster::Load, Setup),
    IdleClusterCost,
}

impl Row {
    /// All rows, in the order in which they are reported.
    pub fn all() -> impl Iterator<Item = &'static Row> {
        table::ROWS.iter().chain(table::applications::ROWS.iter().copied().flatten()).chain(table::cluster::ROWS)
    }

    /// The named rows, in the table's order. Without names, all rows except those that run only by name.
    pub fn select(names: &[String]) -> Result<Vec<&'static Row>, Failure> {
        if let Some(unknown) = names.iter().find(|name| !Row::all().any(|row| row.is_selected_by(name))) {
            return Err(Failure::new(format!("unknown benchmark '{unknown}'; `bench list` shows the names")));
        }
        if names.is_empty() {
            return Ok(Row::all().filter(|row| !row.runs_only_by_name()).collect());
        }
        Ok(Row::all().filter(|row| names.iter().any(|name| row.is_selected_by(name))).collect())
    }

    fn is_selected_by(&self, name: &str) -> bool {
        name == self.name || name == CLUSTER_ROWS && self.cluster_load().is_some() && !self.runs_only_by_name()
    }

    /// True if it can add an hour to a run.
    fn runs_only_by_name(&self) -> bool {
        matches!(self.cluster_load(), Some(cluster::Load::Application(Application { scenario: Scenario::Soak, .. })))
    }

    /// Its load, if it runs on three nodes.
    pub fn cluster_load(&self) -> Option<cluster::Load> {
        match self.load {
            Load::Cluster(load, _) => Some(load),
            Load::IdleClusterCost => Some(cluster::Load::Idle),
            _ => None,
        }
    }

    /// The setup of its cluster.
    pub fn setup(&self) -> Setup {
        if let Load::Cluster(_, setup) = self.load { setup } else { Setup::Plain }
    }

    /// True if it changes the network or mounts a disk, which needs root.
    pub fn needs_namespace(&self) -> bool {
        matches!(self.setup(), Setup::RoundTrip | Setup::SlowDisk)
            || self.cluster_load().is_some_and(cluster::Load::drops_packets)
    }

    /// True if it runs third-party clients.
    pub fn needs_producers(&self) -> bool {
        matches!(self.load, Load::Window { .. } | Load::WindowWithoutFsync { .. })
            || self.cluster_load().is_some_and(cluster::Load::needs_producers)
    }

    /// Makes one leg.
    pub fn measure(&self, leg: &Leg<'_>) -> Result<Measurement, Failure> {
        self.load.measure(leg)
    }

    /// Runs the warm-up and the rounds on three nodes.
    pub fn measure_cluster(&self, leg: &mut cluster::Leg<'_>, rounds: &mut cluster::Rounds) -> Result<(), Failure> {
        match self.load {
            Load::Cluster(load, _) => load.measure(leg, rounds),
            Load::IdleClusterCost => {
                // Each round has a new cluster, so there is only one here.
                let cost = meter::idle_cost(leg.cluster.pids())?;
                rounds.measurements.push(Measurement { cost, ..Measurement::default() });
                Ok(())
            }
            _ => Err(Failure::new("this load needs a single node, not a cluster")),
        }
    }

    /// Does it load the servers that run all the time, so that it can warm them up?
    pub fn warms_up(&self) -> bool {
        matches!(
            self.load,
            Load::Produce(_)
                | Load::ProduceBesideFloor(_)
                | Load::Window { .. }
                | Load::WindowWithoutFsync { .. }
                | Load::Consume { readers: Readers::Cached(1), .. }
                | Load::EndToEnd { .. }
                | Load::Polling { .. }
                | Load::Topics
                | Load::Transactions { .. }
                | Load::Encrypted(_)
        )
    }

    /// How long the leg of a warm-up may run, so that the whole leg takes about `share`.
    pub fn warm_up_duration(&self, share: Duration) -> Duration {
        match self.load {
            Load::EndToEnd { .. } | Load::Polling { .. } => share / 3,
            Load::Encrypted(_) | Load::ProduceBesideFloor(_) => share / 2,
            _ => share,
        }
    }
}

impl Load {
    fn measure(&self, leg: &Leg<'_>) -> Result<Measurement, Failure> {
        match self {
            Load::Produce(shape) => produce::run(leg, shape),
            Load::ProduceBesideFloor(shape) => produce::run_beside_floor(leg, shape),
            Load::Defaults(shape) => defaults::run(leg, shape),
            Load::Window { partitions } => window::run(leg, *partitions),
            Load::WindowWithoutFsync { partitions } => window::run_without_fsync(leg, *partitions),
            Load::Consume { batch_bytes, readers } => consume::run(leg, *batch_bytes, *readers),
            Load::EndToEnd { records_per_second, value_bytes } => {
                latency::run_beside_floor(leg, *records_per_second, *value_bytes)
            }
            Load::Polling { records_per_second, value_bytes } => {
                latency::run_polling(leg, *records_per_second, *value_bytes)
            }
            Load::BesideWriter { records_per_second, value_bytes } => {
                latency::run_beside_writer(leg, *records_per_second, *value_bytes)
            }
            Load::Start => start::time(leg),
            Load::Idle => start::idle(leg),
            Load::Connections { count } => connections::run(leg, *count),
            Load::Partitions { count } => partitions::run(leg, *count),
            Load::Topics => topics::run(leg),
            Load::Rebalance { members, protocol, holds } => rebalance::run(leg, *members, *protocol, *holds),
            Load::Transactions { producers } => transactions::run(leg, *producers),
            Load::Durable { connections } => durable::run(leg, *connections),
            Load::Compaction(content) => compaction::run(leg, content),
            Load::Flood { records_per_second, value_bytes } => flood::run(leg, *records_per_second, *value_bytes),
            Load::Encrypted(load) => encrypted::run(leg, |leg| load.measure(leg)),
            Load::Cluster(..) | Load::IdleClusterCost => {
                Err(Failure::new("this load needs a cluster, not a single node"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selection_keeps_the_order_of_the_table_and_rejects_unknown_names() {
        let names = ["start", "produce-16kb"].map(str::to_owned);
        let selected: Vec<_> = Row::select(&names).unwrap().iter().map(|row| row.name).collect();
        assert_eq!(selected, ["produce-16kb", "start"]);
        assert_eq!(Row::select(&[]).unwrap().len(), Row::all().count() - 1);
        assert!(Row::select(&["strat".to_owned()]).is_err());
    }

    #[test]
    fn cluster_selects_all_rows_on_three_nodes_but_one() {
        let selected = Row::select(&["cluster".to_owned()]).unwrap();
        assert_eq!(selected.len(), Row::all().count() - table::ROWS.len() - 1);
        assert!(selected.iter().all(|row| row.name.starts_with("cluster-")));
    }

    #[test]
    fn soak_runs_only_by_name() {
        let has_soak = |names: &[String]| Row::select(names).unwrap().iter().any(|row| row.name == "cluster-soak");
        assert!(has_soak(&["cluster-soak".to_owned()]));
        assert!(!has_soak(&["cluster".to_owned()]) && !has_soak(&[]));
    }
}
