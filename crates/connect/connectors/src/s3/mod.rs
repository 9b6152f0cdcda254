//! The S3 sink, with the keys and object names of Confluent's.
//!
//! A task buffers the records of each Kafka partition in a [`window`], which has a file for each directory that the
//! [`partitioner`] chooses, and a further one if the schema changes. All files of a window are uploaded together.
//! [`plan`] explains exactly-once delivery.

mod avro;
mod budget;
mod config;
mod format;
mod infer;
mod parquet;
mod partitioner;
mod plan;
mod reuse;
mod shape;
mod store;
mod task;
mod window;

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, Result, Task, TaskContext,
    async_trait,
};

use self::config::Settings;
use self::store::Store;
use crate::features::S3_SINK_NAMES;

pub(crate) struct S3Sink;

#[async_trait]
impl Connector for S3Sink {
    fn description(&self) -> Description {
        Description::new(S3_SINK_NAMES[0], &S3_SINK_NAMES[1..], config::keys())
            .also_reads(&Vec::from_iter(config::UNSUPPORTED.iter().map(|(key, _)| *key)))
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Sink
    }

    fn unsupported(&self, config: &Config) -> Vec<ConfigError> {
        config::unsupported(config)
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let mut errors = config::unsupported(&context.config);
        errors.extend(Settings::new(&context.config).err());
        // The check sends a request to the bucket, so it runs only for valid settings.
        if errors.is_empty() {
            errors.extend(Store::check(&context.config).await.err());
        }
        errors
    }

    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        config::ineffective(config)
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        let config = &context.connector.config;
        // All tasks of this connector in the process share the memory budget for their windows.
        let budget = budget::Account::open(&context.connector.name, config.count("buffer.memory.bytes"));
        // The `Uploader` keeps the objects of a recreated topic from replacing those of the old topic. Through `host`,
        // the task has the worker commit offsets and handle the records that it rejects.
        let task = task::S3Task::new(
            Settings::new(config)?,
            reuse::Uploader::new(Store::new(config)?, config),
            budget,
            context.host,
            config.warnings().clone(),
        );
        Ok(Task::Sink(Box::new(task)))
    }
}
