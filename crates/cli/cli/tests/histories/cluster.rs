//! The same clients on three nodes with replication factor 3 and `min.insync.replicas=2`, under signals, network
//! partitions and disk faults. A seed decides the order of the faults, and the role that each is aimed at.

use std::path::Path;
use std::time::{Duration, SystemTime};

use runtime::Random;
use testkit::{Block, Network, SmallDisk};
use types::test_size::is_short;
use vltava_client::ElectionType;

use crate::histories::clients::Clients;
use crate::histories::disks::DiskFault;
use crate::histories::load::Load;
use crate::histories::nodes::{NODES, Nodes, Target};
use crate::histories::verdicts;

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// `kill -9`, and a restart.
    Kill,
    /// `kill -9` of all nodes.
    KillAll,
    /// SIGTERM, and a restart.
    Terminate,
    /// SIGSTOP, and SIGCONT.
    Pause,
    /// The node loses the other nodes. Clients still reach it.
    Isolate(Block),
    /// The node loses the other nodes and the clients.
    Unplug,
    /// The node loses one other node. Both still reach the third.
    CutOneLink(Block),
    /// The other nodes cannot reach the node's listeners. Its own connections to them work.
    OneWay,
    /// The node's connections with the other nodes go silent. New ones work.
    HalfOpen,
    Disk(DiskFault),
}

/// The faults of one round.
const FAULTS: [Fault; 10] = [
    Fault::Kill,
    Fault::Kill,
    Fault::KillAll,
    Fault::Terminate,
    Fault::Pause,
    Fault::Isolate(Block::Drop),
    Fault::Isolate(Block::Reset),
    Fault::Unplug,
    Fault::CutOneLink(Block::Drop),
    Fault::CutOneLink(Block::Reset),
];
/// The faults of a round of disks and links. The short test has the first [`SHORT`].
const DISKS_AND_LINKS: [Fault; 10] = [
    Fault::Disk(DiskFault::PowerCut),
    Fault::Disk(DiskFault::RemoveFiles),
    Fault::Disk(DiskFault::FlipBit),
    Fault::Disk(DiskFault::Replace),
    Fault::Disk(DiskFault::Restore { was_stopped: false }),
    Fault::Disk(DiskFault::Full),
    Fault::Disk(DiskFault::MissCompaction),
    Fault::OneWay,
    Fault::HalfOpen,
    Fault::Disk(DiskFault::Restore { was_stopped: true }),
];
const SHORT: usize = 9;
/// The pause of the writers in the short form. Without one, they use all the CPU time that is available.
const WRITER_PAUSE: Duration = Duration::from_millis(200);
const TARGETS: [Target; 5] = [
    Target::Leader,
    Target::Follower,
    Target::GroupCoordinator,
    Target::TransactionCoordinator,
    Target::ActiveController,
];

/// Injects the faults.
struct Nemesis<'a> {
    network: &'a Network,
    nodes: &'a mut Nodes,
    clients: &'a Clients,
    random: Random,
}

impl Nemesis<'_> {
    fn below(&self, limit: usize) -> usize {
        (self.random.next_u64() % limit as u64) as usize
    }

    async fn sleep(&self, least_ms: usize, most_ms: usize) {
        tokio::time::sleep(Duration::from_millis((least_ms + self.below(most_ms - least_ms)) as u64)).await;
    }

    /// Injects each fault once, and aims at the roles in turn.
    async fn round(&mut self, faults: &[Fault]) {
        let mut faults = faults.to_vec();
        for last in (1..faults.len()).rev() {
            faults.swap(last, self.below(last + 1));
        }
        for (fault, target) in faults.into_iter().zip(TARGETS.into_iter().cycle()) {
            // One fault in three hits a cluster that has not recovered from the previous one.
            if self.below(3) > 0 {
                self.nodes.wait_until_recovered().await;
                // This spreads the leaders again. It is one more disturbance, so its result does not matter.
                let admin = self.clients.admin().within(Duration::from_secs(2));
                let _ = admin.elect_leaders(ElectionType::Preferred, None).await;
            }
            self.sleep(200, 1_000).await;
            let node = self.nodes.find(target).await;
            let now = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs_f64();
            println!("{now:.3}: {fault:?} at node {}, the {target:?}", node + 1);
            self.inject(fault, node).await;
        }
    }

    async fn inject(&mut self, fault: Fault, node: usize) {
        let others = [(node + 1) % NODES, (node + 2) % NODES];
        match fault {
            Fault::Kill => {
                self.nodes.processes[node].kill();
                self.restart(&[node]).await;
            }
            Fault::KillAll => {
                self.nodes.processes.iter_mut().for_each(testkit::BrokerProcess::kill);
                self.restart(&[others[0], others[1], node]).await;
            }
            Fault::Terminate => {
                self.nodes.processes[node].stop();
                self.restart(&[node]).await;
            }
            Fault::Pause => {
                self.nodes.processes[node].pause();
                self.outlast_timeouts().await;
                self.nodes.processes[node].go_on();
            }
            Fault::Isolate(block) => self.partition(node, &others, block).await,
            Fault::Unplug => {
                self.network.hosts()[node].block(Network::CLIENTS, Block::Drop);
                self.partition(node, &others, Block::Drop).await;
            }
            Fault::CutOneLink(block) => self.partition(node, &[others[self.below(2)]], block).await,
            Fault::OneWay | Fault::HalfOpen => {
                let hosts = self.network.hosts();
                for other in others.map(|other| hosts[other].address()) {
                    match fault {
                        Fault::OneWay => hosts[node].block_ports(other, &[9092, 9093]),
                        _ => hosts[node].silence_connections(other),
                    }
                }
                self.outlast_timeouts().await;
                self.network.heal();
            }
            Fault::Disk(fault) => self.nodes.inject(fault, node, &self.random).await,
        }
    }

    async fn restart(&mut self, nodes: &[usize]) {
        for &node in nodes {
            self.sleep(0, 1_500 / nodes.len()).await;
            self.nodes.start_node(node).await;
        }
    }

    async fn partition(&self, node: usize, others: &[usize], block: Block) {
        let hosts = self.network.hosts();
        for &other in others {
            hosts[node].block(hosts[other].address(), block);
            hosts[other].block(hosts[node].address(), block);
        }
        self.outlast_timeouts().await;
        self.network.heal();
    }

    /// Waits about as long as a failover by timeouts takes, so that some faults end in the middle of one.
    /// It waits longer if the clients still fail and health has not reported that.
    async fn outlast_timeouts(&self) {
        let allowance = testkit::stall_allowance_ms() as usize;
        let timeouts = self.sleep(2_500 + allowance, 5_500 + allowance);
        let ((), agreement) = tokio::join!(timeouts, verdicts::compare(self.clients));
        println!("{agreement:?}");
    }
}

/// Returns the nodes, which all run.
async fn survive(network: &Network, durability: &str, seed: u64, rounds: &[&[Fault]], python: Option<&Path>) -> Nodes {
    let logs = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("histories-{seed}"));
    println!("seed {seed}, vltava.durability={durability}; the nodes log to {}", logs.display());
    let fills_disks = rounds.concat().iter().any(|fault| matches!(fault, Fault::Disk(DiskFault::Full)));
    let disks = (0..NODES).filter(|_| fills_disks).map_while(|_| SmallDisk::mount(256 * rounds.len() as u32)).collect();
    let mut nodes = Nodes::start(network, durability, disks, logs).await;
    let mut clients = Clients::new(nodes.servers());
    if is_short() {
        clients.pause = WRITER_PAUSE;
    }
    clients.create_topics(NODES as i16).await;
    verdicts::create_topic(&clients).await;

    let load = Load::start(&clients, seed, python);
    let mut nemesis = Nemesis { network, nodes: &mut nodes, clients: &clients, random: Random::seeded(seed) };
    for faults in rounds {
        nemesis.round(faults).await;
    }
    nodes.wait_until_recovered().await;
    load.finish().await;

    let seen = clients.read_everything().await;
    let findings = nodes.compare_replicas().await.into_iter().chain(nodes.forbidden_lines());
    findings.for_each(|finding| clients.recorder.complain(finding));
    crate::histories::assert_no_anomaly(&clients, &seen, seed);
    nodes
}

/// All [`FAULTS`]. In the short form, two tests divide them, as `half` 0 and 1.
fn faults_of(half: usize) -> Vec<Fault> {
    if is_short() { FAULTS.into_iter().skip(half).step_by(2).collect() } else { FAULTS.to_vec() }
}

fn on_three_hosts(test: &str, body: impl AsyncFnOnce(&Network)) {
    Network::run(&format!("histories::cluster::{test}"), NODES as u8, |network| {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        runtime.expect("a runtime").block_on(body(network));
    });
}

#[test]
fn clients_see_no_anomaly_on_three_nodes() {
    on_three_hosts("clients_see_no_anomaly_on_three_nodes", async |network| {
        let mut nodes = survive(network, "replicated-or-synced", 101, &[faults_of(0).as_slice()], None).await;
        verdicts::stop_two_nodes(&mut nodes).await;
    });
}

#[test]
fn clients_see_no_anomaly_when_disks_and_links_fail() {
    on_three_hosts("clients_see_no_anomaly_when_disks_and_links_fail", async |network| {
        survive(network, "replicated-or-synced", 100, &[&DISKS_AND_LINKS[..SHORT]], None).await;
    });
}

#[test]
fn librdkafka_sees_no_anomaly_on_three_nodes() {
    let Some(python) = testkit::librdkafka_python() else {
        testkit::skipped("librdkafka is not installed: run `interop/run --prepare histories`");
        return;
    };
    on_three_hosts("librdkafka_sees_no_anomaly_on_three_nodes", async |network| {
        survive(network, "replicated-or-synced", 102, &[faults_of(1).as_slice()], Some(&python)).await;
    });
}

/// `VLTAVA_SEED` chooses the first seed.
#[test]
#[ignore = "takes a quarter of an hour"]
fn three_nodes_survive_many_faults() {
    on_three_hosts("three_nodes_survive_many_faults", async |network| {
        let first = std::env::var("VLTAVA_SEED").map_or(103, |seed| seed.parse().expect("a number"));
        let python = testkit::librdkafka_python();
        for seed in first..first + 6 {
            let durability = ["kafka", "replicated-or-synced", "synced"][seed as usize % 3];
            survive(network, durability, seed, &[&FAULTS, &DISKS_AND_LINKS, &FAULTS], python.as_deref()).await;
        }
    });
}
