//! `FileStreamSourceConnector`: sends each finished line as a string. The lines share the read buffer.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Data, Description, Error, Importance, Key,
    KeyType, Record, Result, Schema, SourceBatch, SourceOffset, SourcePartition, SourceTask, Task, TaskContext,
    TaskHost, Text, Type, async_trait,
};
use connector_support::inexact;
use serde_json::json;

use super::FILE;
use super::input::{Follower, IDLE_INTERVAL, Progress, read_stdin};

/// The field of an offset that identifies the file, by a checksum of its first bytes.
const FINGERPRINT: &str = "fingerprint";
const MAX_LINE: &str = "max.line.bytes";
const SHORT_NAMES: &[&str] = &["file-source"];

pub(crate) struct FileSource;

#[async_trait]
impl Connector for FileSource {
    fn description(&self) -> Description {
        let positive = 1..=i32::MAX.into();
        let keys = vec![
            Key::new(FILE, KeyType::String, "The file to read. Without one, the source reads standard input.")
                .importance(Importance::High),
            Key::new("topic", KeyType::String, "The topic for the lines.").required(),
            Key::new("batch.size", KeyType::Int, "The most lines in a batch.").within(positive.clone()).default("2000"),
            Key::new(MAX_LINE, KeyType::Int, "A longer line stops the task.").within(positive).default("16777216"),
            inexact::key(SHORT_NAMES),
        ];
        Description::new("org.apache.kafka.connect.file.FileStreamSourceConnector", SHORT_NAMES, keys)
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        // This checks that the operator allows the file, or standard input.
        let mut errors = super::validate(context).await;
        // A transform may still change the topic.
        if context.config.list("transforms").is_empty() {
            let topic = context.config.text("topic");
            let reason = types::validate_topic_name(topic).err().map(|error| error.to_string());
            let internal = types::is_internal(topic).then(|| "only brokers write to an internal topic".to_owned());
            errors.extend(reason.or(internal).map(|reason| ConfigError::new("topic", reason)));
        }
        errors
    }

    fn supports_exactly_once(&self, config: &Config) -> bool {
        // A file can be read again from a stored offset, but standard input cannot.
        config.get(FILE).is_some()
    }

    fn check_offset(&self, config: &Config, partition: &SourcePartition, offset: Option<&SourceOffset>) -> Result<()> {
        match offset {
            _ if config.get(FILE).is_none() => Err(Error::data("standard input has no offsets")),
            None => Ok(()),
            Some(_) if !partition.contains_key("filename") => Err(Error::data("the partition needs a `filename`")),
            Some(offset) => position_of(offset).map(drop),
        }
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        let ConnectorContext { config, files, .. } = &context.connector;
        // A worker's operator decides which files, and whether standard input, connectors may read. Only `validate`
        // checks standard input, and it may have run on another worker of the group, so it runs again here. `files`
        // checks a file whenever it is opened.
        if config.get(FILE).is_none()
            && let Some(error) = super::validate(&context.connector).await.pop()
        {
            return Err(error.into());
        }

        let mut file = None;
        let mut position = 0;
        if let Some(name) = config.get(FILE) {
            let partition = SourcePartition::from_iter([("filename".to_owned(), name.into())]);
            let offset = context.host.offset(&partition).await?;
            position = offset.as_ref().map_or(Ok(0), position_of)?;
            // The follower opens the file at its first read, and continues at `position`. If the file is shorter than
            // that, or its start does not match the `stored` fingerprint, the task first finishes the rotated file. The
            // offsets of Apache's connector have no fingerprint.
            let stored = offset.as_ref().and_then(|offset| offset.get(FINGERPRINT)?.as_str()).map(str::to_owned);
            file = Some((Follower::new(name, files.clone(), position, stored, config.warnings().clone()), partition));
        }

        Ok(Task::Source(Box::new(Lines {
            name: config.get(FILE).unwrap_or("standard input").to_owned(),
            file,
            topic: config.text("topic").into(),
            schema: Schema::of(Type::String),
            batch_size: config.count("batch.size"),
            max_line_bytes: config.count(MAX_LINE),
            buffer: BytesMut::new(),
            scanned: 0,
            position,
            replaces_invalid_bytes: !inexact::stops(config),
            invalid_lines: 0,
            is_missing: false,
            opening: context.connector.config.warnings().retrying_in_background("open its file"),
            host: context.host,
        })))
    }
}

fn position_of(offset: &SourceOffset) -> Result<u64> {
    let position = offset.get("position").and_then(|position| position.as_i64()?.try_into().ok());
    position.ok_or_else(|| Error::fatal("the offset needs a `position` that is a whole number of bytes, from 0"))
}

struct Lines {
    name: String,
    /// The file and its source partition, unless the task reads standard input.
    /// The follower reads the file, and notices when it is truncated or replaced.
    file: Option<(Follower, SourcePartition)>,
    topic: Text,
    schema: Schema,
    batch_size: usize,
    max_line_bytes: usize,
    /// The bytes after the last line that was returned.
    buffer: BytesMut,
    /// How many bytes of the buffer are known to have no line end.
    scanned: usize,
    /// The position of the buffer in the file.
    position: u64,
    /// Whether invalid UTF-8 becomes U+FFFD, as in Apache's connector. Otherwise it stops the task.
    replaces_invalid_bytes: bool,
    invalid_lines: u64,
    is_missing: bool,
    /// Reports a missing file to the worker, which raises a condition if that lasts.
    opening: connect_api::Retrying,
    host: Arc<dyn TaskHost>,
}

impl Lines {
    /// The length of the first line without and with its end, which is `\n`, `\r\n` or `\r`.
    /// It is `None` until the line is complete.
    fn first_line(&mut self) -> Option<(usize, usize)> {
        let unscanned = &self.buffer[self.scanned..];
        self.scanned += memchr::memchr2(b'\n', b'\r', unscanned).unwrap_or(unscanned.len());
        match self.buffer[self.scanned..] {
            // A `\r` at the end of the buffer may be the first half of `\r\n`.
            [] | [b'\r'] => None,
            [b'\r', b'\n', ..] => Some((self.scanned, self.scanned + 2)),
            _ => Some((self.scanned, self.scanned + 1)),
        }
    }

    /// Removes the first line from the buffer. `length` and `with_end` are its length without and with its end. After
    /// an error, the line is still there.
    fn take_line(&mut self, length: usize, with_end: usize, timestamp_ms: i64) -> Result<Record> {
        if !self.replaces_invalid_bytes && str::from_utf8(&self.buffer[..length]).is_err() {
            let line = format!("the line at byte {} of {}", self.position, self.name);
            let remedy = "convert the file, or stop the connector and set its offset to a later position";
            return Err(inexact::failure(line, format_args!("it is not UTF-8, so its text would change; {remedy}")));
        }
        let mut line = self.buffer.split_to(with_end).freeze();
        if let Some((follower, _)) = &mut self.file {
            // The head is the start of the file, from which the offsets get their fingerprint.
            follower.head.append(&line);
        }
        line.truncate(length);
        let text = Text::try_from(line.clone()).unwrap_or_else(|_| self.repair(&line));
        self.position += with_end as u64;
        self.scanned = 0;
        let record = Record::new(self.topic.clone(), Data::new(self.schema.clone(), text));
        Ok(Record { timestamp_ms: Some(timestamp_ms), ..record })
    }

    /// Decodes a line that is not valid UTF-8, and counts it.
    #[cold]
    fn repair(&mut self, line: &Bytes) -> Text {
        self.invalid_lines += 1;
        // Logging at powers of two keeps a binary file from flooding the log.
        if self.invalid_lines.is_power_of_two() {
            let file = &self.name;
            let position = self.position;
            let lines = self.invalid_lines;
            tracing::warn!(file, position, lines, "a line is not valid UTF-8; its invalid bytes become U+FFFD");
        }
        self.host.set_detail("invalid_utf8_lines", self.invalid_lines.into());
        String::from_utf8_lossy(line).into_owned().into()
    }

    /// Takes the finished lines of the buffer. A line fails only after those before it are sent.
    fn take_lines(&mut self) -> Result<Vec<Record>> {
        let mut records = Vec::new();
        let now = now_ms();
        while records.len() < self.batch_size
            && let Some((length, with_end)) = self.first_line().filter(|(length, _)| *length <= self.max_line_bytes)
        {
            if records.is_empty() {
                // The first line gives an estimate of the count. The floor of 32 bytes keeps a short one from inflating
                // it.
                records.reserve(self.batch_size.min(self.buffer.len() / with_end.max(32) + 1));
            }
            match self.take_line(length, with_end, now) {
                Ok(record) => records.push(record),
                Err(error) if records.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        if records.is_empty() && self.scanned > self.max_line_bytes {
            let name = &self.name;
            let position = self.position;
            let limit = self.max_line_bytes;
            return Err(Error::fatal(format!(
                "the line at byte {position} of {name} is longer than {limit} bytes; raise `{MAX_LINE}`, or stop the \
                 connector and set its offset to a later position"
            )));
        }
        Ok(records)
    }

    /// Takes a last line that will never be finished.
    fn take_rest(&mut self) -> Result<Vec<Record>> {
        let length = self.scanned;
        let with_end = self.buffer.len();
        (with_end > 0).then(|| self.take_line(length, with_end, now_ms())).into_iter().collect()
    }

    /// The records with the offset after them. Standard input has no offsets.
    fn batch(&self, records: Vec<Record>) -> SourceBatch {
        let offset = |follower: &Follower| {
            SourceOffset::from_iter([
                ("position".to_owned(), self.position.into()),
                (FINGERPRINT.to_owned(), follower.head.fingerprint().into()),
            ])
        };
        let offsets =
            self.file.iter().map(|(follower, partition)| (partition.clone(), Some(offset(follower)))).collect();
        SourceBatch { records, offsets, ..SourceBatch::default() }
    }

    /// Continues at the beginning of the file.
    /// `event` is `truncated` or `replaced`. The batch has the old content's unfinished line, and resets the offset to
    /// 0.
    fn restart(&mut self, event: &str) -> Result<SourceBatch> {
        let records = self.take_rest()?;
        if let Some((follower, _)) = &mut self.file {
            follower.head.truncate(0);
        }
        let file = &self.name;
        let position = std::mem::take(&mut self.position);
        tracing::warn!(file, position, "the file was {event}; reading it from its beginning");
        self.host.set_detail(event, json!({ "position": position, "timestamp_ms": now_ms() }));
        Ok(self.batch(records))
    }

    /// Reports whether the file is missing. The status and the log change only when that does.
    fn set_missing(&mut self, is_missing: bool) {
        match is_missing {
            true => self.opening.failed("the file does not exist"),
            false => self.opening.succeeded(),
        }
        if std::mem::replace(&mut self.is_missing, is_missing) != is_missing {
            self.host.set_detail("waiting_for_file", is_missing.then_some(&*self.name).into());
            if is_missing {
                tracing::warn!(file = self.name, "the file does not exist; waiting for it");
            }
        }
    }
}

fn now_ms() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}

#[async_trait]
impl SourceTask for Lines {
    async fn poll(&mut self) -> Result<SourceBatch> {
        loop {
            let records = self.take_lines()?;
            if !records.is_empty() {
                return Ok(self.batch(records));
            }
            let progress = match &mut self.file {
                Some((follower, _)) => follower.read(&mut self.buffer).await?,
                None => read_stdin(&mut self.buffer).await?,
            };
            self.set_missing(progress == Progress::Missing);
            match progress {
                Progress::Data => continue,
                Progress::Truncated => return self.restart("truncated"),
                Progress::Replaced => return self.restart("replaced"),
                Progress::Ended if !self.buffer.is_empty() => {
                    return Ok(SourceBatch { records: self.take_rest()?, ..SourceBatch::default() });
                }
                Progress::Idle | Progress::Missing | Progress::Ended => {}
            }
            // This waits for new data. The worker may interrupt the wait to get its call back.
            if tokio::time::timeout(IDLE_INTERVAL, self.host.interrupted()).await.is_ok() {
                return Ok(SourceBatch::default());
            }
        }
    }
}
