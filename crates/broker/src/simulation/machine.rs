//! The machine that the node runs on: its disk, its clock, and one run of the node after the other.

use std::sync::Arc;
use std::time::Duration;

use config::Settings;
use parking_lot::Mutex;
use runtime::{Clock, Disk, Random, SimulatedDisk};
use tokio_util::sync::CancellationToken;

use super::executor::{Executor, Owner};
use super::network::Network;
use crate::cluster::Driver;
use crate::compaction::compact_one;
use crate::format::Format;
use crate::lifecycle::{ServerOptions, StartError, assemble, ports, register};
use crate::memory::Memory;
use crate::node::Node;
use crate::partition::Partition;
use crate::router::Router;
use crate::tasks;

/// Any id that is one.
const CLUSTER: &str = "c2ltdWxhdGlvbi1vZi1hbg";
/// Everything in the scripts is over long before.
const A_LONG_TIME: Duration = Duration::from_secs(3_600);

/// The machine.
pub(super) struct Machine {
    pub(super) clock: Clock,
    pub(super) simulated: SimulatedDisk,
    executor: Executor,
    network: Network,
    settings: Settings,
    seed: u64,
    runs: Owner,
    run: Option<Run>,
}

/// One run of the node.
struct Run {
    owner: Owner,
    node: Arc<Node>,
    driver: Driver,
    is_registered: Arc<Mutex<Option<Result<(), String>>>>,
    stop: CancellationToken,
}

fn settings(own: &[(&str, &str)]) -> Settings {
    let mut pairs = Settings::zero_configuration_properties();
    let mut put = |key: &str, value: &str| {
        pairs.retain(|(name, _)| name != key);
        pairs.push((key.to_owned(), value.to_owned()));
    };
    for (key, value) in [
        ("listeners", "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093"),
        ("log.dirs", "/data"),
        ("vltava.metrics.listener", ""),
        ("vltava.log.padding.writes.per.second", "5"),
        ("num.recovery.threads.per.data.dir", "1"),
        ("offsets.topic.num.partitions", "2"),
        ("transaction.state.log.num.partitions", "2"),
    ] {
        put(key, value);
    }
    own.iter().for_each(|(key, value)| put(key, value));
    Settings::from_properties(&pairs).expect("the settings of the simulation are valid").0
}

impl Machine {
    /// A machine with a formatted disk, and nothing that runs.
    pub(super) fn new(seed: u64, clock: Clock, executor: Executor, network: Network, own: &[(&str, &str)]) -> Machine {
        let simulated = SimulatedDisk::new(seed);
        let settings = settings(own);
        let format = Format { cluster_id: CLUSTER.to_owned(), standalone: true, ..Format::default() };
        format.run(&simulated.disk(), &settings, &clock).expect("an empty disk can be formatted");
        Machine { clock, simulated, executor, network, settings, seed, runs: 0, run: None }
    }

    pub(super) fn disk(&self) -> Disk {
        self.simulated.disk()
    }

    /// The node, where it runs.
    pub(super) fn node(&self) -> Option<&Arc<Node>> {
        self.run.as_ref().map(|run| &run.node)
    }

    /// The partitions of the node, in the same order each time.
    pub(super) fn partitions(&self) -> Vec<Arc<Partition>> {
        let mut partitions = self.node().map(|node| node.broker().partitions.all()).unwrap_or_default();
        partitions.sort_by(|a, b| a.log().partition().cmp(b.log().partition()));
        partitions
    }

    /// Starts the node. It serves as soon as it is registered, which [`Machine::turn`] notices.
    pub(super) fn start(&mut self) -> Result<(), StartError> {
        assert!(self.run.is_none(), "a node runs already");
        self.runs += 1;
        let owner = self.runs;
        let _node = self.executor.enter(owner);
        let settings = Arc::new(self.settings.clone());
        let options = ServerOptions {
            // Whatever memory the real machine has.
            settings: self.settings.clone(),
            disk: self.disk(),
            clock: self.clock.clone(),
            random: Random::seeded(self.seed ^ u64::from(owner) << 32),
            ..ServerOptions::new(self.settings.clone())
        };
        let doors = ports::doors(&settings, &options.disk)?;
        let memory = Memory::of(&settings);
        let assembled = assemble::assemble(options, settings, doors, memory)?;
        let (node, clean_broker_epoch) = (assembled.node, assembled.clean_broker_epoch);
        let is_registered = Arc::new(Mutex::new(None));
        let (registering, registered) = (node.clone(), is_registered.clone());
        tasks::spawn(async move {
            let result = register::register(&registering, &[], clean_broker_epoch).await;
            *registered.lock() = Some(result.map_err(|error| error.to_string()));
        });
        let stop = CancellationToken::new();
        self.run = Some(Run { owner, node, driver: assembled.driver, is_registered, stop });
        Ok(())
    }

    /// Lets the controller do what there is to do; true where it did something.
    pub(super) fn turn(&mut self) -> bool {
        let Some(run) = &mut self.run else { return false };
        let _node = self.executor.enter(run.owner);
        let done = run.driver.round() > 0;
        let registered = run.is_registered.lock().take();
        match registered {
            Some(Ok(())) => serve(run, &self.network),
            Some(Err(error)) if self.simulated.is_powered() => panic!("the node cannot register: {error}"),
            _ => return done,
        }
        true
    }

    /// When the controller wants to be called, if nobody asks it anything.
    pub(super) fn next_due(&self) -> Option<Duration> {
        let wait = self.run.as_ref().map(|run| run.driver.wait())?;
        (wait < A_LONG_TIME).then(|| self.clock.monotonic() + wait)
    }

    /// Ends the process as it stands.
    pub(super) fn kill(&mut self) {
        self.network.set_node(None);
        let Some(run) = self.run.take() else { return };
        self.executor.kill(run.owner);
        let _node = self.executor.enter(run.owner);
        drop(run);
        self.executor.kill(self.runs);
    }

    /// Ends the process as SIGTERM does, once nobody is served any more: logs are closed, and the directories marked as clean.
    pub(super) fn close(&mut self) {
        self.network.set_node(None);
        let Some(run) = &self.run else { return };
        run.stop.cancel();
        let (node, partitions) = (run.node.clone(), self.partitions());
        let owner = run.owner;
        self.executor.kill(owner);
        let _node = self.executor.enter(owner);
        node.directories.remove_waiting();
        for (directory, logs) in node.directories.grouped(&partitions) {
            let closed = directory.close(&logs, node.cluster.broker_epoch(), 1);
            assert!(closed.is_ok() || !self.simulated.is_powered(), "a clean stop: {closed:?}");
        }
        drop(node);
        self.kill();
    }

    /// Compacts a log that is due; false where none is.
    pub(super) fn compact(&self) -> bool {
        let Some(run) = &self.run else { return false };
        let _node = self.executor.enter(run.owner);
        compact_one(&run.node)
    }

    /// What a node does from time to time: checkpoints, retention, forgetting.
    pub(super) fn maintain(&self) {
        let Some(run) = &self.run else { return };
        let _node = self.executor.enter(run.owner);
        let partitions = self.partitions();
        for (directory, logs) in run.node.directories.grouped(&partitions) {
            // A failure is the disk's, which is then without power.
            let _ = directory.checkpoint(&logs);
            let _ = directory.write_high_watermarks(&logs);
        }
        for partition in &partitions {
            run.node.directories.retain(partition.log(), self.clock.now_ms());
            partition.log().expire_producers();
        }
    }
}

/// The node may serve: its background work begins, and clients find it.
fn serve(run: &Run, network: &Network) {
    let node = &run.node;
    node.directories.remove_strays();
    let (groups, transactions) = (node.broker().groups.clone(), node.broker().transactions.clone());
    tasks::spawn(async move { groups.keep_time().await });
    tasks::spawn(async move { transactions.keep_time().await });
    tasks::spawn(node.broker().markers.clone().run(run.stop.clone()));
    let moving = node.directories.remove_leftovers();
    assert!(moving.iter().all(|(_, partitions)| partitions.is_empty()), "nothing moves here");
    let traffic = node.metrics.traffic("PLAINTEXT");
    let router = Router { node: node.clone(), for_controllers: false, door: node.doors[0].clone(), traffic };
    network.set_node(Some((run.owner, Arc::new(router))));
}
