//! A topic's first page: its size and rates, and its partitions with their leaders and ISR.

use std::time::Duration;

use activity::owners::{self, Claim, Owners};
use askama::Template;
use serde::Serialize;
use types::{NodeId, SharedSort};
use vltava_client::{ConfigEntry, ConfigResource, DescribeConfigs, PartitionDescription};
use wire::DescribeActivityRequest;

use super::last_use::Uses;
use super::usage::{self, Log, Usage};
use super::writes;
use crate::findings::{Findings, capitalized};
use crate::frame::{Context, Listing, Outcome, fmt, url};
use crate::history::{self, Panel};

/// Limits how long an unreachable broker delays the page for each request about tiers, configuration or owners.
const TIERS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize, Template)]
#[template(path = "topics/partitions.html")]
struct Page {
    name: String,
    id: String,
    /// Whose files or resources it comes from.
    owner: Option<String>,
    /// `tiered` or `diskless`.
    storage: Option<&'static str>,
    usage: Option<Usage>,
    /// Who has written and read it last.
    last_use: Option<String>,
    findings: Findings,
    /// The partitions that accept no writes with `acks=all`.
    without_writes: usize,
    graphs: Panel,
    partitions: Vec<Partition>,
    listing: Listing,
}

#[derive(Default, Serialize)]
struct Partition {
    partition: i32,
    leader: Option<NodeId>,
    replicas: Vec<NodeId>,
    isr: Vec<NodeId>,
    /// Why it accepts no writes with `acks=all`.
    obstacle: Option<&'static str>,
    start_offset: Option<i64>,
    end_offset: Option<i64>,
    bytes: Option<i64>,
    local_start_offset: Option<i64>,
    last_tiered_offset: Option<i64>,
}

impl Partition {
    /// `log` has the leader's offsets and size, if it has reported them.
    fn new(described: PartitionDescription, log: Option<Log>) -> Partition {
        let PartitionDescription { partition, leader, replicas, isr, .. } = described;
        let (start_offset, end_offset) = log.map(|log| (log.start_offset, log.end_offset)).unzip();
        Partition {
            partition,
            leader,
            replicas,
            isr,
            start_offset,
            end_offset,
            bytes: log.map(|log| log.bytes),
            ..Partition::default()
        }
    }

    /// The tone and the text of the partition's state.
    fn state(&self) -> (&'static str, &'static str) {
        match self.obstacle {
            Some(obstacle) => ("bad", obstacle),
            None if self.isr.len() < self.replicas.len() => ("warn", "Under-replicated"),
            None => ("ok", "In sync"),
        }
    }
}

/// Renders the page of the topic in the request's path. Only a failure to describe the topic fails it.
pub(super) async fn show(context: Context) -> Outcome {
    // DescribeActivity is Vltava's own API. Its responses become `usage`: the topic's rates, and its logs' offsets and
    // sizes.
    let names = Some(vec![context.name("topic").into()]);
    let selection = DescribeActivityRequest { names, include_replicas: true, ..DescribeActivityRequest::default() };
    let name = context.name("topic");
    let admin = context.admin().within(TIERS_TIMEOUT);
    // Findings are the problems that nodes report about the topic, and `uses` says who has written and read it last.
    // Its owner is the `vltava apply` or the Kubernetes operator that manages it.
    let (topic, usage, config, findings, graphs, uses, owners) = tokio::join!(
        super::describe(&context),
        usage::gather(&context, selection),
        admin.describe_configs([ConfigResource::topic(name)], DescribeConfigs::default()),
        Findings::of(&context, conditions::Subject { topic: Some(name.to_owned()), ..Default::default() }),
        history::graphs(&context, activity_reports::Subject::Topic(name.to_owned())),
        Uses::with_clients(&context, vec![name.to_owned()]),
        Owners::visible(&admin),
    );

    let topic = topic?;
    // `only` takes the result for the single topic. After an error, the page is built without the configuration.
    let config = super::only(config).unwrap_or_default();
    // `partial` turns an error into a notice on the page.
    let usage = context.partial("Sizes and rates", usage).and_then(|(mut topics, _)| topics.pop());
    let log_of = |partition| usage.as_ref()?.logs.get(&partition).copied();
    let rows = topic.partitions.into_iter().map(|partition| (log_of(partition.partition), partition));
    let mut partitions: Vec<Partition> = rows.map(|(log, described)| Partition::new(described, log)).collect();

    let unreachable = usage.as_ref().map_or(&[][..], |usage| &usage.unreachable);
    for partition in &mut partitions {
        partition.obstacle = writes::obstacle(
            partition.leader,
            &partition.isr,
            writes::min_isr(&config, partition.replicas.len()),
            unreachable,
        );
    }
    let without_writes = partitions.iter().filter(|partition| partition.obstacle.is_some()).count();

    let mut listing = Listing::new(&context, "partition");
    // `shared_sort_by_key` is a `sort_by_key` that compiles to less code. These orders are ascending, and `page_of`
    // reverses them if the user has chosen that. By state, the worst partitions come first.
    match listing.sort.as_str() {
        "leader" => partitions.shared_sort_by_key(|partition| partition.leader),
        "state" => partitions.shared_sort_by_key(|partition| {
            (partition.obstacle.is_none(), partition.isr.len() == partition.replicas.len())
        }),
        "size" => partitions.shared_sort_by_key(|partition| partition.bytes),
        _ => {}
    }

    let mut partitions = listing.page_of(partitions);
    // The tiers cost requests to the leaders, so they are read only for the partitions on this page.
    let storage = add_tiers(&context, &topic.name, &config, &mut partitions).await;
    let page = Page {
        name: topic.name,
        id: topic.id.to_string(),
        owner: owners.claim_on(owners::TOPIC, name).map(Claim::summary),
        storage,
        usage,
        last_use: summary(&uses, name),
        findings,
        without_writes,
        graphs,
        partitions,
        listing,
    };
    context.page(&page.name, &page)
}

/// A sentence about who has written and read the topic last. `None` if the brokers cannot tell.
fn summary(uses: &Uses, topic: &str) -> Option<String> {
    let usage = uses.topics.get(topic)?;
    let has_both = usage.last.written_ms.is_some() && usage.last.read_ms.is_some();
    // The summary says for how long there was no write or no read, which needs the reports of all brokers.
    (has_both || uses.last_use(topic).known_for_ms.is_some()).then(|| capitalized(&usage.summary(uses.now_ms)))
}

/// Fills in the first local and the last tiered offset of each partition of a tiered or diskless topic.
/// Returns the topic's kind. A user who may not read its configuration sees it as a local topic.
async fn add_tiers(
    context: &Context,
    topic: &str,
    config: &[ConfigEntry],
    partitions: &mut [Partition],
) -> Option<&'static str> {
    let admin = context.admin().within(TIERS_TIMEOUT);
    let kind = health::tiers::kind(config)?;
    // A request for a partition without a leader would wait for its timeout.
    let online: Vec<i32> =
        partitions.iter().filter(|partition| partition.leader.is_some()).map(|partition| partition.partition).collect();
    let found = health::tiers::read(&admin, topic, &online).await;
    for partition in partitions {
        let tiers = found.get(&partition.partition).copied().unwrap_or_default();
        partition.local_start_offset = tiers.local_start;
        partition.last_tiered_offset = tiers.last_tiered;
    }
    Some(kind)
}
