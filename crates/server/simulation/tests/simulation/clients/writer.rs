//! An idempotent producer with up to five batches in flight.

use std::collections::VecDeque;

use batch::BatchBuilder;
use bytes::Bytes;
use types::ErrorCode;
use wire::produce_request::{PartitionData, TopicData};
use wire::{InitProducerIdRequest, ProduceRequest};

use super::{Client, DELIVERY, Worker, code, is_passing};
use crate::history::NamedPartition;
use crate::script::Deed;

/// The most batches that a producer can have in flight without reordering.
const IN_FLIGHT: usize = 5;
/// Produce without transactions.
const PRODUCE: i16 = 11;

/// The producer.
pub(crate) struct Writer {
    client: Client,
    place: NamedPartition,
    producer: Option<(i64, i16)>,
    /// The sequence number of the first pending batch.
    sequence: i32,
    waiting: VecDeque<Vec<String>>,
    written: u64,
    /// The number of keys. With 0, records have no key.
    keys: u64,
}

fn number_of(value: &str) -> Option<u64> {
    value.split_once(':')?.1.parse().ok()
}

/// The key of a record, out of `keys` keys. Each key has half as many records as the previous one, so the last record
/// of a rare key lies in the compacted part of the log.
pub(crate) fn key_of(value: &str, keys: u64) -> Option<String> {
    let (number, rarest) = (number_of(value)?, keys.checked_sub(1)?);
    Some(format!("key-{}", u64::from(number.trailing_zeros()).min(rarest)))
}

/// If records have keys, some of them are tombstones.
fn is_deletion(value: &str, keys: u64) -> bool {
    keys > 0 && number_of(value).is_some_and(|number| number.is_multiple_of(3))
}

/// A request with one batch.
pub(crate) fn produce(place: &NamedPartition, records: Bytes, transactional_id: Option<&str>) -> ProduceRequest {
    let data = PartitionData { index: place.1, records: Some(records.into()), ..PartitionData::default() };
    let topic = TopicData { name: place.0.as_str().into(), partition_data: vec![data], ..TopicData::default() };
    ProduceRequest {
        transactional_id: transactional_id.map(Into::into),
        acks: -1,
        timeout_ms: 5_000,
        topic_data: vec![topic],
        ..ProduceRequest::default()
    }
}

impl Worker for Writer {
    async fn work(&mut self, seed: u64, deed: Deed) {
        self.client.reseed(seed);
        match deed {
            Deed::Write { batches, .. } => self.write(batches).await,
            Deed::GiveUp { .. } => self.give_up_a_batch().await,
            _ => {}
        }
    }
}

impl Writer {
    pub(crate) fn new(client: Client, place: NamedPartition, keys: u64) -> Writer {
        Writer { client, place, producer: None, sequence: 0, waiting: VecDeque::new(), written: 0, keys }
    }

    /// Writes this many batches. Returns when all are acknowledged, or after a long timeout.
    async fn write(&mut self, batches: u8) {
        for _ in 0..batches {
            let count = 1 + self.client.below(3);
            let values = self.next_values(count);
            self.waiting.push_back(values);
        }
        let until = tasks::now() + DELIVERY;
        while !self.waiting.is_empty() && tasks::now() < until {
            if self.round().await.is_none() {
                self.client.back_off().await;
            }
        }
        if !self.waiting.is_empty() {
            // Their outcome is unknown, so a new producer starts.
            self.client.note(|| "gives up".to_owned());
            (self.producer, self.sequence) = (None, 0);
            self.waiting.clear();
        }
    }

    /// The first batch of an epoch times out in flight, and the producer continues in the next epoch (KIP-360). The
    /// batch arrives after later ones were written.
    async fn give_up_a_batch(&mut self) {
        self.next_epoch();
        let Some(producer) = self.identity().await else { return };
        let values = self.next_values(1);
        let late = self.request(producer, 0, &values);
        self.next_epoch();
        self.write(1).await;
        if self.producer.is_some() {
            self.client.note(|| format!("{values:?} arrives late"));
            // The response is ignored.
            let _ = self.client.ask(PRODUCE, &late).await;
        }
    }

    fn next_values(&mut self, count: u64) -> Vec<String> {
        let values = (0..count).map(|_| {
            self.written += 1;
            format!("{}:{}", self.client.name, self.written)
        });
        let values: Vec<String> = values.collect();
        self.client.history.lock().attempted(&values, &self.place, None);
        values
    }

    /// Restarts the sequence numbers in the next epoch, or with a new producer id if no epoch is left.
    fn next_epoch(&mut self) {
        self.producer = self.producer.and_then(|(id, epoch)| Some((id, epoch.checked_add(1)?)));
        self.sequence = 0;
    }

    /// The producer id and epoch. Requests them if the producer has none.
    async fn identity(&mut self) -> Option<(i64, i16)> {
        if self.producer.is_some() {
            return self.producer;
        }
        let request = InitProducerIdRequest {
            transactional_id: None,
            producer_id: -1,
            producer_epoch: -1,
            ..InitProducerIdRequest::default()
        };
        let answer = self.client.ask(4, &request).await.ok()?;
        code(answer.error_code).is_none().then_some(())?;
        let producer = (answer.producer_id, answer.producer_epoch);
        self.client.history.lock().given(&self.client.name, producer);
        (self.producer, self.sequence) = (Some(producer), 0);
        self.producer
    }

    fn request(&self, (id, epoch): (i64, i16), sequence: i32, values: &[String]) -> ProduceRequest {
        let mut builder = BatchBuilder::new(0).producer(id, epoch, sequence);
        let now_ms = self.client.now_ms();
        for value in values {
            let (key, name) = (key_of(value, self.keys), value.as_bytes());
            let key = key.as_deref().map(str::as_bytes);
            match is_deletion(value, self.keys) {
                true => builder.append(now_ms, key, None, &[(b"name", Some(name))]),
                false => builder.append(now_ms, key, Some(name), &[]),
            };
        }
        produce(&self.place, builder.build().expect("a small batch"), None)
    }

    /// Sends as many batches as may be in flight, and handles the responses. Returns `None` if a retry is needed.
    async fn round(&mut self) -> Option<()> {
        let producer = self.identity().await?;
        let mut sequence = self.sequence;
        let mut requests = Vec::new();
        for values in self.waiting.iter().take(IN_FLIGHT) {
            requests.push(self.request(producer, sequence, values));
            sequence += values.len() as i32;
        }
        let answers = self.client.pipeline(PRODUCE, &requests).await;
        for answer in &answers {
            let told = &answer.responses[0].partition_responses[0];
            match code(told.error_code) {
                // The batch is in the log, although its offset may no longer be known.
                code @ (ErrorCode::None | ErrorCode::DuplicateSequenceNumber) => {
                    let values = self.waiting.pop_front()?;
                    self.sequence += values.len() as i32;
                    let offset = code.is_none().then_some(told.base_offset);
                    self.client.history.lock().acknowledged(&self.client.name, &values, offset);
                }
                code if is_passing(code) => return None,
                // An error for the first batch in flight means that the broker has lost the producer's state (KIP-360).
                code => {
                    self.client.history.lock().rejected(&self.client.name, code);
                    self.client.note(|| format!("begins anew after {code}"));
                    self.next_epoch();
                    return None;
                }
            }
        }
        (answers.len() == requests.len()).then_some(())
    }
}
