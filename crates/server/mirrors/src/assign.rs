//! Assigns the mirrored partitions that this broker leads to fetchers, one for each of their leaders at the source.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::image::mirror::TopicState;
use parking_lot::Mutex;
use replica_manager::peers::Address;
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};
use types::{Backoff, ErrorCode, NO_EPOCH, SharedSort, Str};

use super::copy::{Assigned, Progress, Stop, check_identity};
use super::fetcher::Fetcher;
use super::source::{Source, SourceTopics};
use super::view::{MirrorState, View};
use super::{Mirrors, Running};

/// A deposed source leader can keep responding without errors, so the metadata is also read periodically.
const METADATA_MAX_AGE: Duration = Duration::from_secs(10);
const FIRST_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// A running fetcher.
struct Started {
    partitions: Vec<Assigned>,
    /// Cancelled when the fetcher has failed. Dropping `_stop` cancels it too, which stops the fetcher.
    ended: CancellationToken,
    _stop: DropGuard,
}

/// Keeps one mirror's fetchers in line with the metadata of this cluster and of the source, until the task is
/// cancelled. A mirror is a read-only copy of another cluster's topics. `running` is its state on this broker, and
/// `source` is a client of the other cluster.
pub(super) async fn run(mirrors: Arc<Mirrors>, running: Arc<Running>, mut source: Source) {
    // A fetcher signals `trouble` when the source's metadata may have changed.
    let mut fetchers = BTreeMap::<Address, Started>::new();
    let trouble = Arc::new(Notify::new());
    let mut assigned = Vec::new();
    let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
    let mut refresh_at = tasks::now();
    loop {
        // `changed` completes at the next change of this cluster's metadata. It is created first, so none is missed.
        let changed = mirrors.next_image();
        // `view` is the mirror as this cluster's present metadata describes it.
        let led = led_partitions(&mirrors, &running, &mirrors.view(&running.name));
        if led.is_empty() {
            fetchers.clear();
            assigned.clear();
            changed.await;
            continue;
        }

        // `assigned` is the `led` of the last refresh. The two also differ if a partition's leader epoch has changed.
        if led != assigned || tasks::now() >= refresh_at {
            // `key.0` is the topic's name. `led` has a topic's partitions in a row, so `dedup` leaves each name once.
            let mut names: Vec<Str> = led.iter().map(|assigned| assigned.key.0.clone()).collect();
            names.dedup();
            match source.metadata(Some(&names)).await {
                Ok(topics) => {
                    let routes = route(&led, &source, topics, &trouble);
                    // A fetcher's partitions are fixed, so one whose partitions have changed is replaced, as is a
                    // failed one.
                    fetchers.retain(|address, fetcher| {
                        !fetcher.ended.is_cancelled() && routes.get(address) == Some(&fetcher.partitions)
                    });
                    for (address, partitions) in routes {
                        fetchers.entry(address.clone()).or_insert_with(|| {
                            // `fork` gives the fetcher its own connections to the source.
                            let fetcher =
                                Fetcher::new(&mirrors, &running, source.fork(), address, &partitions, &trouble);
                            let ended = CancellationToken::new();
                            // The task runs until it ends or `ended` is cancelled.
                            mirrors.spawn(&ended, Box::pin(fetcher.run(ended.clone())));
                            Started { partitions, _stop: ended.clone().drop_guard(), ended }
                        });
                    }
                }
                Err(error) => {
                    // If the source's address leads to another cluster, the topics fail, and stay so until an operator
                    // resumes them. Other errors are retried.
                    let stop = match error.code {
                        ErrorCode::InconsistentClusterId => Stop::Fail(error.message),
                        _ => Stop::from(error),
                    };
                    // `note_error` stores the error in the partition's progress. With this flag, the broker reports one
                    // problem for the whole source, instead of one for each topic.
                    let is_source_down = true;
                    for assigned in led.iter() {
                        assigned.note_error(&stop, is_source_down);
                    }
                    // The notification makes the wait below retry after a backoff.
                    trouble.notify_one();
                }
            }
            assigned = led;
            refresh_at = tasks::now() + METADATA_MAX_AGE;
        }

        tokio::select! {
            biased;
            () = trouble.notified() => {
                tasks::sleep(backoff.next_delay(mirrors.parts.random.next_u64())).await;
                refresh_at = tasks::now();
            }
            () = changed => {}
            // A whole period without trouble ends the series of failures.
            () = tasks::sleep_until(refresh_at) => backoff.reset(),
        }
    }
}

/// The partitions to fetch. Also updates `running.progress`, which has the lag and the error of each partition that
/// this broker leads. It drops the entries of those that have moved away or are no longer mirrored.
fn led_partitions(mirrors: &Mirrors, running: &Running, view: &View) -> Vec<Assigned> {
    let logs = &mirrors.parts.logs;
    let mut all = running.progress.lock();
    let mut led = Vec::new();
    let mut before = std::mem::take(&mut *all);
    for topic in view.topics_in(TopicState::Mirroring) {
        let Some(local) = logs.partitions.topic_by_id(topic.image.id) else { continue };
        for (number, registration) in
            topic.image.partitions.iter().filter(|(_, partition)| partition.leader == logs.node)
        {
            let Some(partition) = local.partition(*number) else { continue };
            let key = (topic.image.name.clone(), *number);
            let epoch = registration.leader_epoch;
            // The progress of a deleted topic with the same name is dropped. If an operator has resumed the topic, the
            // progress is outdated, and is replaced with one that has no failure.
            let progress = match before.remove(&key).filter(|(topic_id, _)| *topic_id == local.id()) {
                Some((_, known)) if !known.lock().is_outdated(&topic.stored) => known,
                Some((_, known)) => Arc::new(Mutex::new(known.lock().resume(&topic.stored, *number))),
                None => Arc::new(Mutex::new(Progress::new(&topic.stored, *number))),
            };
            all.insert(key.clone(), (local.id(), progress.clone()));
            // Copied batches keep the source's leader epochs, so the copy waits until the controller has raised the
            // local epoch above those. A partition that is not fetched still keeps its progress, for the reports.
            if view.state() == MirrorState::Active
                && epoch >= topic.stored.first_local_epoch()
                && !progress.lock().has_failed
            {
                led.push(Assigned::new(key, partition, local.clone(), epoch, &topic.stored, progress));
            }
        }
    }
    led
}

/// Groups the partitions by their leaders at the source. One that cannot be fetched is left out: its error is stored in
/// its progress, and `trouble` requests fresh metadata.
fn route(
    led: &[Assigned],
    source: &Source,
    mut topics: SourceTopics,
    trouble: &Notify,
) -> BTreeMap<Address, Vec<Assigned>> {
    // `leader_of` finds a partition by its index.
    for topic in topics.values_mut() {
        topic.partitions.shared_sort_by_key(|partition| partition.partition_index);
    }
    let mut routes: BTreeMap<Address, Vec<Assigned>> = BTreeMap::new();
    for assigned in led {
        match leader_of(assigned, source, &topics) {
            Ok((leader, source_epoch)) => {
                routes.entry(leader).or_default().push(Assigned { source_epoch, ..assigned.clone() })
            }
            Err(stop) => {
                // This is `note_error` for an error of this partition alone.
                assigned.note(&stop);
                trouble.notify_one();
            }
        }
    }
    routes
}

/// The address and the leader epoch of a partition's leader at the source. The partitions in `topics` must be sorted.
pub(super) fn leader_of(assigned: &Assigned, source: &Source, topics: &SourceTopics) -> Result<(Address, i32), Stop> {
    // This fails if the source lacks the topic, or has created it again.
    let topic = check_identity(topics.get(&assigned.key.0), assigned.source_topic_id)?;
    let partition =
        topic.partitions.get(assigned.key.1 as usize).filter(|partition| partition.partition_index == assigned.key.1);
    let found = partition
        .and_then(|partition| Some((source.brokers.get(&partition.leader_id)?.clone(), partition.leader_epoch)));
    let (leader, epoch) = found.ok_or_else(|| Stop::Retry("the source partition has no leader".into()))?;

    // A deposed leader lacks the newer records, which would look like a divergence.
    if epoch != NO_EPOCH && assigned.partition.log().latest_epoch() > Some(epoch) {
        let message = "the source's leader epoch is lower than that of the copied records; if the source was restored or \
                       recreated, keep the copy with `vltava mirrors failover`, or delete the topic here to copy it again";
        return Err(Stop::Retry(message.into()));
    }
    Ok((leader, epoch))
}
