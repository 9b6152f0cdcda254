//! A topic's first page: its size and rates, and its partitions with their leaders and ISR.

use askama::Template;
use serde::Serialize;
use types::NodeId;
use vltava_client::PartitionDescription;
use wire::DescribeActivityRequest;

use super::usage::{self, Log, Usage};
use crate::frame::{Context, Listing, Outcome, fmt};

#[derive(Serialize, Template)]
#[template(path = "topics/partitions.html")]
struct Page {
    name: String,
    id: String,
    usage: Option<Usage>,
    partitions: Vec<Partition>,
    listing: Listing,
}

#[derive(Serialize)]
struct Partition {
    partition: i32,
    leader: Option<NodeId>,
    replicas: Vec<NodeId>,
    isr: Vec<NodeId>,
    start_offset: Option<i64>,
    end_offset: Option<i64>,
    bytes: Option<i64>,
}

impl Partition {
    fn new(described: PartitionDescription, log: Option<Log>) -> Partition {
        let PartitionDescription { partition, leader, replicas, isr, .. } = described;
        let (start_offset, end_offset) = log.map(|log| (log.start_offset, log.end_offset)).unzip();
        Partition { partition, leader, replicas, isr, start_offset, end_offset, bytes: log.map(|log| log.bytes) }
    }

    /// The tone and the text of the partition's state.
    fn state(&self) -> (&'static str, &'static str) {
        match self.leader {
            None => ("bad", "Offline"),
            Some(_) if self.isr.len() < self.replicas.len() => ("warn", "Under-replicated"),
            Some(_) => ("ok", "In sync"),
        }
    }
}

pub(super) async fn show(context: Context) -> Outcome {
    let names = Some(vec![context.name("topic").into()]);
    let selection = DescribeActivityRequest { names, include_replicas: true, ..DescribeActivityRequest::default() };
    let (topic, usage) = tokio::join!(super::describe(&context), usage::gather(&context, selection));
    let topic = topic?;
    let usage = context.partial("Sizes and rates", usage).and_then(|(mut topics, _)| topics.pop());
    let log_of = |partition| usage.as_ref()?.logs.get(&partition).copied();
    let rows = topic.partitions.into_iter().map(|it| (log_of(it.partition), it));
    let mut partitions: Vec<Partition> = rows.map(|(log, it)| Partition::new(it, log)).collect();
    let mut listing = Listing::new(&context, "partition");
    match listing.sort.as_str() {
        "leader" => partitions.sort_by_key(|it| it.leader),
        "state" => partitions.sort_by_key(|it| (it.leader.is_some(), it.isr.len() == it.replicas.len())),
        "size" => partitions.sort_by_key(|it| it.bytes),
        _ => {}
    }
    let partitions = listing.page_of(partitions);
    let page = Page { name: topic.name, id: topic.id.to_string(), usage, partitions, listing };
    context.page(&page.name, &page)
}
