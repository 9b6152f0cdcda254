//! `Stream`: a plaintext or TLS connection.

use std::io::{BufReader, IoSlice, Read, Result, Write};
use std::net::TcpStream;
use std::sync::Arc;

use tls::rustls::pki_types::ServerName;
use tls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::failure::Failure;

/// The name in the certificates of servers under test.
pub const HOST: &str = "localhost";

/// The size of one socket read. rustls itself reads only 4 KiB at a time.
const READ_BYTES: usize = 256 * 1024;

/// A connection's bytes.
pub enum Stream {
    /// Plaintext.
    Plain(TcpStream),
    /// Through TLS.
    Tls(Box<StreamOwned<ClientConnection, Socket>>),
}

/// A socket that is read in large pieces.
pub struct Socket(BufReader<TcpStream>);

impl Stream {
    /// TLS over this socket. The handshake starts with the first byte.
    pub fn encrypted(socket: TcpStream, config: Arc<ClientConfig>) -> std::result::Result<Stream, Failure> {
        let socket = Socket(BufReader::with_capacity(READ_BYTES, socket));
        Ok(Stream::Tls(Box::new(StreamOwned::new(handshake(config)?, socket))))
    }

    /// The socket.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Tls(stream) => stream.sock.0.get_ref(),
        }
    }
}

/// A handshake with a server under test that has not begun.
pub fn handshake(config: Arc<ClientConfig>) -> std::result::Result<ClientConnection, Failure> {
    let name = ServerName::try_from(HOST).map_err(|error| Failure::new(error.to_string()))?;
    Ok(ClientConnection::new(config, name)?)
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        match self {
            Stream::Plain(socket) => socket.read(buffer),
            Stream::Tls(stream) => stream.read(buffer),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(bytes),
            Stream::Tls(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> Result<()> {
        match self {
            Stream::Plain(socket) => socket.flush(),
            Stream::Tls(stream) => stream.flush(),
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        self.0.get_mut().write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> Result<usize> {
        self.0.get_mut().write_vectored(pieces)
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}
