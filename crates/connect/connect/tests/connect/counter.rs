//! A source connector for tests. Each task writes `TASK:N` for each N below `count`, and resumes at its offset.

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Data, Description, Error, Key, KeyType,
    Properties, Record, Result, SourceBatch, SourcePartition, SourceTask, Task, TaskContext, async_trait,
};

pub struct Counter;

#[async_trait]
impl Connector for Counter {
    fn description(&self) -> Description {
        let keys = vec![
            Key::new("topic", KeyType::String, "The topic to write.").required(),
            Key::new("count", KeyType::Int, "The records of each task.").default("3"),
            Key::new("pin", KeyType::Password, "A secret, some of whose values cause errors."),
        ];
        Description::new("test.CounterConnector", &[], keys)
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let wrong = context.config.get("pin").filter(|pin| *pin == "wrong-pin");
        Vec::from_iter(wrong.map(|pin| ConfigError::new("pin", format!("{pin} is wrong"))))
    }

    async fn tasks(&self, context: &ConnectorContext, max_tasks: usize) -> Result<Vec<Properties>> {
        if context.config.text("pin") == "indivisible-pin" {
            return Err(Error::fatal("row 4711: permission denied"));
        }
        Ok(vec![Properties::new(); max_tasks])
    }

    fn supports_exactly_once(&self, _: &Config) -> bool {
        true
    }

    fn exclusive_resource(&self, config: &Config) -> Option<(&'static str, String)> {
        Some(("lease", config.get("lease")?.to_owned()))
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        match context.connector.config.text("pin") {
            "fatal-pin" => return Err(Error::fatal("fatal-pin is fatal")),
            "wordy-pin" => return Err(Error::failed("x".repeat(2 << 20))),
            "failing-pin" => return Err(Error::failed("it may work later")),
            _ => {}
        }
        let partition = SourcePartition::from_iter([("task".to_owned(), context.task.into())]);
        let next = context.host.offset(&partition).await?.map_or(0, |offset| offset["next"].as_u64().unwrap() as usize);
        context.host.set_detail("first", next.into());
        if context.connector.config.text("pin") == "differing-pin" && next == 0 {
            context.connector.config.warnings().copy_differs("a.t (truncate)", Some("a.t"), "a TRUNCATE was skipped");
            context.connector.config.warnings().copy_differs("log (gap)", None, "changes were missed");
        }
        Ok(Task::Source(Box::new(Counting { context, partition, next })))
    }
}

struct Counting {
    context: TaskContext,
    partition: SourcePartition,
    next: usize,
}

#[async_trait]
impl SourceTask for Counting {
    async fn poll(&mut self) -> Result<SourceBatch> {
        let config = &self.context.connector.config;
        if config.text("pin") == "crashing-pin" {
            return Err(Error::failed("it fails after each start"));
        }
        if config.text("pin") == "lingering-pin" {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            return Err(Error::failed("it fails a while after each start"));
        }
        if self.next >= config.count("count") {
            self.context.host.interrupted().await;
            return Ok(SourceBatch::default());
        }
        let value = Data::schemaless(format!("{}:{}", self.context.task, self.next));
        self.next += 1;
        let offsets =
            vec![(self.partition.clone(), Some([("next".to_owned(), self.next.into())].into_iter().collect()))];
        Ok(SourceBatch {
            records: vec![Record::new(config.text("topic").into(), value)],
            offsets,
            ..SourceBatch::default()
        })
    }
}
