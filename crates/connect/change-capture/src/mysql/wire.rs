//! The packets and queries of MySQL's protocol. Values share the read buffer, and a large packet can be read in pieces.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use connect_api::{Error, Result};
use connector_support::hex::hex;
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::input::{Input, malformed, text};
use crate::postgres::connection::Socket;

const COM_QUERY: u8 = 3;
/// A packet continues after a frame of this size.
const MAX_FRAME_BYTES: usize = 0xff_ffff;
/// The largest `max_allowed_packet`.
pub(super) const MAX_PACKET_BYTES: usize = 1 << 30;
const READ_BYTES: usize = 64 << 10;

pub(super) struct Wire {
    pub socket: Box<dyn Socket>,
    /// The number of the next frame to send.
    pub sequence: u8,
    /// How long a read may wait. TCP keepalive finds a dead host earlier.
    pub timeout: Duration,
    buffer: BytesMut,
    /// The bytes of the current frame that `piece` has not returned yet.
    frame_left: usize,
    has_next_frame: bool,
}

impl Wire {
    pub(super) fn new(socket: Box<dyn Socket>, sequence: u8) -> Wire {
        let timeout = Duration::from_secs(300);
        Wire { socket, sequence, timeout, buffer: BytesMut::new(), frame_left: 0, has_next_frame: false }
    }

    /// Reads from the socket until the buffer has `count` bytes.
    async fn fill(&mut self, count: usize) -> Result<()> {
        while self.buffer.len() < count {
            // The buffer shrinks as pieces are split off. It is renewed before the reads become very small.
            if self.buffer.capacity() < count.max(READ_BYTES / 16) {
                self.buffer.reserve(count.max(READ_BYTES));
            }
            match tokio::time::timeout(self.timeout, self.socket.read_buf(&mut self.buffer)).await {
                Ok(Ok(0)) => return Err(lost("the server closed it")),
                Ok(Ok(_)) => {}
                Ok(Err(error)) => return Err(lost(error)),
                Err(_) => return Err(lost(format!("no response within {:?}", self.timeout))),
            }
        }
        Ok(())
    }

    /// Whether the next packet has begun to arrive.
    pub(super) fn has_input(&mut self) -> bool {
        matches!(self.fill(1).now_or_never(), Some(Ok(())))
    }

    /// Whether a part of the current packet is still unread.
    pub(super) fn is_in_packet(&self) -> bool {
        self.frame_left > 0 || self.has_next_frame
    }

    /// The next part of the current packet, or the first part of the next. A packet consists of one or more frames, and
    /// a part has up to `READ_BYTES` of one frame. The server's error packet becomes an error.
    pub(super) async fn piece(&mut self) -> Result<Bytes> {
        let is_first = !self.is_in_packet();
        if self.frame_left == 0 {
            // A frame starts with 3 bytes of length and its sequence number. Both directions share one count, so a
            // frame that is sent in response has the next number.
            self.fill(4).await?;
            self.frame_left = self.buffer.get_uint_le(3) as usize;
            self.sequence = self.buffer.get_u8().wrapping_add(1);
            self.has_next_frame = self.frame_left == MAX_FRAME_BYTES;
        }
        let count = self.frame_left.min(READ_BYTES);
        self.fill(count).await?;
        self.frame_left -= count;
        let piece = self.buffer.split_to(count).freeze();
        match &piece[..] {
            // An error packet has 0xff, the error number, an optional `#` with the SQLSTATE, and the message. The
            // function `code` recovers the number from the text that is formatted here.
            [0xff, low, high, b'#', _, _, _, _, _, message @ ..] | [0xff, low, high, message @ ..] if is_first => {
                Err(Error::failed(format!("{} (error {})", text(message), u16::from_le_bytes([*low, *high]))))
            }
            _ => Ok(piece),
        }
    }

    /// The whole packet that starts with `first`.
    pub(super) async fn complete(&mut self, first: Bytes) -> Result<Bytes> {
        if !self.is_in_packet() {
            return Ok(first);
        }
        let mut whole = Vec::with_capacity(first.len() + self.frame_left);
        whole.extend_from_slice(&first);
        while self.is_in_packet() {
            whole.extend_from_slice(&self.piece().await?);
            if whole.len() > MAX_PACKET_BYTES + READ_BYTES {
                return Err(malformed("a packet"));
            }
        }
        Ok(whole.into())
    }

    pub(super) async fn packet(&mut self) -> Result<Bytes> {
        let first = self.piece().await?;
        self.complete(first).await
    }

    /// The next packet of a list of columns or rows.
    /// It returns `None` at the EOF packet that ends the list.
    pub(super) async fn item(&mut self) -> Result<Option<Bytes>> {
        // A row can start with 0xfe too, as the marker of an 8-byte length, but it then has at least 9 bytes.
        Ok(Some(self.packet().await?).filter(|packet| packet.first() != Some(&0xfe) || packet.len() >= 9))
    }

    /// Sends a packet as a single frame with the current sequence number. A longer body is rejected.
    pub(super) async fn send(&mut self, body: &[u8]) -> Result<()> {
        if body.len() >= MAX_FRAME_BYTES {
            return Err(Error::fatal("a statement is longer than 16 MB"));
        }
        let frame = [&body.len().to_le_bytes()[..3], &[self.sequence], body].concat();
        self.socket.write_all(&frame).await.map_err(lost)?;
        self.socket.flush().await.map_err(lost)
    }

    /// Sends a command. Each one starts the sequence numbers again.
    pub(super) async fn command(&mut self, code: u8, body: &[u8]) -> Result<()> {
        self.sequence = 0;
        self.send(&[&[code], body].concat()).await
    }

    /// The first `N` columns of a small result. A null or a missing column is empty.
    pub(super) async fn rows<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        let mut rows = Vec::new();
        for packet in self.query(sql).await? {
            let mut input = Input(&packet);
            rows.push(std::array::from_fn(|_| match input.0.first() {
                // The byte 0xfb is a null.
                Some(0xfb) => input.byte().map(|_| String::new()).unwrap_or_default(),
                _ => input.string().map(text).unwrap_or_default(),
            }));
        }
        Ok(rows)
    }

    /// The first row, or empty columns.
    pub(super) async fn row<const N: usize>(&mut self, sql: &str) -> Result<[String; N]> {
        Ok(self.rows(sql).await?.into_iter().next().unwrap_or([const { String::new() }; N]))
    }

    /// Runs one statement, and returns the packets of its rows.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Vec<Bytes>> {
        self.command(COM_QUERY, sql.as_bytes()).await?;
        let mut rows = Vec::new();
        // An OK packet starts with 0, and has no rows. Otherwise the definitions of the columns come first, and are
        // skipped.
        if self.packet().await?.first() != Some(&0) {
            while self.item().await?.is_some() {}
            while let Some(row) = self.item().await? {
                rows.push(row);
            }
        }
        Ok(rows)
    }
}

fn lost(reason: impl std::fmt::Display) -> Error {
    Error::failed(format!("the connection to the database has failed: {reason}"))
}

/// The server's error number.
pub(super) fn code(error: &Error) -> Option<u16> {
    error.message.rsplit_once("(error ")?.1.split_once(')')?.0.parse().ok()
}

/// `None` if the statement's syntax, table or column is unknown to the server, or the user lacks a privilege.
pub(super) fn if_available<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        // Missing privileges are 1044, 1045, 1142 and 1227. An unknown database, column or table is 1049, 1054 or 1146,
        // and a syntax error is 1064.
        Err(error) if matches!(code(&error), Some(1044 | 1045 | 1049 | 1054 | 1064 | 1142 | 1146 | 1227)) => Ok(None),
        outcome => outcome.map(Some),
    }
}

pub(super) fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Text as an SQL literal. Hex needs no escapes, so it is safe in every SQL mode.
pub(super) fn literal(text: &str) -> String {
    format!("_utf8mb4 x'{}'", hex(text.as_bytes()))
}
