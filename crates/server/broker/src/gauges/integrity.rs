//! The metrics of the background scan for corrupt segments (the scrubber), of their repair from other replicas, and of
//! tombstones that wait for other replicas.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_state::node::Node;
use log_upkeep::compaction;
use observe::Page;
use replica_manager::partition::Partition;

pub(super) fn print(node: &Node, partitions: &[Arc<Partition>], page: &mut Page) {
    let counts = &node.broker().scrubber.counts;
    let image = node.cluster.image();
    page.counter("vltava_log_scan_bytes_total", &[], counts.scanned_bytes.load(Ordering::Relaxed));
    page.counter("vltava_log_scan_passes_total", &[], counts.passes.load(Ordering::Relaxed));
    page.counter("vltava_log_repaired_segments_total", &[], counts.repaired_segments.load(Ordering::Relaxed));
    // Compaction keeps expired tombstones and transaction markers while another replica may still need them. `awaited`
    // lists the brokers of those replicas.
    let waiting = partitions.iter().filter(|partition| !compaction::awaited(&image, partition).is_empty());
    page.gauge("vltava_log_compaction_waiting", &[], waiting.count() as f64);
}
