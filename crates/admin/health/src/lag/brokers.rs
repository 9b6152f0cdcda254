//! Lets the brokers search their logs. Unlike a fetch, that does not count as a use of the topic.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use activity_reports::backlog::{BacklogQuery, BacklogReport, MAX_QUERIES};
use activity_reports::{ActivityQuery, ActivityReport};
use types::{NodeId, Offset, TimestampMs, TopicPartition};
use vltava_client::Admin;
use wire::DescribeActivityRequest;

/// A broker that hangs must leave time for a fetch from the others.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The unread records from one offset on.
#[derive(Clone, Debug)]
pub struct Backlog {
    /// The offset of the oldest unread record, or the log's end.
    pub unread: Offset,
    /// Since when that record has waited, as the metrics count it.
    pub since_ms: Option<TimestampMs>,
    /// The offsets without a readable record, in order.
    pub gaps: Vec<Range<Offset>>,
    /// The offset up to which `gaps` is complete.
    pub gaps_end: Offset,
}

/// The backlogs by their index in `wanted`. One is missing if its leader runs Apache Kafka or does not respond, or if
/// the caller may not read the topic. The leader looks for gaps in `gap_bytes` of each log.
pub async fn backlogs(
    admin: &Admin,
    wanted: &[(TopicPartition, Offset)],
    gap_bytes: usize,
) -> BTreeMap<usize, Backlog> {
    let mut found = BTreeMap::new();
    let admin = admin.within(TIMEOUT.min(admin.timeout() / 2));
    for (number, part) in wanted.chunks(MAX_QUERIES).enumerate() {
        for (index, reports) in ask(&admin, part, gap_bytes).await {
            found.extend(combine(reports).map(|backlog| (number * MAX_QUERIES + index, backlog)));
        }
    }
    found
}

/// The reports for each index in `wanted`. It asks all brokers, because the partition's leader and the groups'
/// coordinators each know a part. Brokers that fail are left out.
async fn ask(
    admin: &Admin,
    wanted: &[(TopicPartition, Offset)],
    gap_bytes: usize,
) -> BTreeMap<usize, Vec<BacklogReport>> {
    let mut query = ActivityQuery::default();
    for (key, from) in wanted {
        let topic = key.topic.to_string();
        query.backlogs.push(BacklogQuery { topic, partition: key.partition, from: *from, gap_bytes });
    }
    let mut request = DescribeActivityRequest::default();
    // Despite its name, this field carries every kind of `ActivityQuery`, as JSON.
    request.set_traffic_query(serde_json::to_vec(&query).unwrap_or_default());
    let include_fenced = false;
    // If the brokers cannot be listed, the result is empty.
    let nodes = admin.describe_cluster(include_fenced).await.map(|cluster| cluster.nodes).unwrap_or_default();
    let brokers: Vec<NodeId> = nodes.iter().map(|node| node.node.id).collect();

    let mut by_index: BTreeMap<usize, Vec<BacklogReport>> = BTreeMap::new();
    // DescribeActivity is an API that only Vltava has. The call returns a `Result` for each broker.
    for response in admin.describe_activity(&brokers, &request).await.into_values().flatten() {
        let report: ActivityReport =
            serde_json::from_str(response.traffic_report().unwrap_or_default()).unwrap_or_default();
        // `index` is the position of the query in the request. It comes from a broker, so its range is checked.
        for backlog in report.backlogs.into_iter().filter(|backlog| backlog.index < wanted.len()) {
            by_index.entry(backlog.index).or_default().push(backlog);
        }
    }
    by_index
}

/// Merges the reports about one backlog. `None` without the leader's, which alone has the unread offset.
fn combine(mut reports: Vec<BacklogReport>) -> Option<Backlog> {
    let leader = reports.iter().position(|report| report.unread.is_some())?;
    let unread = reports[leader].unread?;
    // A coordinator whose lag metrics count the same record reports since when it has waited. That time takes
    // precedence, so that the result agrees with the metrics.
    let counted_ms = reports
        .iter()
        .filter_map(|report| report.waiting)
        .filter(|(offset, _)| *offset == unread)
        .map(|(_, since_ms)| since_ms)
        .max();
    // This is the last time at which a coordinator saw the log without that record.
    let absent_ms = reports.iter().filter_map(|report| report.absent_ms).max();

    let BacklogReport { timestamp_ms, gaps, gaps_end, .. } = reports.swap_remove(leader);
    // Without a timestamp there is no unread record, so nothing waits. A negative one means that the record has none.
    // Producers choose timestamps, but a record cannot have waited before it was appended, so `absent_ms` is the
    // earliest possible start.
    let since_ms =
        timestamp_ms.and_then(|at_ms| counted_ms.or(Some(at_ms).filter(|time_ms| *time_ms >= 0).max(absent_ms)));
    Some(Backlog { unread, since_ms, gaps, gaps_end })
}
