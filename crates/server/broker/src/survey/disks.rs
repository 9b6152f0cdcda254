//! Measures what the broker can free in each log directory, predicts when it will be full, and raises `disk-low` six
//! hours before.
//!
//! Retention and uploads make the used space a sawtooth, so the rate comes from its low points. Segments that the
//! object store has too are no growth, because the broker evicts them when it needs their space. Neither are the
//! balancer's copies, which it limits itself.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use broker_state::node::Node;
use conditions::table::cluster::DISK_LOW;
use conditions::{Condition, DiskUse, Eviction};
use config::units::format_duration;
use controller_client::live_config::is_enabled;
use remote_storage::tier::evict::Cached;
use types::TopicPartition;

const MINUTE: Duration = Duration::from_secs(60);
const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);
const HISTORY: Duration = MINUTE.saturating_mul(60);
/// Each half of this covers two runs of retention.
const TREND: Duration = MINUTE.saturating_mul(20);
/// A rate over this time can be one rise of the sawtooth. So it counts only if it would fill the disk within `URGENT`.
const BURST: Duration = MINUTE.saturating_mul(2);
const URGENT: Duration = MINUTE.saturating_mul(30);
/// The alert rule has the same limit.
const WARNING: Duration = MINUTE.saturating_mul(6 * 60);

/// The forecasts of a broker's log directories.
#[derive(Default)]
pub(super) struct Disks {
    growths: Vec<Growth>,
    copies: Copies,
    due: Duration,
}

impl Disks {
    /// Measures the directories, updates their forecasts if a sample is due, and returns a condition for each that is
    /// full within `WARNING`. Waits for the disk.
    pub(super) fn conditions(&mut self, node: &Node) -> Vec<Condition> {
        if node.broker.is_none() {
            return Vec::new();
        }
        let measured = measure_disks(node);
        let now = node.clock.monotonic();
        if now >= self.due {
            self.due = now + SAMPLE_INTERVAL;
            // The balancer's copies are no growth.
            for (directory, bytes) in self.copies.sample(replicas(node)) {
                if let Some(growth) = self.growths.get_mut(directory) {
                    growth.disregard(bytes);
                }
            }
            *node.surveyed.full_in.lock() = self.sample(&measured, now);
        }

        let full_in = node.surveyed.full_in.lock().clone();
        let mut found = Vec::new();
        for (measured, time) in measured.iter().zip(full_in) {
            let (Some((disk, _)), Some(time)) = (measured, time.filter(|time| *time < WARNING)) else { continue };
            let cause = format!("at the present rate, it is full in {}", format_duration(time.as_millis() as i64));
            // The forecast has counted the stored and the active segments as free, so waiting for their eviction would
            // not help, and the remedy must not suggest it.
            let remedy = DiskUse { stored_bytes: 0, active_bytes: 0, ..disk.clone() }.remedy();
            let condition = DISK_LOW.because(disk.explain(&cause)).remedy(remedy);
            let condition = condition.path(&disk.path).with("directory", &disk.path);
            found.push(condition.with("instance", node.id).with("cluster", &node.cluster_id));
        }
        found
    }

    /// Adds a sample for each directory. Returns the time until each is full; `None` if it is offline or not filling.
    fn sample(&mut self, measured: &[Option<(DiskUse, u64)>], now: Duration) -> Vec<Option<Duration>> {
        self.growths.resize_with(measured.len(), Growth::default);
        let forecasts = measured.iter().zip(&mut self.growths).map(|(measured, growth)| {
            let (disk, available) = measured.as_ref()?;
            // While eviction works, the active segments of tiered topics count as free, because they will be uploaded.
            // Without the store, they are the first to show the growth.
            let active_bytes = if disk.eviction == Eviction::Working { disk.active_bytes } else { 0 };
            // The used space excludes the segments that the store has too. Only those that can be evicted now count as
            // free.
            growth.add(now, disk.total_bytes.saturating_sub(available + disk.stored_bytes + active_bytes));
            growth.time_to_use(available + disk.evictable_bytes() + active_bytes)
        });
        forecasts.collect()
    }
}

/// Updates what the broker reports about its log directories. Waits for the disk.
/// Returns the use and the free bytes of each; `None` for one that is offline.
pub(crate) fn measure_disks(node: &Node) -> Vec<Option<(DiskUse, u64)>> {
    let measured = measure(node);
    *node.surveyed.disks.lock() = measured.iter().flatten().map(|(disk, _)| disk.clone()).collect();
    measured
}

/// The use and the free bytes of each log directory; `None` for one that is offline.
fn measure(node: &Node) -> Vec<Option<(DiskUse, u64)>> {
    // `remote` is the broker's access to the object store, and is `None` without one.
    let remote = node.broker().remote.as_ref();
    let partitions = node.all_partitions();
    let file_systems: Vec<Option<u64>> =
        node.directories.iter().map(|directory| directory.file_system_id().ok()).collect();
    let mut log_bytes: BTreeMap<u64, u64> = BTreeMap::new();
    // If log directories share a file system, the partitions of all of them count for each.
    for partition in &partitions {
        if let Some(id) = file_systems.get(partition.directory()).copied().flatten() {
            *log_bytes.entry(id).or_default() += partition.size_on_disk();
        }
    }

    let measured = node.directories.iter().enumerate().map(|(index, directory)| {
        let space = directory.space().ok().filter(|_| !directory.is_offline())?;
        // `Cached` sums the directory's segments that eviction, the deletion of local copies to free space, can remove:
        // closed ones that the object store has too (`bytes`), closed ones that await their upload, and active ones.
        let cached = remote.map(|remote| Cached::of(remote, &partitions, index)).unwrap_or_default();
        // Deleted files still take space while unread responses keep them open.
        let deleted_bytes = node.memory.connections.deleted_bytes(directory.path());
        let file_system_id = file_systems[index];
        let own_bytes = file_system_id.and_then(|id| log_bytes.get(&id).copied()).unwrap_or(0) + deleted_bytes;
        // `eviction` says whether the broker can evict now: it may be turned off, or the store may be failing.
        // `other_bytes` is the used space outside the partitions, such as the metadata log and other programs' files.
        let disk = DiskUse {
            path: directory.path().display().to_string(),
            total_bytes: space.total,
            file_system_id,
            eviction: remote.map_or(Eviction::NoStore, |remote| Cached::eviction(remote)),
            stored_bytes: cached.bytes,
            uploading_bytes: cached.uploading_bytes,
            active_bytes: cached.active_bytes,
            deleted_bytes,
            other_bytes: space.total.saturating_sub(space.available).saturating_sub(own_bytes),
        };
        Some((disk, space.available))
    });
    measured.collect()
}

/// What [`Copies`] needs to know of a replica.
#[derive(Clone, Copy)]
struct Replica {
    directory: usize,
    bytes: u64,
    /// The balancer is adding it, and it is not in the ISR yet.
    is_copying: bool,
}

/// The broker's replicas; `None` while the balancer is off. A replica of a tiered or diskless topic has the size 0
/// here, because its segments do not count as growth in any case.
fn replicas(node: &Node) -> Option<BTreeMap<TopicPartition, Replica>> {
    let image = node.cluster.image();
    if !node.balancer.may_be_enabled(&image) {
        return None;
    }

    let mut replicas = BTreeMap::new();
    for partition in node.all_partitions() {
        let key = TopicPartition::new(partition.topic_name(), partition.number());
        let is_moving =
            image.partition(&key.topic, key.partition).is_some_and(|partition| partition.balancer_reason.is_some());
        let is_copying = is_moving && partition.has_adding_replicas() && !partition.is_in_isr();
        let is_set = |name: &str| is_enabled(&image, &partition.topic_name().into(), name);
        let bytes =
            if is_set("remote.storage.enable") || is_set("diskless.enable") { 0 } else { partition.size_on_disk() };
        replicas.insert(key, Replica { directory: partition.directory(), bytes, is_copying });
    }
    Some(replicas)
}

/// The replicas at the last sample.
#[derive(Default)]
struct Copies(Option<BTreeMap<TopicPartition, Replica>>);

impl Copies {
    /// By log directory, the bytes that were copied since then. A whole copy can lie between two samples, so the size
    /// of each new replica counts.
    fn sample(&mut self, replicas: Option<BTreeMap<TopicPartition, Replica>>) -> BTreeMap<usize, u64> {
        let mut copied: BTreeMap<usize, u64> = BTreeMap::new();
        if let (Some(before), Some(now)) = (&self.0, &replicas) {
            for (key, replica) in now {
                *copied.entry(replica.directory).or_default() += match before.get(key) {
                    None => replica.bytes,
                    Some(earlier) if earlier.is_copying => replica.bytes.saturating_sub(earlier.bytes),
                    Some(_) => 0,
                };
            }
        }
        self.0 = replicas;
        copied
    }
}

/// The used bytes of one disk at earlier times, the oldest first.
#[derive(Default)]
struct Growth(VecDeque<(Duration, u64)>);

impl Growth {
    fn add(&mut self, now: Duration, used: u64) {
        self.0.push_back((now, used));
        while self.0.pop_front_if(|(time, _)| *time + HISTORY < now).is_some() {}
    }

    /// Counts these bytes as if they had always been there.
    fn disregard(&mut self, bytes: u64) {
        for (_, used) in self.0.iter_mut() {
            *used += bytes;
        }
    }

    /// The time until the disk has grown by `bytes`; `None` if it is not filling, or if that is not known yet.
    fn time_to_use(&self, bytes: u64) -> Option<Duration> {
        let first = self.0.front()?.0;
        let last = self.0.back()?.0;
        let time_at = |rate: f64| Duration::try_from_secs_f64(bytes as f64 / rate).ok().filter(|_| rate > 0.0);
        // The trend is the lower of the recent rate and that of the whole history. The shorter window ends a warning
        // soon after the growth has ended.
        let trend = self.rate(TREND).zip(self.rate(last - first)).and_then(|(recent, all)| time_at(recent.min(all)));
        let burst = self.rate(BURST).and_then(time_at).filter(|time| *time < URGENT);
        trend.into_iter().chain(burst).min()
    }

    /// The bytes per second between the low points of the two halves of the last `window`.
    /// `None` if the samples do not cover the window.
    fn rate(&self, window: Duration) -> Option<f64> {
        let first = self.0.front()?.0;
        let start = self.0.back()?.0.checked_sub(window).filter(|start| *start >= first)?;
        let middle = start + window / 2;
        let lowest = |from: Duration, to: Duration| {
            self.0.iter().filter(|(time, _)| (from..to).contains(time)).map(|(_, used)| *used as f64).reduce(f64::min)
        };
        Some((lowest(middle, Duration::MAX)? - lowest(start, middle)?) / (window / 2).as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;

    /// The forecast in minutes after each minute, for a disk of 1,000 GB with this use at each second.
    fn forecasts(minutes: u64, used: impl Fn(u64) -> u64) -> Vec<Option<u64>> {
        let mut growth = Growth::default();
        let samples = (0..=minutes * 4).map(|step| {
            growth.add(SAMPLE_INTERVAL * step as u32, used(step * 15));
            growth.time_to_use(1_000 * GB - used(step * 15)).map(|time| time.as_secs() / 60)
        });
        samples.collect::<Vec<_>>().into_iter().step_by(4).collect()
    }

    #[test]
    fn steady_growth_is_known_after_twenty_minutes_and_fast_growth_after_two() {
        let steady = forecasts(90, |second| 700 * GB + second * GB / 60);
        assert_eq!((steady[19], steady[20]), (None, Some(280)));
        assert!(steady[90].unwrap().abs_diff(210) <= 1, "{steady:?}");
        let fast = forecasts(3, |second| 700 * GB + second * GB / 3);
        assert_eq!((fast[1], fast[2]), (None, Some(13)));
    }

    #[test]
    fn retention_that_keeps_up_gives_no_warning_whatever_its_phase() {
        for (period, phase) in [(300, 0), (300, 170), (317, 40), (600, 299)] {
            let all = forecasts(180, |second| 700 * GB + (second + phase) % period * GB / 50);
            assert!(all.iter().flatten().all(|minutes| *minutes > 6 * 60), "{period}, {phase}: {all:?}");
        }
    }

    #[test]
    fn copies_of_the_balancer_are_no_growth_but_writes_are() {
        let forecast = |is_copying| {
            let (mut growth, mut copies) = (Growth::default(), Copies::default());
            for step in 0..12 {
                // One replica grows, and each sample finds a further small one.
                let replica = |bytes, is_copying| Replica { directory: 0, bytes, is_copying };
                let mut all = BTreeMap::from([(TopicPartition::new("large", 0), replica(step * GB, is_copying))]);
                all.extend((0..step).map(|it| (TopicPartition::new("small", it as i32), replica(GB, false))));
                growth.disregard(copies.sample(Some(all)).values().sum());
                growth.add(SAMPLE_INTERVAL * step as u32, 2 * step * GB);
            }
            growth.time_to_use(100 * GB).map(|it| it.as_secs_f64().round() as u64)
        };
        assert_eq!([true, false].map(forecast), [None, Some(1_500)]);
    }

    #[test]
    fn warning_ends_twenty_minutes_after_a_copy() {
        let all = forecasts(90, |second| 500 * GB + second.clamp(1_800, 3_000) * GB / 10);
        assert!(all[..70].iter().flatten().any(|minutes| *minutes < 6 * 60), "{all:?}");
        assert_eq!(all[70..], [None; 21]);
    }
}
