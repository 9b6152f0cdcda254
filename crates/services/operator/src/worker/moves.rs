//! A change of a topic's replication factor. It can take hours, so it has its own lane: a queue with its own worker.
//!
//! By its end the resource may have been corrected or paused. So the lane executes only the move, and the other changes
//! are planned afterwards, from the latest version of the resource.

use manifests::{Document, OnFailure, Plan, Problem, Request, Spec};
use vltava_client::{ConfigResource, ConfigSource, DescribeConfigs};

use super::{Log, Worker};

const MIN_ISR: &str = "min.insync.replicas";

impl Worker<'_> {
    /// Executes a topic's change of `replicas`, and none of its other changes.
    pub(super) async fn execute_move(&mut self, mut document: Document) -> Result<Plan, Problem> {
        self.reduce_to_move(&mut document).await?;
        let request = Request { documents: vec![document], ..self.request() };
        let mut plan = manifests::plan(&request, &self.cluster.snapshot(&request).await?);
        // `Log` logs the execution's warnings. A failure is recorded in the plan's step.
        self.cluster.execute(&mut plan, OnFailure::Continue, &Log).await;
        self.log_changes(&plan);
        Ok(plan)
    }

    /// Changes `document`, the topic's desired state, so that a plan finds only `replicas` changed: it gets the topic's
    /// current configuration overrides, and no number of partitions. The one exception is a `min.insync.replicas` that
    /// the new replication factor could not satisfy.
    async fn reduce_to_move(&self, document: &mut Document) -> Result<(), Problem> {
        let Spec::Topic(topic) = &mut document.spec else { return Ok(()) };
        let resources = vec![ConfigResource::topic(document.id.name.as_str())];
        let described = self.cluster.admin().describe_configs(resources, DescribeConfigs::default()).await;
        let entries = described.into_values().next().expect("each resource has a result");
        let entries =
            // `explain` turns the client's error into a message for the user.
            entries.map_err(|error| Problem { message: (self.cluster.explain)(&error), ..Problem::default() })?;

        // This is the value in effect, which may be the brokers' default.
        let min_isr = entries
            .iter()
            .find(|entry| entry.name == MIN_ISR)
            .and_then(|entry| entry.value.as_ref()?.parse::<i16>().ok());
        // An override is a value that is set on the topic itself.
        let overrides =
            entries.into_iter().filter(|entry| entry.source == ConfigSource::DynamicTopic && !entry.is_read_only);
        let current = overrides.filter_map(|entry| Some((entry.name, entry.value?))).collect();
        let mut desired = std::mem::replace(&mut topic.config, current);
        // `None` keeps the topic's number of partitions.
        topic.partitions = None;

        // With fewer replicas than `min.insync.replicas`, writes with `acks=all` would fail. So this key changes with
        // the move: to the document's value if it has one, and otherwise to the default, by removing the override.
        if min_isr > topic.replicas {
            topic.config.remove(MIN_ISR);
            topic.config.extend(desired.remove_entry(MIN_ISR));
        }
        Ok(())
    }
}
