//! Keeps the rows of a connector that starts in the past. They have past timestamps, so the retention of their topic
//! could delete them at once, while the records from which they come remain.
//!
//! The connector runs a query once for each *step* of time, and writes the resulting rows to a topic.

use std::time::Duration;

use types::ErrorCode;
use vltava_client::{Admin, AdminError, ConfigChange, ConfigResource, Execution};

use crate::Schedule;
use crate::connector::{self, Check};

/// A broker learns of a new topic a moment after the controller has created it.
const ATTEMPTS: u32 = 20;
const BACKOFF: Duration = Duration::from_millis(100);

/// What is known of a connector's past steps before it is created.
#[derive(Debug)]
pub struct Backfill {
    topic: String,
    inputs: Vec<String>,
    /// How long ago its first step was.
    age_ms: i64,
    is_new_topic: bool,
}

impl Backfill {
    /// `None` unless the query starts in the past. Call it before the connector exists, which may create its topic.
    /// `check` has the topic that the connector writes, and those that it reads by window.
    pub async fn of(admin: &Admin, check: &Check, schedule: &Schedule, now_ms: i64) -> Option<Backfill> {
        let age_ms = schedule.from_ms.map(|from_ms| now_ms.saturating_sub(from_ms)).filter(|age_ms| *age_ms > 0)?;
        let is_new_topic = connector::is_missing(admin, &check.target).await;
        let inputs = check.windowed.iter().cloned().collect();
        Some(Backfill { topic: check.target.clone(), inputs, age_ms, is_new_topic })
    }

    /// Gives a new topic the longest retention of the inputs, if its own would delete the first rows. An existing topic
    /// is not changed. Call it once the topic exists. Returns a note for the user, or `None` if no change would
    /// help or none is needed.
    pub async fn keep_rows(&self, admin: &Admin) -> Option<String> {
        let topic = &self.topic;
        let wanted_ms = match self.needed_retention_ms(admin).await {
            Ok(needed_ms) => needed_ms?,
            Err(error) => {
                return Some(format!(
                    "the rows of past steps have past timestamps; check that the retention.ms of {topic} keeps them, \
                     because this command cannot: {error}"
                ));
            }
        };
        // Kafka writes an unlimited retention as -1.
        let value = if wanted_ms == i64::MAX { -1 } else { wanted_ms };

        if self.is_new_topic {
            let change = (ConfigResource::topic(topic), vec![ConfigChange::set("retention.ms", value.to_string())]);
            let altered = admin.alter_configs([change], Execution::Apply).await;
            if altered.into_values().all(|outcome| outcome.is_ok()) {
                return Some(format!(
                    "{topic} has got retention.ms={value}, like the query's input, to keep the rows of past steps"
                ));
            }
        }
        // The topic existed before, or the change has failed.
        Some(format!(
            "the rows of past steps have past timestamps, so the retention of {topic} may delete them at once; to keep \
             them, run `vltava configs alter --topic {topic} --set retention.ms={value}`"
        ))
    }

    /// The longest retention of the inputs. `None` if the topic's own is long enough, or no shorter than that.
    async fn needed_retention_ms(&self, admin: &Admin) -> Result<Option<i64>, AdminError> {
        let own_ms = retention_ms(admin, &self.topic).await?;
        if self.age_ms <= own_ms {
            return Ok(None);
        }
        let mut longest_ms = own_ms;
        for input in &self.inputs {
            longest_ms = longest_ms.max(retention_ms(admin, input).await?);
        }
        Ok((longest_ms > own_ms).then_some(longest_ms))
    }
}

/// `i64::MAX` if the topic deletes no record for its age.
async fn retention_ms(admin: &Admin, topic: &str) -> Result<i64, AdminError> {
    let mut attempts = 1;
    let entries = loop {
        // The default options request neither synonyms nor documentation.
        let described = admin.describe_configs([ConfigResource::topic(topic)], Default::default()).await;
        match described.into_values().next().unwrap_or(Err(AdminError::Unanswered("describe_configs"))) {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) && attempts < ATTEMPTS => {
                attempts += 1;
                tokio::time::sleep(BACKOFF).await;
            }
            outcome => break outcome?,
        }
    };

    let value = |key: &str| entries.iter().find(|entry| entry.name == key)?.value.as_deref();
    let deletes = value("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
    let limit_ms = value("retention.ms").and_then(|text| text.parse::<i64>().ok());
    Ok(limit_ms.filter(|limit_ms| deletes && *limit_ms >= 0).unwrap_or(i64::MAX))
}
