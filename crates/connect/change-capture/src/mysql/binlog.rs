//! Reads the events of the binlog as a replica. It verifies checksums, and decompresses transactions as they arrive.

use std::io::Read;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use connect_api::{Error, Result};
use flate2::Crc;
use zstd::stream::raw::{Decoder, Operation};

use super::connection::Purpose;
use super::gtid::GtidSet;
use super::input::{Input, malformed, text};
use super::offset::Position;
use super::server::Server;
use super::wire::{MAX_PACKET_BYTES, Wire};

const COM_BINLOG_DUMP: u8 = 0x12;
const COM_BINLOG_DUMP_GTID: u8 = 0x1e;
const HEADER_BYTES: usize = 19;
/// The position of a file's first event, after the magic number.
pub(super) const FIRST_POSITION: u64 = 4;
/// The CRC-32 of any bytes that are followed by their own CRC-32. An event with an intact checksum has this one.
const CRC_RESIDUE: u32 = 0x2144_df1c;
const IGNORABLE_FLAG: u64 = 0x80;
const DECOMPRESSED_BYTES: usize = 8 << 10;
/// An idle stream gets an event this often, which also drives the task's timers.
const HEARTBEAT_NS: u64 = 250_000_000;
/// An idle server sends heartbeats, so this much silence means that it hangs. It is MySQL's own `replica_net_timeout`.
const SILENCE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

/// The meaning of an event's type code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Rotate,
    Format,
    Heartbeat,
    /// Another event between transactions.
    Marker,
    Gtid,
    Query,
    /// The statement of the following rows.
    RowsQuery,
    TableMap,
    /// With Debezium's `op`.
    Rows(&'static str),
    Xid,
    XaPrepare,
    Payload,
    Incident,
    /// A variable or a file for a statement that follows.
    Context,
    Unknown,
}

#[derive(Clone)]
pub(super) struct Event {
    pub kind: Kind,
    /// The server's type code.
    pub code: u8,
    pub seconds: u32,
    pub server_id: u32,
    /// Where the event starts. The events of a compressed transaction all have the position of that transaction.
    pub pos: u64,
    pub body: Bytes,
}

impl Event {
    /// An event without its position, and the size and end position in its header.
    fn parse(bytes: &Bytes) -> Option<(Event, u64, u64)> {
        let mut input = Input(bytes);
        let seconds = input.le(4)? as u32;
        let code = input.byte()?;
        let server_id = input.le(4)? as u32;
        let size = input.le(4)?;
        let end = input.le(4)?;
        let flags = input.le(2)?;
        // The codes from 160 on are MariaDB's, and those from 165 to 171 are compressed events.
        let kind = match code {
            4 => Kind::Rotate,
            15 => Kind::Format,
            27 | 41 => Kind::Heartbeat,
            3 | 35 | 161 | 163 | 164 => Kind::Marker,
            33 | 34 | 42 | 162 => Kind::Gtid,
            2 | 18 | 165 => Kind::Query,
            29 | 160 => Kind::RowsQuery,
            19 => Kind::TableMap,
            23 | 30 | 166 | 169 => Kind::Rows("c"),
            24 | 31 | 39 | 167 | 170 => Kind::Rows("u"),
            25 | 32 | 168 | 171 => Kind::Rows("d"),
            16 => Kind::Xid,
            38 => Kind::XaPrepare,
            40 => Kind::Payload,
            26 => Kind::Incident,
            5 | 9 | 11 | 13 | 14 | 17 | 36 | 37 => Kind::Context,
            _ if flags & IGNORABLE_FLAG != 0 => Kind::Marker,
            _ => Kind::Unknown,
        };
        Some((Event { kind, code, seconds, server_id, pos: 0, body: bytes.slice(HEADER_BYTES..) }, size, end))
    }

    /// Adds rows to a checksum that is the same on a replica, which has other table ids and flags.
    /// Returns the number of bytes so far in the high half, and their CRC in the low half.
    pub(super) fn add_rows_to(&self, crc: &mut Crc) -> u64 {
        // The first eight bytes are the table id and the flags.
        crc.update(self.body.get(8..).unwrap_or_default());
        u64::from(crc.amount()) << 32 | u64::from(crc.sum())
    }

    /// The statement or the rows at the end of the body, which MariaDB may have compressed.
    pub(super) fn tail(&self, mut rest: Input<'_>) -> Option<Bytes> {
        // These are the codes of MariaDB's compressed events.
        if !(165..=171).contains(&self.code) {
            return Some(self.body.slice_ref(rest.0));
        }
        // The low bits of the first byte are the width of the decompressed size, which precedes the zlib stream.
        let width = rest.byte()? & 7;
        inflate(rest.be(width.into())?, flate2::bufread::ZlibDecoder::new(rest.0))
    }
}

/// Reads `size` decompressed bytes. `None` if there are fewer, or if `size` exceeds the largest packet.
pub(super) fn inflate(size: u64, decoder: impl Read) -> Option<Bytes> {
    let mut bytes = Vec::new();
    decoder.take(size.min(MAX_PACKET_BYTES as u64)).read_to_end(&mut bytes).ok()?;
    (bytes.len() as u64 == size).then(|| bytes.into())
}

/// A compressed transaction that is being read.
struct Payload {
    pos: u64,
    /// `None` if the transaction did not compress.
    decoder: Option<Decoder<'static>>,
    input: Bytes,
    /// The bytes that the decoder has yet to read.
    left: usize,
    output: BytesMut,
}

pub(super) struct Binlog {
    wire: Wire,
    /// The end of the last event.
    pub position: Position,
    has_checksums: bool,
    crc: Crc,
    payload: Option<Payload>,
}

impl Binlog {
    /// Starts after `gtids`, or else at `start`. The server ends an earlier stream that has the same `replica` id,
    /// unless that id is 0.
    pub(super) async fn open(
        server: &Server,
        replica: u32,
        start: &Position,
        gtids: Option<&GtidSet>,
    ) -> Result<Binlog> {
        // A connection for this purpose does not run `database.initial.statements`.
        let mut wire = server.connect_for(Purpose::Binlog).await?;
        // Declare that this replica understands checksums and MariaDB's GTID events (capability 4), and request
        // heartbeats. Newer MySQL versions read the `source_` variables.
        let session = format!(
            "SET @master_binlog_checksum = 'CRC32', @source_binlog_checksum = 'CRC32', @mariadb_slave_capability = 4,
                @master_heartbeat_period = {HEARTBEAT_NS}, @source_heartbeat_period = {HEARTBEAT_NS}"
        );
        wire.query(&session).await?;

        // A request has 32 bits for the position. For a larger one, the stream starts at the beginning of the file.
        let mut request = Vec::new();
        let pos = u32::try_from(start.pos).ok();
        // MySQL's COM_BINLOG_DUMP_GTID: the flags, the replica's id, an empty file name, a position, and the GTID set.
        if let Some(set) = gtids.filter(|_| !server.is_mariadb).map(GtidSet::encode) {
            // The flag 4 is BINLOG_THROUGH_GTID.
            request.put_u16_le(4);
            request.put_u32_le(replica);
            request.put_u32_le(0);
            request.put_u64_le(FIRST_POSITION);
            request.put_u32_le(set.len() as u32);
            wire.command(COM_BINLOG_DUMP_GTID, &[request, set].concat()).await?;
        } else {
            // MariaDB takes the GTIDs from a session variable, and then ignores the file and the position. In strict
            // mode, a GTID that its binlog lacks is an error.
            if let Some(gtids) = gtids {
                let state = super::wire::literal(&gtids.to_string());
                wire.query(&format!("SET @slave_connect_state = {state}, @slave_gtid_strict_mode = 1")).await?;
            }
            // COM_BINLOG_DUMP: the position, the flags, the replica's id, and the file name.
            request.put_u32_le(pos.unwrap_or(0).max(FIRST_POSITION as u32));
            // MariaDB's flag 2 requests the statement of each change, which `include.query` needs.
            request.put_u16_le(if server.is_mariadb && server.settings.includes_query { 2 } else { 0 });
            request.put_u32_le(replica);
            request.extend(start.file.bytes());
            wire.command(COM_BINLOG_DUMP, &request).await?;
        }

        let mut binlog =
            Binlog { wire, position: Position::default(), has_checksums: false, crc: Crc::new(), payload: None };
        // The first format event says whether events have checksums, and identifies the file. Then skip the events
        // before `start`, if the server has begun earlier. `order` is the file's number and the position in it. Within
        // a compressed transaction, `position` is already at its end, so its remaining events must be skipped too.
        while binlog.next().await?.kind != Kind::Format {}
        while gtids.is_none() && (binlog.position.order() < start.order() || binlog.is_in_payload()) {
            binlog.next().await?;
        }
        binlog.wire.timeout = SILENCE_TIMEOUT;
        Ok(binlog)
    }

    fn is_in_payload(&self) -> bool {
        self.payload.as_ref().is_some_and(|payload| payload.left > 0 || !payload.output.is_empty())
    }

    /// Whether a part of the next event has already arrived.
    pub(super) fn has_input(&mut self) -> bool {
        self.is_in_payload() || self.wire.has_input()
    }

    /// Waits for the next event, and removes its checksum. A compressed transaction yields the events that it contains.
    pub(super) async fn next(&mut self) -> Result<Event> {
        loop {
            if let Some(event) = self.decompress().await? {
                return Ok(event);
            }

            // `piece` reads the first part of a packet, and `complete` the rest of it.
            let mut packet = self.wire.piece().await?;
            // A packet with an event starts with 0, and its sixth byte is the event's type. Type 40 is a compressed
            // transaction, which is read in pieces.
            if packet.first() != Some(&0) {
                return Err(Error::failed("the server has ended the binlog stream"));
            } else if packet.get(5) != Some(&40) {
                packet = self.wire.complete(packet).await?;
            }

            packet.advance(1);
            let (mut event, size, end) = Event::parse(&packet).ok_or_else(|| self.corrupt())?;
            self.crc.reset();
            self.crc.update(&packet);
            let is_intact = self.crc.sum() == CRC_RESIDUE;
            let has_checksum = match event.kind {
                // The server creates these while it sends, with the checksum setting of the session or of any file.
                // Only a rotation needs its checksum removed, because its body ends with the file name.
                Kind::Rotate | Kind::Heartbeat | Kind::Format | Kind::Marker => is_intact && event.kind == Kind::Rotate,
                // Only its first piece has arrived, so `decompress` verifies the checksum.
                Kind::Payload => false,
                _ if self.has_checksums && !is_intact => return Err(self.corrupt()),
                _ => self.has_checksums,
            };

            event.body.truncate(event.body.len().saturating_sub(if has_checksum { 4 } else { 0 }));
            self.note(&mut event, size, end).ok_or_else(|| self.corrupt())?;
            if event.kind != Kind::Payload {
                return Ok(event);
            }
        }
    }

    /// Follows the position and the format, and sets `event.pos`. `size` and `end` are from the event's header. `None`
    /// if the event is malformed.
    fn note(&mut self, event: &mut Event, size: u64, end: u64) -> Option<()> {
        let mut input = Input(&event.body);
        let last = self.position.pos;
        // Headers have only the low 32 bits. Within a transaction, MariaDB 11.4 writes 0.
        let next = match last & !0xffff_ffff | end {
            _ if end == 0 && matches!(event.kind, Kind::Format | Kind::Heartbeat | Kind::Marker) => last,
            _ if end == 0 => last.checked_add(size)?,
            // A step back by more than 2 GiB means that the low 32 bits have wrapped around.
            next if next.checked_add(1 << 31)? < last => next.checked_add(1 << 32)?,
            next => next,
        };
        event.pos = next.saturating_sub(size);
        self.position.pos = next.max(last);

        match event.kind {
            Kind::Rotate => self.position = input.le(8).map(|pos| Position::new(&text(input.0), pos))?,
            Kind::Format => {
                // The event ends with the checksum algorithm, where 1 is CRC-32, and four bytes for its own checksum.
                self.has_checksums = event.body.last_chunk::<5>()?[0] == 1;
                self.position.file_id = Some((event.server_id, event.seconds));
            }
            // A heartbeat's position counts only if it names the current file.
            Kind::Heartbeat if !event.body.starts_with(self.position.file.as_bytes()) => self.position.pos = last,
            Kind::Payload => {
                // The fields are the size (1), the algorithm (2) and the decompressed size (3), and 0 ends them. The
                // algorithm 255 means no compression, and the other one is zstd.
                let mut fields = [0; 4];
                // Each field has a type and a length-prefixed value. `packed` reads a length-encoded integer.
                while let field @ 1.. = input.packed()? {
                    *fields.get_mut(field)? = Input(input.string()?).packed()?;
                }
                let decoder = if fields[2] == 255 { None } else { Some(Decoder::new().ok()?) };
                let input = event.body.slice_ref(input.0);
                let output = BytesMut::new();
                self.payload = Some(Payload { pos: event.pos, decoder, input, left: fields[1], output });
            }
            _ => {}
        }
        Some(())
    }

    /// The next event of a compressed transaction. The last one follows the verification of the checksum.
    /// `None` if no compressed transaction is open, or if it has ended.
    async fn decompress(&mut self) -> Result<Option<Event>> {
        while let Some(payload) = &mut self.payload {
            // Refill the input first, so that the packet's end and its checksum are read before the last event is
            // returned.
            if self.wire.is_in_packet() && payload.input.len() < DECOMPRESSED_BYTES {
                let piece = self.wire.piece().await?;
                self.crc.update(&piece);
                payload.input = [&payload.input[..], &piece[..]].concat().into();
                continue;
            }

            // An event's size is at byte 9 of its header. Until that is decompressed, at least a header is needed.
            let size =
                payload.output.get(9..).and_then(|rest| Input(rest).le(4)).map_or(HEADER_BYTES, |size| size as usize);
            if size > MAX_PACKET_BYTES
                || (self.has_checksums && !self.wire.is_in_packet() && self.crc.sum() != CRC_RESIDUE)
            {
                return Err(self.corrupt());
            } else if size <= payload.output.len() {
                let bytes = payload.output.split_to(size).freeze();
                let pos = payload.pos;
                return Ok(Some(Event { pos, ..Event::parse(&bytes).ok_or_else(|| self.corrupt())?.0 }));
            }
            // Without progress, the transaction must be at its end. Otherwise it is truncated.
            match payload.advance() {
                Some(true) => {}
                Some(false) if payload.left == 0 && payload.output.is_empty() => self.payload = None,
                _ => return Err(self.corrupt()),
            }
        }
        Ok(None)
    }

    fn corrupt(&self) -> Error {
        malformed(&format!("a binlog event near {}", self.position))
    }
}

impl Payload {
    /// Decompresses a part, and returns whether there was any.
    /// `None` if the data is corrupt.
    fn advance(&mut self) -> Option<bool> {
        let input = &self.input[..self.input.len().min(self.left)];
        let mut buffer = [0; DECOMPRESSED_BYTES];
        let (read, output) = match &mut self.decoder {
            Some(decoder) => {
                let status = decoder.run_on_buffers(input, &mut buffer).ok()?;
                (status.bytes_read, &buffer[..status.bytes_written])
            }
            None => (input.len(), input),
        };
        let has_advanced = read + output.len() > 0;
        self.output.extend_from_slice(output);
        self.input.advance(read);
        self.left -= read;
        Some(has_advanced)
    }
}
