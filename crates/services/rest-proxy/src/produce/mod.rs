//! Produce requests: records are encoded into one buffer, given to the caller's producer, and awaited in order.

mod split;
pub(crate) mod stream;
pub(crate) mod v2;
pub(crate) mod v3;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::Deserialize;
use vltava_client::{Delivery, ProducerRecord, RecordMetadata, SendError};

use crate::budget::Charge;
use crate::callers::Clients;
use crate::error::{Code, Error, Result};
use crate::format::decode_base64;
use crate::monitor::Monitor;

/// The memory of a record besides its bytes: its draft, its delivery and its result.
const RECORD_BYTES: usize = 256;
const MAX_HEADERS: usize = 1000;
/// How long a broker may take to learn of new partitions.
const METADATA_LAG: Duration = Duration::from_millis(500);
/// How often a slow delivery checks whether the brokers still accept the credentials.
const LOGIN_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A record whose key and value are in a buffer.
#[derive(Default)]
struct Draft {
    partition: Option<i32>,
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    headers: Vec<(String, Option<Range<usize>>)>,
}

/// API v2 calls the name `key`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    #[serde(alias = "key")]
    name: String,
    value: Option<String>,
}

impl Draft {
    /// Adds the headers in `text`, a JSON array, and appends their decoded values to `buffer`.
    fn add_headers(&mut self, text: &str, buffer: &mut Vec<u8>) -> Result<()> {
        let mut scanner = crate::json::scanner(text);
        if scanner.peek() != Some(b'[') {
            return Err(Code::BadRequest.with("`headers` must be an array"));
        }
        // `open` and `more` return whether another element follows, and `skip` returns the text of one.
        let mut more = scanner.open(b']')?;
        while more {
            if self.headers.len() == MAX_HEADERS {
                return Err(Code::TooLarge.with(format_args!("a record has more than {MAX_HEADERS} headers")));
            }
            let header: Header = crate::json::parse(scanner.skip()?)?;
            let value = header.value.map(|value| append(buffer, |out| decode_base64(&value, out))).transpose()?;
            self.headers.push((header.name, value));
            more = scanner.more(b']')?;
        }
        Ok(())
    }

    fn without_headers<'a>(&self, topic: &'a str, timestamp_ms: i64, buffer: &'a [u8]) -> ProducerRecord<'a> {
        ProducerRecord {
            topic,
            partition: self.partition,
            timestamp_ms: Some(timestamp_ms),
            key: slice(buffer, &self.key),
            value: slice(buffer, &self.value),
            headers: &[],
        }
    }

    /// The memory that the headers take outside the buffer.
    fn header_bytes(&self) -> usize {
        self.headers.iter().map(|header| size_of_val(header) + header.0.len()).sum()
    }
}

fn slice<'a>(buffer: &'a [u8], range: &Option<Range<usize>>) -> Option<&'a [u8]> {
    range.clone().map(|range| &buffer[range])
}

/// Returns the range that `write` has appended.
fn append(buffer: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> Result<()>) -> Result<Range<usize>> {
    let start = buffer.len();
    write(buffer).map(|()| start..buffer.len())
}

/// Records of one topic on their way to the brokers.
struct InFlight {
    clients: Arc<Clients>,
    monitor: Arc<Monitor>,
    /// For each record in order, its pending delivery or the reason why it was not sent.
    results: VecDeque<Result<Delivery>>,
    /// The records' part of the memory budget. It lasts until the producer has finished with them, even if the caller
    /// has left.
    charge: Charge,
    /// The deliveries that were reported as unknown, and their charge. The producer still has those records.
    abandoned: Option<(Vec<Delivery>, Charge)>,
    /// An error that concerns all records, such as a full buffer or missing metadata. The producer waits for
    /// `max.block.ms` before it returns one, so later records do not try again.
    failure: Option<Error>,
    /// The topic's number of partitions, once a record has named one that does not exist.
    partitions: Option<usize>,
    /// The number of stored records, which is added to the metric on drop.
    written: usize,
}

impl InFlight {
    fn new(clients: Arc<Clients>, monitor: Arc<Monitor>, charge: Charge, records: usize) -> InFlight {
        let results = VecDeque::with_capacity(records);
        InFlight { clients, monitor, results, charge, abandoned: None, failure: None, partitions: None, written: 0 }
    }

    /// Sends the drafts in order, and queues their results. It fails only if the producer has no buffer space for the
    /// first.
    async fn send_all(&mut self, topic: &str, mut drafts: &[Draft], timestamp_ms: i64, buffer: &[u8]) -> Result<()> {
        loop {
            // Most records fit into an open batch, which takes many under one lock. `try_send_each` never waits, and
            // returns how many of the leading records it has appended.
            let plain = drafts.iter().take_while(|draft| draft.headers.is_empty() && self.failure.is_none());
            let records = plain.map(|draft| draft.without_headers(topic, timestamp_ms, buffer));
            let sent = self.clients.producer.try_send_each(records, |delivery| self.results.push_back(Ok(delivery)));
            // The next draft has headers or fits into no open batch, so it takes the path that can wait.
            let Some((draft, rest)) = drafts[sent..].split_first() else { return Ok(()) };
            // The future is large, and a waiting request should not have its size.
            match Box::pin(self.send(topic, draft, timestamp_ms, buffer)).await {
                // Nothing has been sent, so the caller can safely repeat the whole request after a 429.
                Err(error) if error.is(Code::AtLimit) && self.results.is_empty() => return Err(error),
                result => self.results.push_back(result),
            }
            drafts = rest;
        }
    }

    /// Gives one record to the producer, and returns its pending delivery. A record for a partition that does not exist
    /// fails without the producer's wait for metadata.
    async fn send(&mut self, topic: &str, draft: &Draft, timestamp_ms: i64, buffer: &[u8]) -> Result<Delivery> {
        if let Some(error) = &self.failure {
            return Err(error.clone());
        }
        // A record that names its partition is checked against the producer's metadata, until a missing partition has
        // made `partitions` known.
        if let (Some(partition), None) = (draft.partition, self.partitions) {
            match self.clients.producer.partitions_for(topic).await {
                Ok(count) if (partition as usize) < count => {}
                // The producer's metadata may be out of date, so a broker is asked.
                // Here and below, the futures of the rare paths are boxed to keep this one small.
                Ok(_) => self.partitions = Box::pin(self.count_without(topic, partition)).await,
                Err(error) => return Err(Box::pin(self.not_sent(topic, error)).await),
            }
        }
        if let Some((partition, count)) = draft.partition.zip(self.partitions)
            && partition as usize >= count
        {
            return Err(Code::NoPartition.with(format_args!("{topic}-{partition} does not exist")));
        }
        let headers: Vec<_> = draft.headers.iter().map(|(name, value)| (name.as_str(), slice(buffer, value))).collect();
        let record = ProducerRecord { headers: &headers, ..draft.without_headers(topic, timestamp_ms, buffer) };
        match self.clients.producer.send(record).await {
            Ok(delivery) => Ok(delivery),
            Err(error) => Err(Box::pin(self.not_sent(topic, error)).await),
        }
    }

    /// The number of the topic's partitions, if this one is not among them. The producer would wait for it to appear.
    /// `None` if it exists, or if the lookup fails.
    async fn count_without(&self, topic: &str, partition: i32) -> Option<usize> {
        let count = async || {
            let described = self.clients.admin.describe_topics([topic]).await.into_values().next()?.ok()?;
            Some(described.partitions.len()).filter(|count| partition as usize >= *count)
        };
        // The partition may be new, so it counts as missing only if a second lookup agrees.
        count().await?;
        tokio::time::sleep(METADATA_LAG).await;
        count().await
    }

    /// Converts the error of a record that the producer did not take, and notes what it means for the later records.
    async fn not_sent(&mut self, topic: &str, cause: SendError) -> Error {
        let error = self.failed(&cause);
        match cause {
            SendError::NoPartition(_) => self.partitions = self.clients.producer.partitions_for(topic).await.ok(),
            // These concern only this record.
            SendError::TooLarge { .. } | SendError::InvalidTimestamp(_) => {}
            _ => self.failure = Some(error.clone()),
        }
        error
    }

    /// Converts a producer's error, and raises a condition if operators should know of it.
    #[cold]
    fn failed(&self, cause: &SendError) -> Error {
        let error = Error::from(cause);
        match cause {
            // `at_limit` notes which key's limit has rejected the request, and returns the error 429.
            SendError::BufferFull(_) => return self.monitor.at_limit("producer.buffer.memory"),
            // The producer has no transactions, so this is a fatal error. The next request replaces the clients.
            SendError::Transaction(_) => self.clients.is_broken.store(true, Ordering::Relaxed),
            // The cause names a topic, and principals that see the condition may lack the permission to see that name.
            SendError::TimedOut { .. } => self.monitor.failing("deliver records", "deliveries time out"),
            SendError::Metadata { error, .. } if error.is_retriable() => self.monitor.failing("deliver records", error),
            _ => {}
        }
        error
    }

    /// Waits for the next result. `None` after the last.
    async fn next(&mut self) -> Option<Result<RecordMetadata>> {
        let finished = match self.results.front_mut()? {
            Ok(delivery) => tokio::select! {
                biased;
                result = delivery => Some(result.map_err(|cause| self.failed(&cause))),
                () = rejected_login(&self.clients, self.abandoned.is_some()) => None,
            },
            Err(error) => Some(Err(error.clone())),
        };
        let delivery = self.results.pop_front()?;
        let result = finished.unwrap_or_else(|| {
            self.abandoned.get_or_insert_with(|| (Vec::new(), self.charge.take())).0.extend(delivery);
            // A 401 would claim that the record is not stored. The caller's next request gets that.
            Err(Code::Retriable.with(
                "the brokers no longer accept the credentials. The result is unknown: the record may be stored, so \
                 sending it again can duplicate it",
            ))
        });
        match result {
            Ok(_) => self.written += 1,
            Err(_) => self.monitor.counters.failed.add(1),
        }
        Some(result)
    }
}

/// Completes when a broker rejects the credentials, as after their user was deleted. A producer would retry its batches
/// until `delivery.timeout.ms`. `is_known` means that an earlier record of the request has seen the rejection.
async fn rejected_login(clients: &Clients, is_known: bool) {
    if is_known {
        return;
    }
    loop {
        tokio::time::sleep(LOGIN_CHECK_INTERVAL).await;
        // The producer's own connections decide, because they stay open after a change of the password.
        let admin = clients.producer.admin();
        let include_fenced = false;
        let error = Box::pin(admin.describe_cluster(include_fenced)).await.err().map(Error::from);
        if error.is_some_and(|error| error.is(Code::Unauthenticated)) {
            clients.is_broken.store(true, Ordering::Relaxed);
            return;
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.monitor.counters.produced.add(self.written);
        if self.results.is_empty() && self.abandoned.is_none() {
            return;
        }
        // The producer still holds records, so a task keeps the clients and the charge until their deliveries end.
        // Without a runtime, nothing is delivered any more.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let results = std::mem::take(&mut self.results);
        let (abandoned, abandoned_charge) = self.abandoned.take().unzip();
        let held = (self.clients.clone(), self.charge.take(), abandoned_charge);
        runtime.spawn(async move {
            for delivery in abandoned.into_iter().flatten().chain(results.into_iter().flatten()) {
                // No caller waits for the result.
                let _ = delivery.await;
            }
            drop(held);
        });
    }
}
