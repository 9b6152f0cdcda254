//! Groups events into transactions.
//!
//! The binlog can contain rows that a later ROLLBACK, ROLLBACK TO or XA ROLLBACK undoes. So a transaction is read to its
//! end before any of it is emitted. One that is too large to keep is then read again on another connection.

use std::collections::HashMap;
use std::ops::Range;

use connect_api::{Bytes, Error, Result};

use super::binlog::{Binlog, Event, FIRST_POSITION, Kind};
use super::gtid::Gtid;
use super::input::{Input, malformed, text};
use super::offset::Position;
use super::server::Server;
use super::statement::{Query, tokens};
use super::table_map;

/// The events that are kept of one transaction, and of all prepared XA transactions together.
const MAX_KEPT_BYTES: usize = 2 << 20;
const MAX_PREPARED: usize = 4096;
/// The savepoints and the undone ranges of one transaction.
const MAX_SAVEPOINTS: usize = 1 << 20;
/// The flag in MariaDB's GTID event for a statement without BEGIN and COMMIT.
const MARIADB_STANDALONE: u8 = 1;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Ending {
    #[default]
    Commit,
    Rollback,
    XaPrepare,
    XaCommit,
    XaRollback,
}

#[derive(Default)]
pub(super) struct Transaction {
    /// The position of its first event after MySQL's GTID event.
    pub begin: Position,
    pub gtid: Option<Gtid>,
    /// The time of the commit, which only MySQL's GTID event has.
    pub time_us: Option<i64>,
    pub seconds: u32,
    pub server_id: u32,
    pub thread: Option<u32>,
    pub ending: Ending,
    /// The id of an XA transaction, in lower case.
    pub xid: String,
    /// Whether it began with BEGIN. Otherwise it is one statement.
    pub is_explicit: bool,
    pub bytes: usize,
    /// The number of its events from `begin` on.
    pub count: usize,
    /// All events, or none.
    events: Vec<Event>,
    /// Whether an event that was not kept may be of interest.
    needs_second_read: bool,
    /// The index of the event that has set each savepoint.
    savepoints: HashMap<String, usize>,
    /// The indexes of the events that were rolled back, in order.
    undone: Vec<Range<usize>>,
}

impl Transaction {
    /// Reads a transaction, or returns `None` after an event between transactions.
    pub(super) async fn read(binlog: &mut Binlog, server: &Server) -> Result<Option<Transaction>> {
        let mut transaction = Transaction::default();
        let mut is_open = false;
        loop {
            let event = binlog.next().await?;
            let corrupt = || malformed(&format!("a transaction before {}", binlog.position));
            match event.kind {
                // A transaction at the end of a file is incomplete only if a crash has rolled it back.
                Kind::Rotate | Kind::Format => return Ok(None),
                // These events are no part of a transaction. A marker is any other event that can be ignored.
                Kind::Heartbeat | Kind::Marker if is_open => continue,
                Kind::Heartbeat | Kind::Marker => return Ok(None),
                Kind::Gtid if is_open => return Err(corrupt()),
                Kind::Gtid => transaction.identify(&event).ok_or_else(corrupt)?,
                _ => {}
            }

            is_open = true;
            // MariaDB's GTID event takes the place of BEGIN, so it counts as the first event. MySQL's precedes BEGIN.
            if event.kind == Kind::Gtid && !server.is_mariadb {
                continue;
            } else if transaction.count == 0 {
                transaction.begin = Position { pos: event.pos, ..binlog.position.clone() };
                transaction.seconds = event.seconds;
                transaction.server_id = event.server_id;
            }

            let is_last = transaction.follow(&event, server).ok_or_else(corrupt)?;
            transaction.count += 1;
            transaction.bytes += event.body.len() + size_of::<Event>();
            transaction.events.push(event);
            if transaction.bytes > MAX_KEPT_BYTES {
                transaction.discard(server);
            }
            if is_last {
                return Ok(Some(transaction));
            }
        }
    }

    /// Drops the kept events to save memory. They must be read again only if one can matter: the table map of a table
    /// that the task reads, a statement other than BEGIN, or an event that causes an error.
    fn discard(&mut self, server: &Server) {
        let is_wanted = |event: &Event| match event.kind {
            Kind::TableMap => table_map::name(&mut Input(&event.body)).is_none_or(|name| server.settings.reads(&name)),
            // A statement follows the zero byte that ends its database's name.
            Kind::Query => !event.body.ends_with(b"\0BEGIN"),
            kind => matches!(kind, Kind::Incident | Kind::Unknown),
        };
        self.needs_second_read = self.needs_second_read || self.events.iter().any(is_wanted);
        self.events.clear();
    }

    /// Takes the GTID and the commit time from a GTID event. Returns `None` if the event is truncated.
    fn identify(&mut self, event: &Event) -> Option<()> {
        const MYSQL_GTID_EVENT: u8 = 33;
        const MYSQL_TAGGED_GTID_EVENT: u8 = 42;
        const MARIADB_GTID_EVENT: u8 = 162;

        let mut input = Input(&event.body);
        match event.code {
            MARIADB_GTID_EVENT => {
                let sequence = input.le(8)?;
                let domain = input.le(4)? as u32;
                self.gtid = Some(Gtid::MariaDb { domain, server: event.server_id, sequence });
                self.is_explicit = input.byte()? & MARIADB_STANDALONE == 0;
            }
            MYSQL_GTID_EVENT => {
                let _flags = input.byte()?;
                let uuid = input.take(16)?.try_into().ok()?;
                self.gtid = Some(Gtid::MySql((uuid, String::new()), input.le(8)?));
                // The highest bit says that the time of the original commit follows.
                // That is the commit on the server where the transaction first ran. The logical clock takes the first
                // 17 bytes.
                let time = input.take(17).and_then(|_| input.le(7));
                self.time_us = time.filter(|time| time >> 55 == 0).or_else(|| input.le(7)).map(|time| time as i64);
            }
            // A tagged GTID has a header of three numbers, and then each field after its id.
            MYSQL_TAGGED_GTID_EVENT => {
                let mut uuid = [0; 16];
                // This skips the header, the id of the flags, the flags, and the id of the UUID.
                varint(&mut input, 5)?;
                for byte in &mut uuid {
                    *byte = varint(&mut input, 0)? as u8;
                }
                // The number is signed, with the sign in its lowest bit. The tag follows, with its length.
                let number = varint(&mut input, 1)? >> 1;
                let length = varint(&mut input, 1)?;
                self.gtid = Some(Gtid::MySql((uuid, text(input.take(length as usize)?)), number));
                // This skips the two fields of the logical clock with their ids, and the id of the commit time.
                self.time_us = Some(varint(&mut input, 5)? as i64);
            }
            // An anonymous GTID event has no GTID.
            _ => {}
        }
        self.time_us = self.time_us.filter(|time| *time > 0);
        Some(())
    }

    /// Notes what an event does to the transaction, and returns whether it ends it. `self.count` is the event's index.
    /// It returns `None` if the event is malformed, or if a ROLLBACK TO cannot be tracked: its savepoint is unknown, or
    /// there are `MAX_SAVEPOINTS` undone ranges already.
    fn follow(&mut self, event: &Event, server: &Server) -> Option<bool> {
        let query = match event.kind {
            Kind::Query => Query::parse(event)?,
            Kind::XaPrepare => {
                // The first byte is set for a commit in one phase.
                self.ending = if *event.body.first()? == 0 { Ending::XaPrepare } else { Ending::Commit };
                return Some(true);
            }
            // An incident reports that the binlog lacks changes. `Unknown` is an unsupported event that the server has
            // not flagged as ignorable. Both cause an error only later, when the task emits the transaction. Outside
            // BEGIN and COMMIT, each is a transaction of its own.
            Kind::Incident | Kind::Unknown => return Some(!self.is_explicit),
            // An XID event is the commit of a transactional engine.
            kind => return Some(kind == Kind::Xid),
        };

        // The server writes these statements itself, always in the same form.
        let sql = &query.sql[..];
        // The first token's text (`.0`) is the name without its quotes. The server compares such names without case and
        // accents, so `savepoint_name` normalizes them.
        let savepoint = |name| Some(server.savepoint_name(&tokens(&text(name)).next()?.0));
        if sql == b"BEGIN" || sql.starts_with(b"XA START") {
            self.is_explicit = true;
            // This is the id of the client's session, which change events report in their `source`.
            self.thread = Some(query.thread);
        } else if sql == b"COMMIT" || sql == b"ROLLBACK" {
            self.ending = if sql == b"COMMIT" { Ending::Commit } else { Ending::Rollback };
            return Some(true);
        } else if let Some(name) = sql.strip_prefix(b"SAVEPOINT ") {
            // At the limit, only the savepoints of recent events are kept.
            if self.savepoints.len() >= MAX_SAVEPOINTS {
                self.savepoints.retain(|_, index| *index + MAX_SAVEPOINTS / 2 > self.count);
            }
            self.savepoints.insert(savepoint(name)?, self.count);
        } else if let Some(name) = sql.strip_prefix(b"ROLLBACK TO ") {
            let start = *self.savepoints.get(&savepoint(name)?).filter(|_| self.undone.len() < MAX_SAVEPOINTS)?;
            // The new range includes those of the rollbacks to later savepoints.
            self.undone.truncate(self.undone.partition_point(|range| range.start < start));
            self.undone.push(start..self.count);
        } else if let Some(rest) = sql.strip_prefix(b"XA ").map(text) {
            let (verb, xid) = rest.split_once(' ')?;
            self.xid = xid.to_lowercase();
            self.ending = match verb {
                // XA START has made the transaction explicit, so its rows precede this commit. Otherwise they came
                // earlier, in the transaction that ended with XA PREPARE and has the same `xid`.
                "COMMIT" if self.is_explicit => Ending::Commit,
                "COMMIT" => Ending::XaCommit,
                "ROLLBACK" => Ending::XaRollback,
                // XA END does not end the transaction: a prepare or a commit follows.
                _ => return Some(false),
            };
            return Some(true);
        }
        // Outside BEGIN and COMMIT, a statement is a whole transaction.
        Some(!self.is_explicit)
    }

    /// Whether a ROLLBACK or ROLLBACK TO has undone the event at `index`.
    pub(super) fn is_undone(&self, index: usize) -> bool {
        let range = self.undone.get(self.undone.partition_point(|range| range.end <= index));
        self.ending == Ending::Rollback || range.is_some_and(|range| range.start <= index)
    }

    /// Finds the rows event at which the running checksum of the transaction's rows equals `checksum`. See
    /// [`Event::add_rows_to`]. Returns the event's number as source offsets count it, without MariaDB's annotations
    /// (`RowsQuery`).
    pub(super) async fn find(&mut self, checksum: u64, server: &Server) -> Result<Option<u64>> {
        // `replay` takes the kept events, and the caller still needs them.
        let events = self.events.clone();
        let mut replay = self.replay(server).await?;
        self.events = events;
        let mut crc = flate2::Crc::new();
        let mut index = 0;
        let mut number = 0;
        while let Some(event) = replay.next().await? {
            if matches!(event.kind, Kind::Rows(_)) && !self.is_undone(index) && event.add_rows_to(&mut crc) == checksum
            {
                return Ok(Some(number));
            }
            index += 1;
            number += u64::from(event.kind != Kind::RowsQuery || !server.is_mariadb);
        }
        Ok(None)
    }

    /// Returns the events in order, from memory or from a second connection. It takes the kept events. There are none
    /// if they were discarded and none of them matters.
    pub(super) async fn replay(&mut self, server: &Server) -> Result<Replay> {
        if !self.needs_second_read {
            return Ok(Replay::Kept(std::mem::take(&mut self.events).into_iter()));
        }
        // The replica id 0 does not displace the task's own stream. Without GTIDs, the read starts at the position.
        let binlog = Box::pin(Binlog::open(server, 0, &self.begin, None)).await?;
        if binlog.position != self.begin {
            return Err(Error::failed(format!("the binlog at {} has changed while it was read", self.begin)));
        }
        Ok(Replay::Read(Box::new(binlog), self.count))
    }
}

/// The variable-length integer after `skipped` others. The low one bits of its first byte count the further bytes.
fn varint(input: &mut Input<'_>, skipped: usize) -> Option<u64> {
    (0..=skipped).try_fold(0, |_, _| match input.0.first()?.trailing_ones() as usize + 1 {
        // After a first byte of all ones, the value has the next 8 bytes. Otherwise it follows the bits of the count.
        9 => input.byte().and_then(|_| input.le(8)),
        width => Some(input.le(width)? >> width),
    })
}

/// The events of a transaction that has been read to its end.
pub(super) enum Replay {
    Kept(std::vec::IntoIter<Event>),
    /// With the number of events that are left.
    Read(Box<Binlog>, usize),
}

impl Replay {
    pub(super) async fn next(&mut self) -> Result<Option<Event>> {
        match self {
            Replay::Kept(events) => Ok(events.next()),
            Replay::Read(_, 0) => Ok(None),
            Replay::Read(binlog, left) => loop {
                let event = binlog.next().await?;
                // `Transaction::read` has not counted these events.
                if !matches!(event.kind, Kind::Heartbeat | Kind::Marker) {
                    *left -= 1;
                    return Ok(Some(event));
                }
            },
        }
    }
}

/// The XA transactions that wait for their commit. This is only a cache, so offsets need not contain them.
#[derive(Default)]
pub(super) struct Prepared(HashMap<String, Transaction>);

impl Prepared {
    /// Remembers a transaction at its XA PREPARE, or forgets it at its XA ROLLBACK. One beyond `MAX_PREPARED` is not
    /// remembered, and `take` searches the binlog for it.
    pub(super) fn note(&mut self, mut transaction: Transaction, server: &Server) {
        self.0.remove(&transaction.xid);
        if transaction.ending == Ending::XaPrepare && self.0.len() < MAX_PREPARED {
            if self.0.values().map(|prepared| prepared.bytes).sum::<usize>() + transaction.bytes > MAX_KEPT_BYTES {
                transaction.discard(server);
                transaction.events.shrink_to_fit();
            }
            // A slice would keep its whole read buffer.
            for event in transaction.events.iter_mut() {
                event.body = Bytes::copy_from_slice(&event.body);
            }
            self.0.insert(transaction.xid.clone(), Transaction { savepoints: HashMap::new(), ..transaction });
        }
    }

    /// The transaction that an XA COMMIT commits. It searches the earlier binlog for one that it has not seen.
    /// It returns `None` if the binlog lacks the XA PREPARE.
    pub(super) async fn take(&mut self, commit: &Transaction, server: &Server) -> Result<Option<Transaction>> {
        if let Some(prepared) = self.0.remove(&commit.xid) {
            return Ok(Some(prepared));
        }
        // `files` returns the end of each binlog file, and `order` is a position's file number and byte offset. The
        // files are searched from the commit's own back to the oldest. The replica id 0 displaces no other reader.
        for end in server.files().await?.into_iter().rev().filter(|end| end.order().0 <= commit.begin.order().0) {
            let mut binlog = Binlog::open(server, 0, &Position::new(&end.file, FIRST_POSITION), None).await?;
            let mut found = None;
            while binlog.position.order() < end.order().min(commit.begin.order()) {
                let read = Transaction::read(&mut binlog, server).await?;
                // An XA id can be used again, so the last use before the commit counts.
                found = read
                    .filter(|transaction| transaction.xid == commit.xid && transaction.begin != commit.begin)
                    .or(found);
            }
            if found.is_some() {
                return Ok(found.filter(|transaction| transaction.ending == Ending::XaPrepare));
            }
        }
        Ok(None)
    }
}
