//! The problems that make a node unfit to do its work. Nodes exchange them in a tagged field of ApiVersions, and tools
//! read them in the same field of DescribeActivity. Apache Kafka and earlier builds skip the field.

use std::collections::BTreeMap;

use types::{NodeId, Str, Uuid};

use crate::{FitnessData, fitness_data};

/// The maximum number of problems that are kept for one node.
pub const MAX_PROBLEMS: usize = 64;
/// A longer path in a received report is dropped.
const MAX_PATH_BYTES: usize = 4_096;

/// Why a node is unfit. The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// A read, a write or an fsync does not return.
    HungDisk = 0,
    /// A log directory rejects producers for lack of space.
    FullDisk = 1,
    /// Committed metadata is not applied.
    StaleMetadata = 2,
    /// Writes to the object store fail or hang.
    DeniedStore = 3,
}

impl Cause {
    /// All causes, in the order of their numbers.
    pub const ALL: [Cause; 4] = [Cause::HungDisk, Cause::FullDisk, Cause::StaleMetadata, Cause::DeniedStore];

    /// The stable name, for checks and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Cause::HungDisk => "hung-disk",
            Cause::FullDisk => "full-disk",
            Cause::StaleMetadata => "stale-metadata",
            Cause::DeniedStore => "denied-store",
        }
    }

    /// What is wrong.
    pub fn text(self) -> &'static str {
        match self {
            Cause::HungDisk => "a disk hangs",
            Cause::FullDisk => "a disk is full",
            Cause::StaleMetadata => "the node's metadata is stale",
            Cause::DeniedStore => "the node cannot write to the object store",
        }
    }

    /// What an operator does about it.
    pub fn remedy(self) -> &'static str {
        match self {
            Cause::HungDisk => "check the volume and the kernel log, and replace the disk if it does not recover",
            Cause::FullDisk => "enlarge the disk, or free space as `vltava cluster health` advises",
            Cause::StaleMetadata => {
                "check the node's log, its metadata disk and its connection to the controllers, or restart it"
            }
            Cause::DeniedStore => {
                "run `vltava store check` with the node's file, and correct its credentials or its network"
            }
        }
    }

    /// Whether it stops all of the node's replicas. One hung disk does, because fetchers and metadata updates are
    /// shared.
    pub fn stops_node(self) -> bool {
        matches!(self, Cause::HungDisk | Cause::StaleMetadata)
    }
}

/// The stage of a problem. The numbers are sent between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It may still be transient. The other nodes test themselves for the same cause.
    Suspected = 0,
    /// The node gives up the work that a fitter one can take.
    Confirmed = 1,
    /// The cause has ended, and the node gets no work back yet.
    Recovering = 2,
}

/// One problem of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// Why the node is unfit.
    pub cause: Cause,
    /// The problem's stage.
    pub stage: Stage,
    /// The id of the affected directory. Zero if that directory has all replicas, or if the cause is not a disk.
    pub directory: Uuid,
    /// The path of the affected directory. Empty if the cause is not a disk.
    pub path: Str,
}

impl Problem {
    /// Whether the problem is more than a suspicion.
    pub fn is_established(&self) -> bool {
        self.stage != Stage::Suspected
    }

    /// The cause with its directory, without the remedy.
    pub fn describe(&self) -> String {
        let path = if self.path.is_empty() { String::new() } else { format!(" ({})", self.path) };
        let stage = if self.stage == Stage::Recovering { ", which has just ended" } else { "" };
        format!("{}{path}{stage}", self.cause.text())
    }
}

/// What one node reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The epoch of its broker, or -1.
    pub broker_epoch: i64,
    /// Its problems.
    pub problems: Vec<Problem>,
    /// The causes of other nodes' problems for which it has tested itself with success.
    pub passed: Vec<Cause>,
}

impl Report {
    /// The problems that are more than a suspicion.
    pub fn established(&self) -> impl Iterator<Item = &Problem> {
        self.problems.iter().filter(|problem| problem.is_established())
    }

    /// Whether the node has a problem with this cause, at any stage.
    pub fn has(&self, cause: Cause) -> bool {
        self.problems.iter().any(|problem| problem.cause == cause)
    }
}

/// The reports of several nodes.
pub type Reports = BTreeMap<NodeId, Report>;

impl FitnessData {
    /// Converts these reports to the content of the tagged field. `reports` is the inverse.
    pub fn of<'r>(reports: impl IntoIterator<Item = (&'r NodeId, &'r Report)>) -> FitnessData {
        let problem = |problem: &Problem| fitness_data::Problem {
            cause: problem.cause as i8,
            stage: problem.stage as i8,
            directory: problem.directory,
            path: problem.path.clone(),
            ..Default::default()
        };
        // `passed` is a bit set, in which each cause has the bit of its number.
        let nodes = reports.into_iter().map(|(&node_id, report)| fitness_data::Node {
            node_id,
            broker_epoch: report.broker_epoch,
            passed: report.passed.iter().fold(0, |bits, &cause| bits | (1 << cause as i32)),
            problems: report.problems.iter().map(problem).collect(),
            ..Default::default()
        });
        FitnessData { nodes: nodes.collect(), ..FitnessData::default() }
    }

    /// The reports in the message, without the problems that only a later version knows.
    pub fn reports(&self) -> Reports {
        let problem = |stored: &fitness_data::Problem| {
            let cause = Cause::ALL.into_iter().find(|&cause| cause as i8 == stored.cause)?;
            let stages = [Stage::Suspected, Stage::Confirmed, Stage::Recovering];
            let stage = stages.into_iter().find(|&stage| stage as i8 == stored.stage)?;
            // A copy, so that a stored report does not keep the buffer of its request.
            let path =
                Str::from(if stored.path.len() <= MAX_PATH_BYTES { stored.path.to_string() } else { String::new() });
            Some(Problem { cause, stage, directory: stored.directory, path })
        };
        let reports = self.nodes.iter().map(|node| {
            // `passed` is a bit set, in which each cause has the bit of its number.
            let passed = Cause::ALL.into_iter().filter(|&cause| node.passed & (1 << cause as i32) != 0).collect();
            let problems = node.problems.iter().filter_map(problem).take(MAX_PROBLEMS).collect();
            (node.node_id, Report { broker_epoch: node.broker_epoch, problems, passed })
        });
        reports.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_round_trip_and_unknown_causes_are_skipped() {
        let problem =
            Problem { cause: Cause::FullDisk, stage: Stage::Recovering, directory: Uuid::ZERO, path: "/a".into() };
        let report = Report { broker_epoch: 7, problems: vec![problem], passed: vec![Cause::DeniedStore] };
        let reports = Reports::from([(3, report)]);
        let mut data = FitnessData::of(&reports);
        data.nodes[0].problems.push(fitness_data::Problem { cause: 100, ..Default::default() });
        let mut request = crate::ApiVersionsRequest::default();
        request.set_fitness(&data);
        assert_eq!(request.fitness().unwrap().reports(), reports);
    }
}
