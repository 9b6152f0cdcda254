//! The streaming replication protocol: WAL data and keepalives in, status updates out.
//!
//! A task of its own writes the status updates, so the server keeps the connection while nothing is read.
//! An idle server sends nothing by itself, so the updates ask a silent one for a reply.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use connect_api::{Error, Result};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::config::Settings;
use super::connection::identifier;
use super::events::now_us;
use super::offset::Lsn;
use super::pgoutput::{self, EPOCH_US, Event, lsn};
use super::wire::{Purpose, Reader, Wire, WireResult, Writer, literal, take};

const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// A server that has been silent for this long is asked for a reply.
const PING_AFTER: Duration = Duration::from_secs(5);
/// The most time that one read adds to the silence. During a longer pause between reads, the server was not asked for
/// a reply.
const MAX_SILENCE_STEP: Duration = Duration::from_secs(1);
/// The first `server_version_num` whose pgoutput sends logical decoding messages.
pub(super) const MESSAGES_VERSION: u32 = 140_000;

pub(super) enum Item {
    /// An event, its position and its size in bytes.
    Event(Event, Lsn, usize),
    /// The server has sent all transactions whose commit record starts before this position.
    Keepalive(Lsn),
}

/// An open replication stream.
pub(super) struct Feed {
    reader: Reader,
    /// The position of the last keepalive. Receivers are notified only if the server requests a response.
    received: watch::Sender<Lsn>,
    /// The id of the server's process.
    pub process: i32,
    /// How long the server has sent nothing, although it was asked to.
    pub silence: Duration,
    last_read: Instant,
    /// The next status update requests a reply.
    wants_reply: Arc<AtomicBool>,
    _status_updates: JoinSet<Result<()>>,
}

impl Feed {
    /// Streams the transactions from `start` on. `stored` is the position that the slot may advance to.
    pub(super) async fn open(settings: &Settings, start: Lsn, stored: watch::Receiver<Lsn>) -> Result<Feed> {
        let mut wire = Wire::connect(&settings.endpoint, Purpose::Replication).await?;
        // The application name shows whose slot it is.
        wire.query(&format!("SET application_name = {}", literal(&settings.application))).await?;
        // `wire` converts an error into a failure of the connection.
        let version: u32 = wire.query("SHOW server_version_num").await?.concat().parse().wire()?;
        let process = wire.query("SELECT pg_backend_pid()").await?.concat().parse().wire()?;
        let command = format!(
            "START_REPLICATION SLOT {} LOGICAL {start} (proto_version '1', publication_names {}{})",
            identifier(settings.slot()),
            literal(&identifier(settings.publication())),
            if version >= MESSAGES_VERSION { ", messages 'true'" } else { "" },
        );
        // `W` is the CopyBothResponse, with which the stream begins.
        wire.start_copy(&command, b'W').await?;
        Ok(Feed::over(wire, process, stored))
    }

    /// Splits a connection that is already streaming, and spawns the task that writes its status updates.
    fn over(wire: Wire, process: i32, stored: watch::Receiver<Lsn>) -> Feed {
        let (received, requests) = watch::channel(Lsn::default());
        let wants_reply = Arc::new(AtomicBool::new(false));
        let mut status_updates = JoinSet::new();
        status_updates.spawn(report(wire.writer, stored, requests, wants_reply.clone()));
        Feed {
            reader: wire.reader,
            received,
            process,
            silence: Duration::ZERO,
            last_read: Instant::now(),
            wants_reply,
            _status_updates: status_updates,
        }
    }

    /// Waits for bytes from the socket and buffers them, as [`Reader::fill`] does. Returns true if the socket may have
    /// more bytes, and false if it has none or `wait` has passed.
    pub(super) async fn fill(&mut self, wait: Duration) -> Result<bool> {
        let outcome = timeout(wait, self.reader.fill()).await;
        let now = Instant::now();
        let elapsed = now - std::mem::replace(&mut self.last_read, now);
        self.silence = if outcome.is_ok() { Duration::ZERO } else { self.silence + elapsed.min(MAX_SILENCE_STEP) };
        self.wants_reply.store(self.silence >= PING_AFTER, Ordering::Relaxed);
        outcome.unwrap_or(Ok(false))
    }

    /// Takes the next item from the bytes that `fill` has buffered. `None` if they hold no whole item yet.
    pub(super) fn buffered(&mut self) -> Result<Option<Item>> {
        let mut body = loop {
            // The reader returns a message's type byte and body, and fails if the message is an ErrorResponse.
            match self.reader.buffered()? {
                None => return Ok(None),
                // CopyData has an item. CopyDone or CommandComplete ends the stream.
                Some((b'd', body)) => break body,
                Some((b'c' | b'C', _)) => return Err(Error::failed("PostgreSQL is shutting down")),
                // Any other message, such as a NoticeResponse, is skipped.
                Some(_) => {}
            }
        };
        let size = body.len();
        // `wire` converts an error into a failure of the connection. The position after the kind is the start of the
        // WAL data, or in a keepalive the end of what the server has sent.
        let kind = body.try_get_u8().wire()?;
        let position = lsn(&mut body)?;
        // `w` is WAL data, and the other kind is a keepalive.
        if kind == b'w' {
            // This skips the end of the WAL and the server's clock.
            take(&mut body, 16)?;
            return Ok(Some(Item::Event(pgoutput::decode(body)?, position, size)));
        }
        // A keepalive's last byte is 1 if the server requests a response. Only that wakes `report`.
        self.received.send_if_modified(|received| {
            *received = position;
            body.last() == Some(&1)
        });
        Ok(Some(Item::Keepalive(position)))
    }
}

/// Sends a status update at each interval, when an offset is stored, and when the server requests one. The flush
/// position is the stored one, because the server may remove the WAL before it.
async fn report(
    mut writer: Writer,
    mut stored: watch::Receiver<Lsn>,
    mut received: watch::Receiver<Lsn>,
    wants_reply: Arc<AtomicBool>,
) -> Result<()> {
    let mut ticks = tokio::time::interval(STATUS_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let is_response = tokio::select! {
            Ok(()) = received.changed() => true,
            Ok(()) = stored.changed() => false,
            _ = ticks.tick() => false,
        };
        // A server that shuts down requests responses until the flush position reaches the end of the WAL. A response
        // has no flush position, which leaves the slot as it is, and makes the server test the write position instead.
        let flushed = if is_response { Lsn::default() } else { *stored.borrow() };
        let written = flushed.max(*received.borrow());
        let wants_reply = wants_reply.swap(false, Ordering::Relaxed);
        writer.send(|out| status_update(written, flushed, wants_reply, out)).await?;
    }
}

/// Encodes a standby status update: the written, flushed and applied positions, and the time since 2000.
fn status_update(written: Lsn, flushed: Lsn, wants_reply: bool, out: &mut BytesMut) -> std::io::Result<()> {
    let mut body = vec![b'r'];
    for position in [written, flushed, flushed] {
        body.put_u64(position.0);
    }
    body.put_i64(now_us() - EPOCH_US);
    body.put_u8(wants_reply.into());
    postgres_protocol::message::frontend::CopyData::new(&body[..])?.write(out);
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const WAIT: Duration = Duration::from_millis(500);

    #[tokio::test(start_paused = true)]
    async fn idle_server_is_not_silent_but_one_that_hangs_is() {
        let (client, mut server) = tokio::io::duplex(1 << 16);
        let (_stored, confirmed) = watch::channel(Lsn::default());
        let mut feed = Feed::over(Wire::over(Box::new(client)), 1, confirmed);
        let hangs_at = Instant::now() + Duration::from_secs(1000);
        tokio::spawn(async move {
            let mut update = [0; 39];
            while server.read_exact(&mut update).await.is_ok() {
                if update.ends_with(&[1]) && Instant::now() < hangs_at {
                    let keepalive = [&b"d\0\0\0\x16k"[..], &[0; 17]].concat();
                    server.write_all(&keepalive).await.unwrap();
                }
            }
        });

        // A paused task does not read.
        tokio::time::sleep(Duration::from_secs(500)).await;
        while Instant::now() < hangs_at {
            feed.fill(WAIT).await.unwrap();
            while feed.buffered().unwrap().is_some() {}
            assert!(feed.silence < 2 * PING_AFTER, "{:?}", feed.silence);
        }
        for _ in 0..100 {
            feed.fill(WAIT).await.unwrap();
        }
        assert!(feed.silence >= 99 * WAIT, "{:?}", feed.silence);
    }
}
