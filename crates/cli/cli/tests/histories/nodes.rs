//! Three real nodes, each a broker and a controller on a host of its own: their roles, their logs and their replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use batch::Batches;
use testkit::{BrokerProcess, Client, Network, SmallDisk, eventually, eventually_eq, stall_allowance_ms};
use wire::{DescribeQuorumRequest, FindCoordinatorRequest, MetadataRequest, Request, describe_quorum_request};

use crate::histories::clients::COPIERS;
use crate::histories::disks::TABLE;
use crate::histories::{PROGRESS_TIMEOUT, TOPIC};

pub const NODES: usize = 3;
/// Short enough that a fault of a few seconds causes fencing, an election and a smaller ISR.
const SHORT_TIMEOUTS: [(&str, u64); 3] =
    [("broker.session.timeout.ms", 2_500), ("replica.lag.time.max.ms", 2_000), ("replica.socket.timeout.ms", 3_000)];
/// These keep their defaults unless threads are stalled on purpose.
const DEFAULT_TIMEOUTS: [(&str, u64); 2] =
    [("vltava.failure.detection.timeout.ms", 800), ("controller.quorum.fetch.timeout.ms", 2_000)];
const SETTINGS: &[(&str, &str)] = &[
    ("broker.heartbeat.interval.ms", "400"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.replication.factor", "3"),
    ("transaction.state.log.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("log.segment.bytes", "1048576"),
    ("log.cleaner.backoff.ms", "300"),
    ("vltava.log.scan.max.pause.ms", "2000"),
    ("group.initial.rebalance.delay.ms", "0"),
];
/// Log lines that no fault justifies.
const FORBIDDEN_LINES: [&str; 3] = ["panicked", "truncating committed records", "the metadata log failed"];
/// After this time, the next node gets the request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The role that a fault is aimed at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The leader of the first partition.
    Leader,
    /// A follower of that partition. It is not the active controller.
    Follower,
    GroupCoordinator,
    TransactionCoordinator,
    ActiveController,
}

/// The nodes. A node's index is its id minus one.
pub struct Nodes {
    pub processes: Vec<BrokerProcess>,
    /// The file systems of the nodes, if they can be filled.
    pub disks: Vec<SmallDisk>,
    /// Holds one log file for each start of a node. It stays after the test.
    logs: PathBuf,
    starts: usize,
}

/// The base offset and the bytes of each batch of a replica.
type Replica = Vec<(i64, Vec<u8>)>;

impl Nodes {
    pub async fn start(network: &Network, durability: &str, disks: Vec<SmallDisk>, logs: PathBuf) -> Nodes {
        // An earlier run may have left its logs.
        let _ = std::fs::remove_dir_all(&logs);
        std::fs::create_dir_all(&logs).expect("a directory can be created");
        let hosts = || (1..).zip(network.hosts());
        let voters: Vec<String> = hosts().map(|(id, host)| format!("{id}@{}:9093", host.address())).collect();
        let voters = voters.join(",");
        let timeouts = timeouts();
        let timeouts: Vec<(&str, &str)> = timeouts.iter().map(|(key, ms)| (*key, ms.as_str())).collect();
        let processes = hosts().map(|(id, host): (i32, _)| {
            let id = id.to_string();
            let own = [("node.id", &*id), ("controller.quorum.voters", &voters), ("vltava.durability", durability)];
            let settings = [own.as_slice(), timeouts.as_slice(), SETTINGS].concat();
            BrokerProcess::prepare_on(Path::new(env!("CARGO_BIN_EXE_vltava")), host, &settings)
        });
        let mut nodes = Nodes { processes: processes.collect(), disks, logs, starts: 0 };
        for node in 0..NODES {
            if let Some(data) = nodes.disks.get(node).map(|disk| disk.path().join("data")) {
                std::fs::create_dir(&data).expect("a directory can be created");
                std::os::unix::fs::symlink(data, nodes.processes[node].data()).expect("a link can be created");
            }
            nodes.processes[node].format();
            nodes.start_node(node).await;
        }
        nodes.wait_until_recovered().await;
        nodes
    }

    pub async fn start_node(&mut self, node: usize) {
        self.starts += 1;
        let log = self.logs.join(format!("node-{}.{:04}.log", node + 1, self.starts));
        self.processes[node].start_into(&log).await;
    }

    /// `bootstrap.servers`.
    pub fn servers(&self) -> String {
        self.processes.iter().map(|process| process.address().to_string()).collect::<Vec<_>>().join(",")
    }

    pub async fn request<R: Request>(&self, node: usize, version: i16, request: &R) -> Option<R::Response> {
        let address = self.processes[node].address();
        let exchange = async { Client::try_connect(address).await?.try_ask(version, request).await.ok() };
        tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.ok().flatten()
    }

    async fn metadata(&self, node: usize) -> Option<wire::MetadataResponse> {
        self.request(node, 12, &MetadataRequest { topics: None, ..Default::default() }).await
    }

    /// Waits until every node reports that all brokers are unfenced and all ISRs are complete.
    pub async fn wait_until_recovered(&self) {
        for node in 0..NODES {
            let what = format!("node {} reports complete ISRs (logs in {})", node + 1, self.logs.display());
            let problems = async || self.metadata(node).await.as_ref().map(not_recovered);
            eventually_eq(&what, problems, Some(Vec::new())).await;
        }
    }

    /// The index of the node that has this role now.
    pub async fn find(&self, target: Target) -> usize {
        let (mut node, mut found) = (0, None);
        eventually(&format!("a node is the {target:?}"), async || {
            node = (node + 1) % NODES;
            found = self.id_of(target, node).await.filter(|&id| id > 0);
            found.is_some()
        })
        .await;
        found.expect("it was found") as usize - 1
    }

    async fn id_of(&self, target: Target, node: usize) -> Option<i32> {
        let coordinator = async |key: &str, key_type| {
            let request = FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() };
            self.request(node, 2, &request).await.filter(|it| it.error_code == 0).map(|it| it.node_id)
        };
        match target {
            Target::Leader => self.leader(node).await,
            Target::Follower => {
                let others = [self.leader(node).await?, self.active_controller(node).await?];
                (1..=NODES as i32).find(|id| !others.contains(id))
            }
            Target::GroupCoordinator => coordinator(COPIERS, 0).await,
            Target::TransactionCoordinator => coordinator("writer-0", 1).await,
            Target::ActiveController => self.active_controller(node).await,
        }
    }

    async fn leader(&self, node: usize) -> Option<i32> {
        let topic = self.metadata(node).await?.topics.into_iter().find(|it| it.name.as_deref() == Some(TOPIC))?;
        topic.partitions.iter().find(|it| it.partition_index == 0).map(|it| it.leader_id)
    }

    async fn active_controller(&self, node: usize) -> Option<i32> {
        let topic = describe_quorum_request::Topic {
            topic_name: types::CLUSTER_METADATA.into(),
            partitions: vec![Default::default()],
            ..Default::default()
        };
        let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
        let response = self.request(node, 0, &request).await?;
        response.topics.first()?.partitions.first().filter(|it| it.error_code == 0).map(|it| it.leader_id)
    }

    /// Waits until the replicas of each partition have the same batches on disk, byte for byte. This includes the
    /// internal topics and the metadata log. Returns the differences that remain.
    pub async fn compare_replicas(&self) -> Vec<String> {
        let began = Instant::now();
        loop {
            let nodes: Vec<_> = self.processes.iter().map(|process| replicas_in(&process.data())).collect();
            let partitions: BTreeSet<&String> = nodes.iter().flat_map(BTreeMap::keys).collect();
            assert!(nodes[0].get(&format!("{TOPIC}-0")).is_some_and(|it| !it.is_empty()), "no batch was read");
            let differences: Vec<String> = partitions.into_iter().filter_map(|name| difference(name, &nodes)).collect();
            if differences.is_empty() || began.elapsed() > PROGRESS_TIMEOUT {
                return differences;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// The log lines that show a bug.
    pub fn forbidden_lines(&self) -> Vec<String> {
        let mut found = Vec::new();
        for path in entries(&self.logs) {
            let log = std::fs::read_to_string(&path).expect("a log can be read");
            let lines = log.lines().filter(|line| FORBIDDEN_LINES.iter().any(|text| line.contains(text)));
            found.extend(lines.map(|line| format!("{}: {line}", path.display())));
        }
        found
    }
}

/// Describes each fenced broker, and each partition without a leader or with an incomplete ISR.
fn not_recovered(metadata: &wire::MetadataResponse) -> Vec<String> {
    let fenced = (1..=NODES as i32).filter(|&id| metadata.brokers.iter().all(|it| it.node_id != id));
    let mut problems: Vec<String> = fenced.map(|id| format!("broker {id} is fenced")).collect();
    for topic in &metadata.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        for it in topic.partitions.iter().filter(|it| it.leader_id <= 0 || it.isr_nodes.len() != NODES) {
            problems.push(format!("{name}-{}: leader {}, ISR {:?}", it.partition_index, it.leader_id, it.isr_nodes));
        }
    }
    problems
}

fn difference(partition: &str, nodes: &[BTreeMap<String, Replica>]) -> Option<String> {
    let batch = |node: usize, index: usize| nodes[node].get(partition)?.get(index);
    let longest = nodes.iter().filter_map(|node| node.get(partition)).map(Vec::len).max()?;
    let index = (0..longest).find(|&index| (1..NODES).any(|node| batch(node, index) != batch(0, index)))?;
    let offsets: Vec<Option<i64>> = (0..NODES).map(|node| batch(node, index).map(|(offset, _)| *offset)).collect();
    Some(format!("the replicas of {partition} differ in batch {index}, whose base offsets are {offsets:?}"))
}

/// Stalls that exceed the timeouts fence brokers all the time, so the ISRs would never be complete.
fn timeouts() -> Vec<(&'static str, String)> {
    let allowance = stall_allowance_ms();
    let defaults = DEFAULT_TIMEOUTS.into_iter().filter(|_| allowance > 0);
    SHORT_TIMEOUTS.into_iter().chain(defaults).map(|(key, ms)| (key, (ms + allowance).to_string())).collect()
}

fn replicas_in(data: &Path) -> BTreeMap<String, Replica> {
    let name = |path: &Path| path.file_name().expect("it has a name").to_string_lossy().into_owned();
    let is_compared = |name: String| {
        !name.starts_with(TABLE) && !["-stray", "-delete", "-journal"].iter().any(|it| name.ends_with(it))
    };
    entries(data)
        .iter()
        .filter(|path| path.is_dir() && is_compared(name(path)))
        .map(|path| (name(path), batches_in(path)))
        .collect()
}

/// The batches of a partition directory. A segment's zero padding is left out.
pub fn batches_in(directory: &Path) -> Replica {
    let mut batches = Vec::new();
    for path in entries(directory).iter().filter(|path| path.extension().is_some_and(|ending| ending == "log")) {
        let segment = std::fs::read(path).unwrap_or_default();
        let complete = Batches::new(&segment).map_while(Result::ok);
        batches.extend(complete.map(|batch| (batch.base_offset(), batch.bytes().to_vec())));
    }
    batches
}

fn entries(directory: &Path) -> BTreeSet<PathBuf> {
    // A corrupt replica has no directory for a moment.
    let entries = std::fs::read_dir(directory).into_iter().flatten();
    entries.map(|entry| entry.expect("an entry").path()).collect()
}
