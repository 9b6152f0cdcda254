//! A log report as a tagged field of BrokerHeartbeat. Apache Kafka's controller skips it.

use metadata::controller::{Completeness, LogReport, Missing, ReportedLog};
use wire::log_report_data::{CoveredBroker, Log};
use wire::{BrokerHeartbeatRequest, LogReportData};

/// What a replica knows about the completeness of its log, in the order of the codes. A controller ignores a report
/// with a code that it does not know. So one that predates `JustStarted` elects only when that state has ended.
const COMPLETENESS: [Completeness; 6] = [
    Completeness::Unreadable,
    Completeness::Doubtful,
    Completeness::Intact,
    Completeness::Complete,
    Completeness::Partial,
    Completeness::JustStarted,
];

/// In the order of their codes.
const MISSING: [Missing; 2] = [Missing::Start, Missing::Middle];

/// Adds the report to a heartbeat. It describes the broker's replicas that have no leader, so that the controller can
/// compare the logs before it elects one.
pub fn attach(report: &LogReport, request: &mut BrokerHeartbeatRequest) {
    let logs = report.logs.iter().map(|(&(topic_id, partition), log)| {
        let mut entry = Log {
            topic_id,
            partition,
            leader_epoch: log.leader_epoch,
            last_epoch: log.last_epoch,
            last_epoch_start: log.last_epoch_start,
            high_watermark: log.high_watermark,
            start_offset: log.start_offset,
            end_offset: log.end_offset,
            completeness: COMPLETENESS.iter().position(|completeness| *completeness == log.completeness).unwrap_or(0)
                as i8,
            ..Default::default()
        };
        // If DeleteRecords has moved the log's start, this is the highest leader epoch that it deleted.
        entry.set_deletion_epoch(report.deletions.get(&(topic_id, partition)).copied());
        // An incomplete log lacks segments, at its start or in the middle.
        let missing = report.incomplete.get(&(topic_id, partition));
        entry.set_missing_records(MISSING.iter().position(|known| Some(known) == missing).map(|code| code as i8));
        entry
    });
    // These are fenced brokers whose committed records this broker has fsynced.
    let covered = report.covered.iter().map(|&(id, epoch)| CoveredBroker { id, epoch, ..Default::default() });
    let mut data = LogReportData { logs: logs.collect(), covered_brokers: covered.collect(), ..Default::default() };
    // After a restart of the machine, logs that look intact may come from a restored disk snapshot.
    data.set_has_rebooted(report.has_rebooted);
    request.set_log_report(&data);
}

/// The reverse of `attach`, which describes the fields. `None` if the request has no report, or one that cannot be
/// decoded.
pub fn read(request: &BrokerHeartbeatRequest) -> Option<LogReport> {
    let data = request.log_report().ok()?;
    let mut report = LogReport::default();
    // The limit bounds the memory that one request can take.
    let covered = data.covered_brokers.iter().take(metadata::controller::MAX_BROKERS);
    report.covered = covered.map(|broker| (broker.id, broker.epoch)).collect();
    report.has_rebooted = data.has_rebooted();

    for entry in data.logs {
        let Log { leader_epoch, last_epoch, last_epoch_start, high_watermark, start_offset, end_offset, .. } = entry;
        // An unknown completeness invalidates the whole report. An unknown code for missing records is only skipped.
        let completeness = *COMPLETENESS.get(usize::try_from(entry.completeness).ok()?)?;
        let log = ReportedLog {
            leader_epoch,
            last_epoch,
            last_epoch_start,
            high_watermark,
            start_offset,
            end_offset,
            completeness,
        };

        if let Some(epoch) = entry.deletion_epoch() {
            report.deletions.insert((entry.topic_id, entry.partition), epoch);
        }
        if let Some(missing) = entry.missing_records().and_then(|code| MISSING.get(usize::try_from(code).ok()?)) {
            report.incomplete.insert((entry.topic_id, entry.partition), *missing);
        }
        report.logs.insert((entry.topic_id, entry.partition), log);
    }
    Some(report)
}
