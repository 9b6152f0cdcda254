//! The unfit nodes: those that have given up their work because of a problem such as a hung disk. Each broker knows
//! them all, so this also names the cause for a node that does not respond. Apache Kafka reports none.

use std::collections::BTreeMap;

use conditions::table::cluster::FREE_SPACE;
use types::NodeId;
use wire::fitness::{Cause, Problem, Stage};
use wire::{DescribeActivityRequest, DescribeActivityResponse, FitnessData};

use crate::finding::{Finding, Severity};
use crate::remedies::{NODE_FILE, before_stop};

/// The problems of each unfit node.
pub type Unfit = BTreeMap<NodeId, Vec<Problem>>;

/// Makes a request include the unfit nodes.
pub(crate) fn request(mut request: DescribeActivityRequest) -> DescribeActivityRequest {
    request.set_wants_fitness(true);
    request
}

/// The unfit nodes in the brokers' responses. A broker's report about itself is the latest.
/// So it replaces what other brokers say of that node. Problems that are only suspected are left out.
pub fn unfit<'r>(responses: impl Iterator<Item = (NodeId, &'r DescribeActivityResponse)>) -> Unfit {
    let mut unfit = Unfit::new();
    for (broker, response) in responses {
        for (node, report) in response.fitness().iter().flat_map(FitnessData::reports) {
            if node == broker || !unfit.contains_key(&node) {
                unfit.insert(node, report.established().cloned().collect());
            }
        }
    }
    unfit.retain(|_, problems| !problems.is_empty());
    unfit
}

/// One finding for each problem. A finding is what a health check prints: a headline, the cause and a remedy.
pub(crate) fn findings(unfit: &Unfit, severity: Severity) -> impl Iterator<Item = Finding> {
    let problems = unfit.iter().flat_map(|(id, problems)| problems.iter().map(move |problem| (*id, problem)));
    problems.map(move |(id, problem)| {
        // Two causes get a more specific remedy than their general one. `NODE_FILE` is the usual path of
        // server.properties, and `FREE_SPACE` lists the ways to free a disk.
        let remedy = match problem.cause {
            Cause::DeniedStore => {
                format!("run `vltava store check {NODE_FILE}` on the node, and correct its credentials or its network")
            }
            Cause::FullDisk => FREE_SPACE.to_owned(),
            other => other.remedy().to_owned(),
        };
        let mut remedy = format!("{remedy}; the node then returns by itself");
        // The remedy for stale metadata can include a restart, so `before_stop` adds the advice to check first that
        // the node is safe to stop.
        if problem.cause == Cause::StaleMetadata {
            remedy += &format!("; {}", before_stop(id));
        }
        Finding::new(severity, problem.cause.name(), headline(id, problem))
            .cause(problem.describe())
            .remedy(remedy)
            .nodes([id])
    })
}

fn headline(id: NodeId, problem: &Problem) -> String {
    match problem.cause {
        _ if problem.stage == Stage::Recovering => format!("node {id} is recovering and gets no work back yet"),
        Cause::HungDisk => format!("a disk of node {id} hangs"),
        Cause::FullDisk => format!("a disk of broker {id} is full and rejects writes"),
        Cause::StaleMetadata => format!("broker {id} has stale metadata"),
        Cause::DeniedStore => format!("broker {id} cannot write to the object store"),
    }
}

#[cfg(test)]
mod tests {
    use wire::Message;
    use wire::fitness::Report;

    use super::*;

    #[test]
    fn request_for_alerts_and_fitness_can_be_encoded() {
        crate::alerts::request(DescribeActivityRequest::default()).to_bytes(0).unwrap();
    }

    #[test]
    fn silent_node_is_known_from_the_others_and_a_responding_one_from_itself() {
        let report = |stage| {
            let problem = Problem { cause: Cause::HungDisk, stage, directory: types::Uuid::ZERO, path: "/a".into() };
            Report { problems: vec![problem], ..Report::default() }
        };
        let response = |reports: &[(NodeId, Report)]| {
            let mut response = DescribeActivityResponse::default();
            response.set_fitness(&FitnessData::of(reports.iter().map(|(id, it)| (id, it))));
            response
        };
        let first =
            response(&[(1, report(Stage::Suspected)), (2, report(Stage::Confirmed)), (3, report(Stage::Confirmed))]);
        let second = response(&[(2, Report::default())]);
        let found: Vec<Finding> = findings(&unfit([(1, &first), (2, &second)].into_iter()), Severity::Error).collect();
        assert_eq!(found.iter().map(|it| (it.check, &it.nodes[..])).collect::<Vec<_>>(), [("hung-disk", &[3][..])]);
    }
}
