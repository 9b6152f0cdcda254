//! PostgreSQL's frontend protocol, as far as COPY and replication need it.
//!
//! tokio-postgres has no replication mode, and it reads a cancelled COPY to its end. Here, messages are slices of a
//! large read buffer, and dropping the connection closes the socket.

use std::fmt::Display;

use bytes::{Buf, Bytes, BytesMut};
use connect_api::{Error, Result};
use futures_util::FutureExt;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};

use super::connection::{ConnectError, Endpoint, Socket};
use super::sql_state;

/// Session settings that fix the text of values, and lift the timeouts that would end a long snapshot.
pub(super) const SESSION: &str = "SET DateStyle = ISO; SET IntervalStyle = iso_8601; SET TimeZone = 'UTC'; \
    SET bytea_output = hex; SET extra_float_digits = 3; SET standard_conforming_strings = on; \
    SET statement_timeout = 0; SET idle_in_transaction_session_timeout = 0";

/// PostgreSQL's own limit on a message.
const MAX_MESSAGE_BYTES: usize = 1 << 30;
const READ_BYTES: usize = 256 * 1024;
const MIN_READ_BYTES: usize = 8 * 1024;
const HEADER_BYTES: usize = 5;

/// A message's type and body.
pub(super) type Message = (u8, Bytes);

/// What a connection is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Sql,
    Replication,
}

/// An authenticated connection.
pub(super) struct Wire {
    pub reader: Reader,
    pub writer: Writer,
}

impl Wire {
    pub(super) async fn connect(endpoint: &Endpoint, purpose: Purpose) -> Result<Wire> {
        let start = |socket| async move { Wire::start(socket, endpoint, purpose).await.map_err(ConnectError::new) };
        // `open` runs `start` on a new socket, and tries that with and without TLS as the TLS mode allows.
        let mut wire = endpoint.open(start).await?;
        wire.query(SESSION).await?;
        Ok(wire)
    }

    pub(super) fn over(socket: Box<dyn Socket>) -> Wire {
        let (reader, writer) = tokio::io::split(socket);
        Wire { reader: Reader { socket: reader, buffer: BytesMut::new() }, writer: Writer(writer) }
    }

    /// Sends the start-up message, authenticates, and waits for ReadyForQuery (`Z`).
    async fn start(socket: Box<dyn Socket>, endpoint: &Endpoint, purpose: Purpose) -> Result<Wire> {
        let mut wire = Wire::over(socket);
        let mut parameters = vec![
            ("user", endpoint.user.as_str()),
            ("database", endpoint.database.as_str()),
            ("application_name", "Vltava"),
            ("client_encoding", "UTF8"),
        ];
        if purpose == Purpose::Replication {
            // The value `database` selects logical replication, and such a connection also takes SQL.
            parameters.push(("replication", "database"));
        }
        wire.writer.send(|out| frontend::startup_message(parameters, out)).await?;
        wire.authenticate(endpoint).await?;
        wire.reader.skip_to(b'Z').await?;
        Ok(wire)
    }

    /// Responds to the server's request for a password, with the method that the server has chosen.
    async fn authenticate(&mut self, endpoint: &Endpoint) -> Result<()> {
        let (method, mut data) = self.challenge().await?;
        let password = match &endpoint.password {
            // AuthenticationOk: the server needs no password, as with the methods `trust` and `cert`.
            _ if method == 0 => return Ok(()),
            Some(password) => password.as_bytes(),
            None => return Err(Error::failed("the server requires a password; set `database.password`")),
        };
        // The methods are a cleartext password (3), MD5 with a salt (5), and SASL (10).
        match method {
            3 => self.writer.send(|out| frontend::password_message(password, out)).await?,
            5 => {
                let hash = md5_hash(endpoint.user.as_bytes(), password, data.try_get_u32().wire()?.to_be_bytes());
                self.writer.send(|out| frontend::password_message(hash.as_bytes(), out)).await?;
            }
            10 => {
                // The client always chooses SCRAM-SHA-256 without channel binding, so it ignores the list of mechanisms
                // in `data`.
                let mut scram = ScramSha256::new(password, ChannelBinding::unsupported());
                self.writer.send(|out| frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), out)).await?;
                // The server's first message has its nonce, the salt and the iteration count, from which the client
                // computes its proof.
                scram.update(&self.challenge().await?.1).wire()?;
                self.writer.send(|out| frontend::sasl_response(scram.message(), out)).await?;
                // The server's last message proves that it has the credential too.
                scram.finish(&self.challenge().await?.1).wire()?;
            }
            _ => return Err(Error::failed("the authentication method is not supported; use scram-sha-256 or cert")),
        }
        // The last message is AuthenticationOk. A rejection arrives as an error.
        self.challenge().await.map(drop)
    }

    /// The code and the data of the next authentication message (`R`).
    async fn challenge(&mut self) -> Result<(u32, Bytes)> {
        let mut body = self.reader.skip_to(b'R').await?;
        Ok((body.try_get_u32().wire()?, body))
    }

    /// Runs statements, and returns the columns of their last row. Null is the empty string.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Vec<String>> {
        self.writer.send(|out| frontend::query(sql, out)).await?;
        let mut row = Vec::new();
        loop {
            match self.reader.next().await? {
                // A DataRow (`D`) replaces the previous one, and ReadyForQuery (`Z`) ends the response.
                (b'D', body) => row = columns(body)?,
                (b'Z', _) => return Ok(row),
                _ => {}
            }
        }
    }

    /// Sends a statement whose data the caller reads itself. It waits for the message of the type `response` that
    /// precedes the data, such as CopyOutResponse (`H`) or RowDescription (`T`).
    pub(super) async fn start_copy(&mut self, sql: &str, response: u8) -> Result<()> {
        self.writer.send(|out| frontend::query(sql, out)).await?;
        self.reader.skip_to(response).await.map(drop)
    }
}

/// The sending half.
pub(super) struct Writer(WriteHalf<Box<dyn Socket>>);

impl Writer {
    pub(super) async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> std::io::Result<()>) -> Result<()> {
        let mut out = BytesMut::new();
        encode(&mut out).wire()?;
        self.0.write_all(&out).await.wire()?;
        self.0.flush().await.wire()
    }
}

/// The receiving half. An ErrorResponse is returned as an error.
pub(super) struct Reader {
    socket: ReadHalf<Box<dyn Socket>>,
    buffer: BytesMut,
}

impl Reader {
    /// The next message, if the buffer holds all of it.
    pub(super) fn buffered(&mut self) -> Result<Option<Message>> {
        let Some(&[tag, a, b, c, d]) = self.buffer.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        // The length on the wire includes itself, but not the type byte.
        let length = u32::from_be_bytes([a, b, c, d]) as usize + 1;
        if !(HEADER_BYTES..=MAX_MESSAGE_BYTES).contains(&length) {
            return Err(Error::failed(format!("the server sent a message of {length} bytes; is it PostgreSQL?")));
        }
        if self.buffer.len() < length {
            return Ok(None);
        }
        self.buffer.advance(HEADER_BYTES);
        let body = self.buffer.split_to(length - HEADER_BYTES).freeze();
        if tag == b'E' { Err(server_error(&body)) } else { Ok(Some((tag, body))) }
    }

    /// Waits for bytes and reads all that fit. Returns whether the socket may have more. It is safe to cancel.
    pub(super) async fn fill(&mut self) -> Result<bool> {
        if self.buffer.capacity() - self.buffer.len() < MIN_READ_BYTES {
            // The buffer at least doubles, so that a large message is not copied often.
            self.buffer.reserve(READ_BYTES.max(self.buffer.len()));
        }
        let read = self.socket.read_buf(&mut self.buffer).await;
        // TLS reports a close without notice as an unexpected EOF.
        if read.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::UnexpectedEof) || read.wire()? == 0 {
            return Err(Error::failed("PostgreSQL closed the connection"));
        }
        while self.buffer.len() < self.buffer.capacity() {
            // After an error, the next call finds the connection closed.
            if !matches!(self.socket.read_buf(&mut self.buffer).now_or_never(), Some(Ok(1..))) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) async fn next(&mut self) -> Result<Message> {
        loop {
            if let Some(message) = self.buffered()? {
                return Ok(message);
            }
            self.fill().await?;
        }
    }

    /// Discards messages up to one of the type `wanted`, and returns its body.
    async fn skip_to(&mut self, wanted: u8) -> Result<Bytes> {
        loop {
            let (tag, body) = self.next().await?;
            if tag == wanted {
                return Ok(body);
            }
        }
    }
}

/// The columns of a DataRow. A null, whose length is -1, is the empty string.
fn columns(mut row: Bytes) -> Result<Vec<String>> {
    let column = |row: &mut Bytes| {
        let length = row.try_get_i32().wire()?.max(0) as usize;
        Ok(String::from_utf8_lossy(&take(row, length)?).into_owned())
    };
    (0..row.try_get_u16().wire()?).map(|_| column(&mut row)).collect()
}

/// Splits `length` bytes off a message.
pub(super) fn take(body: &mut Bytes, length: usize) -> Result<Bytes> {
    if length > body.len() { Err("a message is truncated").wire() } else { Ok(body.split_to(length)) }
}

/// The message, SQLSTATE, detail and hint of an ErrorResponse.
fn server_error(body: &[u8]) -> Error {
    let field = |kind: u8| {
        let found = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[kind]));
        String::from_utf8_lossy(found.unwrap_or_default())
    };
    let text = format!("{} {} {}", sql_state::append(&field(b'M'), &field(b'C')), field(b'D'), field(b'H'));
    Error::failed(text.trim_end())
}

/// Converts errors of the socket and of decoding.
pub(super) trait WireResult<T> {
    fn wire(self) -> Result<T>;
}

impl<T, E: Display> WireResult<T> for Result<T, E> {
    fn wire(self) -> Result<T> {
        self.map_err(|error| Error::failed(format!("the connection to PostgreSQL failed: {error}")))
    }
}

/// Text as an SQL literal. It needs `standard_conforming_strings`, which [`SESSION`] sets.
pub(super) fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
