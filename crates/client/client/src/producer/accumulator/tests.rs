//! Tests of batching, without a sender task.

use std::collections::BTreeSet;

use super::*;

const LINGER: Duration = Duration::from_millis(5);

fn accumulator(compression: Compression) -> Accumulator {
    let limits = Limits { batch_size: 1_000, max_request_size: 100_000, compression, transactional: false };
    Accumulator::new(limits, 3_500)
}

/// Appends a value of `bytes` bytes, and acquires a permit if needed. Returns false if no memory is available.
fn append(accumulator: &Accumulator, queue: &Arc<PartitionQueue>, bytes: usize) -> bool {
    let value = vec![b'x'; bytes];
    let record = ProducerRecord::to("t").value(&value);
    match accumulator.append(queue, &record, 1, &mut None) {
        Appended::Done { .. } => true,
        Appended::NeedsMemory(needed) => {
            let mut permit = accumulator.budget().try_acquire(needed);
            permit.is_some() && matches!(accumulator.append(queue, &record, 1, &mut permit), Appended::Done { .. })
        }
    }
}

fn queue(accumulator: &Accumulator) -> Arc<PartitionQueue> {
    accumulator.topic_with("t", 1).partition(0).expect("the partition exists")
}

#[tokio::test(start_paused = true)]
async fn batch_is_ready_when_full_or_after_linger() {
    let accumulator = accumulator(Compression::NONE);
    let queue = queue(&accumulator);
    let start = Instant::now();
    assert_eq!(queue.readiness(start, LINGER, false), Readiness::Empty);
    assert!(append(&accumulator, &queue, 300));
    assert_eq!(queue.readiness(start, LINGER, false), Readiness::At(start + LINGER));
    assert_eq!(queue.readiness(start + LINGER, LINGER, false), Readiness::Ready);
    assert_eq!(queue.readiness(start, LINGER, true), Readiness::Ready);
    assert!(append(&accumulator, &queue, 300));
    assert_eq!(queue.readiness(start, LINGER, false), Readiness::At(start + LINGER));
    assert!(append(&accumulator, &queue, 900));
    assert_eq!(queue.readiness(start, LINGER, false), Readiness::Ready);
    assert_eq!(queue.take().expect("the full one").builder.count(), 2);
    assert_eq!(queue.take().expect("the open one").builder.count(), 1);
}

#[tokio::test]
async fn sender_is_notified_once_until_the_queue_is_empty() {
    let accumulator = accumulator(Compression::NONE);
    let queue = queue(&accumulator);
    for _ in 0..3 {
        assert!(append(&accumulator, &queue, 10));
    }
    assert_eq!(accumulator.take_newly_active().len(), 1);
    queue.take().expect("a batch");
    assert!(append(&accumulator, &queue, 10));
    assert!(accumulator.take_newly_active().is_empty(), "the sender has not yet seen that it was empty");
    queue.take().expect("a batch");
    assert_eq!(queue.readiness(Instant::now(), LINGER, false), Readiness::Empty);
    assert!(append(&accumulator, &queue, 10));
    assert_eq!(accumulator.take_newly_active().len(), 1);
}

#[tokio::test]
async fn memory_is_bounded_and_released_with_the_batch() {
    let accumulator = accumulator(Compression::NONE);
    let queue = queue(&accumulator);
    for _ in 0..3 {
        assert!(append(&accumulator, &queue, 900));
    }
    assert!(!append(&accumulator, &queue, 900), "3,500 bytes hold three batches of 1,000");
    drop(queue.take());
    assert!(append(&accumulator, &queue, 900));
}

#[tokio::test]
async fn compressible_batch_holds_more_records() {
    let accumulator = accumulator(Compression::new(Codec::Lz4));
    let queue = queue(&accumulator);
    let topic = accumulator.topic("t").expect("known");
    for _ in 0..200 {
        topic.record_compression(1_000, 100);
    }
    for _ in 0..30 {
        assert!(append(&accumulator, &queue, 100));
    }
    assert!(queue.take().expect("a batch").builder.count() > 20);
    topic.record_compression(1_000, 900);
    assert!(topic.ratio() >= 0.9, "one poorly compressed batch raises the estimate at once");
}

#[test]
fn records_without_a_key_avoid_unavailable_leaders() {
    let accumulator = accumulator(Compression::NONE);
    let topic = accumulator.topic_with("t", 3);
    let queue = |number| topic.partition(number).expect("the partition exists");
    let chosen = |adaptive| (0..30).map(|random| topic.choose(adaptive, random)).collect::<BTreeSet<i32>>();
    queue(1).is_avoided.store(true, Ordering::Relaxed);
    assert_eq!((chosen(true), chosen(false)), (BTreeSet::from([0, 2]), BTreeSet::from([0, 1, 2])));
    queue(0).has_leader.store(false, Ordering::Relaxed);
    assert_eq!(chosen(true), BTreeSet::from([2]));
    queue(2).is_avoided.store(true, Ordering::Relaxed);
    assert_eq!(chosen(true), BTreeSet::from([1, 2]), "a slow leader is better than none");
    (1..3).for_each(|number| queue(number).has_leader.store(false, Ordering::Relaxed));
    assert_eq!(chosen(true), BTreeSet::from([0, 1, 2]));
}

#[test]
fn round_robin_skips_leaderless_partitions() {
    let accumulator = accumulator(Compression::NONE);
    let topic = accumulator.topic_with("t", 3);
    let next = |count: usize| (0..count).map(|_| topic.next_round_robin()).collect::<Vec<i32>>();
    assert_eq!(next(4), [0, 1, 2, 0]);
    topic.partition(1).expect("the partition exists").has_leader.store(false, Ordering::Relaxed);
    assert_eq!(next(4), [0, 2, 0, 2]);
    for number in 0..3 {
        topic.partition(number).expect("the partition exists").has_leader.store(false, Ordering::Relaxed);
    }
    assert_eq!(next(3), [2, 0, 1]);
}

#[tokio::test]
async fn concurrent_appends_lose_no_records() {
    let limits =
        Limits { batch_size: 1_000, max_request_size: 100_000, compression: Compression::NONE, transactional: false };
    let accumulator = Arc::new(Accumulator::new(limits, 1 << 30));
    let queue = queue(&accumulator);
    let tasks: Vec<_> = (0..4)
        .map(|_| {
            let accumulator = accumulator.clone();
            let queue = queue.clone();
            tokio::task::spawn_blocking(move || (0..1_000).filter(|_| append(&accumulator, &queue, 30)).count())
        })
        .collect();
    let mut appended = 0;

    for task in tasks {
        appended += task.await.expect("no panic");
    }
    let mut taken = 0;

    while let Some(batch) = queue.take() {
        assert!(batch.builder.size() <= 1_000);
        taken += batch.builder.count();
    }
    assert_eq!((appended, taken), (4_000, 4_000));
}

#[test]
fn metadata_without_partitions_keeps_the_partition_count() {
    let topic = accumulator(Compression::NONE).topic_with("t", 4);
    topic.resize(0);
    assert_eq!(topic.count(), 4);
}
