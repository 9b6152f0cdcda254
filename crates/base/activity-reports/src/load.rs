//! The load of a broker: its traffic, its disks, and the traffic and size of its replicas.

use serde::{Deserialize, Serialize};

/// Requests a broker's [`Load`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadQuery {
    /// The maximum number of replicas, the busiest first. The broker lowers it to its own.
    pub limit: usize,
    /// Lists every replica that has had traffic, instead of those that serve clients now.
    pub for_plan: bool,
}

/// What a broker holds and serves.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    /// The number of its replicas.
    pub replica_count: usize,
    /// The number of partitions that it leads.
    pub leader_count: usize,
    /// The size of its replicas.
    pub bytes: u64,
    /// Bytes per second that its leaders have appended and that consumers have fetched, in the last 10 to 20 seconds.
    pub rates: [f32; 2],
    /// The mean bytes per second that consumers fetch from it because it is in their rack. Earlier versions report 0,
    /// and count them in [`ReplicaLoad::served`].
    pub rack_reads: u64,
    /// Its online log directories.
    pub directories: Vec<Directory>,
    /// Its `log.segment.delete.delay.ms`: for this long, a replica that has left still uses disk space. Earlier versions
    /// do not report it.
    pub delete_delay_ms: Option<u64>,
    /// The selected replicas.
    pub replicas: Vec<ReplicaLoad>,
}

impl Load {
    /// The used fraction of its fullest file system.
    pub fn disk_used(&self) -> Option<f64> {
        let known = self.directories.iter().filter(|directory| directory.total_bytes > 0);
        known.map(|disk| 1.0 - disk.free_bytes as f64 / disk.total_bytes as f64).reduce(f64::max)
    }
}

/// The file system of a log directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Directory {
    /// Equal for the broker's directories on one file system. Earlier versions do not report it.
    pub file_system_id: Option<u64>,
    /// Its size.
    pub total_bytes: u64,
    /// Its free space.
    pub free_bytes: u64,
    /// The segments that eviction could remove now.
    pub evictable_bytes: u64,
    /// Whether the directory takes no new replicas.
    pub is_cordoned: bool,
}

/// One replica.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaLoad {
    /// The topic.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// Whether it is in the ISR. Otherwise it has more to copy.
    pub is_in_isr: bool,
    /// Its size on the disk.
    pub bytes: u64,
    /// Its part of [`Load::rates`].
    pub rates: [f32; 2],
    /// What it has appended while it was in the ISR.
    pub written: Mean,
    /// What consumers have fetched from it because it has led, and for how long it has.
    pub served: Mean,
}

/// Bytes during an observed time of up to a day. Adding the means of a partition's replicas gives that of the
/// partition, also after its leader has changed or a broker has restarted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Mean {
    /// The bytes.
    pub bytes: f32,
    /// The time.
    pub seconds: f32,
}

impl Mean {
    /// Adds another observation.
    pub fn add(&mut self, other: Mean) {
        self.bytes += other.bytes;
        self.seconds += other.seconds;
    }

    /// Bytes per second. A single request does not look like a peak.
    pub fn rate(self) -> u64 {
        (self.bytes / self.seconds.max(1.0)) as u64
    }
}
