//! A flood of malicious connections that never authenticate. Their number is constant, and they take turns to send.

use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use super::stream;
use crate::failure::{Failure, Within};
use crate::servers::Server;
use crate::servers::certificate::Certificate;

/// How many there are.
const COUNT: usize = 1000;
/// The time between two connections' turns. Each gets one about once a second.
const TURN: Duration = Duration::from_millis(1);
/// If the server does not accept a connection within this time, it is retried at its next turn.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// The largest frame that servers accept before authentication (`sasl.server.max.receive.size`).
const LONGEST_FRAME: i32 = 512 * 1024;

/// One kind of malicious connection.
struct Harm {
    address: SocketAddr,
    /// What is sent at once.
    first: Vec<u8>,
    /// The bytes for each further turn. A connection with nothing more to send closes and reconnects.
    then: Vec<u8>,
}

/// The malicious connections, and their kinds.
pub struct Strangers {
    harms: [Harm; 5],
    connections: Vec<Option<TcpStream>>,
}

impl Strangers {
    /// Opens no connection yet. The server must have a TLS listener and a SASL listener.
    pub fn of(server: &Server, certificate: &Certificate) -> Result<Strangers, Failure> {
        let (login, tls) = (server.login_address(), server.tls_address());
        let mut hello = Vec::new();
        stream::handshake(certificate.client())?.write_tls(&mut hello).within("the first message of a handshake")?;
        let harms = [
            // Sends nothing.
            Harm { address: login, first: Vec::new(), then: Vec::new() },
            // Sends a request byte by byte.
            Harm { address: login, first: 100_i32.to_be_bytes().to_vec(), then: vec![0] },
            // Abandons a handshake after the server has done its part of the work.
            Harm { address: tls, first: hello, then: Vec::new() },
            // Announces a frame of 2 GiB.
            Harm { address: login, first: i32::MAX.to_be_bytes().to_vec(), then: Vec::new() },
            // Fills as much memory as an unauthenticated connection may.
            Harm { address: login, first: LONGEST_FRAME.to_be_bytes().to_vec(), then: vec![0; 32 * 1024] },
        ];
        Ok(Strangers { harms, connections: (0..COUNT).map(|_| None).collect() })
    }

    /// Runs the flood until `is_over` is set.
    pub fn rage(&mut self, is_over: &AtomicBool) {
        while !is_over.load(Ordering::Relaxed) {
            for (number, connection) in self.connections.iter_mut().enumerate() {
                self.harms[number % self.harms.len()].go_on(connection);
                thread::sleep(TURN);
                if is_over.load(Ordering::Relaxed) {
                    return;
                }
            }
        }
    }

    /// The time until all connections are open.
    pub fn gathering() -> Duration {
        TURN * 2 * COUNT as u32
    }
}

impl Harm {
    fn go_on(&self, connection: &mut Option<TcpStream>) {
        let stays = connection.as_mut().is_some_and(|connection| self.sends_more(connection));
        if !stays {
            // Close the old connection first.
            *connection = None;
            *connection = self.begin();
        }
    }

    /// Sends the next bytes. Returns whether the connection continues.
    fn sends_more(&self, connection: &mut TcpStream) -> bool {
        match connection.write(&self.then) {
            Ok(sent) => sent > 0,
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        }
    }

    /// Opens a connection; `None` if the server does not accept it.
    fn begin(&self) -> Option<TcpStream> {
        let mut connection = TcpStream::connect_timeout(&self.address, CONNECT_TIMEOUT).ok()?;
        connection.write_all(&self.first).ok()?;
        connection.set_nonblocking(true).ok()?;
        Some(connection)
    }
}
