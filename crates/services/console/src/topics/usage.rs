//! Sizes and rates of topics. Each broker reports its part in one request, whatever the number of topics.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use types::NodeId;
use vltava_client::{Admin, AdminError};
use wire::DescribeActivityRequest;
use wire::describe_activity_response::Topic;

use crate::frame::{Context, Error};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One topic, added up over the brokers.
#[derive(Default, Serialize)]
pub(crate) struct Usage {
    pub(crate) name: String,
    pub(super) is_internal: bool,
    pub(super) partitions: i32,
    pub(super) replication_factor: i32,
    pub(super) offline: i32,
    pub(super) under_replicated: i32,
    pub(super) reassigning: i32,
    /// Whether a leader may not have reported its part of the sums below.
    pub(super) is_partial: bool,
    /// The size of the leaders' logs.
    pub(super) bytes: i64,
    pub(super) bytes_with_replicas: i64,
    /// The distance between the first and the last offsets. Compaction and transaction markers are not subtracted.
    pub(super) records: i64,
    pub(super) records_in_per_second: f64,
    pub(crate) bytes_in_per_second: f64,
    pub(crate) bytes_out_per_second: f64,
    /// The brokers that are not fenced and do not respond.
    #[serde(skip)]
    pub(super) unreachable: Vec<NodeId>,
    /// The leader's log of each partition, if the request asked for replicas.
    #[serde(skip)]
    pub(super) logs: BTreeMap<i32, Log>,
}

#[derive(Clone, Copy)]
pub(super) struct Log {
    pub(super) bytes: i64,
    pub(super) start_offset: i64,
    pub(super) end_offset: i64,
}

impl Usage {
    /// What the metadata says about a topic. The sums start at 0.
    fn of(topic: &Topic) -> Usage {
        Usage {
            name: topic.name.to_string(),
            is_internal: topic.is_internal,
            partitions: topic.partition_count,
            replication_factor: topic.replication_factor,
            offline: topic.offline_count,
            under_replicated: topic.under_replicated_count,
            reassigning: topic.reassigning_count,
            ..Usage::default()
        }
    }

    /// Marks a sum that lacks a partition.
    pub(super) fn at_least(&self, sum: String) -> String {
        if self.is_partial { format!("≥ {sum}") } else { sum }
    }

    /// Adds one broker's part.
    fn add(&mut self, part: &Topic) {
        self.bytes += part.leader_bytes;
        self.bytes_with_replicas += part.replica_bytes;
        self.records += part.records;
        self.records_in_per_second += part.records_in_per_sec;
        self.bytes_in_per_second += part.bytes_in_per_sec;
        self.bytes_out_per_second += part.bytes_out_per_sec;
        self.logs.extend(part.replicas.iter().filter(|replica| replica.is_leader).map(|replica| {
            (
                replica.partition,
                Log {
                    bytes: replica.size_bytes,
                    start_offset: replica.log_start_offset,
                    end_offset: replica.high_watermark,
                },
            )
        }));
    }
}

/// The selected topics by name, and the number of topics that match without `skip` and `limit`. `selection` has these
/// two and the filter, as a request of Vltava's own API DescribeActivity. Fails if the brokers cannot be listed, or if
/// none of them reports.
pub(crate) async fn gather(
    context: &Context,
    selection: DescribeActivityRequest,
) -> Result<(Vec<Usage>, usize), Error> {
    let admin = context.admin();
    let brokers = active_brokers(&admin).await?;
    let request = DescribeActivityRequest { include_topics: true, ..selection };

    let mut topics = BTreeMap::new();
    let mut total = None;
    let mut failure = None;
    let mut unreachable = Vec::new();
    for (broker, response) in admin.describe_activity(&brokers, &request).await {
        let response = match response {
            Ok(response) => response,
            Err(error) => {
                // This adds the sentence to the page's notice about missing information.
                context.missing(format!("Sizes and rates leave out broker {broker}: {error}"));
                // A broker that rejects the request is running.
                if !crate::survey::is_rejection(&error) {
                    unreachable.push(broker);
                }
                failure = Some(error.into());
                continue;
            }
        };
        // Each broker counts all topics of the cluster, so the numbers are not added up.
        total = total.max(usize::try_from(response.topic_count).ok());
        for topic in &response.topics {
            topics.entry(topic.name.clone()).or_insert_with(|| Usage::of(topic)).add(topic);
        }
    }

    for topic in topics.values_mut() {
        // An offline partition has no leader to report it.
        topic.is_partial = topic.offline > 0 || failure.is_some();
        // The console also counts the topics of Vltava's services, and the configured ones, as internal.
        topic.is_internal |= context.config().service_topics.contains(&topic.name);
        topic.unreachable.clone_from(&unreachable);
    }

    let total =
        total.ok_or_else(|| failure.unwrap_or_else(|| Error::unavailable("The cluster has no active broker.")))?;
    Ok((topics.into_values().collect(), total))
}

/// Waits until the brokers have applied a change, so that the next page shows it. `is_applied` gets the topic's number
/// of partitions, or 0 if a broker does not know the topic.
pub(super) async fn until_visible(context: &Context, name: &str, is_applied: impl Fn(i32) -> bool) {
    let admin = context.admin();
    let names = Some(vec![name.into()]);
    let request = DescribeActivityRequest { include_topics: true, names, ..DescribeActivityRequest::default() };
    let applied = async {
        let brokers = active_brokers(&admin).await.unwrap_or_default();
        loop {
            let responses = admin.describe_activity(&brokers, &request).await;
            // Brokers that fail are not waited for.
            if responses
                .values()
                .flatten()
                .all(|response| is_applied(response.topics.first().map_or(0, |topic| topic.partition_count)))
            {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    // The change is committed either way.
    let _ = tokio::time::timeout(context.config().timeout, applied).await;
}

async fn active_brokers(admin: &Admin) -> Result<Vec<NodeId>, AdminError> {
    let include_fenced = false;
    Ok(admin.describe_cluster(include_fenced).await?.nodes.iter().map(|node| node.node.id).collect())
}
