//! The streaming replication protocol: WAL data and keepalives in, status updates out.
//!
//! A task of its own writes the status updates, so the server keeps the connection while nothing is read.

use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use connect_api::{Error, Result};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::config::Settings;
use super::connection::identifier;
use super::events::now_us;
use super::offset::Lsn;
use super::pgoutput::{self, EPOCH_US, Event, lsn};
use super::wire::{Purpose, Reader, Wire, WireResult, Writer, literal, take};

const STATUS_INTERVAL: Duration = Duration::from_secs(1);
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
    _status_updates: JoinSet<Result<()>>,
}

impl Feed {
    /// Streams the transactions from `start` on. `stored` is the position that the slot may advance to.
    pub(super) async fn open(settings: &Settings, start: Lsn, stored: watch::Receiver<Lsn>) -> Result<Feed> {
        let mut wire = Wire::connect(&settings.endpoint, Purpose::Replication).await?;
        wire.query(&format!("SET application_name = {}", literal(&settings.application))).await?;
        let version: u32 = wire.query("SHOW server_version_num").await?.concat().parse().wire()?;
        let command = format!(
            "START_REPLICATION SLOT {} LOGICAL {start} (proto_version '1', publication_names {}{})",
            identifier(settings.slot()),
            literal(&identifier(settings.publication())),
            if version >= MESSAGES_VERSION { ", messages 'true'" } else { "" },
        );
        wire.start_copy(&command, b'W').await?;
        let (received, requests) = watch::channel(Lsn::default());
        let mut status_updates = JoinSet::new();
        status_updates.spawn(report(wire.writer, stored, requests));
        Ok(Feed { reader: wire.reader, received, _status_updates: status_updates })
    }

    /// See [`Reader::fill`].
    pub(super) async fn fill(&mut self) -> Result<bool> {
        self.reader.fill().await
    }

    /// The next item, if it has been read from the socket.
    pub(super) fn buffered(&mut self) -> Result<Option<Item>> {
        let mut body = loop {
            match self.reader.buffered()? {
                None => return Ok(None),
                Some((b'd', body)) => break body,
                Some((b'c' | b'C', _)) => return Err(Error::failed("PostgreSQL is shutting down")),
                Some(_) => {}
            }
        };
        let (size, kind, position) = (body.len(), body.try_get_u8().wire()?, lsn(&mut body)?);
        if kind == b'w' {
            take(&mut body, 16)?;
            return Ok(Some(Item::Event(pgoutput::decode(body)?, position, size)));
        }
        self.received.send_if_modified(|received| {
            *received = position;
            body.last() == Some(&1)
        });
        Ok(Some(Item::Keepalive(position)))
    }
}

async fn report(
    mut writer: Writer,
    mut stored: watch::Receiver<Lsn>,
    mut received: watch::Receiver<Lsn>,
) -> Result<()> {
    let mut ticks = tokio::time::interval(STATUS_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let is_response = tokio::select! {
            Ok(()) = received.changed() => true,
            Ok(()) = stored.changed() => false,
            _ = ticks.tick() => false,
        };
        // A server that shuts down waits until the flush position reaches the end of the WAL. A response without one
        // leaves the slot as it is, and makes the server use the write position for that.
        let flushed = if is_response { Lsn::default() } else { *stored.borrow() };
        let written = flushed.max(*received.borrow());
        writer.send(|out| status_update(written, flushed, out)).await?;
    }
}

fn status_update(written: Lsn, flushed: Lsn, out: &mut BytesMut) -> std::io::Result<()> {
    let mut body = vec![b'r'];
    for position in [written, flushed, flushed] {
        body.put_u64(position.0);
    }
    body.put_i64(now_us() - EPOCH_US);
    body.put_u8(0);
    postgres_protocol::message::frontend::CopyData::new(&body[..])?.write(out);
    Ok(())
}
