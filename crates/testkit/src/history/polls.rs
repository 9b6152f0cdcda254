//! Checks that each client reads and writes in order, both within an operation and between operations.

use std::collections::BTreeMap;

use super::check::{Log, finding};
use super::{Anomaly, Finding, History, Place, Step};

/// A client's last offset in a partition, and the operation in which it reached that offset.
type Position = (i64, usize);

pub(super) fn check_polls(history: &History, log: &Log<'_>, findings: &mut Vec<Finding>) {
    let mut positions: BTreeMap<usize, BTreeMap<&Place, Position>> = BTreeMap::new();
    for (number, operation) in history.0.iter().enumerate() {
        let positions = positions.entry(operation.process).or_default();
        for step in &operation.steps {
            match step {
                Step::Moved => positions.clear(),
                Step::Send { .. } => {}
                Step::Poll(records) => {
                    for (place, offset, _) in records {
                        let before = positions.insert(place, (*offset, number));
                        let Some((last, in_operation)) = before else { continue };
                        let who =
                            format!("process {} read {place:?} at {last} and then at {offset}", operation.process);
                        let within = in_operation == number;
                        if *offset <= last {
                            let anomaly = if within { Anomaly::IntNonmonotonicPoll } else { Anomaly::NonmonotonicPoll };
                            findings.push(finding(anomaly, who));
                        } else if let Some((skipped, value)) = skipped(log, place, last, *offset) {
                            let anomaly = if within { Anomaly::IntPollSkip } else { Anomaly::PollSkip };
                            findings.push(finding(anomaly, format!("{who}; {value} is at {skipped}")));
                        }
                    }
                }
            }
        }
    }
}

/// A record between two offsets that every reader must see.
fn skipped(log: &Log<'_>, place: &Place, last: i64, next: i64) -> Option<(i64, u64)> {
    let between = log.values.get(place)?.range(last + 1..next);
    let certain = |(&offset, values): (&i64, &std::collections::BTreeSet<u64>)| {
        values.iter().copied().find(|&value| log.is_certain(value)).map(|value| (offset, value))
    };
    between.into_iter().find_map(certain)
}

pub(super) fn check_sends(history: &History, findings: &mut Vec<Finding>) {
    let mut positions: BTreeMap<(usize, &Place), Position> = BTreeMap::new();
    for (number, operation) in history.0.iter().enumerate() {
        for step in &operation.steps {
            let Step::Send { place, offset: Some(offset), .. } = step else { continue };
            let before = positions.insert((operation.process, place), (*offset, number));
            if let Some((last, in_operation)) = before.filter(|(last, _)| offset <= last) {
                let within = in_operation == number;
                let anomaly = if within { Anomaly::IntNonmonotonicSend } else { Anomaly::NonmonotonicSend };
                let what = format!("process {} wrote to {place:?} at {last} and then at {offset}", operation.process);
                findings.push(finding(anomaly, what));
            }
        }
    }
}
