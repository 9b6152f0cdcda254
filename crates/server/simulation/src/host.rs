//! `Host`: one process of a node in a [`Simulation`].

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use broker::parts::{assemble, listener_security, register_gauges};
use broker::{Server, ServerOptions, StartError};
use replica_manager::memory::Memory;
use runtime::Random;
use tasks::executor::Owner;
use tokio::sync::oneshot;
use types::NodeId;

use crate::{Dialer, Ports, Simulation};

/// One process of a node. Dropping it ends the process as `kill -9` does, and fails the test if any node has panicked.
pub struct Host {
    simulation: Simulation,
    id: NodeId,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Host({})", self.id)
    }
}

impl Host {
    pub(crate) fn new(simulation: Simulation, id: NodeId) -> Host {
        Host { simulation, id }
    }

    /// Does what [`Server::start`] does, with the simulation's clock, randomness, network and object store. The
    /// listeners are reached at `127.0.0.1`.
    pub fn start(&self, options: ServerOptions) -> oneshot::Receiver<Result<Server, StartError>> {
        let simulation = self.simulation.clone();
        let id = self.id;
        let options = ServerOptions {
            clock: simulation.clock.clone(),
            random: Random::seeded(simulation.random.next_u64()),
            ..options
        };
        self.spawn(start_server(simulation, id, options))
    }

    /// Runs a future in this process. The receiver fails if the process is killed first.
    pub fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> oneshot::Receiver<T> {
        self.simulation.clients.run_as(self.id as Owner, work)
    }
}

async fn start_server(simulation: Simulation, host: NodeId, options: ServerOptions) -> Result<Server, StartError> {
    let settings = Arc::new(options.settings.clone());
    let listener_security = listener_security(&settings, &options.disk)?;
    let memory = Memory::of(&settings);
    let transport = Arc::new(Dialer { network: simulation.network.clone(), node: host });
    let store = settings.has_store().then(|| simulation.bucket.store_for(settings.node_id()));
    let assembled = assemble(options, settings, listener_security, memory, transport, store)?;
    register_gauges(&assembled.node);

    let ports = Ports::bind(&simulation.network, host, host as Owner, &assembled.node);
    let mut addresses = Vec::new();
    for (name, port) in ports.numbers() {
        simulation.network.forward(port, host);
        addresses.push((name, SocketAddr::from((Ipv4Addr::LOCALHOST, port))));
    }

    let server = Server::join(assembled, Box::new(ports), addresses, Box::pin(std::future::pending())).await?;
    Ok(server.expect("the start is not cancelled"))
}

impl Drop for Host {
    fn drop(&mut self) {
        self.simulation.network.unbind(|(host, _)| host == self.id);
        self.simulation.executor.kill(self.id as Owner);
        assert!(!self.simulation.has_panicked() || std::thread::panicking(), "a node has panicked; see above");
    }
}
