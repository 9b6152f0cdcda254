//! Faults of the disks of three real nodes. Each leaves every acknowledged record on at least one disk.

#[path = "../../../../server/simulation/tests/simulation/damage.rs"]
mod damage;

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use batch::BatchBuilder;
use runtime::{Disk, Random};
use testkit::{BrokerProcess, eventually, eventually_eq, wait_until};
use tokio::time::{sleep, timeout};
use wire::{CreateTopicsRequest, ProduceRequest, create_topics_request, produce_request};

use crate::histories::nodes::{NODES, Nodes, batches_in};
use crate::histories::{PARTITIONS, TOPIC};
use damage::{Backup, Damage};

/// A compacted topic. Its replicas need not have the same batches.
pub const TABLE: &str = "table";
const DELETED_VALUE: &[u8] = b"this value was deleted";
/// How long the clients work during a fault.
const FAULT_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub enum DiskFault {
    /// All nodes are killed and get a new boot id. All replicas but the longest lose their last batches.
    PowerCut,
    /// All nodes are killed. One loses a partition directory, a last segment and a closed segment.
    RemoveFiles,
    FlipBit,
    /// A new disk is formatted with another cluster id, and then correctly.
    Replace,
    Restore {
        was_stopped: bool,
    },
    Full,
    /// The node is down while a key is deleted and its log is compacted.
    MissCompaction,
}

impl Nodes {
    pub async fn inject(&mut self, fault: DiskFault, node: usize, random: &Random) {
        let (disk, data) = (Disk::os(), self.processes[node].data());
        let apply = |damage: Damage, directory: PathBuf| println!("{:?}", damage.apply(&disk, &directory, random));
        self.wait_until_recovered().await;
        match fault {
            DiskFault::PowerCut => {
                self.processes.iter_mut().for_each(BrokerProcess::kill);
                for partition in 0..PARTITIONS {
                    let mut replicas: Vec<_> = (0..NODES).map(|node| self.directory(node, partition)).collect();
                    replicas.sort_by_cached_key(|directory| (batches_in(directory).len(), random.next_u64()));
                    replicas.into_iter().take(NODES - 1).for_each(|directory| apply(Damage::TruncateTail, directory));
                }
                let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("Linux has a boot id");
                for process in &self.processes {
                    edit(process.data().join("vltava-run"), |text| text.replace(boot_id.trim(), "earlier"));
                }
                self.start_all(node).await;
            }
            DiskFault::RemoveFiles => {
                let directory = self.directory(node, 2);
                wait_until("a segment is closed", async || damage::segments(&disk, &directory).len(), |it| *it > 1)
                    .await;
                self.processes.iter_mut().for_each(BrokerProcess::kill);
                apply(Damage::RemovePartition, self.directory(node, 0));
                apply(Damage::RemoveLastSegment, self.directory(node, 1));
                apply(Damage::RemoveClosedSegment, directory);
                self.start_all(node).await;
            }
            DiskFault::FlipBit => {
                let directory = self.directory(node, 0);
                wait_until("a segment is closed", async || damage::segments(&disk, &directory).len(), |it| *it > 1)
                    .await;
                self.processes[node].stop();
                let kinds = [Damage::FlipBit, Damage::FlipHeaderBit];
                apply(kinds[random.next_u64() as usize % 2], directory.clone());
                self.start_node(node).await;
                eventually("the replica is repaired", async || {
                    let intact = batches_in(&self.directory((node + 1) % NODES, 0));
                    sleep(Duration::from_millis(200)).await;
                    batches_in(&directory).starts_with(&intact)
                })
                .await;
            }
            DiskFault::Replace => {
                self.replace_disk(node);
                edit(data.join("meta.properties"), |text| text.replace("cluster.id=M", "cluster.id=N"));
                // The node can exit before the test connects to it.
                let _ = tokio::join!(timeout(FAULT_TIME, self.start_node(node)), sleep(FAULT_TIME));
                self.replace_disk(node);
                self.start_node(node).await;
            }
            DiskFault::Restore { was_stopped } => {
                let end = if was_stopped { BrokerProcess::stop } else { BrokerProcess::kill };
                end(&mut self.processes[node]);
                let backup = Backup::of(&disk, &data);
                self.start_node(node).await;
                self.wait_until_recovered().await;
                sleep(FAULT_TIME / 2).await;
                self.processes.iter_mut().for_each(BrokerProcess::kill);
                backup.restore(&disk, &data, &[]);
                // The restored voter has forgotten what it acknowledged, so the others elect a leader first.
                self.start_node((node + 1) % NODES).await;
                self.start_node((node + 2) % NODES).await;
                self.find(crate::histories::nodes::Target::ActiveController).await;
                self.start_node(node).await;
            }
            DiskFault::Full => {
                let Some(small) = self.disks.get(node) else { return };
                small.fill();
                sleep(FAULT_TIME).await;
                // A node that cannot write its metadata may have stopped.
                self.processes[node].kill();
                small.make_room();
                self.start_node(node).await;
            }
            DiskFault::MissCompaction => self.miss_compaction(node).await,
        }
        self.wait_until_recovered().await;
    }

    fn directory(&self, node: usize, partition: i32) -> PathBuf {
        self.processes[node].data().join(format!("{TOPIC}-{partition}"))
    }

    async fn start_all(&mut self, first: usize) {
        for node in first..first + NODES {
            self.start_node(node % NODES).await;
        }
    }

    fn replace_disk(&mut self, node: usize) {
        self.processes[node].kill();
        Backup::Directory(Vec::new()).restore(&Disk::os(), &self.processes[node].data(), &[]);
        self.processes[node].format();
    }

    async fn miss_compaction(&mut self, node: usize) {
        self.create_table().await;
        self.put(b"deleted", Some(DELETED_VALUE)).await;
        self.processes[node].stop();
        self.put(b"deleted", None).await;
        self.compact_until_deleted(&[(node + 1) % NODES, (node + 2) % NODES]).await;
        // The tombstone's retention ends meanwhile.
        sleep(FAULT_TIME / 2).await;
        self.start_node(node).await;
        self.compact_until_deleted(&[node]).await;
    }

    async fn create_table(&self) {
        let configs = [
            ("cleanup.policy", "compact"),
            ("segment.ms", "100"),
            ("delete.retention.ms", "100"),
            ("min.cleanable.dirty.ratio", "0.01"),
        ];
        let configs = configs.map(|(name, value)| create_topics_request::Config {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        });
        let topic = create_topics_request::Topic {
            name: TABLE.into(),
            num_partitions: 1,
            replication_factor: NODES as i16,
            configs: configs.into(),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 2_000, ..Default::default() };
        let create =
            async || self.request(0, 5, &request).await.map(|it| types::ErrorCode::from_code(it.topics[0].error_code));
        eventually_eq("the compacted topic exists", create, Some(types::ErrorCode::TopicAlreadyExists)).await;
    }

    async fn put(&self, key: &[u8], value: Option<&[u8]>) {
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as i64;
        let mut builder = BatchBuilder::new(0);
        builder.append(now_ms, Some(key), value, &[]);
        let records = Some(builder.build().expect("a small batch").into());
        let partition_data = vec![produce_request::PartitionData { records, ..Default::default() }];
        let topic_data = vec![produce_request::TopicData { name: TABLE.into(), partition_data, ..Default::default() }];
        let request = ProduceRequest { acks: -1, timeout_ms: 1_500, topic_data, ..Default::default() };
        let mut node = 0;
        let write = async || {
            node = (node + 1) % NODES;
            self.request(node, 11, &request).await.map(|it| it.responses[0].partition_responses[0].error_code)
        };
        eventually_eq("a record is acknowledged", write, Some(0)).await;
    }

    /// A replica that has missed the tombstone keeps the value forever.
    async fn compact_until_deleted(&self, nodes: &[usize]) {
        eventually("compaction removes the deleted value", async || {
            self.put(b"other", Some(b"rolls the segment".as_slice())).await;
            let directories = nodes.iter().map(|&node| self.processes[node].data().join(format!("{TABLE}-0")));
            let batches: Vec<_> = directories.flat_map(|directory| batches_in(&directory)).collect();
            !batches.iter().any(|(_, bytes)| bytes.windows(DELETED_VALUE.len()).any(|it| it == DELETED_VALUE))
        })
        .await;
    }
}

/// Changes a text file, if it exists.
fn edit(path: PathBuf, change: impl FnOnce(&str) -> String) {
    if let Ok(text) = std::fs::read_to_string(&path) {
        std::fs::write(&path, change(&text)).expect("a file can be written");
    }
}
