//! Strangers who mean harm: always as many, each of whom does a little more when it is his turn, and none of whom ever logs in.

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
/// One after the other has his turn: each about once a second.
const TURN: Duration = Duration::from_millis(1);
/// A server that does not accept him for so long is left alone until his next turn.
const PATIENCE: Duration = Duration::from_millis(100);

/// The longest frame that servers take before a login (`sasl.server.max.receive.size`).
const LONGEST_FRAME: i32 = 512 * 1024;

/// One way to do harm.
struct Harm {
    address: SocketAddr,
    /// What is sent at once.
    first: Vec<u8>,
    /// What is sent at each further turn. Who has nothing more to send leaves, and comes again.
    then: Vec<u8>,
}

/// All ways to do harm, and who does it.
pub struct Strangers {
    harms: [Harm; 5],
    connections: Vec<Option<TcpStream>>,
}

impl Strangers {
    /// Nobody is there yet. The server must listen for TLS and for logins.
    pub fn of(server: &Server, certificate: &Certificate) -> Result<Strangers, Failure> {
        let (login, tls) = (server.login_address(), server.tls_address());
        let mut hello = Vec::new();
        stream::handshake(certificate.client())?.write_tls(&mut hello).within("the first message of a handshake")?;
        let harms = [
            // Says nothing.
            Harm { address: login, first: Vec::new(), then: Vec::new() },
            // Sends a request byte by byte.
            Harm { address: login, first: 100_i32.to_be_bytes().to_vec(), then: vec![0] },
            // Leaves a handshake when the server has done its part of the work.
            Harm { address: tls, first: hello, then: Vec::new() },
            // Announces a frame of 2 GiB.
            Harm { address: login, first: i32::MAX.to_be_bytes().to_vec(), then: Vec::new() },
            // Fills as much memory as a stranger may.
            Harm { address: login, first: LONGEST_FRAME.to_be_bytes().to_vec(), then: vec![0; 32 * 1024] },
        ];
        Ok(Strangers { harms, connections: (0..COUNT).map(|_| None).collect() })
    }

    /// They do what they can until it is over.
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

    /// How long it takes until all are there.
    pub fn gathering() -> Duration {
        TURN * 2 * COUNT as u32
    }
}

impl Harm {
    fn go_on(&self, connection: &mut Option<TcpStream>) {
        let stays = connection.as_mut().is_some_and(|connection| self.sends_more(connection));
        if !stays {
            // The old one goes first.
            *connection = None;
            *connection = self.begin();
        }
    }

    /// Does the connection go on?
    fn sends_more(&self, connection: &mut TcpStream) -> bool {
        match connection.write(&self.then) {
            Ok(sent) => sent > 0,
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        }
    }

    /// A new connection; none where the server does not take it.
    fn begin(&self) -> Option<TcpStream> {
        let mut connection = TcpStream::connect_timeout(&self.address, PATIENCE).ok()?;
        connection.write_all(&self.first).ok()?;
        connection.set_nonblocking(true).ok()?;
        Some(connection)
    }
}
