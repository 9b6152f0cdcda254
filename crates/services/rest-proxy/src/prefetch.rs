//! Records that a reader (a consumer instance or an event stream) has fetched before its HTTP caller takes them.
//!
//! They only save a fetch. So a reader keeps them for a short time and within the budget, and otherwise drops them and
//! fetches them again later.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep_until};
use vltava_client::{Consumer, ConsumerRecord, TopicPartition};

use crate::budget::Budget;

/// How long records are kept for a caller that takes none.
const KEEP_TIMEOUT: Duration = Duration::from_secs(5);

/// One reader's charge for prefetched records.
pub(crate) struct Prefetch {
    budget: Arc<Budget>,
    bytes: usize,
    /// When the records are dropped.
    deadline: Instant,
    /// Whether records have been dropped since the caller last asked.
    has_dropped: bool,
}

impl Prefetch {
    /// Call this before the consumer's first poll.
    pub(crate) fn new(budget: Arc<Budget>, consumer: &mut Consumer) -> Prefetch {
        // Otherwise each connection keeps receive buffers for reuse, which the budget does not see.
        consumer.free_receive_buffers();
        Prefetch { budget, bytes: 0, deadline: Instant::now() + KEEP_TIMEOUT, has_dropped: false }
    }

    /// Notes that the caller has asked for records.
    pub(crate) fn renew(&mut self) {
        self.deadline = Instant::now() + KEEP_TIMEOUT;
        self.has_dropped = false;
    }

    pub(crate) fn has_dropped(&self) -> bool {
        self.has_dropped
    }

    /// Counts the consumer's buffers and the polled `records` against the proxy's memory budget, or else drops both.
    pub(crate) fn charge_or_drop(&mut self, consumer: &mut Consumer, records: &mut VecDeque<ConsumerRecord>) {
        let held = consumer.buffered_bytes() + records.iter().map(memory).sum::<usize>();
        // `charge_prefetched` replaces this reader's old charge with the new one, and returns that, or 0 if it does not
        // fit. For records that are too old, the new charge is 0 anyway.
        self.bytes = self.budget.charge_prefetched(self.bytes, if Instant::now() < self.deadline { held } else { 0 });
        if self.bytes == 0 {
            self.has_dropped |= held > 0;
            consumer.discard_buffered();
            unread(consumer, records);
        }
    }

    /// Completes when `charge_or_drop` would drop records because of their age.
    pub(crate) fn expired(&self) -> impl Future<Output = ()> + use<> {
        let deadline = (self.bytes > 0).then_some(self.deadline);
        async move {
            match deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        }
    }
}

impl Drop for Prefetch {
    fn drop(&mut self) {
        // A new charge of 0 returns this reader's bytes to the budget.
        self.budget.charge_prefetched(self.bytes, 0);
    }
}

/// Drops polled records, and moves the consumer back so that it fetches them again.
pub(crate) fn unread(consumer: &mut Consumer, records: &mut VecDeque<ConsumerRecord>) {
    for (partition, offset) in lowest_offsets(&std::mem::take(records)) {
        // It fails only for a partition that is no longer assigned.
        let _ = consumer.seek(&partition, offset);
    }
}

pub(crate) fn lowest_offsets(records: &VecDeque<ConsumerRecord>) -> BTreeMap<TopicPartition, i64> {
    let mut lowest = BTreeMap::new();
    for record in records {
        if lowest.get(&record.partition).is_none_or(|offset| record.offset < *offset) {
            lowest.insert(record.partition.clone(), record.offset);
        }
    }
    lowest
}

/// Copies a polled record out of its fetch response, which it would otherwise keep allocated as a whole.
pub(crate) fn detached(mut record: ConsumerRecord) -> ConsumerRecord {
    let headers = record.headers.iter_mut().flat_map(|header| [Some(&mut header.key), header.value.as_mut()]);
    for bytes in [record.key.as_mut(), record.value.as_mut()].into_iter().chain(headers).flatten() {
        *bytes = Bytes::copy_from_slice(bytes);
    }
    record
}

/// The size of the key and the value.
pub(crate) fn payload(record: &ConsumerRecord) -> usize {
    [&record.key, &record.value].into_iter().flatten().map(Bytes::len).sum()
}

/// The memory of a detached record.
pub(crate) fn memory(record: &ConsumerRecord) -> usize {
    let headers = record
        .headers
        .iter()
        .map(|header| size_of_val(header) + header.key.len() + header.value.as_ref().map_or(0, Bytes::len));
    size_of_val(record) + payload(record) + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;
    use vltava_client::{ConsumerConfig, TimestampType};

    use super::*;
    use crate::ProxyConfig;
    use crate::monitor::Monitor;

    #[tokio::test(start_paused = true)]
    async fn records_are_kept_within_a_share_a_total_and_a_time() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let (config, _) = ProxyConfig::from_properties([("bootstrap.servers", &address)]).unwrap();
        let budget = Arc::new(Budget::new(80_000, Arc::new(Monitor::new("", &config, CancellationToken::new()))));
        let partition = TopicPartition::new("t", 0);
        let reader = |bytes: usize| {
            let mut consumer = Consumer::new(ConsumerConfig::new(address.as_str())).unwrap();
            consumer.assign([partition.clone()]).unwrap();
            consumer.seek(&partition, 8).unwrap();
            let mut records = VecDeque::from([ConsumerRecord {
                partition: partition.clone(),
                offset: 7,
                timestamp_ms: 0,
                timestamp_type: TimestampType::CreateTime,
                leader_epoch: None,
                key: None,
                value: Some(vec![0; bytes - size_of::<ConsumerRecord>()].into()),
                headers: Vec::new(),
            }]);
            let mut prefetch = Prefetch::new(budget.clone(), &mut consumer);
            prefetch.charge_or_drop(&mut consumer, &mut records);
            (prefetch, consumer, records)
        };
        let [too_large, mut first, second, third] = [10_001, 10_000, 10_000, 1000].map(reader);
        let state = |(_, consumer, records): &(Prefetch, Consumer, VecDeque<ConsumerRecord>)| {
            (records.len(), consumer.positions()[&partition].offset)
        };
        assert_eq!([&too_large, &first, &second, &third].map(state), [(0, 7), (1, 8), (1, 8), (0, 7)]);
        assert_eq!(budget.used(), 20_000);
        drop(second);
        first.0.expired().await;
        first.0.charge_or_drop(&mut first.1, &mut first.2);
        assert_eq!((state(&first), budget.used()), ((0, 7), 0));
    }
}
