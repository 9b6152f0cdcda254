//! Decodes the messages of the `pgoutput` plug-in, protocol version 1, and the rows of COPY's text format.

use bytes::{Buf, Bytes};
use connect_api::{Result, Text};

use super::offset::Lsn;
use super::wire::{WireResult, take};

/// 2000-01-01, from which PostgreSQL counts, in microseconds since 1970.
pub(super) const EPOCH_US: i64 = 946_684_800_000_000;

/// The value of a column in a row.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Cell {
    Null,
    /// A TOAST value that an update did not change, and that the WAL does not contain.
    Unchanged,
    Text(Text),
}

impl Cell {
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Cell::Text(text) => Some(text),
            _ => None,
        }
    }
}

/// A table's columns at the time of the changes that follow.
#[derive(Clone, Debug)]
pub(super) struct Relation {
    pub oid: u32,
    pub schema: String,
    pub name: String,
    /// `pg_class.relreplident`.
    pub identity: u8,
    pub columns: Vec<RelationColumn>,
}

#[derive(Clone, Debug)]
pub(super) struct RelationColumn {
    pub name: String,
    pub type_oid: u32,
    pub modifier: i32,
    /// Whether the old row of an update or delete contains it.
    pub is_identity: bool,
}

/// An insert has no old row, and a delete has no new row. An update has an old row only if the replica identity is
/// full or has changed.
#[derive(Debug)]
pub(super) struct Change {
    pub table: u32,
    pub is_insert: bool,
    pub old: Option<Vec<Cell>>,
    pub new: Option<Vec<Cell>>,
}

#[derive(Debug)]
pub(super) enum Event {
    /// `commit` is where the transaction's commit record starts.
    Begin {
        commit: Lsn,
        time_us: i64,
        xid: u32,
    },
    /// `end` is where the commit record ends.
    Commit {
        end: Lsn,
    },
    /// The transaction was replicated from the server `name`, where it was committed at `lsn`.
    Origin {
        lsn: Lsn,
        name: String,
    },
    Relation(Relation),
    Change(Change),
    /// The OIDs of the truncated tables.
    Truncate(Vec<u32>),
    /// From `pg_logical_emit_message`.
    Message {
        is_transactional: bool,
        prefix: String,
        content: Bytes,
    },
    /// The name of a custom type. It is not decoded, because the connector reads types from the server's catalog.
    Type,
}

/// Decodes one message. `wire` turns a decoding error into a failure of the connection.
pub(super) fn decode(mut body: Bytes) -> Result<Event> {
    let body = &mut body;
    Ok(match body.try_get_u8().wire()? {
        b'B' => Event::Begin {
            commit: lsn(body)?,
            time_us: body.try_get_i64().wire()?.saturating_add(EPOCH_US),
            xid: body.try_get_u32().wire()?,
        },
        b'C' => {
            // This skips the flags, and the position at which the commit record starts.
            take(body, 9)?;
            Event::Commit { end: lsn(body)? }
        }
        b'O' => Event::Origin { lsn: lsn(body)?, name: string(body)? },
        b'R' => Event::Relation(relation(body)?),
        kind @ (b'I' | b'U' | b'D') => Event::Change(change(kind, body)?),
        b'T' => {
            let count = body.try_get_u32().wire()?;
            // This skips the options, CASCADE and RESTART IDENTITY.
            take(body, 1)?;
            Event::Truncate((0..count).map(|_| body.try_get_u32().wire()).collect::<Result<_>>()?)
        }
        b'M' => {
            // The byte of flags precedes the message's position, which is not needed.
            let is_transactional = take(body, 9)?[0] & 1 == 1;
            Event::Message { is_transactional, prefix: string(body)?, content: counted(body)? }
        }
        b'Y' => Event::Type,
        other => return Err(format!("pgoutput sent the unknown message type {other}")).wire(),
    })
}

pub(super) fn lsn(body: &mut Bytes) -> Result<Lsn> {
    body.try_get_u64().wire().map(Lsn)
}

/// A string that ends with a zero byte.
fn string(body: &mut Bytes) -> Result<String> {
    let length = memchr::memchr(0, body).unwrap_or(body.len());
    Ok(String::from_utf8_lossy(&take(body, length + 1)?[..length]).into_owned())
}

/// The bytes after a length of 32 bits.
fn counted(body: &mut Bytes) -> Result<Bytes> {
    let length = body.try_get_u32().wire()?;
    take(body, length as usize)
}

fn relation(body: &mut Bytes) -> Result<Relation> {
    let oid = body.try_get_u32().wire()?;
    let schema = string(body)?;
    let name = string(body)?;
    let identity = body.try_get_u8().wire()?;
    let column = |body: &mut Bytes| {
        Ok(RelationColumn {
            is_identity: body.try_get_u8().wire()? & 1 == 1,
            name: string(body)?,
            type_oid: body.try_get_u32().wire()?,
            modifier: body.try_get_i32().wire()?,
        })
    };
    let columns = (0..body.try_get_u16().wire()?).map(|_| column(body)).collect::<Result<_>>()?;
    Ok(Relation { oid, schema, name, identity, columns })
}

/// Decodes an insert (`I`), an update (`U`) or a delete (`D`).
fn change(kind: u8, body: &mut Bytes) -> Result<Change> {
    let mut change = Change { table: body.try_get_u32().wire()?, is_insert: kind == b'I', old: None, new: None };
    // `N` precedes the new row, and `K` or `O` the old key or row.
    while let Ok(side) = body.try_get_u8() {
        *(if side == b'N' { &mut change.new } else { &mut change.old }) = Some(tuple(body)?);
    }
    // The new row lacks an unchanged TOAST value, but the old row has it if it is part of the replica identity.
    if let (Some(old), Some(new)) = (&change.old, &mut change.new) {
        for (old, new) in old.iter().zip(new).filter(|(old, new)| **new == Cell::Unchanged && old.text().is_some()) {
            *new = old.clone();
        }
    }
    Ok(change)
}

/// Decodes the columns of a row. Each starts with `n` for a null, `u` for an unchanged TOAST value, or `t` for text.
fn tuple(body: &mut Bytes) -> Result<Vec<Cell>> {
    let count = body.try_get_u16().wire()?;
    let mut cells = Vec::with_capacity(count.into());
    for _ in 0..count {
        cells.push(match body.try_get_u8().wire()? {
            b'n' => Cell::Null,
            b'u' => Cell::Unchanged,
            _ => Cell::Text(Text::try_from(counted(body)?).wire()?),
        });
    }
    Ok(cells)
}

/// The columns of a DataRow message.
pub(super) fn data_row(mut body: Bytes) -> Result<Vec<Cell>> {
    let count = body.try_get_u16().wire()?;
    let mut cell = |_| match usize::try_from(body.try_get_i32().wire()?) {
        Ok(length) => Ok(Cell::Text(Text::try_from(take(&mut body, length)?).wire()?)),
        // A null has the length -1.
        Err(_) => Ok(Cell::Null),
    };
    (0..count).map(&mut cell).collect()
}

/// Replaces `cells` by the columns of one line of COPY. Values without escapes share the line's buffer.
pub(super) fn copy_row(line: Bytes, cells: &mut Vec<Cell>) -> Result<()> {
    let line = Text::try_from(line).wire()?;
    let has_escapes = memchr::memchr(b'\\', line.as_bytes()).is_some();
    let fields = line.strip_suffix('\n').unwrap_or(&line);
    let mut start = 0;
    cells.clear();
    for end in memchr::memchr_iter(b'\t', fields.as_bytes()).chain([fields.len()]) {
        cells.push(match &fields[start..end] {
            "\\N" => Cell::Null,
            field if has_escapes && field.contains('\\') => Cell::Text(unescape(field).into()),
            field => Cell::Text(line.slice_ref(field)),
        });
        start = end + 1;
    }
    Ok(())
}

/// Resolves the backslash escapes of COPY's text format.
fn unescape(mut field: &str) -> String {
    let mut text = String::with_capacity(field.len());
    while let Some((plain, escaped)) = field.split_once('\\') {
        let mut rest = escaped.chars();
        text.push_str(plain);
        text.extend(rest.next().map(|letter| match letter {
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            other => other,
        }));
        field = rest.as_str();
    }
    text + field
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_messages_are_errors() {
        let insert = b"I\0\0\0\x01N\0\x02t\0\0\0\x02hin";
        let Event::Change(change) = decode(Bytes::from_static(insert)).unwrap() else { panic!("not a change") };
        assert_eq!(change.new, Some(vec![Cell::Text("hi".into()), Cell::Null]));
        for length in (0..insert.len()).filter(|length| *length != 5) {
            assert!(decode(Bytes::from_static(&insert[..length])).is_err(), "{length}");
        }
    }
}
