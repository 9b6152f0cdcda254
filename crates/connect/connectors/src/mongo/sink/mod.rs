//! The sink.
//!
//! ```text
//! record ─► documents ─► route ─► processors, ids, strategies ─► writes ─► task ─► commands (lease, retries)
//!                           └───► handlers (change events) ────────┘
//! ```

mod blocked;
mod commands;
mod documents;
mod handlers;
mod ids;
mod keys;
mod lease;
mod processors;
mod projection;
mod route;
mod running;
mod strategies;
mod task;
mod timeseries;
mod writes;

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, Result, Task, TaskContext,
    async_trait,
};

use super::client::{self, Client};
use crate::features::MONGO_SINK_NAMES;

pub(crate) struct MongoSink;

#[async_trait]
impl Connector for MongoSink {
    fn description(&self) -> Description {
        Description::new(
            MONGO_SINK_NAMES[0],
            &MONGO_SINK_NAMES[1..],
            [client::keys("mongodb://localhost:27017"), keys::keys()].concat(),
        )
        .also_reads(&["topic.override.*"])
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Sink
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let unreachable = Client::check(context).await.err();
        // Building the routes checks the settings of each topic.
        route::Routes::new(&context.config).err().into_iter().chain(unreachable).collect()
    }

    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        [client::ineffective_keys(config), keys::ineffective(config)].concat()
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        Ok(Task::Sink(Box::new(task::WriteTask::start(context).await?)))
    }
}
