//! Transactions of one record, one after the other, by several producers at once, each with a partition of its own.

use std::thread;
use std::time::{Duration, Instant};

use batch::BatchBuilder;
use types::ErrorCode;
use wire::produce_request::{PartitionData, ProduceRequest, TopicData};
use wire::{EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest};

use super::now_ms;
use crate::failure::{Failure, Within};
use crate::leg::{Leg, Measurement};
use crate::raw::connection::Connection;
use crate::verify;

/// Partitions are added by the first record, and each end gives a new epoch (KIP-890).
const PRODUCE_VERSION: i16 = 12;
const END_VERSION: i16 = 5;
const INIT_VERSION: i16 = 4;
const FIND_VERSION: i16 = 4;
const TRANSACTION: i8 = 1;
const TIMEOUT_MS: i32 = 60_000;
const VALUE: [u8; 100] = [b'v'; 100];
/// The pause between retries of a retriable error, and their time limit.
const PAUSE: Duration = Duration::from_millis(1);
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Transactions of each producer before the clock runs.
const PRIMING: u64 = 20;

struct Producer {
    connection: Connection,
    id: String,
    topic: String,
    partition: i32,
    producer_id: i64,
    epoch: i16,
}

/// Uses this many producers.
pub fn run(leg: &Leg<'_>, producers: i32) -> Result<Measurement, Failure> {
    leg.with_topic(producers, |topic| {
        let open = |partition| Producer::open(leg, topic, partition);
        let mut producers = (0..producers).map(open).collect::<Result<Vec<_>, _>>()?;
        for producer in &mut producers {
            (0..PRIMING).try_for_each(|_| producer.transaction())?;
        }
        let meter = leg.meter()?;
        let deadline = Instant::now() + leg.duration;
        let counts = thread::scope(|scope| {
            let running = producers.iter_mut().map(|producer| scope.spawn(|| producer.run_until(deadline)));
            let running: Vec<_> = running.collect();
            running.into_iter().map(|it| it.join().map_err(|_| Failure::new("a producer panicked"))?).collect()
        });
        let usage = meter.stop()?;
        let counts: Result<Vec<u64>, Failure> = counts;
        let counts = counts?;
        for (producer, count) in producers.iter_mut().zip(&counts) {
            // A record and a marker each.
            verify::partition(&mut producer.connection, topic, producer.partition, 2 * (PRIMING + count))
                .within("verification")?;
        }
        let done: u64 = counts.iter().sum();
        Ok(Measurement { requests: 2 * done, records: done, ..Measurement::of(usage) })
    })
}

impl Producer {
    fn open(leg: &Leg<'_>, topic: &str, partition: i32) -> Result<Producer, Failure> {
        let id = format!("{topic}-{partition}");
        let mut connection = leg.connect()?;
        let find = FindCoordinatorRequest {
            key_type: TRANSACTION,
            coordinator_keys: vec![id.as_str().into()],
            ..Default::default()
        };
        settled("FindCoordinator", || {
            let answer = connection.call(FIND_VERSION, &find)?;
            Ok(answer.coordinators.first().map_or(-1, |coordinator| coordinator.error_code))
        })?;
        let init = InitProducerIdRequest {
            transactional_id: Some(id.as_str().into()),
            transaction_timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        let (mut producer_id, mut epoch) = (-1, -1);
        settled("InitProducerId", || {
            let answer = connection.call(INIT_VERSION, &init)?;
            (producer_id, epoch) = (answer.producer_id, answer.producer_epoch);
            Ok(answer.error_code)
        })?;
        Ok(Producer { connection, id, topic: topic.to_owned(), partition, producer_id, epoch })
    }

    fn run_until(&mut self, deadline: Instant) -> Result<u64, Failure> {
        let mut count = 0;
        while Instant::now() < deadline {
            self.transaction()?;
            count += 1;
        }
        Ok(count)
    }

    /// One record, committed.
    fn transaction(&mut self) -> Result<(), Failure> {
        let mut builder = BatchBuilder::new(0).producer(self.producer_id, self.epoch, 0).transactional();
        builder.append(now_ms(), None, Some(&VALUE), &[]);
        let data =
            PartitionData { index: self.partition, records: Some(builder.build()?.into()), ..Default::default() };
        let request = ProduceRequest {
            transactional_id: Some(self.id.as_str().into()),
            acks: -1,
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![TopicData {
                name: self.topic.as_str().into(),
                partition_data: vec![data],
                ..Default::default()
            }],
            ..Default::default()
        };
        settled("Produce", || {
            let answer = self.connection.call(PRODUCE_VERSION, &request)?;
            let partition = answer.responses.first().and_then(|topic| topic.partition_responses.first());
            Ok(partition.map_or(-1, |partition| partition.error_code))
        })?;
        let end = EndTxnRequest {
            transactional_id: self.id.as_str().into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed: true,
            ..Default::default()
        };
        settled("EndTxn", || {
            let answer = self.connection.call(END_VERSION, &end)?;
            if answer.error_code == 0 {
                (self.producer_id, self.epoch) = (answer.producer_id, answer.producer_epoch);
            }
            Ok(answer.error_code)
        })
    }
}

/// Repeats a request while its error is retriable.
fn settled(what: &str, mut ask: impl FnMut() -> Result<i16, Failure>) -> Result<(), Failure> {
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        match ErrorCode::from_code(ask().within(what)?) {
            ErrorCode::None => return Ok(()),
            code if code.is_retriable() && Instant::now() < deadline => thread::sleep(PAUSE),
            code => return Err(Failure::new(format!("{what} failed with {code}"))),
        }
    }
}
