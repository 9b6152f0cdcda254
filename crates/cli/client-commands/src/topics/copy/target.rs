//! The target of a copy. It is created like the source, but takes the records' own times until the copy is complete.
//! Its schema validation starts only then too, because it gets its subjects last, and the source can have older records.

use std::time::Duration;

use config::SchemaOptions;
use terminal::exit::Failure;
use types::{ErrorCode, TopicPartition, Uuid};
use vltava_client::{Admin, ConfigChange, ConfigResource, Execution, IsolationLevel, OffsetSpec};

use crate::topics::layout::Layout;

/// The keys that would replace or reject an old timestamp, with the values that keep it.
const TIME_KEYS: [(&str, &str); 2] =
    [("message.timestamp.type", "CreateTime"), ("message.timestamp.before.max.ms", "9223372036854775807")];
/// A change reaches the brokers a moment after the controller has acknowledged it.
const PROPAGATION: Duration = Duration::from_millis(500);
const MAX_LOOKUPS: u32 = 6;

pub(super) struct Target {
    pub(super) name: String,
    pub(super) id: Uuid,
    pub(super) max_message_bytes: usize,
    pub(super) is_compacted: bool,
    /// The time keys that differ from the source's during the copy.
    relaxed: Vec<(&'static str, &'static str)>,
    /// Whether one of them still has to be changed.
    needs_change: bool,
    /// The keys that turn on the source's schema validation. A new target has them off until the copy is complete, and
    /// an existing one keeps its values until then.
    validation_keys: Vec<&'static str>,
}

impl Target {
    /// Creates the topic `name` like the source, or checks that an existing one can take the records.
    /// A `Layout` is a topic's id, partition count, replication factor and configuration. Its `value` returns the
    /// effective value of a key.
    pub(super) async fn open(admin: &Admin, name: &str, source_name: &str, source: &Layout) -> Result<Target, Failure> {
        // A time key is strict if it has another value than the one that keeps timestamps. It is returned with that
        // one. An empty value means that the broker has no such key.
        let strict_keys = |layout: &Layout| -> Vec<_> {
            TIME_KEYS.into_iter().filter(|(key, keeping)| ![*keeping, ""].contains(&layout.value(key))).collect()
        };
        let relaxed = strict_keys(source);
        // The request copies the source's layout, except that the strict time keys and the schema validation are off
        // until `restore_keys` sets them.
        let request = relaxed.iter().fold(source.new_topic(name), |topic, (key, value)| topic.config(*key, *value));
        let validates = |key: &&str| SchemaOptions::is_turned_on_by(key, source.value(key));
        // The switches are the keys that turn on the schema validation of record keys and of values.
        let validation_keys: Vec<&str> = SchemaOptions::SWITCHES.into_iter().filter(validates).collect();
        let request = validation_keys.iter().fold(request, |topic, key| topic.config(*key, "false"));

        for outcome in admin.create_topics([request], Execution::Apply).await.into_values() {
            match outcome {
                Ok(_) => {}
                Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                    // `restore_keys` will overwrite these keys of the existing topic.
                    for key in relaxed.iter().map(|(key, _)| key).chain(&validation_keys) {
                        terminal::warn(&format!("{name} gets the source's {key} when the copy is complete"));
                    }
                }
                Err(error) => return Err(Failure::from(error).about(name)),
            }
        }

        // The topic may have existed before, so its own layout is checked against the source's.
        let own = await_layout(admin, name).await?;
        if own.partitions != source.partitions && has_records(admin, name, own.partitions).await {
            return Err(Failure::new(format!(
                "{name} has records in {} partitions, and the source has {}, so no copy to it can start or continue; \
                 choose another name, or run `vltava topics delete {name}` and copy again",
                own.partitions, source.partitions
            )));
        }
        if own.partitions != source.partitions {
            return Err(Failure::new(format!(
                "{name} exists with {} partitions, and the source has {}. A copy keeps each record's partition; to \
                 repartition by key, run {}",
                own.partitions,
                source.partitions,
                super::copy_through_file(source_name, name)
            )));
        }
        // The copy changes only the time keys that are strict on the source too. The user must change any other.
        let own_strict = strict_keys(&own);
        if let Some((key, keeping)) = own_strict.iter().find(|setting| !relaxed.contains(setting)) {
            return Err(Failure::new(format!(
                "{name} would not keep the records' times; run `vltava configs alter --topic {name} --set {key}={keeping}`"
            )));
        }

        warn_of_differences(name, &own, source, &validation_keys);
        // Without the delete policy, or with `retention.ms=-1`, the retention is unlimited.
        let retention_ms = |layout: &Layout| {
            let is_deleted = layout.value("cleanup.policy").contains("delete");
            layout.value("retention.ms").parse::<u64>().ok().filter(|_| is_deleted).unwrap_or(u64::MAX)
        };
        if retention_ms(&own) < retention_ms(source) {
            terminal::warn(&format!(
                "{name} has a shorter retention than {source_name}, so it deletes the older records within minutes; to \
                 keep them, raise its `retention.ms` now"
            ));
        }

        Ok(Target {
            name: name.to_owned(),
            id: own.id,
            // If the limit is unknown, 0 makes the copy treat every record as one that the broker may reject for its
            // size.
            max_message_bytes: own.value("max.message.bytes").parse().unwrap_or(0),
            is_compacted: own.value("cleanup.policy").contains("compact"),
            needs_change: !own_strict.is_empty(),
            relaxed,
            validation_keys,
        })
    }

    /// Sets the time keys of an existing target so that it keeps the records' timestamps, and waits for the brokers to
    /// get the change.
    pub(super) async fn accept_any_time(&self, admin: &Admin) -> Result<(), Failure> {
        if self.needs_change {
            self.alter(admin, self.relaxed.iter().map(|(key, value)| ConfigChange::set(*key, *value)).collect())
                .await?;
            tokio::time::sleep(2 * PROPAGATION).await;
        }
        Ok(())
    }

    /// Gives the complete copy the source's time keys and schema validation.
    pub(super) async fn restore_keys(&self, admin: &Admin, source: &Layout) -> Result<(), Failure> {
        let restore = |(key, _): &(&str, &str)| match source.overrides.get(*key) {
            Some(value) => ConfigChange::set(*key, value),
            None => ConfigChange::delete(*key),
        };
        let mut changes: Vec<ConfigChange> = self.relaxed.iter().map(restore).collect();
        changes.extend(self.validation_keys.iter().map(|key| ConfigChange::set(*key, "true")));
        if changes.is_empty() { Ok(()) } else { self.alter(admin, changes).await }
    }

    async fn alter(&self, admin: &Admin, changes: Vec<ConfigChange>) -> Result<(), Failure> {
        let outcomes = admin.alter_configs([(ConfigResource::topic(&self.name), changes)], Execution::Apply).await;
        outcomes.into_values().try_for_each(|outcome| outcome.map_err(|error| Failure::from(error).about(&self.name)))
    }
}

/// Whether any partition has ever had a record. One that does not respond may have some, so it counts as true.
async fn has_records(admin: &Admin, name: &str, partitions: i32) -> bool {
    let specs = (0..partitions).map(|number| (TopicPartition::new(name, number), OffsetSpec::Latest));
    let ends = admin.list_offsets(specs, IsolationLevel::ReadUncommitted).await;
    !ends.into_values().all(|end| end.is_ok_and(|end| end.offset == Some(0)))
}

/// Reads the topic's layout, with retries, because the queried broker may not know a new topic yet.
async fn await_layout(admin: &Admin, name: &str) -> Result<Layout, Failure> {
    for _ in 1..MAX_LOOKUPS {
        if let Ok(layout) = Layout::of(admin, name).await {
            return Ok(layout);
        }
        tokio::time::sleep(PROPAGATION).await;
    }
    Layout::of(admin, name).await
}

/// Warns of the keys in which an existing target differs from the source. The time keys and those in `set_later` differ
/// on purpose until the copy is complete.
fn warn_of_differences(name: &str, own: &Layout, source: &Layout, set_later: &[&str]) {
    let is_time_key = |key: &str| TIME_KEYS.iter().any(|(time_key, _)| *time_key == key);
    let mut keys: Vec<&str> = source.overrides.keys().chain(own.overrides.keys()).map(String::as_str).collect();
    keys.retain(|key| !is_time_key(key) && !set_later.contains(key) && own.value(key) != source.value(key));
    keys.sort_unstable();
    keys.dedup();
    if !keys.is_empty() {
        terminal::warn(&format!("{name} exists, and keeps its own values of {}", keys.join(", ")));
    }
}
