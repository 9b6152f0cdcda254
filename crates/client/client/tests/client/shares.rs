//! The share consumer and the administration of share groups.
#![allow(clippy::unwrap_used, reason = "a helper fails its test by panicking")]

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::Random;
use vltava_client::{
    AcquireMode, ErrorCode, GroupKind, OffsetTarget, Producer, ProducerConfig, ProducerRecord, ShareConsumer,
    ShareConsumerConfig, ShareRecord, TopicPartition,
};

use crate::fixture::{Fixture, eventually, unique};

/// A partition with records, and a share group that starts at offset 0.
struct Queue {
    fixture: Fixture,
    partition: TopicPartition,
    group: String,
}

impl Queue {
    async fn new(records: usize) -> Queue {
        let fixture = Fixture::start().await;
        let topic = fixture.topic(1).await;
        let group = unique("workers");
        let producer = Producer::new(ProducerConfig::new(fixture.servers.as_str())).unwrap();
        for number in 0..records {
            drop(producer.send(ProducerRecord::to(&topic).value(&number.to_string())).await.unwrap());
        }
        producer.close().await;
        let queue = Queue { fixture, partition: TopicPartition::new(topic, 0), group };
        assert_eq!(queue.reset(0).await, None);
        queue
    }

    async fn reset(&self, offset: i64) -> Option<ErrorCode> {
        let offsets = [(self.partition.clone(), offset)].into();
        let results = self.fixture.admin().alter_share_group_offsets(&self.group, &offsets).await;
        results.and_then(|it| it[&self.partition].clone()).err().map(|error| error.code().unwrap())
    }

    fn config(&self) -> ShareConsumerConfig {
        let config = ShareConsumerConfig::new(self.fixture.servers.as_str(), &self.group);
        config.acquire_mode(AcquireMode::RecordLimit).fetch_max_wait(Duration::from_millis(50))
    }

    fn join(&self, config: ShareConsumerConfig) -> ShareConsumer {
        let mut consumer = ShareConsumer::new(config).unwrap();
        consumer.subscribe([&self.partition.topic]);
        consumer
    }
}

async fn poll_records(consumer: &mut ShareConsumer, limit: usize) -> Vec<ShareRecord> {
    let records = consumer.poll_at_most(limit, Duration::from_secs(60)).await.unwrap();
    assert!((1..=limit).contains(&records.len()), "{} records", records.len());
    records
}

#[tokio::test(start_paused = true)]
async fn released_record_is_redelivered_with_a_higher_delivery_count() {
    let queue = Queue::new(300).await;
    let random = Random::seeded(1);
    let mut consumer = queue.join(queue.config());
    let mut pending: BTreeMap<i64, i16> = (0..300).map(|offset| (offset, 1)).collect();
    while !pending.is_empty() {
        let mut records = poll_records(&mut consumer, 1 + random.next_u64() as usize % 30).await;
        records.sort_by_cached_key(|_| random.next_u64());
        for record in records {
            let offset = record.offset;
            let count = record.delivery_count();
            let choice = random.next_u64() % 5;
            assert_eq!(pending.remove(&offset), Some(count), "offset {offset}");
            assert_eq!(record.value.as_deref(), Some(offset.to_string().as_bytes()));
            if random.next_u64().is_multiple_of(20) {
                record.renew();
            }
            match choice {
                0 => record.accept(),
                1 => record.reject(),
                2 => record.release(),
                _ => drop(record),
            }
            pending.extend((choice > 1 && count < 5).then_some((offset, count + 1)));
        }
        if random.next_u64().is_multiple_of(3) {
            consumer.commit().await.unwrap();
        }
    }
    consumer.close().await.unwrap();
    let offsets = queue.fixture.admin().list_share_group_offsets(&queue.group).await.unwrap();
    assert_eq!(offsets[&queue.partition].as_ref().unwrap().lag, Some(0));
}

#[tokio::test(start_paused = true)]
async fn an_acknowledgement_fails_after_the_connection_has_closed() {
    let queue = Queue::new(1).await;
    let mut config = queue.config();
    config.client.connections_max_idle = Duration::from_millis(500);
    let mut first = queue.join(config);
    let acquired = poll_records(&mut first, 1).await.remove(0);
    let mut second = queue.join(queue.config());
    let redelivered = poll_records(&mut second, 1).await.remove(0);
    assert_eq!((redelivered.offset, redelivered.delivery_count()), (0, 2));
    acquired.accept();
    assert!(first.commit().await.unwrap_err().partitions.contains_key(&queue.partition));
    redelivered.accept();
    second.close().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn offsets_change_only_while_the_share_group_is_empty() {
    let queue = Queue::new(10).await;
    let admin = queue.fixture.admin();
    let group = &queue.group;
    let mut consumer = queue.join(queue.config());
    poll_records(&mut consumer, 1).await.into_iter().for_each(ShareRecord::accept);
    let described = admin.describe_groups([group]).await.remove(group).unwrap().unwrap();
    assert_eq!((described.kind, &described.members[0].assignment), (GroupKind::Share, &vec![queue.partition.clone()]));
    assert_eq!(queue.reset(7).await, Some(ErrorCode::NonEmptyGroup));
    drop(consumer);
    eventually("a dropped consumer leaves", async || queue.reset(7).await.is_none()).await;
    let targets = [(queue.partition.clone(), OffsetTarget::ShiftBy(-2))].into();
    let planned = admin.plan_share_group_offsets(group, targets).await.unwrap();
    assert_eq!(planned[&queue.partition].as_ref().unwrap().offset, 5);

    let deleted = admin.delete_share_group_offsets(group, &[queue.partition.topic.to_string()]).await.unwrap();
    assert_eq!(Vec::from_iter(deleted.into_values()), [Ok(())]);
    assert!(admin.list_share_group_offsets(group).await.unwrap().is_empty());
}
