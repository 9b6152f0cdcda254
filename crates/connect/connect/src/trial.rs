//! `vltava connect try`: sample records of a connector after each stage. It writes nothing and commits nothing.
//!
//! A source's task starts without stored offsets. A sink's task does not start: the samples are the first records of its
//! topics, read without a group.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use connect_api::{
    Config, Connector, ConnectorContext, ConnectorType, ConsumerRecord, Error, Pattern, Properties, RawHeader, Record,
    Result, SinkOffsets, SinkRecord, SourceOffset, SourcePartition, Task, TaskContext, TaskHost, TopicPartition,
    Verdict,
};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout, timeout_at};
use vltava_client::{Consumer, ConsumerConfig};

use crate::catalog::Catalog;
use crate::stores::log::partition_count;
use crate::tasks::pipeline::{Failure, Pipeline, to_json};
use crate::tasks::{Client, TaskSettings, catch_panic, joined};
use crate::{Plugins, WorkerConfig, first_record};

/// Once there are samples, the trial waits this long for more.
const QUIET_TIMEOUT: Duration = Duration::from_millis(300);
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A record after one stage of a trial.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TrialStep {
    /// `source`, `topic`, `converters`, or the key of a transform or of the converter that has failed.
    pub stage: String,
    /// The record as JSON, with `topic`, `key`, `value` and `headers`. `None` if the stage has dropped it.
    pub outcome: Result<Option<Value>>,
}

/// Validates a connector as a worker with this configuration would, and returns the steps of up to `count` records.
/// It waits at most `wait` for them.
pub async fn try_connector(
    worker: &WorkerConfig,
    mut plugins: Plugins,
    properties: &Properties,
    count: usize,
    wait: Duration,
) -> Result<Vec<Vec<TrialStep>>> {
    // In a trial, the Schema Registry converters register no schemas.
    let is_trial = true;
    crate::converters::registry::register(&mut plugins, is_trial);
    // The catalog has the plug-ins and the worker's settings for them.
    let catalog = Catalog::new(worker, plugins).await.map_err(Error::fatal)?;
    let mut properties = properties.clone();
    let name = properties.entry("name".to_owned()).or_insert_with(|| "trial".to_owned()).clone();

    // For an existing connector, `validate` replaces masked values with its stored secrets. A trial has none.
    let no_stored_secrets = Properties::new();
    let report = catalog.validate(&mut properties, &no_stored_secrets).await.map_err(Error::fatal)?;
    // The last line of the message refers to the REST API.
    let invalid = |message: &str| Error::fatal(message.rsplit_once('\n').map_or(message, |(errors, _)| errors));
    report.into_result().map_err(|error| invalid(&error.message))?;

    // The secrets are collected so that `scrub` can mask them in error messages.
    let mut secrets = catalog.masker(&properties).secrets(&properties);
    let (connector, context) = catalog.prepare(&name, &properties, &mut secrets).await?;
    // These settings would fail a real task at its first record. A trial writes nothing, so it would not notice them.
    let mut advice = first_record::check(&catalog.plugins, connector.connector_type(), context.config.properties());
    advice.extend(connector.advice(&context).await);
    if let Some(error) = advice.first() {
        return Err(Error::fatal(secrets.scrub(&error.to_string())));
    }

    let outcome = catch_panic(sample(&catalog, &*connector, context, count, wait)).await;
    outcome.map_err(|error| Error { message: secrets.scrub(&error.message), ..error })
}

/// Gets up to `count` records, and passes each through the pipeline: the connector's transforms and converters.
async fn sample(
    catalog: &Catalog,
    connector: &dyn Connector,
    context: ConnectorContext,
    count: usize,
    wait: Duration,
) -> Result<Vec<Vec<TrialStep>>> {
    let mut pipeline =
        Pipeline::new(&catalog.settings, &catalog.plugins, context.config.properties()).map_err(joined)?;
    let mut samples = Vec::new();
    let deadline = Instant::now() + wait;
    match connector.connector_type() {
        ConnectorType::Source => {
            for record in poll_source(&catalog.settings, connector, context, count, deadline).await? {
                samples.push(source_steps(&mut pipeline, record).await);
            }
        }
        ConnectorType::Sink => {
            for record in read_topics(&catalog.settings, &context.config, count, deadline).await? {
                samples.push(sink_steps(&mut pipeline, &record).await);
            }
        }
    }
    Ok(samples)
}

/// Starts the source's only task, and returns up to `count` records that it produces before the deadline.
async fn poll_source(
    settings: &TaskSettings,
    connector: &dyn Connector,
    mut context: ConnectorContext,
    count: usize,
    mut deadline: Instant,
) -> Result<Vec<Record>> {
    let start = async {
        // The connector splits its work for at most one task, and returns that task's own keys.
        let Some(task_keys) = connector.tasks(&context, 1).await?.into_iter().next() else {
            return Err(Error::failed("the connector has no work for a task"));
        };
        let properties = context.config.properties().clone().into_iter().chain(task_keys).collect();
        context.config = Config::parse(&connector.description().keys, &properties).map_err(joined)?;
        let host = TrialHost { settings: settings.clone(), connector: context.clone() };
        // The task has the number 0. With `is_trial`, it must change nothing in the other system.
        let mut context = TaskContext::new(context, 0, Arc::new(host));
        context.is_trial = true;
        connector.start(context).await
    };

    let started = timeout_at(deadline, start).await.map_err(|_| Error::failed("the task did not start in time"))?;
    let Task::Source(mut task) = started? else { return Err(Error::fatal("the source connector started a sink task")) };

    let mut records = Vec::new();
    while records.len() < count && Instant::now() < deadline {
        // A task whose poll was cancelled may only be dropped.
        let Ok(batch) = timeout_at(deadline, task.poll()).await else { return Ok(records) };
        let batch = batch?.records;
        if !batch.is_empty() {
            deadline = deadline.min(Instant::now() + QUIET_TIMEOUT);
        }
        records.extend(batch.into_iter().take(count - records.len()));
    }

    // The samples are complete, so a task that stops slowly is no error.
    let _ = timeout(STOP_TIMEOUT, task.stop()).await;
    Ok(records)
}

/// Reads up to `count` records from the start of a sink's topics.
async fn read_topics(
    settings: &TaskSettings,
    config: &Config,
    count: usize,
    mut deadline: Instant,
) -> Result<Vec<ConsumerRecord>> {
    // These are the worker's consumer settings with the connector's overrides.
    let mut properties = settings.client_properties(Client::Consumer, config.properties());
    // Without a group, the consumer cannot disturb a running sink or its offsets.
    properties.retain(|key, _| !key.starts_with("group."));
    let fixed =
        [("auto.offset.reset", "earliest"), ("allow.auto.create.topics", "false"), ("enable.auto.commit", "false")];
    properties.extend(fixed.map(|(key, value)| (key.to_owned(), value.to_owned())));

    // `.0` is the configuration without the warnings about its keys.
    let mut consumer =
        Consumer::new(ConsumerConfig::from_properties(properties).map_err(Error::fatal)?.0).map_err(Error::fatal)?;
    // Each call of this admin client times out after the time that is left now.
    let admin = consumer.admin().within(deadline - Instant::now());

    let mut topics: Vec<String> = config.list("topics").into_iter().map(str::to_owned).collect();
    if let Some(pattern) = config.get("topics.regex") {
        let pattern = Pattern::new(pattern).map_err(Error::fatal)?;
        let listed = admin.list_topics().await.map_err(Error::failed)?.into_iter().filter(|topic| !topic.is_internal);
        // `matches` fails only at its limit on backtracking. Such a topic is not sampled.
        topics.extend(listed.map(|topic| topic.name).filter(|name| pattern.matches(name).unwrap_or(false)));
    }

    let mut partitions = Vec::new();
    for topic in &topics {
        // A topic that does not exist has no count.
        let count = partition_count(&admin, topic).await?.unwrap_or(0);
        partitions.extend((0..count).map(|number| TopicPartition::new(topic.as_str(), number)));
    }
    if partitions.is_empty() {
        return Err(Error::failed("none of the sink's topics exists; write a record to one of them first"));
    }

    consumer.assign(partitions).map_err(Error::fatal)?;
    let mut records = Vec::new();
    while records.len() < count && Instant::now() < deadline {
        let polled = consumer.poll(deadline - Instant::now()).await.map_err(Error::failed)?;
        records.extend(polled.into_iter().take(count - records.len()));
        // A poll waits for records until the deadline, so the shorter wait begins only once there are samples.
        deadline = deadline.min(Instant::now() + QUIET_TIMEOUT);
    }
    Ok(records)
}

/// A source's record as it is polled, after each transform, and after the converters.
async fn source_steps(pipeline: &mut Pipeline, mut record: Record) -> Vec<TrialStep> {
    let mut steps = vec![step("source", Some(record_json(&record)))];
    if transform(pipeline, &mut record, &mut steps) {
        steps.push(match pipeline.encode(&record).await {
            Ok(encoded) => {
                let (key, value, headers) = pipeline.bytes(encoded);
                step("converters", Some(raw_json(&record.topic, key, value, headers)))
            }
            Err(failure) => failed(failure),
        });
    }
    steps
}

/// A sink's record as it is stored, after the converters, and after each transform.
async fn sink_steps(pipeline: &mut Pipeline, origin: &ConsumerRecord) -> Vec<TrialStep> {
    let raw = raw_json(&origin.partition.topic, origin.key.as_deref(), origin.value.as_deref(), &origin.headers);
    let mut steps = vec![step("topic", Some(raw))];
    match pipeline.decode(origin).await {
        Ok(mut record) => {
            steps.push(step("converters", Some(record_json(&record))));
            // No stage follows, so it does not matter whether the record has passed.
            transform(pipeline, &mut record, &mut steps);
        }
        Err(failure) => steps.push(failed(failure)),
    }
    steps
}

/// Adds a step for each transform. Returns whether the record has passed them all.
fn transform(pipeline: &mut Pipeline, record: &mut Record, steps: &mut Vec<TrialStep>) -> bool {
    pipeline.transformers.iter_mut().all(|transformer| {
        let outcome = transformer.apply(record).map(|verdict| (verdict == Verdict::Keep).then(|| record_json(record)));
        let has_passed = matches!(outcome, Ok(Some(_)));
        steps.push(outcome.map_or_else(failed, |record| step(&format!("transforms.{}", transformer.alias), record)));
        has_passed
    })
}

fn step(stage: &str, record: Option<Value>) -> TrialStep {
    TrialStep { stage: stage.to_owned(), outcome: Ok(record) }
}

fn failed(failure: Failure) -> TrialStep {
    TrialStep { stage: failure.stage.to_string(), outcome: Err(failure.error) }
}

fn record_json(record: &Record) -> Value {
    let headers: Vec<Value> =
        record.headers.iter().map(|header| json!([*header.key, to_json(&header.data.value)])).collect();
    json!({ "topic": *record.topic, "key": to_json(&record.key.value), "value": to_json(&record.value.value), "headers": headers })
}

/// Bytes are shown as text, with escapes if they are not UTF-8.
fn raw_json(topic: &str, key: Option<&[u8]>, value: Option<&[u8]>, headers: &[RawHeader]) -> Value {
    let text = |bytes: &[u8]| str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned);
    let headers: Vec<Value> =
        headers.iter().map(|header| json!([text(&header.key), header.value.as_deref().map(text)])).collect();
    json!({ "topic": topic, "key": key.map(text), "value": value.map(text), "headers": headers })
}

/// A host without offsets, which never interrupts.
struct TrialHost {
    settings: TaskSettings,
    connector: ConnectorContext,
}

#[async_trait]
impl TaskHost for TrialHost {
    async fn offset(&self, _partition: &SourcePartition) -> Result<Option<SourceOffset>> {
        Ok(None)
    }

    fn reader(&self) -> Result<vltava_client::Admin> {
        self.settings.reader(&self.connector.name, 0, self.connector.config.properties())
    }

    async fn interrupted(&self) {
        std::future::pending().await
    }

    async fn reject(&self, _record: &SinkRecord, error: Error) -> Result<()> {
        Err(error)
    }

    async fn commit(&self, _offsets: SinkOffsets) -> Result<()> {
        Err(Error::fatal("a trial commits nothing"))
    }

    fn set_detail(&self, _name: &str, _value: Value) {}
}
