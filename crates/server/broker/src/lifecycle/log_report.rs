//! Describes the logs that have no leader, so that the controller can elect the best one
//! (`metadata/src/controller/best_log.rs`).

use broker_state::node::Node;
use metadata::ClusterImage;
use metadata::controller::{Completeness, LogReport, ReportedLog};
use replica_manager::directories::leaderless::Key;
use replica_manager::directories::{IncompleteEnd, Remains, is_electable};
use types::{LeaderEpoch, NO_EPOCH, NO_NODE, Uuid};

/// The report for a heartbeat; `None` if every replica has a leader.
pub(crate) fn report(node: &Node) -> Option<LogReport> {
    // The image comes first, so that the list is at least as new.
    let image = node.cluster.image();
    let mut report = LogReport::default();
    // `inherited` describes the logs as this process found them at its start. A replica is *unconfirmed* if it is
    // electable only because of what an earlier process held, so it is no more complete than those logs.
    let (inherited, replicas) = node.directories.log_reports.leaderless()?;

    // The checks of the files cannot find every loss. So for one session timeout the election waits for the other
    // replicas, which are probably starting too.
    let session = tasks::millis(node.settings.get_int("broker.session.timeout.ms"));
    let inherited_completeness = match inherited.completeness {
        Completeness::Intact if node.clock.monotonic() < inherited.registered_at + session => Completeness::JustStarted,
        completeness => completeness,
    };
    // The covered brokers are fenced ones whose committed records this broker has fsynced, so an election need not wait
    // for them.
    report.covered = node.directories.log_reports.covered().unwrap_or_default();
    report.has_rebooted = inherited.has_rebooted;

    for (key, is_unconfirmed) in replicas {
        let registration = image.topic_by_id(key.0).and_then(|topic| topic.partitions.get(&key.1));
        // `is_electable` means that the controller trusts this replica to have all committed records.
        let is_confirmed =
            !is_unconfirmed && registration.is_some_and(|registration| is_electable(registration, node.id));
        let completeness = if is_confirmed { Completeness::Complete } else { inherited_completeness };
        report.logs.extend(describe(node, &image, key, completeness).map(|log| (key, log)));
        // `missing` says whether the log lacks its first segments or some in the middle.
        report.incomplete.extend(remains(node, &image, key).map(|remains| (key, remains.missing())));
        report.deletions.extend(deleted_epoch(node, key).map(|epoch| (key, epoch)));
    }

    Some(report)
}

/// What is left of an incomplete log, one that lacks segments, if the controller may elect it as it is.
fn remains(node: &Node, image: &ClusterImage, (topic_id, number): Key) -> Option<Remains> {
    let topic = image.topic_by_id(topic_id)?;
    let registration = topic.partitions.get(&number)?;
    // An incomplete replica is assigned to the directory LOST. This node's publisher recognizes the election by the end
    // of that assignment, so it must have seen the assignment first.
    if registration.directory_of(node.id) != Some(Uuid::DIRECTORY_LOST) {
        return None;
    }
    match node.broker().partitions.topic_by_id(topic_id).and_then(|topic| topic.partition(number)) {
        Some(replica) => node.directories.remains_of_open(&replica, registration, node.id),
        None => node.directories.remains(&topic.name, number),
    }
}

/// The highest leader epoch that DeleteRecords has deleted, if the log still starts where that request moved its start.
fn deleted_epoch(node: &Node, (topic_id, number): Key) -> Option<LeaderEpoch> {
    let start = node.broker().partitions.topic_by_id(topic_id)?.partition(number)?.explained_log_start();
    start.deletion.filter(|deletion| deletion.offset == start.offset).map(|deletion| deletion.epoch)
}

/// Describes this broker's log of a partition without a leader. `None` if the partition is gone or has a leader, if the
/// replica's role has changed since the image, or if the log's leader epochs cannot be read.
/// `completeness` is how far the election may trust the log to have all its records, unless this finds a defect in it.
fn describe(node: &Node, image: &ClusterImage, key: Key, completeness: Completeness) -> Option<ReportedLog> {
    let topic = image.topic_by_id(key.0)?;
    let number = key.1;
    let registration = topic.partitions.get(&number).filter(|partition| !partition.has_leader())?;
    let leader_epoch = registration.leader_epoch;

    let without_log = |completeness| ReportedLog {
        leader_epoch,
        last_epoch: NO_EPOCH,
        last_epoch_start: 0,
        high_watermark: 0,
        start_offset: 0,
        end_offset: 0,
        completeness,
    };
    // An incomplete log lacks segments. It counts as `Unreadable`, like a corrupt one, but its end is known.
    let incomplete =
        |IncompleteEnd { start_offset, last_epoch, last_epoch_start, offset, high_watermark }| ReportedLog {
            last_epoch,
            last_epoch_start,
            start_offset,
            end_offset: offset,
            high_watermark,
            ..without_log(Completeness::Unreadable)
        };

    let directories = &node.directories;
    // Without an open replica, the log is incomplete, unreadable or absent.
    let Some(replica) = node.broker().partitions.topic_by_id(topic.id).and_then(|topic| topic.partition(number)) else {
        if let Some(end) = directories.incomplete_end(&topic.name, number) {
            return Some(incomplete(end));
        }
        // Records may exist in a corrupt log, in an old log that was set aside (`replaced`), or in a failed directory.
        // An `Unreadable` log has an unknown end, whereas a `Doubtful` one is empty here and may have lost records.
        let may_exist = directories.is_damaged(&topic.name, number)
            || directories.replaced.may_exceed(&topic.name, number, 0)
            || directories.iter().any(|directory| directory.is_offline());
        return Some(without_log(if may_exist { Completeness::Unreadable } else { Completeness::Doubtful }));
    };

    if directories.at(replica.directory())?.failure().is_some() {
        return Some(without_log(Completeness::Unreadable));
    }
    // The replica was opened without its first segments.
    if let Some(remains) = directories.remains_of_open(&replica, registration, node.id) {
        // The end offset is final only once the replica has stopped following in this leader epoch.
        return (replica.current_leader() == (NO_NODE, leader_epoch)).then(|| incomplete(remains.end));
    }

    // This is the position from which the replica would fetch, so `fetch_offset` is its log end offset.
    let position = replica.position(leader_epoch);
    // An incomplete log was set aside, and the leader was lost before this replica had fetched anything in its place.
    // So that old log is reported, unless the controller trusts this replica to have all committed records.
    if let Some(end) = directories.incomplete_end(&topic.name, number)
        && position.fetch_offset == 0
        && !is_electable(registration, node.id)
    {
        return Some(incomplete(end));
    }

    // The replica is being fetched again, and the old log that it replaces may reach further.
    let is_partial = directories.replaced.may_exceed(&topic.name, number, position.fetch_offset);
    // A log with a hole must lose against a whole one that is as long.
    let completeness = if replica.is_damaged() { Completeness::Doubtful } else { completeness };
    // The election uses the start of the last epoch only if it is at or above the high watermark. Looking it up can
    // read a file, so a log that is committed to its end reports -1 instead.
    let last_epoch_start = match replica.high_watermark() < position.fetch_offset {
        true => replica.log().epoch_starts().ok()?.last().map_or(-1, |epoch| epoch.start_offset),
        false => -1,
    };

    // The role is checked last, so that the offsets are known to be from this leader epoch. `plausible_epoch` guards
    // against a corrupt epoch in the last batch, which would win against longer logs.
    (replica.current_leader() == (NO_NODE, leader_epoch)).then_some(ReportedLog {
        leader_epoch,
        last_epoch: replica.plausible_epoch(position.last_fetched_epoch, leader_epoch).ok()?,
        last_epoch_start,
        high_watermark: replica.high_watermark(),
        start_offset: position.log_start,
        end_offset: position.fetch_offset,
        completeness: if is_partial { Completeness::Partial } else { completeness },
    })
}
