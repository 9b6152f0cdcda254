//! Three combined nodes of one program on this machine.
//!
//! The settings are the defaults, Vltava's durability included, with two exceptions. Deleted topics leave the disk after
//! one second, and Vltava has no metrics listener, because the nodes would compete for its port.

use std::net::SocketAddr;
use std::time::Instant;

use super::certificate::Certificate;
use super::vltava::Vltava;
use super::{Ending, Program, Server};
use crate::failure::Failure;
use crate::network::SlowLink;
use crate::raw::cluster::{self as requests, wait_until};
use crate::raw::connection::Connection;
use crate::scratch::{Place, Scratch};
use crate::slow_disk::SlowDisk;

/// The node ids. Every node is a broker and a voter.
pub const NODE_IDS: [i32; 3] = [1, 2, 3];

/// How a cluster differs from the defaults on loopback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setup {
    /// Not at all.
    Plain,
    /// The round trip between nodes takes 2 ms more.
    RoundTrip,
    /// Clients, replication and the quorum use TLS.
    Tls,
    /// The nodes share a [`SlowDisk`].
    SlowDisk,
    /// Retention is checked every second instead of every five minutes.
    FrequentRetention,
    /// Vltava fsyncs on every replica before it acknowledges.
    Synced,
    /// Vltava has the threads and the defaults of a machine with 16 cores. Kafka's do not depend on the cores.
    SixteenWorkers,
}

impl Setup {
    /// The part that is fixed when the nodes start.
    pub fn of_nodes(self) -> Setup {
        if self == Setup::RoundTrip { Setup::Plain } else { self }
    }

    fn settings(self, certificate: &Certificate) -> String {
        match self {
            Setup::Tls => format!(
                "listener.security.protocol.map=SSL:SSL,CONTROLLER:SSL\ninter.broker.listener.name=SSL\n\
                 ssl.truststore.type=PEM\nssl.truststore.location={}\n{}",
                certificate.trust_store().display(),
                certificate.settings()
            ),
            Setup::FrequentRetention => "log.retention.check.interval.ms=1000\n".to_owned(),
            Setup::Synced => "vltava.durability=synced\n".to_owned(),
            Setup::Plain | Setup::RoundTrip | Setup::SlowDisk | Setup::SixteenWorkers => String::new(),
        }
    }
}

/// A running cluster. Dropping it kills the nodes and removes their files.
pub struct Cluster {
    nodes: Vec<Server>,
    // After the nodes, so that they end before it is unmounted.
    disk: Option<SlowDisk>,
}

impl Cluster {
    /// Formats and starts the nodes, then waits until each of them lists all brokers.
    pub fn start(
        program: &Program,
        scratch: &Scratch,
        setup: Setup,
        certificate: &Certificate,
    ) -> Result<Cluster, Failure> {
        Cluster::start_with(program, scratch, setup, certificate, &|_| String::new())
    }

    /// The same with further settings for each node id.
    pub fn start_with(
        program: &Program,
        scratch: &Scratch,
        setup: Setup,
        certificate: &Certificate,
        more: &dyn Fn(i32) -> String,
    ) -> Result<Cluster, Failure> {
        let program = &match program {
            Program::Vltava(vltava) if setup == Setup::SixteenWorkers => Program::Vltava(vltava.with_workers(16)),
            program => program.clone(),
        };
        let disk = (setup == Setup::SlowDisk).then(|| SlowDisk::mount(scratch.directory(), "slow")).transpose()?;
        let name = if disk.is_some() { "slow/node" } else { "node" };
        let places = NODE_IDS.iter().map(|_| scratch.place(name)).collect::<Result<Vec<_>, _>>()?;
        let listener = if setup == Setup::Tls { "SSL" } else { "PLAINTEXT" };
        for (id, place) in NODE_IDS.into_iter().zip(&places) {
            super::format(
                program,
                place,
                &(settings(id, listener, place, &places) + &setup.settings(certificate) + &more(id)),
            )?;
        }
        let nodes = places.into_iter().map(|place| Server::spawn(program, place)).collect::<Result<_, _>>()?;
        let mut cluster = Cluster { nodes, disk };
        for node in &mut cluster.nodes {
            node.certificate = (setup == Setup::Tls).then(|| certificate.clone());
        }
        cluster.await_brokers()?;
        Ok(cluster)
    }

    /// Starts another cluster of the same program, with [`Setup::Plain`].
    pub fn start_plain_copy(&self, scratch: &Scratch) -> Result<Cluster, Failure> {
        // The nodes do not use it. Its own directory keeps it from replacing the run's certificate.
        let certificate = Certificate::create(&scratch.place("certificate")?.directory)?;
        Cluster::start(&self.nodes[0].program, scratch, Setup::Plain, &certificate)
    }

    /// Starts a further broker, which is no voter, for a cluster with [`Setup::Plain`].
    pub fn start_broker(&self, id: i32, scratch: &Scratch, more: &str) -> Result<Server, Failure> {
        let (program, place) = (&self.nodes[0].program, scratch.place("broker")?);
        let voter = |(id, node): (&i32, &Server)| format!("{id}@127.0.0.1:{}", node.place.controller_port);
        let voters = NODE_IDS.iter().zip(&self.nodes).map(voter).collect::<Vec<_>>().join(",");
        let settings = format!(
            "process.roles=broker\n\
             node.id={id}\n\
             listeners=PLAINTEXT://127.0.0.1:{}\n\
             controller.listener.names=CONTROLLER\n\
             controller.quorum.voters={voters}\n\
             log.dirs={}\n\
             vltava.metrics.listener=\n{more}",
            place.port,
            place.data().display()
        );
        super::format(program, &place, &settings)?;
        let mut broker = Server::spawn(program, place)?;
        broker.await_first_answer(Instant::now()).map(|()| broker)
    }

    /// The disk of [`Setup::SlowDisk`].
    pub fn slow_disk(&self) -> Result<&SlowDisk, Failure> {
        self.disk.as_ref().ok_or_else(|| Failure::new("the cluster has no slow disk"))
    }

    /// The node with this id, one of [`NODE_IDS`].
    pub fn node(&self, id: i32) -> &Server {
        &self.nodes[index_of(id)]
    }

    /// All nodes.
    pub fn nodes(&self) -> &[Server] {
        &self.nodes
    }

    /// The process ids of all nodes.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Server::pid).collect()
    }

    /// The nodes' certificate, if they use TLS.
    pub fn certificate(&self) -> Option<&Certificate> {
        self.nodes[0].certificate.as_ref()
    }

    /// Lengthens the round trip between the nodes until the result is dropped.
    pub fn delay_packets(&self, scratch: &Scratch) -> Result<SlowLink, Failure> {
        SlowLink::between(&self.nodes.iter().map(|node| &node.place).collect::<Vec<_>>(), scratch.directory())
    }

    /// The value of `bootstrap.servers`.
    pub fn bootstrap_servers(&self) -> String {
        let addresses = self.nodes.iter().map(Server::address);
        addresses.map(|address: SocketAddr| address.to_string()).collect::<Vec<_>>().join(",")
    }

    /// Opens a connection to a node.
    pub fn connect(&self, id: i32) -> Result<Connection, Failure> {
        self.node(id).connect()
    }

    /// Ends a node, and waits for its exit if the process ends.
    pub fn end(&mut self, id: i32, ending: Ending) -> Result<(), Failure> {
        self.nodes[index_of(id)].end(ending)
    }

    /// Starts an ended node again and waits until each node lists all brokers.
    pub fn restart(&mut self, id: i32) -> Result<(), Failure> {
        self.nodes[index_of(id)].relaunch()?;
        self.await_brokers()
    }

    /// Kills all nodes and deletes their data.
    pub fn erase(&mut self) -> Result<(), Failure> {
        self.nodes.iter_mut().try_for_each(|node| node.end(Ending::Killed))?;
        self.nodes.iter().try_for_each(|node| Ok(std::fs::remove_dir_all(node.data())?))
    }

    /// Starts the erased nodes as a new cluster, from the bucket of the old one.
    pub fn restore(&mut self, vltava: &Vltava, url: &str) -> Result<(), Failure> {
        let cluster_id = types::Uuid::from_bytes(*b"restored-cluster").to_string();
        for node in &self.nodes {
            super::run_to_end(
                vltava.restore_command(&super::properties_of(&node.place), &cluster_id, url),
                "restoring",
            )?;
        }
        self.nodes.iter_mut().try_for_each(Server::relaunch)?;
        self.await_brokers()
    }

    fn await_brokers(&mut self) -> Result<(), Failure> {
        for node in &mut self.nodes {
            node.await_first_answer(Instant::now())?;
            let mut connection = node.connect()?;
            wait_until("all brokers are unfenced", || Ok(requests::broker_count(&mut connection)? == NODE_IDS.len()))?;
        }
        Ok(())
    }
}

fn index_of(id: i32) -> usize {
    (id - NODE_IDS[0]) as usize
}

fn settings(id: i32, listener: &str, place: &Place, places: &[Place]) -> String {
    let voter = |(id, place): (&i32, &Place)| format!("{id}@127.0.0.1:{}", place.controller_port);
    let voters = NODE_IDS.iter().zip(places).map(voter).collect::<Vec<_>>().join(",");
    let Place { port, controller_port, .. } = place;
    format!(
        "process.roles=broker,controller\n\
         node.id={id}\n\
         listeners={listener}://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}\n\
         controller.listener.names=CONTROLLER\n\
         controller.quorum.voters={voters}\n\
         log.dirs={}\n\
         log.segment.delete.delay.ms=1000\n\
         vltava.metrics.listener=\n",
        place.data().display()
    )
}
