//! Reads the traffic of each partition, for a plan.
//!
//! Vltava's brokers report their means. For any other leader, the write rate is estimated from the offsets of the last
//! hour and the size of the log, and each record counts as fetched once.

use std::collections::{BTreeMap, BTreeSet};

use activity_reports::ActivityQuery;
use activity_reports::load::{LoadQuery, Mean};
use health::snapshot::{Partition, Snapshot};
use types::{NodeId, Offset, TimestampMs, TopicPartition};
use vltava_client::{Admin, IsolationLevel, OffsetSpec};

/// The time over which a write rate is estimated.
const ESTIMATED_SECONDS: u64 = 3_600;

/// Adds each partition's bytes written and served per second to a snapshot that has the log directories. Rates that
/// cannot be read stay zero. Estimates and gaps are noted in `admin.unknowns()`, which a command shows with its result.
///
/// It also sets `snapshot.draining`: the brokers that the cluster's automatic replica balancer is emptying, and that a
/// reassignment plan therefore must not fill.
pub async fn read(admin: &Admin, snapshot: &mut Snapshot, now_ms: TimestampMs) {
    let query = ActivityQuery {
        // `for_plan` lists every replica that has had traffic, and not only those that serve clients now.
        load: Some(LoadQuery { limit: usize::MAX, for_plan: true }),
        balancer: true,
        ..ActivityQuery::default()
    };
    // The closure recognizes the report of a broker whose version knows the query. If the brokers cannot be listed,
    // there is no report, and all rates are estimated below.
    let reports = activity::ask_all(admin, &query, |report| report.load.is_some()).await.unwrap_or_default();
    let reporting: BTreeSet<NodeId> = reports.of_brokers.keys().copied().collect();
    let statuses = reports.of_brokers.values().filter_map(|broker| broker.balancer.as_ref());
    snapshot.draining =
        statuses.filter(|status| status.is_enabled).flat_map(|status| status.draining.clone()).collect();

    for id in snapshot.brokers.keys().filter(|id| !snapshot.is_alive(**id)) {
        admin.unknowns().note(format!("broker {id} is down or unreachable, so its sizes and traffic are unknown"));
    }

    let loads = reports.of_brokers.iter().filter_map(|(id, broker)| Some((*id, broker.load.as_ref()?)));
    snapshot.rack_reads = loads.map(|(id, load)| (id, load.rack_reads)).collect();

    // A `Mean` is a number of bytes with the time in which they were observed. The leader may have changed, so the
    // observations of all replicas add up to the partition's bytes written and served.
    let mut means: BTreeMap<TopicPartition, [Mean; 2]> = BTreeMap::new();
    for replica in reports.of_brokers.into_values().flat_map(|broker| broker.load).flat_map(|load| load.replicas) {
        let [written, served] = means.entry(TopicPartition::new(replica.topic, replica.partition)).or_default();
        written.add(replica.written);
        served.add(replica.served);
    }
    snapshot.rates = means.into_iter().map(|(key, means)| (key, means.map(Mean::rate))).collect();

    // The rest estimates the partitions whose leaders have reported nothing. An empty one has no traffic.
    let is_unreported =
        |partition: &&Partition| partition.leader.is_some_and(|id| snapshot.is_alive(id) && !reporting.contains(&id));
    // `size_of` is the size of the partition's largest replica in the snapshot's log directories.
    let sizes = snapshot
        .partitions
        .iter()
        .filter(is_unreported)
        .map(|partition| (partition.key.clone(), snapshot.size_of(partition)));
    let sizes: BTreeMap<TopicPartition, u64> = sizes.filter(|(_, size)| *size > 0).collect();
    if sizes.is_empty() {
        return;
    }

    let leaders = snapshot
        .partitions
        .iter()
        .filter(|partition| sizes.contains_key(&partition.key))
        .filter_map(|partition| partition.leader);
    let leaders: Vec<NodeId> = Vec::from_iter(BTreeSet::from_iter(leaders));
    admin.unknowns().note(format!(
        "the traffic of {} is not reported, so it is estimated from the offsets of the last hour",
        health::finding::named("broker", &leaders)
    ));

    let since = OffsetSpec::Timestamp(now_ms - 1_000 * ESTIMATED_SECONDS as TimestampMs);
    let starts = offsets(admin, &sizes, OffsetSpec::Earliest).await;
    let recent = offsets(admin, &sizes, since).await;
    let ends = offsets(admin, &sizes, OffsetSpec::Latest).await;
    for (key, size) in sizes {
        // A partition without a record in the last hour has no `recent` offset, so it gets no estimate.
        if let (Some(&start), Some(&recent), Some(&end)) = (starts.get(&key), recent.get(&key), ends.get(&key)) {
            // The estimate stands for both the written and the served bytes.
            snapshot.rates.insert(key, [estimate(size, start, recent, end); 2]);
        }
    }
}

/// Lists one offset of each of these partitions. It omits those that fail or have no such offset.
async fn offsets(
    admin: &Admin,
    of: &BTreeMap<TopicPartition, u64>,
    spec: OffsetSpec,
) -> BTreeMap<TopicPartition, Offset> {
    let wanted: Vec<(TopicPartition, OffsetSpec)> = of.keys().map(|key| (key.clone(), spec)).collect();
    let listed = admin.list_offsets(wanted, IsolationLevel::ReadUncommitted).await;
    listed.into_iter().filter_map(|(key, listed)| Some((key, listed.ok()?.offset?))).collect()
}

/// The part of a log's size that the offsets from `recent` on have, per second.
fn estimate(size: u64, start: Offset, recent: Offset, end: Offset) -> u64 {
    let all = end.saturating_sub(start).max(1);
    // The three offsets were listed at different times, so `recent` may lie outside the other two.
    let new = end.saturating_sub(recent).clamp(0, all);
    (size as f64 * new as f64 / all as f64) as u64 / ESTIMATED_SECONDS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_rate_follows_from_the_offsets_of_the_last_hour() {
        assert_eq!(estimate(36_000_000, 1_000, 1_900, 2_000), 1_000);
        // Retention and truncation can move offsets between the three requests.
        assert_eq!([estimate(3_600, 10, 0, 20), estimate(3_600, 10, 30, 20), estimate(3_600, 20, 20, 20)], [1, 0, 0]);
    }
}
