//! Finds dependency cycles: operations that have read each other's writes, directly or through other operations.
//!
//! An operation depends on those whose values it read, and on its client's previous operation. The check repeatedly
//! removes the operations without a dependency. The cycles remain, with the operations that depend on them.

use std::collections::BTreeMap;

use super::check::{Log, finding};
use super::{Anomaly, Finding, History, Step};

/// One operation, and one that comes after it.
type Edge = (usize, usize);

pub(super) fn check(history: &History, log: &Log<'_>, findings: &mut Vec<Finding>) {
    let operations = &history.0;
    let numbers: BTreeMap<u64, usize> = operations.iter().enumerate().map(|(number, it)| (it.began, number)).collect();
    let mut edges: Vec<Edge> = Vec::new();
    let mut last_of: BTreeMap<usize, usize> = BTreeMap::new();
    for (number, operation) in operations.iter().enumerate() {
        edges.extend(last_of.insert(operation.process, number).map(|before| (before, number)));
        for step in &operation.steps {
            let Step::Poll(records) = step else { continue };
            let writers = records.iter().filter_map(|(_, _, value)| numbers.get(&log.writers.get(value)?.began));
            edges.extend(writers.filter(|&&writer| writer != number).map(|&writer| (writer, number)));
        }
    }
    edges.sort_unstable();
    edges.dedup();
    let forward = without_beginnings(operations.len(), edges);
    let backward = without_beginnings(operations.len(), forward.into_iter().map(|(from, to)| (to, from)).collect());
    if !backward.is_empty() {
        let told: Vec<_> = backward.iter().take(5).map(|&(to, from)| (&operations[from], &operations[to])).collect();
        findings.push(finding(Anomaly::Cycle, format!("operations have read each other's values: {told:?}")));
    }
}

/// Repeatedly removes the nodes without an incoming edge, and returns the remaining edges.
fn without_beginnings(nodes: usize, mut edges: Vec<Edge>) -> Vec<Edge> {
    edges.sort_unstable();
    let mut ways_in = vec![0_usize; nodes];
    edges.iter().for_each(|&(_, to)| ways_in[to] += 1);
    let mut free: Vec<usize> = (0..nodes).filter(|&node| ways_in[node] == 0).collect();
    let mut taken = vec![false; nodes];
    while let Some(node) = free.pop() {
        taken[node] = true;
        let first = edges.partition_point(|&(from, _)| from < node);
        for &(_, to) in edges[first..].iter().take_while(|&&(from, _)| from == node) {
            ways_in[to] -= 1;
            if ways_in[to] == 0 {
                free.push(to);
            }
        }
    }
    edges.retain(|&(from, _)| !taken[from]);
    edges
}
