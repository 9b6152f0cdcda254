//! The source: an optional copy of the existing documents, then a change stream.
//!
//! ```text
//! queries ─► task (cursor, offsets) ─► records (key, value, dead letters) ─► topics
//!                                         └─► JSON, BSON, or a struct (schemas, infer, values)
//! ```

mod fragments;
mod infer;
mod keys;
mod offset;
mod queries;
mod records;
mod replacements;
mod schemas;
mod task;
mod topics;
mod values;

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, Result, SourceOffset,
    SourcePartition, Task, TaskContext, async_trait,
};

use super::client::{self, Client, Topology, URI};
use crate::features::MONGO_SOURCE_NAMES;

pub(crate) struct MongoSource;

#[async_trait]
impl Connector for MongoSource {
    fn description(&self) -> Description {
        let connection = client::keys("mongodb://localhost:27017,localhost:27018,localhost:27019");
        Description::new(MONGO_SOURCE_NAMES[0], &MONGO_SOURCE_NAMES[1..], [connection, keys::keys()].concat())
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        // Building the queries and the records' formats checks their keys.
        let mut errors = Vec::from_iter(queries::Queries::new(&context.config).err());
        errors.extend(records::Records::new(&context.config).err());
        // This connects and authenticates, and returns the kind of deployment. Its errors are about `connection.uri`
        // (`URI`).
        match Client::check(context).await {
            Ok(Topology::ReplicaSet | Topology::Sharded) => {}
            Ok(Topology::Standalone) => errors.push(ConfigError::new(
                URI,
                "change streams need a replica set; start mongod with `--replSet rs0`, then run `rs.initiate()`",
            )),
            Err(error) => errors.push(error),
        }
        errors
    }

    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        [client::ineffective_keys(config), keys::ineffective(config)].concat()
    }

    fn supports_exactly_once(&self, config: &Config) -> bool {
        // An interrupted copy starts again, so it repeats documents.
        !keys::copies(config)
    }

    fn check_offset(&self, _: &Config, _: &SourcePartition, offset: Option<&SourceOffset>) -> Result<()> {
        // An offset is valid if its resume token can be parsed. `None` deletes the offset, which needs no check.
        offset.map(offset::token).transpose().map(drop)
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        Ok(Task::Source(Box::new(task::ChangeTask::start(context).await?)))
    }
}
