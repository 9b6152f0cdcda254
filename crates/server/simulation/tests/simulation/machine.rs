//! The machine that one node runs on: its disk, its clock, and one process after the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker::parts::{Assembled, Process, assemble, listener_security};
use broker::{ServerOptions, StartError};
use broker_state::node::Node;
use config::Settings;
use log_upkeep::compaction::compact_one;
use metadata_files::format::Format;
use parking_lot::Mutex;
use replica_manager::memory::Memory;
use runtime::{Clock, Random, SimulatedDisk};
use simulation::{Dialer, Ports};
use tasks::executor::{ClockRate, Executor, Owner};
use tokio_util::sync::CancellationToken;
use types::NodeId;

use super::network::Network;
use super::shape::Shape;
use super::transport::NodeTransport;

/// The processes of a node have the owners from its id times this number on.
const OWNERS_PER_NODE: Owner = 1_000;

/// The node whose process has this owner; 0 for the clients.
pub(super) fn node_of_owner(owner: Owner) -> NodeId {
    (owner / OWNERS_PER_NODE) as NodeId
}

/// The machine.
pub(super) struct Machine {
    pub(super) id: NodeId,
    pub(super) clock: Clock,
    clock_rate: ClockRate,
    pub(super) simulated: SimulatedDisk,
    /// The owner of the latest process.
    pub(super) owner: Owner,
    executor: Executor,
    pub(super) network: Network,
    bucket: bucket_client::Simulated,
    settings: Settings,
    workers: usize,
    seed: u64,
    run: Option<Run>,
}

/// One process.
struct Run {
    node: Arc<Node>,
    control: Arc<Control>,
}

/// What a process shares with its machine.
#[derive(Default)]
struct Control {
    sigterm: CancellationToken,
    is_serving: AtomicBool,
    exit: Mutex<Option<Result<(), String>>>,
}

impl Machine {
    /// A machine with a formatted disk, and nothing that runs.
    pub(super) fn new(
        id: NodeId,
        shape: &Shape,
        clock: Clock,
        executor: Executor,
        network: Network,
        bucket: bucket_client::Simulated,
    ) -> Machine {
        let (seed, settings) = (shape.seed ^ (id as u64 - 1) << 48, shape.settings_of(id));
        let simulated = SimulatedDisk::new(seed);
        shape.format_of(id).run(&simulated.disk(), &settings, &clock).expect("an empty disk can be formatted");
        let owner = id as Owner * OWNERS_PER_NODE;
        let (workers, clock_rate) = (shape.workers, shape.clock_rate_of(id));
        Machine {
            id,
            clock,
            clock_rate,
            simulated,
            owner,
            executor,
            network,
            bucket,
            settings,
            workers,
            seed,
            run: None,
        }
    }

    /// Replaces the disk of a machine on which nothing runs with an empty, formatted one.
    pub(super) fn replace_disk(&mut self, format: &Format) {
        assert!(self.run.is_none(), "a node runs");
        self.simulated = SimulatedDisk::new(self.seed ^ u64::from(self.owner));
        format.run(&self.simulated.disk(), &self.settings, &self.clock).expect("an empty disk can be formatted");
    }

    /// Changes a setting for the next process.
    pub(super) fn set(&mut self, key: &'static str, value: &'static str, shape: &Shape) {
        let mut shape = shape.clone();
        shape.settings.push((key, value));
        self.settings = shape.settings_of(self.id);
    }

    /// The node, if it is running.
    pub(super) fn node(&self) -> Option<&Arc<Node>> {
        self.run.as_ref().map(|run| &run.node)
    }

    /// Advances the machine's clock from one true time to another.
    pub(super) fn advance_clock(&self, from: Duration, to: Duration) {
        self.clock.advance(self.clock_rate.own_time(to) - self.clock_rate.own_time(from));
    }

    /// Whether the process has joined the cluster and is not shutting down.
    pub(super) fn is_serving(&self) -> bool {
        let control = self.run.as_ref().map(|run| &run.control);
        control.is_some_and(|it| it.is_serving.load(Ordering::Relaxed) && !it.sigterm.is_cancelled())
    }

    /// Starts a process, which then joins the cluster.
    pub(super) fn start(&mut self) -> Result<(), StartError> {
        assert!(self.run.is_none(), "a node runs already");
        self.owner += 1;
        self.executor.set_clock_rate(self.owner, self.clock_rate);
        let _node = self.executor.enter(self.owner);
        let settings = Arc::new(self.settings.clone());
        let options = ServerOptions {
            config_argument: String::new(),
            schema_registry: None,
            settings: self.settings.clone(),
            disk: self.simulated.disk(),
            clock: self.clock.clone(),
            random: Random::seeded(self.seed ^ u64::from(self.owner) << 32),
            loggers: Default::default(),
            formats_itself: false,
            initial_format: None,
            metrics_port_is_default: false,
        };
        let (listener_security, memory) = (listener_security(&settings, &options.disk)?, Memory::of(&settings));
        let transport = Arc::new(NodeTransport(Dialer { network: self.network.links.clone(), node: self.id }));
        let store = settings.has_store().then(|| self.bucket.store_for(self.id));
        let assembled = assemble(options, settings, listener_security, memory, transport, store)?;
        if let Some(broker) = &assembled.node.broker {
            broker.fetchers.assume_workers(self.workers, &self.settings);
        }
        let run = Run { node: assembled.node.clone(), control: Arc::default() };
        let ports = Ports::bind(&self.network, self.id, self.owner, &run.node).expecting_valid_requests();
        let control = run.control.clone();
        tasks::spawn(async move {
            let exit = serve(assembled, ports, &control).await;
            *control.exit.lock() = Some(exit);
        });
        self.run = Some(run);
        Ok(())
    }

    /// The result of the process, once it has ended by itself. [`Machine::kill`] must follow.
    pub(super) fn take_exit(&self) -> Option<Result<(), String>> {
        self.run.as_ref()?.control.exit.lock().take()
    }

    /// Ends the process as it stands.
    pub(super) fn kill(&mut self) {
        let _node = self.executor.enter(self.owner);
        self.network.unbind(|(node, _)| node == self.id);
        self.executor.kill(self.owner);
        self.run = None;
        self.executor.kill(self.owner);
    }

    /// Starts a controlled shutdown, as SIGTERM does.
    pub(super) fn terminate(&self) {
        self.run.iter().for_each(|run| run.control.sigterm.cancel());
    }

    /// Compacts a log that is due. Returns false if none is.
    pub(super) fn compact(&self) -> bool {
        let broker = self.node().filter(|_| self.is_serving()).and_then(|node| node.broker.as_ref());
        let _node = self.executor.enter(self.owner);
        broker.is_some_and(|broker| compact_one(&broker.compaction))
    }

    /// Does the periodic work now whose intervals are longer than a run: checkpoints, retention, producer expiry.
    pub(super) fn maintain(&self) {
        let Some(node) = self.node().filter(|_| self.is_serving()) else { return };
        let _node = self.executor.enter(self.owner);
        let partitions = node.all_partitions();
        for (directory, logs) in node.directories.grouped(&partitions) {
            // A failure is the disk's, which is then without power.
            let _ = directory.checkpoint(&logs);
            let _ = directory.write_high_watermarks(&logs);
        }
        broker::parts::retain(node);
        partitions.iter().for_each(|partition| partition.log().expire_producers());
    }
}

/// What `vltava serve` does.
async fn serve(assembled: Assembled, mut ports: Ports, control: &Control) -> Result<(), String> {
    let started = Process::start(assembled, &[], &mut ports, Box::pin(control.sigterm.cancelled())).await;
    let Some(process) = started.map_err(|error| error.to_string())? else { return Ok(()) };
    control.is_serving.store(true, Ordering::Relaxed);
    tokio::select! {
        biased;
        reason = process.node.failure() => return Err(reason),
        () = control.sigterm.cancelled() => {}
    }
    process.stop(&mut ports).await
}
