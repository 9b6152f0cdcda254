//! Reconstructs the log from the clients' observations, and checks what they should have read.

use std::collections::{BTreeMap, BTreeSet};

use super::{Anomaly, Finding, History, Operation, Outcome, Place, Step, cycles, polls};

/// The known content of each partition, reconstructed from all writes and reads.
#[derive(Debug, Default)]
pub(super) struct Log<'h> {
    /// The operation that wrote each value.
    pub(super) writers: BTreeMap<u64, &'h Operation>,
    /// The values that were reported for each offset.
    pub(super) values: BTreeMap<&'h Place, BTreeMap<i64, BTreeSet<u64>>>,
    /// The values that any client has read.
    pub(super) read: BTreeSet<u64>,
}

/// Returns all anomalies of a history. Its last polls must have read every partition to its end.
pub fn check(history: &History) -> Vec<Finding> {
    let log = Log::of(history);
    let mut findings = Vec::new();
    log.check_offsets(&mut findings);
    log.check_lost(&mut findings);
    check_reads(history, &log, &mut findings);
    polls::check_polls(history, &log, &mut findings);
    polls::check_sends(history, &mut findings);
    cycles::check(history, &log, &mut findings);
    findings
}

pub(super) fn finding(anomaly: Anomaly, what: String) -> Finding {
    Finding { anomaly, what }
}

impl<'h> Log<'h> {
    fn of(history: &'h History) -> Log<'h> {
        let mut log = Log::default();
        for operation in &history.0 {
            for step in &operation.steps {
                match step {
                    Step::Send { place, value, offset } => {
                        log.writers.insert(*value, operation);
                        if let Some(offset) = offset {
                            log.note(place, *offset, *value);
                        }
                    }
                    Step::Poll(records) => {
                        for (place, offset, value) in records {
                            log.note(place, *offset, *value);
                            log.read.insert(*value);
                        }
                    }
                    Step::Moved => {}
                }
            }
        }
        log
    }

    fn note(&mut self, place: &'h Place, offset: i64, value: u64) {
        self.values.entry(place).or_default().entry(offset).or_default().insert(value);
    }

    /// Whether `read_committed` consumers must see this value.
    pub(super) fn is_certain(&self, value: u64) -> bool {
        self.read.contains(&value) || self.writers.get(&value).is_some_and(|writer| writer.outcome == Outcome::Done)
    }

    fn check_offsets(&self, findings: &mut Vec<Finding>) {
        for (place, offsets) in &self.values {
            let mut places: BTreeMap<u64, i64> = BTreeMap::new();
            for (&offset, values) in offsets {
                if values.len() > 1 {
                    findings.push(finding(
                        Anomaly::InconsistentOffsets,
                        format!("{place:?} has the values {values:?} at offset {offset}"),
                    ));
                }
                for &value in values {
                    if let Some(before) = places.insert(value, offset) {
                        let what = format!("{place:?} has the value {value} at the offsets {before} and {offset}");
                        findings.push(finding(Anomaly::Duplicate, what));
                    }
                }
            }
        }
    }

    /// Finds acknowledged values that no client has read. Such a value is lost if a later one was read, and otherwise
    /// unseen.
    fn check_lost(&self, findings: &mut Vec<Finding>) {
        for (value, writer) in self.writers.iter().filter(|(value, _)| !self.read.contains(value)) {
            if writer.outcome != Outcome::Done {
                continue;
            }
            let sent = writer.steps.iter().find_map(|step| match step {
                Step::Send { place, value: sent, offset } if sent == value => Some((place, *offset)),
                _ => None,
            });
            let Some((place, offset)) = sent else { continue };
            let last_read = self.values.get(place).and_then(|offsets| {
                let read = |values: &BTreeSet<u64>| values.iter().any(|value| self.read.contains(value));
                offsets.iter().rev().find(|(_, values)| read(values)).map(|(&offset, _)| offset)
            });
            let anomaly = if offset.is_some() && offset <= last_read { Anomaly::LostWrite } else { Anomaly::Unseen };
            let what = format!("{place:?} had the value {value} at {offset:?}; it was read up to {last_read:?}");
            findings.push(finding(anomaly, what));
        }
    }
}

/// Checks that `read_committed` consumers see no aborted or uncommitted value.
fn check_reads(history: &History, log: &Log<'_>, findings: &mut Vec<Finding>) {
    for operation in &history.0 {
        for step in &operation.steps {
            let Step::Poll(records) = step else { continue };
            for (place, offset, value) in records {
                let Some(writer) = log.writers.get(value) else { continue };
                let process = operation.process;
                let what = format!("process {process} read the value {value} at offset {offset} of {place:?}");
                if writer.outcome == Outcome::Failed {
                    findings.push(finding(Anomaly::AbortedRead, what));
                } else if writer.commit_began.is_some_and(|began| operation.ended < began) {
                    findings.push(finding(Anomaly::PrecommittedRead, what));
                }
            }
        }
    }
}
