//! A log report as a tagged field of BrokerHeartbeat. Apache Kafka's controller skips it.

use metadata::controller::{Completeness, LogReport, Missing, ReportedLog};
use types::LeaderEpoch;
use wire::log_report_data::{CoveredBroker, Log};
use wire::tags::{DELETION_TAG, LOG_REPORT_TAG, MISSING_RECORDS_TAG, REBOOTED_TAG};
use wire::{BrokerHeartbeatRequest, LogReportData, Message, UnknownTags};

/// In the order of their codes.
const COMPLETENESS: [Completeness; 5] = [
    Completeness::Unreadable,
    Completeness::Doubtful,
    Completeness::Intact,
    Completeness::Complete,
    Completeness::Partial,
];

/// In the order of their codes.
const MISSING: [Missing; 2] = [Missing::Start, Missing::Middle];

pub fn attach(report: &LogReport, request: &mut BrokerHeartbeatRequest) {
    let logs = report.logs.iter().map(|(&(topic_id, partition), log)| Log {
        topic_id,
        partition,
        leader_epoch: log.leader_epoch,
        last_epoch: log.last_epoch,
        last_epoch_start: log.last_epoch_start,
        high_watermark: log.high_watermark,
        start_offset: log.start_offset,
        end_offset: log.end_offset,
        completeness: COMPLETENESS.iter().position(|it| *it == log.completeness).unwrap_or(0) as i8,
        unknown_tags: log_fields(
            report.deletions.get(&(topic_id, partition)),
            report.incomplete.get(&(topic_id, partition)),
        ),
    });
    let covered = report.covered.iter().map(|&(id, epoch)| CoveredBroker { id, epoch, ..Default::default() });
    let mut data = LogReportData { logs: logs.collect(), covered_brokers: covered.collect(), ..Default::default() };
    if report.has_rebooted {
        data.unknown_tags.push(REBOOTED_TAG, Default::default());
    }
    if let Ok(bytes) = data.to_bytes(0) {
        request.unknown_tags.push(LOG_REPORT_TAG, bytes);
    }
}

fn log_fields(epoch: Option<&LeaderEpoch>, missing: Option<&Missing>) -> UnknownTags {
    let mut tags = UnknownTags::default();
    epoch.into_iter().for_each(|epoch| tags.push(DELETION_TAG, epoch.to_be_bytes().to_vec().into()));
    if let Some(code) = MISSING.iter().position(|it| Some(it) == missing) {
        tags.push(MISSING_RECORDS_TAG, vec![code as u8].into());
    }
    tags
}

/// `None` if the request has no valid report.
pub fn read(request: &BrokerHeartbeatRequest) -> Option<LogReport> {
    let (_, bytes) = request.unknown_tags.as_slice().iter().find(|(tag, _)| *tag == LOG_REPORT_TAG)?;
    let (data, mut report) = (LogReportData::from_bytes(bytes.clone(), 0).ok()?, LogReport::default());
    let covered = data.covered_brokers.iter().take(metadata::controller::MAX_BROKERS);
    report.covered = covered.map(|it| (it.id, it.epoch)).collect();
    report.has_rebooted = data.unknown_tags.as_slice().iter().any(|(tag, _)| *tag == REBOOTED_TAG);
    for it in data.logs {
        let Log { leader_epoch, last_epoch, last_epoch_start, high_watermark, start_offset, end_offset, .. } = it;
        let completeness = *COMPLETENESS.get(usize::try_from(it.completeness).ok()?)?;
        let log = ReportedLog {
            leader_epoch,
            last_epoch,
            last_epoch_start,
            high_watermark,
            start_offset,
            end_offset,
            completeness,
        };
        let deletion = it.unknown_tags.as_slice().iter().find(|(tag, _)| *tag == DELETION_TAG);
        if let Some(epoch) = deletion.and_then(|(_, bytes)| bytes.first_chunk()) {
            report.deletions.insert((it.topic_id, it.partition), LeaderEpoch::from_be_bytes(*epoch));
        }
        let field = it.unknown_tags.as_slice().iter().find(|(tag, _)| *tag == MISSING_RECORDS_TAG);
        if let Some(missing) = field.and_then(|(_, bytes)| MISSING.get(usize::from(*bytes.first()?))) {
            report.incomplete.insert((it.topic_id, it.partition), *missing);
        }
        report.logs.insert((it.topic_id, it.partition), log);
    }
    Some(report)
}
