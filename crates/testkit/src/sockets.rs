//! A test's own connections and listeners: TCP on the loopback address, or those of its simulation.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use simulation::{Simulation, TestListener};
use tokio::net::{TcpListener, TcpStream};
use vltava_client::environment;
use vltava_client::raw::Stream;

/// Either end of a connection.
pub type Socket = Box<dyn Stream>;

/// Connects to a node or to a [`Listener`].
pub async fn connect(address: SocketAddr) -> io::Result<Socket> {
    match environment::network() {
        Some(network) => network.connect("testkit", &address.to_string()).await,
        None => without_delay(TcpStream::connect(address).await?),
    }
}

fn without_delay(stream: TcpStream) -> io::Result<Socket> {
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// The port of a server that a test runs itself.
#[derive(Debug)]
pub struct Listener(Kind);

#[derive(Debug)]
enum Kind {
    Tcp(TcpListener),
    Simulated(TestListener),
}

impl Listener {
    /// Listens on a free port.
    pub async fn bind() -> Listener {
        Listener(match Simulation::current() {
            Some(simulation) => Kind::Simulated(simulation.clients.listen()),
            None => Kind::Tcp(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port is free")),
        })
    }

    /// The address that clients connect to.
    pub fn address(&self) -> SocketAddr {
        match &self.0 {
            Kind::Tcp(listener) => listener.local_addr().expect("a bound socket"),
            Kind::Simulated(listener) => SocketAddr::from((Ipv4Addr::LOCALHOST, listener.port)),
        }
    }

    /// Waits for the next connection.
    pub async fn accept(&mut self) -> io::Result<Socket> {
        match &mut self.0 {
            Kind::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                // This fails only if the client has gone already, which the first read reports too.
                let _ = stream.set_nodelay(true);
                Ok(Box::new(stream))
            }
            Kind::Simulated(listener) => listener.accepted.recv().await.ok_or(io::ErrorKind::NotConnected.into()),
        }
    }
}
