//! `vltava topics list`: the names, or a table with partitions and sizes.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Detail, Report, Table, dash};
use types::SharedSort;
use vltava_client::{Admin, TopicDescription};

use super::extent::{Extent, Extents, size_cell};

/// List topics.
#[derive(Debug, Args)]
#[command(after_help = "A pipe gets only the names, unless --long is given. RECORDS counts offsets, so it includes
transaction markers and compacted records. SIZE is that of one replica on the brokers' disks.

Examples:
  vltava topics list
  vltava topics list --long --exclude-internal --json")]
pub(crate) struct List {
    /// Exclude internal topics.
    #[arg(long)]
    exclude_internal: bool,
    #[command(flatten)]
    detail: Detail,
}

impl List {
    pub(crate) async fn run(self, admin: &Admin, as_json: bool) -> Result<Report, Failure> {
        let mut report = Report::new();
        let mut topics = BTreeMap::new();
        for topic in admin.list_topics().await?.into_iter().filter(|it| !(self.exclude_internal && it.is_internal)) {
            let document = json!({ "name": topic.name, "id": topic.id.to_string(), "internal": topic.is_internal });
            topics.insert(topic.name, document);
        }
        match self.detail.timeout(admin, as_json) {
            Some(timeout) => report.table(&details(&admin.within(timeout), &mut topics).await, "no topics"),
            None => topics.keys().for_each(|name| report.line(name)),
        }
        report.set("topics", topics.into_values().collect::<Vec<_>>());
        Ok(report)
    }
}

/// The long table, with the user's own topics first. Its values are also added to the documents.
async fn details(admin: &Admin, documents: &mut BTreeMap<String, Value>) -> Table {
    let described = admin.describe_topics(documents.keys().cloned().collect::<Vec<_>>()).await;
    let found: Vec<&TopicDescription> = described.values().flatten().collect();
    let extents = Extents::read(admin, &found).await;
    let mut table = Table::new(&["TOPIC", "PARTITIONS", "REPLICAS", "RECORDS", "SIZE"]);
    let mut documents: Vec<_> = documents.iter_mut().collect();
    documents.shared_sort_by_key(|(name, _)| name.starts_with('_'));
    for (name, document) in documents {
        let topic = described.get(name).and_then(|outcome| outcome.as_ref().ok());
        let partitions = topic.map(|topic| topic.partitions.len());
        // A partition that is being reassigned has more replicas.
        let replicas = topic.and_then(|topic| topic.partitions.iter().map(|it| it.replicas.len()).min());
        let records = topic.and_then(|topic| extents.sum(topic, Extent::offsets));
        let bytes = topic.and_then(|topic| extents.sum(topic, |extent| extent.bytes));
        table.row([name.clone(), dash(partitions), dash(replicas), dash(records), size_cell(bytes)]);
        document["partitions"] = partitions.into();
        document["replication_factor"] = replicas.into();
        document["records"] = records.into();
        document["bytes"] = bytes.into();
    }
    table
}
