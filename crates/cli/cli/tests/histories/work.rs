//! The clients' workloads: writing with or without transactions, reading alone or in a group, and copying.

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::Random;
use testkit::history::{Outcome, Recording};
use vltava_client::{CommittedOffset, Delivery, Producer, ProducerRecord, TopicPartition, TransactionError};

use crate::histories::clients::{COPIERS, Clients, POLL, everywhere, has_read, note, number};
use crate::histories::load::Load;
use crate::histories::{COPY, PARTITIONS, TOPIC};

impl Clients {
    /// Writes without transactions, several records at a time.
    pub async fn write(self, load: Load, random: Random) {
        let producer = self.producer();
        let process = self.recorder.process();
        while !load.is_over() {
            let mut waiting = Vec::new();
            for _ in 0..1 + random.next_u64() % 8 {
                let mut recording = self.recorder.begin(process);
                let (step, delivery) = self.send(&producer, &mut recording, TOPIC, None, &random).await;
                waiting.push((recording, step, delivery));
            }
            for (mut recording, step, delivery) in waiting {
                let Some(delivery) = delivery else { continue };
                if let Ok(written) = delivery.await {
                    recording.written(step, written.offset);
                    recording.end(Outcome::Done);
                }
            }
            tokio::time::sleep(self.pause + Duration::from_millis(random.next_u64() % 20)).await;
        }
        producer.close().await;
    }

    async fn send(
        &self,
        producer: &Producer,
        recording: &mut Recording,
        topic: &str,
        source: Option<u64>,
        random: &Random,
    ) -> (usize, Option<Delivery>) {
        let partition = (random.next_u64() % PARTITIONS as u64) as i32;
        let value = self.recorder.value();
        let step = recording.send((topic.to_owned(), partition), value);
        let (value, key) = (value.to_string(), source.map(|source| source.to_string()));
        let mut record = ProducerRecord::to(topic).partition(partition).value(&value);
        record.key = key.as_ref().map(String::as_bytes);
        (step, producer.send(record).await.ok())
    }

    /// Writes in transactions, and aborts some of them.
    pub async fn transact(self, load: Load, id: String, random: Random) {
        while !load.is_over() {
            let producer = self.transactional(&id).await;
            let process = self.recorder.process();
            while !load.is_over() {
                let mut recording = self.recorder.begin(process);
                producer.begin_transaction().expect("the one before is over");
                let mut waiting = Vec::new();
                for _ in 0..1 + random.next_u64() % 5 {
                    waiting.push(self.send(&producer, &mut recording, TOPIC, None, &random).await);
                }
                if !self.pause.is_zero() {
                    tokio::time::sleep(self.pause).await;
                }
                let commits = !random.next_u64().is_multiple_of(4) && waiting.iter().all(|(_, sent)| sent.is_some());
                if !end(&producer, recording, waiting, commits).await.1 {
                    break;
                }
            }
            producer.close_within(Duration::from_secs(1)).await;
        }
        // End any transaction that the last producer has left open, or readers would wait for its timeout.
        self.transactional(&id).await.close_within(Duration::from_secs(1)).await;
    }

    /// Reads as a member of a group. A new member replaces it after a while.
    pub async fn share(self, load: Load, group: &str, stays: Duration) {
        while !load.is_over() {
            let (mut consumer, moves) = self.consumer(Some(group));
            consumer.subscribe([TOPIC]).expect("it reads nothing else");
            let process = self.recorder.process();
            let until = tokio::time::Instant::now() + stays;
            while !load.is_over() && tokio::time::Instant::now() < until {
                let mut recording = self.recorder.begin(process);
                let polled = consumer.poll(POLL).await;
                moves.note(&mut recording);
                match polled {
                    Ok(records) => note(&mut recording, &records),
                    // The error is retriable, and the earlier reads remain valid.
                    Err(error) if self.passes(&error) => {}
                    Err(_) => break,
                }
                recording.end(Outcome::Done);
            }
            // The other members get its partitions at once, or after its session timeout.
            let _ = consumer.close().await;
        }
    }

    /// Reads all partitions from the first record to the last with a single consumer.
    pub async fn follow(self, load: Load) {
        let (mut consumer, _) = self.consumer(None);
        consumer.assign(everywhere(&[TOPIC])).expect("it reads nothing else");
        let process = self.recorder.process();
        loop {
            let mut recording = self.recorder.begin(process);
            // Errors are temporary, and the earlier reads remain valid.
            if let Ok(records) = consumer.poll(POLL).await {
                note(&mut recording, &records);
                if records.is_empty() && self.last_ends(&load).await.is_some_and(|ends| has_read(&consumer, &ends)) {
                    return;
                }
                load.note_progress(records.len());
            }
            recording.end(Outcome::Done);
        }
    }

    /// The partitions' end offsets, once all writes have ended.
    async fn last_ends(&self, load: &Load) -> Option<BTreeMap<TopicPartition, i64>> {
        if load.has_all() { self.ends(&[TOPIC]).await } else { None }
    }

    /// Copies every record once. The offsets are committed in the same transaction.
    pub async fn copy(self, load: Load, id: String, random: Random) {
        loop {
            let producer = self.transactional(&id).await;
            let process = self.recorder.process();
            let (mut consumer, moves) = self.consumer(Some(COPIERS));
            consumer.subscribe([TOPIC]).expect("it reads nothing else");
            let all = loop {
                let mut recording = self.recorder.begin(process);
                let polled = consumer.poll(POLL).await;
                moves.note(&mut recording);
                let records = match polled {
                    Ok(records) => records,
                    Err(error) if self.passes(&error) => continue,
                    Err(_) => break false,
                };
                note(&mut recording, &records);
                if records.is_empty() {
                    recording.end(Outcome::Done);
                    if self.last_ends(&load).await.is_some_and(|ends| has_read(&consumer, &ends)) {
                        break true;
                    }
                    continue;
                }
                producer.begin_transaction().expect("the one before is over");
                let (mut waiting, mut read) = (Vec::new(), BTreeMap::new());
                for record in &records {
                    let source = number(record.value.as_deref());
                    waiting.push(self.send(&producer, &mut recording, COPY, source, &random).await);
                    read.insert(record.partition.clone(), CommittedOffset::new(record.offset + 1));
                }
                let member = consumer.group_metadata().expect("it is in a group");
                let sent = producer.send_offsets_to_transaction(read, &member).await.is_ok();
                let commits = sent && waiting.iter().all(|(_, sent)| sent.is_some());
                // After a failure the consumer is ahead of the committed offsets, so the consumer and the producer both
                // restart.
                if !matches!(end(&producer, recording, waiting, commits).await, (Outcome::Done, true)) {
                    break false;
                }
                load.note_progress(records.len());
            };
            let _ = consumer.close().await;
            producer.close_within(Duration::from_secs(1)).await;
            if all {
                return;
            }
        }
    }
}

/// Ends a transaction. Returns its outcome, and whether the producer can continue.
async fn end(
    producer: &Producer,
    mut recording: Recording,
    waiting: Vec<(usize, Option<Delivery>)>,
    commits: bool,
) -> (Outcome, bool) {
    let mut outcome = Outcome::Failed;
    if commits {
        recording.commits();
        let committed = loop {
            match producer.commit_transaction().await {
                Err(TransactionError::TimedOut { .. }) => {}
                committed => break committed,
            }
        };
        outcome = match committed {
            Ok(()) => Outcome::Done,
            Err(error) if error.is_abortable() => Outcome::Failed,
            Err(_) => Outcome::Unknown,
        };
    } else {
        // An abort drops unsent records. They must reach the log, and readers must have time to see them wrongly.
        let _ = tokio::time::timeout(Duration::from_millis(200), producer.flush()).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let goes_on = match outcome {
        Outcome::Done => true,
        Outcome::Failed => producer.abort_transaction().await.is_ok(),
        Outcome::Unknown => false,
    };
    for (step, delivery) in waiting {
        if let Some(delivery) = delivery
            && let Ok(written) = delivery.await
        {
            recording.written(step, written.offset);
        }
    }
    recording.end(outcome);
    (outcome, goes_on)
}
