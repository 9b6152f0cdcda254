//! The status of a connector whose task needs time to stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use connect_api::{
    Connector, ConnectorContext, ConnectorType, Description, Properties, Result, SourceBatch, SourceTask, Task,
    TaskContext, async_trait,
};
use serde_json::json;
use vltava_connect::{Mode, Plugins, Worker};

use crate::harness::{Api, broker, config};

/// A source without records.
struct Slow {
    has_stopped: Arc<AtomicBool>,
}

#[async_trait]
impl Connector for Slow {
    fn description(&self) -> Description {
        Description::new("test.SlowConnector", &[], Vec::new())
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    async fn tasks(&self, _: &ConnectorContext, _: usize) -> Result<Vec<Properties>> {
        Ok(vec![Properties::new()])
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        Ok(Task::Source(Box::new(SlowTask { context, has_stopped: self.has_stopped.clone() })))
    }
}

struct SlowTask {
    context: TaskContext,
    has_stopped: Arc<AtomicBool>,
}

#[async_trait]
impl SourceTask for SlowTask {
    async fn poll(&mut self) -> Result<SourceBatch> {
        self.context.host.interrupted().await;
        Ok(SourceBatch::default())
    }

    async fn stop(&mut self) {
        tokio::time::sleep(Duration::from_millis(300)).await;
        self.has_stopped.store(true, Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connector_is_stopped_only_when_its_task_has_ended() {
    let broker = broker().await;
    let has_stopped = Arc::new(AtomicBool::new(false));
    let plugins = Plugins::new(vec![Arc::new(Slow { has_stopped: has_stopped.clone() })]);
    let config = config(Mode::Distributed, broker.address(), &[("task.shutdown.graceful.timeout.ms", "60000")]);
    let worker = Worker::start(config, plugins).await.unwrap();
    let settings = http_server::access::HttpSettings::from_properties(
        http_server::access::Service::Connect,
        &[].into(),
        "localhost:0",
        &Default::default(),
    );
    let api = Api { worker, user: None, client: settings.unwrap().peer_client_within(testkit::DEADLINE).unwrap() };
    api.until("/health", |health| health["status"] == "healthy").await;
    api.expect(201, "PUT /connectors/c/config", json!({"connector.class": "Slow"})).await;
    api.until_tasks(1, "RUNNING").await;

    api.send(204, "PUT /connectors/c/stop").await;
    api.until("/connectors/c/status", |status| status["connector"]["state"] == "STOPPED").await;
    assert!(has_stopped.load(Ordering::SeqCst));
}
