//! The gauges of log directories: their health, their free space, and the moves between them.

use std::sync::Arc;

use broker_state::node::Node;
use log_upkeep::moves;
use observe::Page;
use remote_storage::tier::evict::Cached;
use replica_manager::partition::Partition;

/// Adds the metrics of each log directory, and their totals, to the metrics page. `partitions` are this broker's
/// replicas. A cordoned directory is one that takes no new replicas.
pub(super) fn print(node: &Node, partitions: &[Arc<Partition>], page: &mut Page) {
    let image = node.cluster.image();
    let mut offline = 0;
    let mut cordoned = 0;
    let is_cordoned = |id| image.broker(node.id).is_some_and(|broker| broker.cordoned_log_dirs.contains(&id));
    // By the index of a directory: the time until it is full, if it is filling.
    let full_in = node.surveyed.full_in.lock().clone();

    for (index, directory) in node.directories.iter().enumerate() {
        let path = directory.path().display().to_string();
        offline += usize::from(directory.is_offline());
        let labels = [("logDirectory", path.as_str())];
        page.gauge("kafka_log_logmanager_logdirectoryoffline", &labels, f64::from(u8::from(directory.is_offline())));
        let cordoned_flag = u8::from(is_cordoned(directory.id()));
        cordoned += usize::from(cordoned_flag);
        page.gauge("kafka_log_logmanager_logdirectorycordoned", &labels, f64::from(cordoned_flag));

        if let Ok(space) = directory.space() {
            page.gauge("vltava_log_directory_available_bytes", &labels, space.available as f64);
            page.gauge("vltava_log_directory_size_bytes", &labels, space.total as f64);
        }
        // Evictable segments are also in the object store, so the broker can delete them when it needs the space.
        // `remote` is `None` without a store. `Cached::of` finds those segments in the directory with this index.
        let remote = node.broker().remote.as_ref();
        let evictable = remote.map_or(0, |remote| Cached::of(remote, partitions, index).evictable_bytes());
        page.gauge("vltava_log_directory_evictable_bytes", &labels, evictable as f64);
        if let Some(time) = full_in.get(index).copied().flatten() {
            page.gauge("vltava_log_directory_full_seconds", &labels, time.as_secs() as f64);
        }

        // The marks are the three free-space thresholds: at the first the broker warns, and at the others it stops
        // writes in two stages. The reserve is a file that the broker deletes to gain space when the disk is full.
        page.gauge("vltava_log_directory_marks_passed", &labels, f64::from(directory.marks_passed()));
        page.gauge("vltava_log_directory_reserve", &labels, f64::from(u8::from(directory.has_reserve())));
        // The journal is the directory's shared write-ahead file, which makes many logs durable with one fsync.
        let (journal_bytes, journal_fsyncs) = directory.journal_usage();
        page.gauge("vltava_log_directory_journal_bytes", &labels, journal_bytes as f64);
        page.counter("vltava_log_directory_journal_fsyncs_total", &labels, journal_fsyncs);
    }

    page.gauge("kafka_log_logmanager_offlinelogdirectorycount", &[], offline as f64);
    page.gauge("kafka_log_logmanager_cordonedlogdirectorycount", &[], cordoned as f64);
    moving(node, partitions, page);
}

/// Prints the moves between directories, and the assignments that are not yet reported to the controller.
fn moving(node: &Node, partitions: &[Arc<Partition>], page: &mut Page) {
    page.gauge("vltava_log_directory_moves", &[], node.broker().moves.count() as f64);
    page.gauge("vltava_log_directory_moves_failed", &[], node.broker().moves.failed() as f64);
    let unreported = moves::unreported(&node.broker().moves) as f64;
    page.gauge("kafka_server_assignmentsmanager_queuedreplicatodirassignments", &[], unreported);
    let lag = |partition: &Arc<Partition>| {
        let moving = node.broker().moves.under_way(partition)?;
        Some((partition.log_end() - moving.progress.end()).max(0))
    };
    // The partitions whose last move has failed.
    let failed = partitions.iter().filter(|partition| node.broker().moves.has_left_behind(partition.log().partition()));
    let mut gauge = |name: &str, value: f64| {
        let name = format!("kafka_server_replicaalterlogdirsmanager_{name}");
        page.gauge(&name, &[("clientId", "ReplicaAlterLogDirs")], value);
    };
    gauge("maxlag", partitions.iter().filter_map(lag).max().unwrap_or(0) as f64);
    gauge("failedpartitionscount", failed.count() as f64);
    // Moves copy files, so there are no fetches and no fetcher threads that could die.
    gauge("minfetchrate", 0.0);
    gauge("deadthreadcount", 0.0);
}
