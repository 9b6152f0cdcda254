//! The HTTP sink: sends the value of each record, or of several, in a request.

mod endpoint;
mod keys;

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use connect_api::{
    ConfigError, Connector, ConnectorContext, ConnectorType, Data, Description, Error, ErrorKind, Result, SinkRecord,
    SinkTask, Task, TaskContext, TaskHost, Value, async_trait, json,
};
use futures_util::future::try_join_all;
use reqwest::Url;

use endpoint::Endpoint;

pub(crate) struct HttpSink;

#[async_trait]
impl Connector for HttpSink {
    fn description(&self) -> Description {
        let aliases = ["http-sink", "io.confluent.connect.http.HttpSinkConnector"];
        Description::new("io.aiven.kafka.connect.http.HttpSinkConnector", &aliases, keys::keys())
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Sink
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let mut errors = crate::features::unsupported_keys(&context.config, keys::UNSUPPORTED);
        errors.extend(Endpoint::new(context).await.err());
        errors
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        let config = &context.connector.config;
        let text = |key| config.text(key).replace("\\n", "\n");
        // Confluent's connector has no switch: a size above 1 turns batching on.
        let is_batched = config.get("batching.enabled").map_or(config.count("batch.max.size") > 1, |it| it == "true");
        let framing = match (is_batched, config.flag("batch.json.as.array")) {
            (false, _) => Default::default(),
            (true, true) => ["[", ",", "]"].map(str::to_owned),
            (true, false) => ["batch.prefix", "batch.separator", "batch.suffix"].map(text),
        };
        Ok(Task::Sink(Box::new(Sender {
            endpoint: Endpoint::new(&context.connector).await?,
            batch_size: if is_batched {
                config.integer("batch.max.size").unwrap_or(keys::BATCH_SIZE) as usize
            } else {
                1
            },
            framing,
            lanes: config.count("http.max.in.flight.requests"),
            ignores_null: config.text("behavior.on.null.values") == "ignore",
            json: json::Options {
                numeric_decimals: config.text("decimal.format") == "NUMERIC",
                replace_null_with_default: true,
            },
            host: context.host,
        })))
    }
}

struct Sender {
    host: Arc<dyn TaskHost>,
    endpoint: Endpoint,
    batch_size: usize,
    /// The prefix, separator and suffix of a body.
    framing: [String; 3],
    lanes: usize,
    ignores_null: bool,
    json: json::Options,
}

/// A record that is ready to be sent.
struct Prepared<'a> {
    record: &'a SinkRecord,
    url: Cow<'a, Url>,
    body: Vec<u8>,
}

impl Sender {
    fn prepare<'a>(&'a self, record: &'a SinkRecord) -> Result<Prepared<'a>> {
        let Data { schema, value } = &record.record.value;
        let mut body = Vec::new();
        match value {
            Value::Null => {
                return Err(Error::data("the value is null; set `behavior.on.null.values=ignore` to skip it"));
            }
            Value::String(text) => body.extend_from_slice(text.as_bytes()),
            Value::Bytes(bytes) => body.extend_from_slice(bytes),
            _ => json::write_payload(&mut body, schema.as_ref(), value, self.json)?,
        }
        Ok(Prepared { record, url: self.endpoint.url(&record.record)?, body })
    }

    /// Records with the same key share a lane, and so do those of a partition that have no key.
    fn lane(&self, record: &SinkRecord) -> usize {
        let mut hasher = DefaultHasher::new();
        record.origin.key.as_ref().ok_or(&record.origin.partition).hash(&mut hasher);
        hasher.finish() as usize % self.lanes
    }

    async fn send_lane(&self, lane: &[Prepared<'_>]) -> Result<()> {
        for batch in lane.chunk_by(|one, next| one.url == next.url).flat_map(|same| same.chunks(self.batch_size)) {
            match self.send(batch).await {
                // The server does not say which record of a batch it rejects.
                Err(error) if error.kind == ErrorKind::Data && batch.len() > 1 => {
                    for single in batch.chunks(1) {
                        self.settle(&single[0], self.send(single).await).await?;
                    }
                }
                outcome => self.settle(&batch[0], outcome).await?,
            }
        }
        Ok(())
    }

    async fn settle(&self, prepared: &Prepared<'_>, outcome: Result<()>) -> Result<()> {
        match outcome {
            Err(error) if error.kind == ErrorKind::Data => self.host.reject(prepared.record, error).await,
            outcome => outcome,
        }
    }

    async fn send(&self, batch: &[Prepared<'_>]) -> Result<()> {
        let [prefix, separator, suffix] = &self.framing;
        let bodies: Vec<&[u8]> = batch.iter().map(|it| it.body.as_slice()).collect();
        let body = [prefix.as_bytes(), &bodies.join(separator.as_bytes()), suffix.as_bytes()].concat();
        self.endpoint.send(&batch[0].url, body.into()).await
    }
}

#[async_trait]
impl SinkTask for Sender {
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let mut lanes: Vec<Vec<Prepared<'_>>> = std::iter::repeat_with(Vec::new).take(self.lanes).collect();
        for record in records.iter().filter(|it| !(self.ignores_null && it.record.value.value.is_null())) {
            match self.prepare(record) {
                Ok(prepared) => lanes[self.lane(record)].push(prepared),
                Err(error) => self.host.reject(record, error).await?,
            }
        }
        try_join_all(lanes.iter().map(|lane| self.send_lane(lane))).await.map(drop)
    }
}
