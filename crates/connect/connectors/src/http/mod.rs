//! The HTTP sink: sends the value of each record, or of several, in a request.
//!
//! It accepts the keys of Aiven's and of Confluent's connector. Some defaults depend on which of the two
//! `connector.class` names.

mod endpoint;
mod keys;

use std::borrow::Cow;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use connect_api::{
    CommittedOffset, Config, ConfigError, Connector, ConnectorContext, ConnectorType, Data, Description, Error,
    ErrorKind, Losses, Result, SinkOffsets, SinkRecord, SinkTask, Task, TaskContext, TaskHost, TopicPartition, Value,
    Warnings, async_trait, json,
};
use futures_util::future::join_all;
use reqwest::Url;

use endpoint::Endpoint;

pub(crate) struct HttpSink;

#[async_trait]
impl Connector for HttpSink {
    fn description(&self) -> Description {
        let aliases = ["http-sink", keys::CONFLUENT];
        Description::new("io.aiven.kafka.connect.http.HttpSinkConnector", &aliases, keys::keys())
            .also_reads(&["oauth2.grant.type"])
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Sink
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let mut errors = crate::features::unsupported_keys(&context.config, keys::UNSUPPORTED);
        errors.extend(Endpoint::new(context).await.err());
        errors
    }

    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        keys::ineffective(config)
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        let config = &context.connector.config;
        // A backslash and an `n` in the configuration stand for a line break.
        let text = |key| config.text(key).replace("\\n", "\n");
        // A batched body has a prefix, separators and a suffix. `is_array` means that these form a JSON array.
        let is_batched = keys::is_batched(config);
        let is_array = keys::is_array(config);
        // Without `batching.enabled`, Confluent's class and a `batch.max.size` above 1 also count as batched. The
        // default is then one record a request.
        let default_size = if config.flag("batching.enabled") { keys::BATCH_SIZE } else { 1 };
        if config.text("http.url").replace("${key}", "").replace("${topic}", "").contains("${") {
            config
                .warnings()
                .warn("http.url", "only `${topic}` and `${key}` are replaced; other text is sent as it is");
        }

        // The prefix, separator and suffix of a body. Without batching, they are empty.
        let framing = match (is_batched, is_array) {
            (false, _) => Default::default(),
            (true, true) => ["[", ",", "]"].map(str::to_owned),
            (true, false) => ["batch.prefix", "batch.separator", "batch.suffix"].map(text),
        };

        Ok(Task::Sink(Box::new(Sender {
            endpoint: Endpoint::new(&context.connector).await?,
            batch_size: if is_batched { config.integer("batch.max.size").unwrap_or(default_size) as usize } else { 1 },
            framing,
            lanes: config.count("http.max.in.flight.requests"),
            ignores_null: config.text("behavior.on.null.values") != "fail",
            skips_rejected: config.text("behavior.on.error") != "fail",
            is_json: config.text("request.body.format") == "json",
            is_array,
            done: SinkOffsets::new(),
            warnings: config.warnings().clone(),
            json: json::Options {
                numeric_decimals: config.text("decimal.format") == "NUMERIC",
                replace_null_with_default: false,
            },
            host: context.host,
        })))
    }
}

struct Sender {
    /// The task's link to the Connect worker, which commits offsets and handles bad records.
    host: Arc<dyn TaskHost>,
    endpoint: Endpoint,
    batch_size: usize,
    /// The prefix, separator and suffix of a body.
    framing: [String; 3],
    /// The number of concurrent requests. A lane is a share of a batch whose records are sent in order.
    lanes: usize,
    /// Whether tombstones are skipped. `ignore` and `log` have the same effect.
    ignores_null: bool,
    /// Whether bad records are skipped, instead of being left to `errors.tolerance`.
    skips_rejected: bool,
    is_json: bool,
    is_array: bool,
    /// How far the records since the last flush are sent.
    done: SinkOffsets,
    warnings: Warnings,
    /// The options for values that are written as JSON.
    json: json::Options,
}

/// A record that is ready to be sent.
struct Prepared<'a> {
    record: &'a SinkRecord,
    url: Cow<'a, Url>,
    body: Vec<u8>,
}

impl Sender {
    /// Builds a record's URL and its part of a body.
    fn prepare<'a>(&'a self, record: &'a SinkRecord) -> Result<Prepared<'a>> {
        let Data { schema, value } = &record.record.value;
        // Strings and bytes are sent unchanged, unless the format is `json` or they would make a JSON array invalid.
        let is_raw = |text: &connect_api::Bytes| !self.is_json && (!self.is_array || json::parse(text).is_ok());
        let mut body = Vec::new();
        match value {
            Value::Null => {
                return Err(Error::data("the value is null; set `behavior.on.null.values=ignore` to skip it"));
            }
            Value::String(text) if is_raw(text.as_bytes()) => body.extend_from_slice(text.as_bytes()),
            Value::Bytes(bytes) if is_raw(bytes) => body.extend_from_slice(bytes),
            _ => {
                // `losses` are the changes that the encoding has made to values.
                let (written, losses) =
                    Losses::of(|| json::write_payload(&mut body, schema.as_ref(), value, self.json));
                written?;
                for loss in losses {
                    self.warnings.warn("request.body.format", loss);
                }
            }
        }

        let (url, losses) = Losses::of(|| self.endpoint.url(&record.record));
        for loss in losses {
            self.warnings.warn("http.url", loss);
        }
        Ok(Prepared { record, url: url?, body })
    }

    /// Records with the same key share a lane, and so do those of a partition that have no key.
    /// `origin` is the record as it was in Kafka, before converters and transforms.
    fn lane(&self, record: &SinkRecord) -> usize {
        let mut hasher = DefaultHasher::new();
        record.origin.key.as_ref().ok_or(&record.origin.partition).hash(&mut hasher);
        hasher.finish() as usize % self.lanes
    }

    /// Sends the records in order, and leaves those in `lane` that are not done.
    async fn send_lane(&self, lane: &mut &[Prepared<'_>]) -> Result<()> {
        // The number of records that are still to be sent one at a time, after the server has rejected their batch.
        let mut singles: usize = 0;
        while let Some(first) = lane.first() {
            let limit = if singles > 0 { 1 } else { self.batch_size };
            // One request has one URL.
            let count = lane.iter().take(limit).take_while(|next| next.url == first.url).count();
            match self.send(&lane[..count]).await {
                Ok(()) => {}
                Err(error) if error.kind != ErrorKind::Data => return Err(error),
                // The server does not say which record of a batch it rejects.
                Err(_) if count > 1 => {
                    singles = count;
                    continue;
                }
                Err(error) => self.reject(first.record, error).await?,
            }
            *lane = &lane[count..];
            singles = singles.saturating_sub(1);
        }
        Ok(())
    }

    /// Skips a bad record if `behavior.on.error` says so. Otherwise the worker applies `errors.tolerance`.
    async fn reject(&self, record: &SinkRecord, error: Error) -> Result<()> {
        if !self.skips_rejected {
            return self.host.reject(record, error).await;
        }
        self.host.skip(record, &error.message);
        Ok(())
    }

    /// Returns the outcome, and the records that are not done.
    async fn send_all<'a>(&'a self, records: &'a [SinkRecord]) -> (Result<()>, Vec<&'a SinkRecord>) {
        let mut lanes: Vec<Vec<Prepared<'a>>> = std::iter::repeat_with(Vec::new).take(self.lanes).collect();
        let mut outcome = Ok(());
        let mut left = Vec::new();
        for (index, record) in records.iter().enumerate() {
            if self.ignores_null && record.record.value.value.is_null() {
                self.host.skip(record, "the value is null, and `behavior.on.null.values` skips it");
                continue;
            }
            match self.prepare(record) {
                Ok(prepared) => lanes[self.lane(record)].push(prepared),
                Err(error) => outcome = self.reject(record, error).await,
            }
            // The records before this one are still sent.
            if outcome.is_err() {
                left.extend(&records[index..]);
                break;
            }
        }

        let mut lanes: Vec<&[Prepared<'_>]> = lanes.iter().map(Vec::as_slice).collect();
        let sent = join_all(lanes.iter_mut().map(|lane| self.send_lane(lane))).await;
        left.extend(lanes.into_iter().flatten().map(|prepared| prepared.record));
        (sent.into_iter().chain([outcome]).collect(), left)
    }

    async fn send(&self, batch: &[Prepared<'_>]) -> Result<()> {
        let [prefix, separator, suffix] = &self.framing;
        let bodies: Vec<&[u8]> = batch.iter().map(|request| request.body.as_slice()).collect();
        let body = [prefix.as_bytes(), &bodies.join(separator.as_bytes()), suffix.as_bytes()].concat();
        self.endpoint.send(&batch[0].url, body.into()).await
    }
}

#[async_trait]
impl SinkTask for Sender {
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        // `done` first assumes that the whole batch is sent. After an error, it goes back to each partition's first
        // unsent record.
        let mut done = std::mem::take(&mut self.done);
        for same in records.chunk_by(|one, next| one.origin.partition == next.origin.partition) {
            done.extend(
                same.last().map(|last| (last.origin.partition.clone(), CommittedOffset::new(last.origin.offset + 1))),
            );
        }

        let (outcome, left) = self.send_all(records).await;
        if outcome.is_ok() {
            self.done = done;
            return outcome;
        }

        for SinkRecord { origin, .. } in left {
            done.entry(origin.partition.clone())
                .and_modify(|committed| committed.offset = committed.offset.min(origin.offset));
        }
        // The restart then sends no accepted record again. The first error is the one to report.
        let _ = self.host.commit(done).await;
        outcome
    }

    async fn flush(&mut self, consumed: SinkOffsets) -> Result<SinkOffsets> {
        // The worker commits `consumed`, which covers everything in `done`.
        self.done.clear();
        Ok(consumed)
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.done.retain(|partition, _| !partitions.contains(partition));
        Ok(())
    }
}
