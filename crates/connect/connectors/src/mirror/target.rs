//! Creates topics, and keeps the copies' partitions, configurations and ACLs like those of the source.

use std::collections::BTreeMap;

use connect_api::{Config, Error, Properties, Result};
use vltava_client::{
    Acl, AclFilter, AclOperation, AclPermission, AclResourceType, Admin, AdminError, ConfigChange, ConfigResource,
    ConfigSource, DescribeConfigs, ErrorCode, Execution, Granted, NewPartitions, NewTopic, PatternFilter, PatternType,
};

use super::flow::{Flow, matches_any};

/// Topic configurations that depend on the cluster.
pub(super) const EXCLUDED_CONFIGS: &str = r"follower\.replication\.throttled\.replicas,leader\.replication\.throttled\.replicas,message\.timestamp\.difference\.max\.ms,message\.timestamp\.type,unclean\.leader\.election\.enable,min\.insync\.replicas";

/// Creates a compacted internal topic with one partition, unless it exists.
pub(super) async fn create_internal(admin: &Admin, name: &str, factor: Option<i64>) -> Result<()> {
    // `create` replaces the replication factor of 1.
    create(admin, vec![NewTopic::new(name, 1, 1).config("cleanup.policy", "compact")], factor).await.map(drop)
}

/// Turns off the deletion by age in an internal topic that has it.
pub(super) async fn keep_compacted(admin: &Admin, name: &str) -> Result<()> {
    let configs = own_configs(admin, [name.to_owned()].iter()).await?;
    if configs.values().all(|configs| configs.get("cleanup.policy").is_some_and(|policy| policy == "compact")) {
        return Ok(());
    }
    let change = (ConfigResource::topic(name), vec![ConfigChange::set("cleanup.policy", "compact")]);
    admin
        .alter_configs(vec![change], Execution::Apply)
        .await
        .into_values()
        .try_for_each(|result| result.map_err(Error::failed))
}

/// Returns the names of the topics that did not exist.
/// `factor` is their replication factor, up to the number of brokers. Without a positive one, the cluster's default
/// applies.
async fn create(admin: &Admin, mut topics: Vec<NewTopic>, factor: Option<i64>) -> Result<Vec<String>> {
    let existing = admin.list_topics().await.map_err(Error::failed)?;
    topics.retain(|topic| existing.iter().all(|other| other.name != topic.name));
    let missing: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    if topics.is_empty() {
        return Ok(missing);
    }
    let brokers = admin.nodes().await.map_err(Error::failed)?.len() as i64;
    let factor = factor.filter(|factor| *factor > 0).map(|factor| factor.min(brokers) as i16);
    let topics = topics.into_iter().map(|topic| NewTopic { replication_factor: factor, ..topic });
    for (name, outcome) in admin.create_topics(topics, Execution::Apply).await {
        tolerate(outcome.map(drop), ErrorCode::TopicAlreadyExists)
            .map_err(|error| error.context(format!("cannot create {name}")))?;
    }
    Ok(missing)
}

/// Treats the error code `harmless` as success.
fn tolerate(outcome: Result<(), AdminError>, harmless: ErrorCode) -> Result<()> {
    outcome.or_else(|error| if error.code() == Some(harmless) { Ok(()) } else { Err(Error::failed(error)) })
}

/// The copies of some topics.
pub(super) struct Copies {
    source: Admin,
    target: Admin,
    config: Config,
    /// The name of each topic's copy.
    names: BTreeMap<String, String>,
}

impl Copies {
    pub(super) fn new<'a>(flow: &Flow, topics: impl Iterator<Item = &'a str>) -> Result<Copies> {
        let names = topics.map(|topic| (topic.to_owned(), flow.copy_name(topic))).collect();
        Ok(Copies {
            source: flow.admin("source")?,
            target: flow.admin("target")?,
            config: flow.config().clone(),
            names,
        })
    }

    /// Creates the missing copies, and adds their missing partitions. Returns the names of the new copies.
    pub(super) async fn create(&self) -> Result<Vec<String>> {
        let mut configs = self.source_configs().await?;
        let mut wanted = Vec::new();
        for (topic, described) in self.source.describe_topics(self.names.keys()).await {
            let partitions = described.map_err(|error| Error::failed(error).context(&topic))?.partitions.len() as i32;
            let configs = configs.remove(&topic).unwrap_or_default();
            // The replication factor 1 is a placeholder, which the free function `create` replaces.
            wanted.push(NewTopic { configs, ..NewTopic::new(&self.names[&topic], partitions, 1) });
        }

        let created = create(&self.target, wanted.clone(), self.config.integer("replication.factor")).await?;
        let present = self.target.describe_topics(self.names.values()).await;
        // `partitions` is set for each wanted topic. A copy that the target fails to describe is not grown in this
        // call.
        let grown = wanted.into_iter().filter_map(|topic| {
            let total = topic.partitions?;
            let count = present.get(&topic.name)?.as_ref().ok()?.partitions.len();
            (count < total as usize).then_some((topic.name, NewPartitions { total, assignments: None }))
        });
        for (name, outcome) in self.target.create_partitions(grown.collect(), Execution::Apply).await {
            // Another task may have added them meanwhile.
            tolerate(outcome, ErrorCode::InvalidPartitions)
                .map_err(|error| error.context(format!("cannot grow {name}")))?;
        }
        Ok(created)
    }

    /// The configurations that are set on each topic of the source, without the excluded ones.
    async fn source_configs(&self) -> Result<BTreeMap<String, Properties>> {
        let excluded = self.config.patterns("config.properties.exclude")?;
        let mut found = own_configs(&self.source, self.names.keys()).await?;
        for configs in found.values_mut() {
            configs.retain(|key, _| !matches_any(&excluded, key));
        }
        Ok(found)
    }

    /// Makes each copy's configuration equal to its source's. The excluded keys stay as they are.
    pub(super) async fn sync_configs(&self) -> Result<()> {
        let excluded = self.config.patterns("config.properties.exclude")?;
        let mut present = own_configs(&self.target, self.names.values()).await?;
        let mut changes = Vec::new();
        for (topic, wanted) in self.source_configs().await? {
            let name = &self.names[&topic];
            let present = present.remove(name).unwrap_or_default();
            let set = wanted.iter().filter(|(key, value)| present.get(*key) != Some(value));
            let unset = present.keys().filter(|key| !wanted.contains_key(*key) && !matches_any(&excluded, key));
            let topic_changes: Vec<ConfigChange> =
                set.map(|(key, value)| ConfigChange::set(key, value)).chain(unset.map(ConfigChange::delete)).collect();
            if !topic_changes.is_empty() {
                changes.push((ConfigResource::topic(name), topic_changes));
            }
        }
        self.target
            .alter_configs(changes, Execution::Apply)
            .await
            .into_values()
            .try_for_each(|result| result.map_err(Error::failed))
    }

    /// Copies the topics' ACLs. Only MirrorMaker may write to a copy, so Write is left out and All becomes Read.
    pub(super) async fn sync_acls(&self) -> Result<()> {
        let pattern = PatternFilter::Exactly(PatternType::Literal);
        let filter = AclFilter { kind: Some(AclResourceType::Topic), pattern, ..AclFilter::default() };
        let acls = match self.source.describe_acls(&filter).await {
            Ok(acls) => acls,
            // A cluster without an authorizer has no ACLs. That is no error on either side.
            Err(error) => return tolerate(Err(error), ErrorCode::SecurityDisabled),
        };
        let copies = acls.into_iter().filter_map(|acl| {
            let name = self.names.get(&*acl.name)?.as_str().into();
            let operation = match (acl.permission, acl.operation) {
                (AclPermission::Allow, Granted::One(AclOperation::Write)) => return None,
                (AclPermission::Allow, Granted::All) => Granted::One(AclOperation::Read),
                (_, operation) => operation,
            };
            Some(Acl { name, operation, ..acl })
        });
        let created = self.target.create_acls(copies.collect::<Vec<_>>()).await;
        created.into_values().try_for_each(|outcome| tolerate(outcome, ErrorCode::SecurityDisabled))
    }
}

/// The configurations that are set on each topic itself, without the defaults of the brokers.
async fn own_configs(admin: &Admin, topics: impl Iterator<Item = &String>) -> Result<BTreeMap<String, Properties>> {
    let resources: Vec<ConfigResource> = topics.map(ConfigResource::topic).collect();
    let mut found = BTreeMap::new();
    for (topic, entries) in admin.describe_configs(resources, DescribeConfigs::default()).await {
        let entries = entries.map_err(|error| Error::failed(error).context(&topic.name))?;
        let own = entries.into_iter().filter(|entry| entry.source == ConfigSource::DynamicTopic);
        found.insert(topic.name, own.filter_map(|entry| Some((entry.name, entry.value?))).collect());
    }
    Ok(found)
}
