//! The reassignments in progress, and how much of each partition its new replicas have copied.

use askama::Template;
use serde::Serialize;
use vltava_client::describe_activity_response::Replica;
use vltava_client::{DescribeActivityRequest, Reassignment, TopicPartition};

use crate::brokers::{Runs, Status};
use crate::frame::{Context, Listing, Outcome, fmt, url};
use crate::survey::Survey;

#[derive(Serialize, Template)]
#[template(path = "operations/reassignments.html")]
struct Reassignments {
    run: Option<Status>,
    listing: Listing,
    reassignments: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    from: Vec<i32>,
    to: Vec<i32>,
    /// The size on the leader. `None` if the leader has not responded.
    size_bytes: Option<i64>,
    copies: Vec<NewReplica>,
}

#[derive(Serialize)]
struct NewReplica {
    broker: i32,
    /// The copied fraction. `None` if this broker or the leader has not reported its replica.
    progress: Option<f64>,
    records_behind: Option<i64>,
}

pub(super) async fn list(context: Context) -> Outcome {
    // The listing filters and pages the rows as the URL says. `partition` is the default sort column.
    let mut listing = Listing::new(&context, "partition");
    let all_partitions = None;
    let all = context.admin().list_partition_reassignments(all_partitions).await?;
    let shown = listing.page_of(all.into_iter().filter(|(key, _)| listing.matches(&key.to_string())).collect());
    let mut reassignments = Vec::new();
    // The progress comes from the sizes and offsets that each broker reports for its replicas of the page's topics.
    if !shown.is_empty() {
        let names = Some(shown.iter().map(|(key, _)| (&key.topic).into()).collect());
        let request =
            DescribeActivityRequest { include_topics: true, include_replicas: true, names, ..Default::default() };
        // A survey sends the request to each broker, and keeps the result of each.
        let survey = Survey::take(&context, &request).await?;
        survey.report_missing(&context, "replica sizes");
        reassignments.extend(shown.iter().map(|(key, reassignment)| Row::of(key, reassignment, &survey)));
    }
    // `Runs` has the state of a plan of replica moves that this console runs.
    context.page("Reassignments", &Reassignments { run: context.shared::<Runs>().status(), listing, reassignments })
}

impl Row {
    /// During a reassignment, `replicas` has both the old and the new replicas. `survey` has each broker's report of
    /// the sizes and offsets of its replicas.
    fn of(key: &TopicPartition, reassignment: &Reassignment, survey: &Survey) -> Row {
        let Reassignment { replicas, adding, removing } = reassignment;
        let without = |ids: &[i32]| replicas.iter().copied().filter(|id| !ids.contains(id)).collect();
        let leader = replicas.iter().filter_map(|id| replica(survey, *id, key)).find(|found| found.is_leader);
        let copies = adding.iter().map(|&broker| {
            let leader_and_copy = leader.zip(replica(survey, broker, key));
            NewReplica {
                broker,
                progress: leader_and_copy.map(|(leader, copy)| progress(leader, copy)),
                records_behind: leader_and_copy.map(|(leader, copy)| records_behind(leader, copy)),
            }
        });
        Row {
            topic: key.topic.to_string(),
            partition: key.partition,
            from: without(adding),
            to: without(removing),
            size_bytes: leader.map(|leader| leader.size_bytes),
            copies: copies.collect(),
        }
    }
}

/// A broker's report about its replica of a partition. `None` if it has not responded, or has no such replica.
fn replica<'a>(survey: &'a Survey, broker: i32, key: &TopicPartition) -> Option<&'a Replica> {
    let topics = &survey.results.get(&broker)?.as_ref().ok()?.topics;
    topics
        .iter()
        .find(|topic| topic.name == *key.topic)?
        .replicas
        .iter()
        .find(|replica| replica.partition == key.partition)
}

/// The committed records that a copy lacks. It does not need those before the leader's log start offset.
fn records_behind(leader: &Replica, copy: &Replica) -> i64 {
    (leader.high_watermark - copy.log_end_offset.max(leader.log_start_offset)).max(0)
}

/// Sizes can differ between complete replicas, so the offsets decide whether a copy is complete.
fn progress(leader: &Replica, copy: &Replica) -> f64 {
    match records_behind(leader, copy) {
        0 => 1.0,
        // An incomplete copy never shows as 100 %.
        _ => (copy.size_bytes as f64 / leader.size_bytes.max(1) as f64).min(0.99),
    }
}
