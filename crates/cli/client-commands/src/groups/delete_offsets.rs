//! `vltava groups delete-offsets GROUP TOPIC[:PARTITION,…]…`.

use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table};
use terminal::parse;
use types::TopicPartition;
use vltava_client::{Admin, AdminError, Each};

use super::{is_share_group, partitions_of};

/// Delete a group's committed offsets for topics that it is not subscribed to.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava groups delete-offsets billing orders
  vltava groups delete-offsets billing orders:0,1 payments")]
pub(crate) struct DeleteOffsets {
    /// The group id.
    group: String,
    /// Topics, each with an optional list of partitions. A share group takes only whole topics.
    #[arg(required = true, value_name = "TOPIC[:PARTITION,…]", value_parser = parse::topic_and_partitions)]
    topics: Vec<(String, Option<Vec<i32>>)>,
}

impl DeleteOffsets {
    /// Deletes the offsets. A topic or a partition that fails is listed in the report, and does not stop the others.
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let mut report = Report::new();
        // `partitions_of` expands each topic without a list to all its partitions, and sorts the result. The closure
        // reports a topic that cannot be described.
        let partitions =
            partitions_of(admin, &self.topics, &mut |topic, error| report.fail("topic", topic, &error)).await;
        let mut table = Table::new(&["TOPIC", "PARTITION", "OFFSET"]);
        let mut rows = Vec::new();
        if !partitions.is_empty() {
            match self.delete(admin, partitions).await {
                Err(error) => report.fail("group", &self.group, &error),
                Ok(outcomes) => {
                    for (key, outcome) in outcomes {
                        match outcome {
                            Ok(()) => {
                                table.row([key.topic.to_string(), key.partition.to_string(), "deleted".to_owned()]);
                                rows.push(json!({ "topic": *key.topic, "partition": key.partition }));
                            }
                            Err(error) => report.fail("offset of", key, &error),
                        }
                    }
                }
            }
        }
        // The text output has the table, or the sentence if the table is empty. The JSON output has `rows`.
        report.table(&table, "nothing was deleted");
        report.set("deleted", Value::Array(rows));
        Ok(report)
    }

    /// Deletes the offsets with the API for the group's type, and returns the outcome of each partition.
    async fn delete(
        &self,
        admin: &Admin,
        partitions: Vec<TopicPartition>,
    ) -> Result<Each<TopicPartition, ()>, AdminError> {
        if !is_share_group(admin, &self.group).await? {
            return admin.delete_group_offsets(&self.group, partitions).await;
        }
        if self.topics.iter().any(|(_, partitions)| partitions.is_some()) {
            return Err(AdminError::Invalid(
                "a share group deletes the offsets of whole topics: remove the partitions".to_owned(),
            ));
        }
        let mut topics: Vec<String> = partitions.iter().map(|key| key.topic.to_string()).collect();
        // The partitions are sorted, so equal topics are adjacent.
        topics.dedup();
        let deleted = admin.delete_share_group_offsets(&self.group, &topics).await?;
        // Each partition gets the outcome of its topic.
        Ok(partitions.iter().filter_map(|key| Some((key.clone(), deleted.get(&*key.topic)?.clone()))).collect())
    }
}
