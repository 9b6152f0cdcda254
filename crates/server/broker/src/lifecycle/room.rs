//! Polls the disks of the log directories. The free space (`storage::SpaceLevel`) decides which writes are rejected.
//! The node stops if every directory is offline, or if the directory of the metadata log has been deleted.

use std::sync::Arc;
use std::time::Duration;

use broker_state::node::Node;
use conditions::table::cluster::DISK_LOW;
use config::Settings;
use storage::{SpaceLevel, SpaceThresholds};
use tasks::TaskGroup;
use wire::fitness::Cause;

/// The polling interval of a disk with enough free space.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The same in a cluster, where another broker can take over.
const CLUSTER_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The polling interval of a disk that is filling up.
const FILLING_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How often retention runs while a disk of the cluster is full, whatever `log.retention.check.interval.ms` is.
const URGENT_RETENTION: Duration = Duration::from_secs(5);

/// Polls the disks until it is dropped. Each poll runs on a blocking thread, because a network file system can be slow.
pub(super) async fn watch(node: Arc<Node>, group: TaskGroup) {
    // These are the amounts of free space at which a disk's level changes.
    let thresholds = marks(&node.settings);
    let mut next_retention = tasks::now();
    loop {
        let worker = node.clone();
        // `node.broker` is `None` on a node that is only a controller. `fail` stops the node.
        if node.broker.is_some() && node.directories.iter().all(|directory| directory.is_offline()) {
            node.fail("all log directories are offline".to_owned());
            return;
        }

        // If the poll panics, the level counts as `Enough`.
        let fullest = group.blocking(move || poll_disks(&worker, &thresholds)).await.unwrap_or_default();
        let is_time = tasks::now() >= next_retention;
        if is_time {
            next_retention = tasks::now() + URGENT_RETENTION;
        }

        // The levels are ordered: at `Little` the node warns, and from `Scarce` on it rejects producers. Another node's
        // full disk counts too, because a follower frees space only when its leader applies retention.
        let is_retention_due = is_time && (fullest >= SpaceLevel::Scarce || is_any_disk_full(&node));
        // `may_repair` is the switch `vltava.auto.repair.enable`.
        if (fullest >= SpaceLevel::Little || is_retention_due) && node.may_repair() {
            let worker = node.clone();
            // An error means that the work panicked; the next round tries again.
            let _ = group.blocking(move || free_space(&worker, fullest, is_retention_due)).await;
        }

        let period = match fullest {
            SpaceLevel::Enough if node.broker.is_some() && node.cluster.image().brokers().len() > 1 => {
                CLUSTER_POLL_INTERVAL
            }
            SpaceLevel::Enough => POLL_INTERVAL,
            _ => FILLING_POLL_INTERVAL,
        };
        // Polls fall on multiples of the period, so that an idle node wakes once for all its periodic work.
        tasks::sleep(tasks::until_multiple(node.clock.now_ms(), period)).await;
    }
}

/// Whether any node of the cluster has a full disk. A full follower frees space only when its leaders apply retention.
fn is_any_disk_full(node: &Node) -> bool {
    let fitness = node.fitness.describe();
    // An established problem is one that is no longer only suspected.
    fitness.reports().values().any(|report| report.established().any(|problem| problem.cause == Cause::FullDisk))
}

/// Does now what would free space in a few minutes anyway.
fn free_space(node: &Node, level: SpaceLevel, applies_retention: bool) {
    if applies_retention {
        super::background::retain(node);
    }
    // `hurry_removals` ends the delay of all deleted files, and returns false if none was waiting.
    if level >= SpaceLevel::Little && node.directories.hurry_removals() {
        let what = "removed deleted files before the end of file.delete.delay.ms, because a disk is nearly full";
        // This counts and logs the repair.
        node.conditions.repaired(&DISK_LOW, what);
    }

    // `with_metadata` returns the log directories, plus that of the metadata log if it is separate.
    for directory in node.directories.with_metadata().filter(|directory| directory.space_level() >= SpaceLevel::Little)
    {
        let count = node.memory.connections.close_readers_of_deleted_files(directory.path());
        if count > 0 {
            let path = directory.path().display();
            let what =
                format!("closed {count} connections whose unread responses kept deleted segments of {path} open");
            node.conditions.repaired(&DISK_LOW, what);
        }
    }
}

/// Returns the space level of the fullest directory.
fn poll_disks(node: &Node, thresholds: &SpaceThresholds) -> SpaceLevel {
    let levels = node.directories.with_metadata().map(|directory| {
        directory.update_space_level(thresholds).unwrap_or_else(|error| {
            tracing::debug!(directory = %directory.path().display(), %error, "cannot read the free disk space");
            SpaceLevel::Enough
        })
    });
    let fullest = levels.max().unwrap_or_default();
    check_presence(node);
    fullest
}

/// Takes each directory offline that has been deleted or replaced. The node can continue without any directory but that
/// of the metadata log.
fn check_presence(node: &Node) {
    for directory in node.directories.with_metadata() {
        // `check_presence` itself takes the directory offline, and returns the reason. `node.directory_id` is the id of
        // the metadata log's directory.
        if let Some(reason) = directory.check_presence()
            && directory.id() == node.directory_id
        {
            node.fail(format!("{reason}; put it back, or start the node with an empty directory"));
        }
    }
}

fn marks(settings: &Settings) -> SpaceThresholds {
    let bytes = |key: &str| settings.get_long(key).max(0) as u64;
    SpaceThresholds {
        warn: bytes("vltava.disk.warn.bytes"),
        reject: bytes("vltava.disk.refuse.producers.bytes"),
        read_only: bytes("vltava.disk.read.only.bytes"),
        reserve: bytes("vltava.disk.reserve.bytes"),
    }
}
