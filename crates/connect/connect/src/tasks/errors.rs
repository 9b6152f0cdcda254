//! What happens to a bad record: retries, `errors.tolerance`, the log and the dead letter queue.
//!
//! Only errors of the kind `Data` are tolerated. An outage that outlasts `errors.retry.timeout` fails the task, so that
//! it does not discard good records.

use std::borrow::Cow;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConsumerRecord, Error, ErrorKind, Record, Result, Value};
use observe::RateLimitedLog;
use parking_lot::Mutex;
use runtime::Clock;
use tokio::time::Instant;
use types::Backoff;
use vltava_client::{Admin, Delivery, NewTopic, Producer, ProducerRecord, SendError};

use super::control::Control;
use super::denial;
use super::host::Start;
use super::pipeline::{Failure, Stage, to_json};
use crate::metrics::ClientKind;
use crate::stall::{KAFKA_STALL_TIMEOUT, Stall};
use crate::stores::log::{create_topic, partition_count, send_error};

const FIRST_RETRY_DELAY: Duration = Duration::from_millis(300);
/// The longest wait before the worker repeats a task's `poll` or `put`.
const MAX_CALL_RETRY_DELAY: Duration = Duration::from_secs(10);
/// The bytes of a key or a value that `errors.log.include.messages` logs.
const MAX_LOGGED_BYTES: usize = 1024;
/// The log lines per minute about records that are dropped on purpose.
const MAX_DROP_LINES: u32 = 10;
const QUEUE_PREFIX: &str = "errors.deadletterqueue.topic";
const HEADER_PREFIX: &str = "__connect.errors.";

/// The record that a failure is about, as it was before converters and transforms.
#[derive(Clone, Copy)]
pub(super) enum BadRecord<'a> {
    Consumed(&'a ConsumerRecord),
    /// A source's. It has been transformed unless [`ErrorHandler::needs_originals`] is true.
    Polled(&'a Record),
    /// A source's that was not kept.
    Sent,
}

/// The attempts of one operation.
#[derive(Default)]
pub(super) struct Attempts {
    count: u32,
    since: Option<Instant>,
    /// The series of failures, from which the task's monitor decides that the task is stalled.
    pub stall: Stall,
}

impl Attempts {
    fn next_delay(&mut self, max: Duration) -> Duration {
        self.count = self.count.saturating_add(1);
        Backoff::new(FIRST_RETRY_DELAY, max).delay(self.count, vltava_client::environment::random().next_u64())
    }
}

/// What to do with a record after a failure.
#[derive(PartialEq, Eq)]
pub(super) enum Remedy {
    Retry,
    Skip,
}

struct DeadLetterQueue {
    topic: String,
    producer: Producer,
    /// Its records get the headers that describe the failure.
    has_context: bool,
    unacknowledged: Mutex<Vec<Delivery>>,
}

/// Handles the failures of one task.
pub(super) struct ErrorHandler {
    connector: String,
    task: u32,
    class: Arc<str>,
    control: Arc<Control>,
    tolerates: bool,
    /// `None` retries for ever.
    retry_timeout: Option<Duration>,
    max_retry_delay: Duration,
    /// `errors.log.enable`: each bad record is logged, without a limit per minute.
    logs_all: bool,
    /// That log line has the record's key and value.
    logs_records: bool,
    limited_log: RateLimitedLog,
    skip_log: RateLimitedLog,
    filter_log: RateLimitedLog,
    clock: Clock,
    queue: Option<DeadLetterQueue>,
}

impl ErrorHandler {
    /// Whether the task skips bad records.
    pub fn tolerates(start: &Start) -> bool {
        start.common.text("errors.tolerance") == "all"
    }

    /// Creates the dead letter queue, if there is one. A source passes its `producer`, so that the queue is part of
    /// its transactions.
    pub async fn start(start: &Start, producer: Option<&Producer>) -> Result<Arc<ErrorHandler>> {
        let config = &start.common;
        let queue = match config.get("errors.deadletterqueue.topic.name") {
            Some(topic) => Some(DeadLetterQueue::open(start, topic, producer).await?),
            None => None,
        };
        // The timeout -1 does not convert, and so becomes `None`: no limit.
        let retry_timeout = config.integer("errors.retry.timeout").and_then(|ms| ms.try_into().ok());
        Ok(Arc::new(ErrorHandler {
            connector: start.spec.connector.clone(),
            task: start.spec.task,
            class: config.text("connector.class").into(),
            control: start.control.clone(),
            tolerates: ErrorHandler::tolerates(start),
            retry_timeout: retry_timeout.map(Duration::from_millis),
            max_retry_delay: config.millis("errors.retry.delay.max.ms"),
            logs_all: config.flag("errors.log.enable"),
            logs_records: config.flag("errors.log.enable") && config.flag("errors.log.include.messages"),
            limited_log: RateLimitedLog::new(),
            skip_log: RateLimitedLog::new(),
            filter_log: RateLimitedLog::new(),
            clock: vltava_client::environment::clock(),
            queue,
        }))
    }

    pub fn connector_class(&self) -> Arc<str> {
        self.class.clone()
    }

    /// Whether a source must copy each record before the transforms change it.
    pub fn needs_originals(&self) -> bool {
        // A retry must begin with the record as it was before the transforms.
        self.reports_records() || self.retry_timeout != Some(Duration::ZERO)
    }

    /// Whether the content of a bad record is written anywhere.
    pub fn reports_records(&self) -> bool {
        self.logs_records || (self.tolerates && self.queue.is_some())
    }

    /// Waits for a retry, or tolerates the failure. An error fails the task.
    pub async fn handle(&self, failure: Failure, record: BadRecord<'_>, attempts: &mut Attempts) -> Result<Remedy> {
        let elapsed = attempts.since.get_or_insert_with(Instant::now).elapsed();
        let left = self.retry_timeout.map_or(Duration::MAX, |timeout| timeout.saturating_sub(elapsed));
        if failure.error.kind == ErrorKind::Retriable && !left.is_zero() {
            self.control.metrics.failures.add(1);
            self.control.metrics.retries.add(1);
            self.warn(&failure.to_string(), "retrying a record");
            let what = format!("it keeps retrying a record in the stage {}", failure.stage.name());
            // If the failures last, this reports the task as stalled.
            self.control.monitor.failed(&mut attempts.stall, &what, &failure.error.message);
            // A request to stop ends the wait, and the failure is then handled as a final one.
            if self.control.sleep(attempts.next_delay(self.max_retry_delay).min(left)).await {
                return Ok(Remedy::Retry);
            }
        }
        self.tolerate(failure, record).await.map(|()| Remedy::Skip)
    }

    /// Counts and logs a bad record. If `errors.tolerance` covers the failure, the record is skipped, and goes to the
    /// dead letter queue if there is one. Otherwise, or if sending it there fails, the error fails the task.
    pub async fn tolerate(&self, mut failure: Failure, record: BadRecord<'_>) -> Result<()> {
        // `scrub` masks the task's secrets in a message, and truncates a long one.
        failure.error.message = self.control.owner.scrub(&failure.error.message);
        let metrics = &self.control.metrics;
        metrics.failures.add(1);
        metrics.errors.add(1);
        metrics.last_error_ms.set(self.clock.now_ms());

        let message = match record {
            BadRecord::Consumed(record) => format!("{} at offset {}: {failure}", record.partition, record.offset),
            BadRecord::Polled(record) => format!("a record for the topic {}: {failure}", record.topic),
            BadRecord::Sent => failure.to_string(),
        };

        if self.logs_all {
            metrics.logged.add(1);
            let content = self.logs_records.then(|| Letter::of(record));
            let (key, value) = content.map(|letter| (excerpt(letter.key), excerpt(letter.value))).unzip();
            tracing::error!(
                connector = self.connector,
                task = self.task,
                error = message,
                key,
                value,
                "a record failed"
            );
        }

        // The task is about to fail. The monitor, which reports that to the cluster's health, gets the record's
        // position but none of its content. The stage is the step that failed: a converter, a transform, the produce or
        // `put`.
        if failure.error.kind == ErrorKind::Data && !self.tolerates {
            let position = match record {
                BadRecord::Consumed(record) => format!("{} at offset {}", record.partition, record.offset),
                BadRecord::Polled(_) | BadRecord::Sent => "a record".to_owned(),
            };
            *self.control.monitor.bad_record.lock() = Some(format!("{position} in the stage {}", failure.stage.name()));
        }
        match failure.error.kind {
            ErrorKind::Data if self.tolerates => {}
            ErrorKind::Data => {
                let remedy = failure.stage.remedy();
                return Err(Error::data(format!(
                    "{message}. {remedy}, or move such records to a dead letter queue with \
                     `errors.deadletterqueue.topic.name` and `errors.tolerance=all`"
                )));
            }
            kind => return Err(Error { kind, message }),
        }

        if !self.logs_all {
            self.warn(&message, "skipping a record");
        }
        if let Some(queue) = &self.queue {
            metrics.dead_letters.add(1);
            if let Err(error) = self.dead_letter(queue, &failure, record).await {
                return Err(Box::pin(self.queue_error(queue, &error)).await);
            }
        }

        // The worker samples these to notice a task that skips nearly all records.
        self.control.monitor.tolerated.lock().add(message);
        metrics.skipped.add(1);
        // A detail is a named value in the task's status. Null removes it.
        self.control.set_detail("skipped_records", metrics.skipped.value().into());
        Ok(())
    }

    /// Counts and logs records that the task leaves out without an error.
    pub fn skipped(&self, position: &dyn Display, count: u64, reason: &str) {
        self.control.metrics.skipped.add(count);
        self.control.set_detail("skipped_records", self.control.metrics.skipped.value().into());
        // `left_out` is the number of lines that the rate limit has suppressed.
        self.skip_log.log_up_to(MAX_DROP_LINES, self.clock.monotonic(), |left_out| {
            let reason = self.control.owner.scrub(&format!("{position}: {reason}"));
            tracing::warn!(connector = self.connector, task = self.task, count, reason, left_out, "skipping records");
        });
    }

    /// Counts and logs the records of one batch that transforms have dropped. `first` describes the first of them.
    pub fn filtered(&self, count: u64, first: impl FnOnce() -> String) {
        self.control.metrics.filtered.add(count);
        self.control.set_detail("filtered_records", self.control.metrics.filtered.value().into());
        self.filter_log.log_up_to(MAX_DROP_LINES, self.clock.monotonic(), |left_out| {
            let connector = &self.connector;
            let first = self.control.owner.scrub(&first());
            tracing::info!(connector, task = self.task, count, first, left_out, "transforms have dropped records");
        });
    }

    /// Reports a retriable error of the task's own method, and returns the wait before the next call.
    pub fn call_failed(&self, error: &Error, attempts: &mut Attempts) -> Duration {
        self.control.metrics.retries.add(1);
        self.warn(&error.message, "retrying");
        self.control.set_detail("retrying", error.message.clone().into());
        self.control.monitor.failed(&mut attempts.stall, "its calls to the other system keep failing", &error.message);
        attempts.next_delay(self.max_retry_delay.min(MAX_CALL_RETRY_DELAY))
    }

    /// Reports that the method has succeeded.
    pub fn call_succeeded(&self, attempts: &mut Attempts) {
        if std::mem::take(attempts).count > 0 {
            self.control.set_detail("retrying", serde_json::Value::Null);
        }
    }

    /// Logs a warning, with a limit per minute.
    pub fn warn(&self, error: &str, message: &str) {
        self.limited_log.log(self.clock.monotonic(), |left_out| {
            let error = self.control.owner.scrub(error);
            tracing::warn!(connector = self.connector, task = self.task, error, left_out, "{message}");
        });
    }

    /// Waits until the dead letter queue has all records that were skipped. This must precede each commit of offsets.
    pub async fn flush(&self) -> Result<()> {
        let Some(queue) = &self.queue else { return Ok(()) };
        // The deliveries stay listed while this call waits, because a source may flush from two tasks at once.
        loop {
            let Some(delivery) = queue.unacknowledged.lock().last().cloned() else { return Ok(()) };
            let cause = "Kafka has not acknowledged a record for the dead letter queue";
            // The last delivery is only awaited here. `forget_acknowledged` finds the outcomes of all.
            let _ = self.control.monitor.watch(KAFKA_STALL_TIMEOUT, cause, delivery).await;
            if let Some(error) = queue.forget_acknowledged() {
                return Err(Box::pin(self.queue_error(queue, &error)).await);
            }
        }
    }

    /// The error that fails the task when a dead letter cannot be written. After a denial, it names the missing ACL.
    async fn queue_error(&self, queue: &DeadLetterQueue, error: &SendError) -> Error {
        self.control.metrics.dead_letter_failures.add(1);
        let error = Error::failed(send_error(error).context("cannot write to the dead letter queue"));
        denial::explain(error, "producer", &queue.producer.admin(), &self.control.monitor).await
    }

    /// Sends a bad record to the queue, and leaves its acknowledgement to `flush`. If it is too large, only the context
    /// is sent.
    async fn dead_letter(
        &self,
        queue: &DeadLetterQueue,
        failure: &Failure,
        bad: BadRecord<'_>,
    ) -> Result<(), SendError> {
        let letter = Letter::of(bad);
        let context = self.context(failure, bad);
        let context: Vec<_> = context.iter().map(|(name, text)| (name.as_str(), Some(text.as_bytes()))).collect();
        let mut headers: Vec<_> = letter.headers.iter().map(|(name, value)| (&**name, value.as_deref())).collect();
        // The source topic is always named, because the console masks a dead letter by the rules of that topic.
        let is_topic = |name: &str| name.strip_prefix(HEADER_PREFIX) == Some("topic");
        headers.extend(context.iter().filter(|(name, _)| queue.has_context || is_topic(name)));
        // The broker may have rejected the record for its timestamp, and would reject the dead letter too.
        let timestamp_ms = letter.timestamp_ms.filter(|_| !matches!(failure.stage, Stage::Produce));
        let empty = ProducerRecord { timestamp_ms, ..ProducerRecord::to(&queue.topic) };
        let whole =
            ProducerRecord { key: letter.key.as_deref(), value: letter.value.as_deref(), headers: &headers, ..empty };
        let delivery = match queue.producer.send(whole).await {
            Err(error @ SendError::TooLarge { .. }) => {
                self.control.metrics.dead_letter_failures.add(1);
                self.warn(&error.to_string(), "the dead letter queue gets only the context of a record");
                queue.producer.send(empty.headers(&context)).await?
            }
            outcome => outcome?,
        };
        queue.unacknowledged.lock().push(delivery);
        Ok(())
    }

    /// The headers that `errors.deadletterqueue.context.headers.enable` adds.
    fn context(&self, failure: &Failure, record: BadRecord<'_>) -> Vec<(String, String)> {
        let mut context = match record {
            BadRecord::Consumed(ConsumerRecord { partition, offset, .. }) => vec![
                ("topic", partition.topic.to_string()),
                ("partition", partition.partition.to_string()),
                ("offset", offset.to_string()),
            ],
            BadRecord::Polled(record) => vec![("topic", record.topic.to_string())],
            BadRecord::Sent => Vec::new(),
        };
        context.extend([
            ("connector.name", self.connector.clone()),
            ("task.id", self.task.to_string()),
            ("stage", failure.stage.name().to_owned()),
            ("class.name", failure.class.to_string()),
            ("exception.class.name", "org.apache.kafka.connect.errors.DataException".to_owned()),
            ("exception.message", failure.error.message.clone()),
            ("exception.stacktrace", failure.to_string()),
        ]);
        context.into_iter().map(|(name, value)| (format!("{HEADER_PREFIX}{name}"), value)).collect()
    }
}

impl DeadLetterQueue {
    /// Removes the deliveries that have succeeded. Returns the first error of the others.
    fn forget_acknowledged(&self) -> Option<SendError> {
        let mut unacknowledged = self.unacknowledged.lock();
        // This polls a delivery once. Without `unconstrained`, tokio's task budget could make a complete one look
        // pending.
        let outcome =
            |delivery: &Delivery| futures_util::FutureExt::now_or_never(tokio::task::unconstrained(delivery.clone()));
        unacknowledged.retain(|delivery| !matches!(outcome(delivery), Some(Ok(_))));
        unacknowledged.iter().find_map(|delivery| outcome(delivery)?.err())
    }

    async fn create_if_missing(start: &Start, topic: &str, admin: &Admin) -> Result<()> {
        if partition_count(admin, topic).await?.is_none() {
            let key = format!("{QUEUE_PREFIX}.replication.factor");
            // Without the key, the default of 3 is lowered to fit a small cluster.
            let mut factor = start.common.integer(&key).unwrap_or(-1);
            if !start.spec.properties.contains_key(&key) {
                factor = admin.nodes().await.map_or(factor, |nodes| factor.min(nodes.len() as i64));
            }
            let partitions = 1;
            create_topic(admin, NewTopic::new(topic, partitions, factor as i16), QUEUE_PREFIX).await?;
        }
        Ok(())
    }

    /// Creates the topic if necessary. Without a `producer` to share, the queue gets one of its own.
    async fn open(start: &Start, topic: &str, producer: Option<&Producer>) -> Result<DeadLetterQueue> {
        let settings = &start.environment.settings;
        let admin = settings.admin(&start.spec.properties)?;
        if let Err(error) = DeadLetterQueue::create_if_missing(start, topic, &admin).await {
            return Err(denial::explain_creation(error, topic, "admin", &admin, &start.control.monitor).await);
        }
        let producer = match producer {
            Some(producer) => producer.clone(),
            None => {
                let config = settings.producer_config(&start.spec, "connector-dlq-producer")?;
                let producer = Producer::new(config).map_err(Error::fatal)?;
                // This adds the producer's traffic to the worker's metrics.
                settings.clients.add(ClientKind::Producer, producer.admin().traffic());
                producer
            }
        };
        let has_context = start.common.flag("errors.deadletterqueue.context.headers.enable");
        Ok(DeadLetterQueue { topic: topic.to_owned(), producer, has_context, unacknowledged: Mutex::default() })
    }
}

type Part<'a> = Option<Cow<'a, [u8]>>;

/// A bad record as bytes. A source's strings and bytes stay as they are, and its other values become JSON.
#[derive(Default)]
struct Letter<'a> {
    key: Part<'a>,
    value: Part<'a>,
    headers: Vec<(Cow<'a, str>, Part<'a>)>,
    timestamp_ms: Option<i64>,
}

impl<'a> Letter<'a> {
    fn of(record: BadRecord<'a>) -> Letter<'a> {
        let raw = |bytes: &'a Option<bytes::Bytes>| bytes.as_deref().map(Cow::Borrowed);
        let plain = |value: &'a Value| match value {
            Value::Null => None,
            Value::String(text) => Some(Cow::Borrowed(str::as_bytes(text))),
            Value::Bytes(bytes) => Some(Cow::Borrowed(&bytes[..])),
            value => Some(Cow::Owned(to_json(value).to_string().into_bytes())),
        };
        // A negative timestamp means that the record has none.
        match record {
            BadRecord::Consumed(record) => Letter {
                key: raw(&record.key),
                value: raw(&record.value),
                headers: record
                    .headers
                    .iter()
                    .map(|header| (String::from_utf8_lossy(&header.key), raw(&header.value)))
                    .collect(),
                timestamp_ms: Some(record.timestamp_ms).filter(|ms| *ms >= 0),
            },
            BadRecord::Polled(record) => Letter {
                key: plain(&record.key.value),
                value: plain(&record.value.value),
                headers: record
                    .headers
                    .iter()
                    .map(|header| (Cow::Borrowed(&*header.key), plain(&header.data.value)))
                    .collect(),
                timestamp_ms: record.timestamp_ms.filter(|ms| *ms >= 0),
            },
            BadRecord::Sent => Letter::default(),
        }
    }
}

/// The start of a key or a value, as text for the log.
fn excerpt(part: Part<'_>) -> String {
    part.map_or("null".into(), |bytes| String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_LOGGED_BYTES)]).into())
}
