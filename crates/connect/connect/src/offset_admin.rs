//! GET, PATCH and DELETE `/connectors/NAME/offsets`.
//!
//! Each function takes the connector's resolved configuration and returns the body of the response. Before a change, the
//! caller checks that the connector is stopped and fences its exactly-once tasks.

use std::collections::BTreeMap;

use connect_api::{CommittedOffset, Config, ConnectorType, Error, Properties, SourcePartition, TopicPartition};
use serde_json::{Value, json};
use vltava_client::{Admin, AdminError, ErrorCode};

use crate::offsets::topic_ids::TopicIds;
use crate::offsets::{Change, ConnectorOffsets};
use crate::stores::log::admin_error;
use crate::tasks::{TaskEnvironment, catch_panic, find_connector};

/// Why offsets were not listed or changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OffsetsError {
    /// The request or the connector's configuration is invalid (400).
    #[error("{0}")]
    Invalid(String),
    /// The cluster or the store has failed (500).
    #[error(transparent)]
    Failed(#[from] Error),
}

type Result<T> = std::result::Result<T, OffsetsError>;

fn invalid(message: impl ToString) -> OffsetsError {
    OffsetsError::Invalid(message.to_string())
}

fn is_sink(environment: &TaskEnvironment, properties: &Properties) -> Result<bool> {
    let connector = find_connector(&environment.plugins, properties).map_err(invalid)?;
    Ok(connector.connector_type() == ConnectorType::Sink)
}

/// The connector's offsets.
pub(crate) async fn list(environment: &TaskEnvironment, name: &str, properties: &Properties) -> Result<Value> {
    let mut offsets = Vec::new();
    if is_sink(environment, properties)? {
        let group = Group::of(environment, name, properties)?;
        let all_partitions = None;
        let listed = group.admin.list_group_offsets(&group.id, all_partitions).await;
        for (partition, committed) in ignore_missing(listed).map_err(|error| group.error(&error))? {
            if let Some(committed) = committed.map_err(|error| group.error(&error))? {
                let partition = json!({ "kafka_topic": *partition.topic, "kafka_partition": partition.partition });
                offsets.push(json!({ "partition": partition, "offset": { "kafka_offset": committed.offset } }));
            }
        }
    } else {
        // An offset is an error if its stored value cannot be read.
        for (partition, offset) in source_offsets(environment, name, properties).await?.all() {
            offsets.push(json!({ "partition": partition, "offset": offset? }));
        }
    }
    Ok(json!({ "offsets": offsets }))
}

/// Sets or removes the offsets that the request's body names.
pub(crate) async fn alter(
    environment: &TaskEnvironment,
    name: &str,
    properties: &Properties,
    body: &Value,
) -> Result<Value> {
    let changes = changes(body)?;
    if is_sink(environment, properties)? {
        let changes = changes.iter().map(sink_change).collect::<Result<_>>()?;
        Group::of(environment, name, properties)?.alter(changes).await?;
    } else {
        check_source_changes(environment, properties, &changes).await?;
        let offsets = source_offsets(environment, name, properties).await?;
        offsets.write(&changes).await?;
        // Reading the write back lets the next request to this worker see it.
        offsets.refresh().await?;
    }
    Ok(json!({ "message": "The offsets for this connector have been altered successfully" }))
}

/// Removes all of the connector's offsets.
pub(crate) async fn reset(environment: &TaskEnvironment, name: &str, properties: &Properties) -> Result<Value> {
    if is_sink(environment, properties)? {
        let group = Group::of(environment, name, properties)?;
        for outcome in group.admin.delete_groups([&group.id]).await.into_values() {
            ignore_missing(outcome).map_err(|error| group.error(&error))?;
        }
    } else {
        let offsets = source_offsets(environment, name, properties).await?;
        // The offset `None` removes a partition's offset.
        let changes: Vec<Change> = offsets.all().into_iter().map(|(partition, _)| (partition, None)).collect();
        offsets.write(&changes).await?;
        offsets.refresh().await?;
    }
    // The stored ids of the connector's topics reveal a recreated one, which is irrelevant to a connector that starts
    // again.
    TopicIds::of(&environment.offsets, name).clear().await?;
    Ok(json!({ "message": "The offsets for this connector have been reset successfully" }))
}

/// A source's offsets, read to the end of their stores.
async fn source_offsets(
    environment: &TaskEnvironment,
    name: &str,
    properties: &Properties,
) -> Result<ConnectorOffsets> {
    let offsets = environment.open_offsets(name, properties).await?;
    offsets.refresh().await?;
    Ok(offsets)
}

/// Parses the body of a PATCH request. A null or missing `offset` removes the partition's offset.
fn changes(body: &Value) -> Result<Vec<Change>> {
    let expected = r#"the body must be {"offsets":[{"partition":{…},"offset":{…}}]} with at least one entry"#;
    let entries = body["offsets"].as_array().filter(|entries| !entries.is_empty()).ok_or_else(|| invalid(expected))?;
    // Partitions and offsets are both objects without nested values.
    let flat = |value: &Value| -> Result<SourcePartition> {
        let map = value.as_object().ok_or_else(|| invalid(expected))?;
        match map.iter().find(|(_, value)| value.is_object() || value.is_array()) {
            Some((name, _)) => Err(invalid(format!("`{name}` must be a string, a number, a boolean or null"))),
            None => Ok(map.clone()),
        }
    };
    let change = |entry: &Value| {
        let offset = Some(&entry["offset"]).filter(|offset| !offset.is_null());
        Ok((flat(&entry["partition"])?, offset.map(flat).transpose()?))
    };
    entries.iter().map(change).collect()
}

/// Lets the connector reject offsets that it could not start from.
async fn check_source_changes(
    environment: &TaskEnvironment,
    properties: &Properties,
    changes: &[Change],
) -> Result<()> {
    let connector = find_connector(&environment.plugins, properties).map_err(invalid)?;
    let config = Config::parse(&connector.description().keys, properties).map_err(|errors| invalid(&errors[0]))?;
    let check = |(partition, offset): &Change| connector.check_offset(&config, partition, offset.as_ref());
    catch_panic(async { changes.iter().try_for_each(check) }).await.map_err(invalid)
}

/// Reads a change in a sink's form: the topic partition, and its new offset or `None` to remove it.
fn sink_change((partition, offset): &Change) -> Result<(TopicPartition, Option<i64>)> {
    let number = |map: &SourcePartition, name: &str, max: i64| {
        let number = map.get(name).and_then(|value| value.as_i64().or_else(|| value.as_str()?.parse().ok()));
        let problem = || invalid(format!("a sink's offsets need `{name}`, a whole number from 0 to {max}"));
        number.filter(|number| (0..=max).contains(number)).ok_or_else(problem)
    };
    let topic = partition.get("kafka_topic").and_then(Value::as_str);
    let topic = topic.ok_or_else(|| invalid("a sink's offsets need `kafka_topic`, a string"))?;
    let partition = TopicPartition::new(topic, number(partition, "kafka_partition", i32::MAX.into())? as i32);
    Ok((partition, offset.as_ref().map(|offset| number(offset, "kafka_offset", i64::MAX)).transpose()?))
}

/// A group that does not exist has no offsets, which is no error.
fn ignore_missing<T: Default>(outcome: std::result::Result<T, AdminError>) -> std::result::Result<T, AdminError> {
    match outcome {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(T::default()),
        outcome => outcome,
    }
}

/// The consumer group of a sink.
struct Group {
    admin: Admin,
    id: String,
}

impl Group {
    fn of(environment: &TaskEnvironment, name: &str, properties: &Properties) -> Result<Group> {
        let settings = &environment.settings;
        Ok(Group { admin: settings.admin(properties)?, id: settings.sink_group(name, properties) })
    }

    /// Commits the offsets that are `Some`, and deletes the others. This is not atomic: it sends both requests before
    /// it returns the first error, and the changes that have succeeded stay.
    async fn alter(&self, changes: BTreeMap<TopicPartition, Option<i64>>) -> Result<()> {
        let mut set = Vec::new();
        let mut removed = Vec::new();
        let mut outcomes = Vec::new();
        for (partition, offset) in changes {
            match offset {
                Some(offset) => set.push((partition, CommittedOffset::new(offset))),
                None => removed.push(partition),
            }
        }
        if !set.is_empty() {
            outcomes.push(self.admin.alter_group_offsets(&self.id, set).await);
        }
        if !removed.is_empty() {
            outcomes.push(ignore_missing(self.admin.delete_group_offsets(&self.id, removed).await));
        }
        // A request can fail as a whole, or for single partitions.
        for outcome in outcomes {
            for (partition, outcome) in outcome.map_err(|error| self.error(&error))? {
                match outcome {
                    // The REST request has named this partition, so the status is 400 and not 500.
                    Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                        return Err(invalid(format!("{partition} does not exist")));
                    }
                    outcome => outcome.map_err(|error| self.error(&error))?,
                }
            }
        }
        Ok(())
    }

    /// Converts an error of the admin client. The codes that mean that the group has members are retriable.
    fn error(&self, error: &AdminError) -> Error {
        let active = [ErrorCode::NonEmptyGroup, ErrorCode::UnknownMemberId, ErrorCode::GroupSubscribedToTopic];
        if error.code().is_some_and(|code| active.contains(&code)) {
            return Error::retriable(format!(
                "the group {} still has members; retry when its tasks have stopped",
                self.id
            ));
        }
        admin_error(error).context(format!("cannot access the offsets of the group {}", self.id))
    }
}
