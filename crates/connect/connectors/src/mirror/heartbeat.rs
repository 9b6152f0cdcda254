//! `MirrorHeartbeatConnector`: writes the time to the topic `heartbeats`. Its copies show the delay of a flow, which is
//! the mirroring from one source cluster to one target cluster.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, Properties, Result, SourceBatch,
    SourceTask, Task, TaskContext, TaskHost, async_trait,
};
use tokio::time::Instant;

use super::flow::{self, Flow, HEARTBEATS};
use super::{keys, target, wire};

const JOB: &str = "emit.heartbeats";

pub(crate) struct MirrorHeartbeat;

#[async_trait]
impl Connector for MirrorHeartbeat {
    fn description(&self) -> Description {
        keys::describe("MirrorHeartbeatConnector", "mirror-heartbeat", keys::heartbeat())
    }

    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        keys::of_no_client(config)
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        Flow::new(context).and_then(|flow| flow.admin("target")).err().into_iter().collect()
    }

    async fn tasks(&self, context: &ConnectorContext, _max_tasks: usize) -> Result<Vec<Properties>> {
        // There is one task, or none if heartbeats are turned off.
        Ok(flow::interval(&context.config, JOB).map(|_| Properties::new()).into_iter().collect())
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        let flow = Flow::new(&context.connector)?;
        // A trial run only shows sample records, and must not create the topic.
        if !context.is_trial {
            // `create_internal` creates a compacted topic with one partition, unless it exists.
            let factor = flow.config().integer("heartbeats.topic.replication.factor");
            target::create_internal(&flow.admin("target")?, HEARTBEATS, factor).await?;
        }
        // `interval` is `None` if heartbeats are turned off, in which case `tasks` configures no task.
        let interval = flow::interval(flow.config(), JOB).unwrap_or(Duration::from_secs(1));
        Ok(Task::Source(Box::new(HeartbeatTask { host: context.host, flow, interval, due: Instant::now() })))
    }
}

struct HeartbeatTask {
    host: Arc<dyn TaskHost>,
    flow: Flow,
    interval: Duration,
    due: Instant,
}

#[async_trait]
impl SourceTask for HeartbeatTask {
    async fn poll(&mut self) -> Result<SourceBatch> {
        tokio::select! {
            () = tokio::time::sleep_until(self.due) => self.due = Instant::now() + self.interval,
            // The worker wants `poll` to return before the next heartbeat is due.
            () = self.host.interrupted() => return Ok(SourceBatch::default()),
        }
        let now_ms = jiff::Timestamp::now().as_millisecond();
        let records = vec![wire::heartbeat(HEARTBEATS, &self.flow.source, &self.flow.target, now_ms)];
        Ok(SourceBatch { records, ..SourceBatch::default() })
    }
}
