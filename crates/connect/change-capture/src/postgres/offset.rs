//! Source offsets in Debezium's format, with further keys for the progress of a snapshot.
//!
//! Transactions interleave in the WAL, so only their commits arrive in the order of their positions. The stream
//! therefore resumes after the last complete transaction (`lsn_commit`), and skips the events of the next one (`txId`)
//! up to `lsn` and `lsn_events_processed`.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use connect_api::{Error, Result, SourceOffset, SourcePartition};
use serde_json::{Value, json};

/// A position in the write-ahead log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lsn(pub u64);

impl Display for Lsn {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

impl FromStr for Lsn {
    type Err = Error;

    fn from_str(text: &str) -> Result<Lsn> {
        let half = |half| u32::from_str_radix(half, 16).ok().map(u64::from);
        let parsed = text.split_once('/').and_then(|(high, low)| Some(Lsn(half(high)? << 32 | half(low)?)));
        parsed.ok_or_else(|| Error::failed(format!("`{text}` is not a WAL position")))
    }
}

/// The last processed event of a transaction that is not complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Partial {
    pub xid: u32,
    pub lsn: Lsn,
    /// The number of processed events at `lsn`. The rows of one COPY can share a position.
    pub count: u64,
    /// Debezium's `messageType`.
    pub kind: &'static str,
}

/// The progress of an unfinished snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The OIDs of the tables that are complete.
    pub done: Vec<u32>,
    pub cursor: Option<Cursor>,
}

/// The last row that was read from a table in key order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    pub table: u32,
    pub columns: Vec<String>,
    pub values: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Offset {
    /// All transactions whose commit record starts before this position are processed.
    pub resume: Lsn,
    pub partial: Option<Partial>,
    pub time_us: i64,
    pub snapshot: Option<Progress>,
}

/// The source partition under which the offsets are stored. `prefix` is the connector's `topic.prefix`.
pub(super) fn partition(prefix: &str) -> SourcePartition {
    SourcePartition::from_iter([("server".to_owned(), prefix.into())])
}

impl Offset {
    /// Parses an offset of this connector or of Debezium. A missing position or an invalid value is a fatal error.
    pub(super) fn read(stored: &SourceOffset) -> Result<Offset> {
        let number = |key: &str| match stored.get(key).filter(|value| !value.is_null()) {
            Some(value) => value.as_u64().map(Some).ok_or_else(|| invalid(key)),
            None => Ok(None),
        };
        let is_true = |key: &str| stored.get(key) == Some(&Value::Bool(true));

        let lsn = number("lsn")?;
        // `lsn` is the position of the last event, `lsn_proc` the last processed position, and `lsn_commit` that of the
        // last commit. An offset without a commit position, such as a snapshot's, resumes at one of the others.
        let resume = number("lsn_commit")?.or(number("lsn_proc")?).or(lsn).ok_or_else(|| invalid("lsn"))?;
        // `messageType` is the type of the last event. These types are within a transaction. After any other, such as
        // COMMIT, `partial` is `None`.
        let kinds = ["BEGIN", "INSERT", "UPDATE", "DELETE", "TRUNCATE", "MESSAGE"];
        let kind = kinds.into_iter().find(|kind| stored.get("messageType").is_some_and(|stored| stored == kind));
        // This is the number of events at `lsn` to skip on resuming. No change is processed yet at a BEGIN. An offset
        // without a count stands for one event.
        let count = match kind {
            Some("BEGIN") => 0,
            // Debezium does not count messages, and leaves the count of the previous change in the offset.
            Some("MESSAGE") => 1,
            _ => number("lsn_events_processed")?.unwrap_or(1),
        };
        // The stream identifies a transaction by PostgreSQL's 32-bit id, which is the low half of a 64-bit `txId`.
        let partial = match (kind, number("txId")?, lsn) {
            (Some(kind), Some(xid), Some(lsn)) => Some(Partial { xid: xid as u32, lsn: Lsn(lsn), count, kind }),
            _ => None,
        };

        // In Debezium's offsets, `snapshot` is either a boolean or the snapshot's kind. Either of the other two flags
        // marks its end.
        let in_snapshot = is_true("snapshot") || stored.get("snapshot").is_some_and(|kind| kind == "INITIAL");
        let is_unfinished = in_snapshot && !is_true("snapshot_completed") && !is_true("last_snapshot_record");
        let snapshot = if is_unfinished { Some(Progress::read(stored)?) } else { None };
        Ok(Offset { resume: Lsn(resume), partial, time_us: number("ts_usec")?.unwrap_or(0) as i64, snapshot })
    }

    pub(super) fn write(&self) -> SourceOffset {
        let lsn = self.partial.map_or(self.resume, |partial| partial.lsn).0;
        let mut entries = vec![
            ("lsn", json!(lsn)),
            ("lsn_proc", json!(lsn)),
            ("lsn_commit", json!(self.resume.0)),
            ("ts_usec", json!(self.time_us)),
            ("messageType", json!(self.partial.map_or("COMMIT", |partial| partial.kind))),
        ];
        if let Some(partial) = self.partial {
            entries.extend([("txId", json!(partial.xid)), ("lsn_events_processed", json!(partial.count))]);
        }
        if let Some(Progress { done, cursor }) = &self.snapshot {
            entries.extend([
                ("snapshot", json!("INITIAL")),
                ("snapshot_completed", json!(false)),
                ("last_snapshot_record", json!(false)),
                // The values of an offset must be primitives.
                ("snapshot_tables_done", json!(json!(done).to_string())),
            ]);
            let cursor = cursor.as_ref().map(|cursor| json!([cursor.table, cursor.columns, cursor.values]));
            entries.extend(cursor.map(|cursor| ("snapshot_cursor", json!(cursor.to_string()))));
        }
        entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

impl Progress {
    /// Debezium's offsets lack these keys, so its unfinished snapshot starts again.
    fn read(stored: &SourceOffset) -> Result<Progress> {
        let text = |key: &str, missing| stored.get(key).and_then(Value::as_str).unwrap_or(missing);
        let done = serde_json::from_str(text("snapshot_tables_done", "[]"));
        let cursor: Option<(u32, Vec<String>, Vec<String>)> =
            serde_json::from_str(text("snapshot_cursor", "null")).map_err(|_| invalid("snapshot_cursor"))?;
        // Without a usable cursor, its table is read from the start.
        let cursor = cursor.filter(|(_, columns, values)| !columns.is_empty() && columns.len() == values.len());
        Ok(Progress {
            done: done.map_err(|_| invalid("snapshot_tables_done"))?,
            cursor: cursor.map(|(table, columns, values)| Cursor { table, columns, values }),
        })
    }
}

fn invalid(key: &str) -> Error {
    Error::fatal(format!("the offset has no valid `{key}`; an offset looks like {{\"lsn\": 24023128}}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(offset: Value) -> Result<Offset> {
        Offset::read(offset.as_object().unwrap())
    }

    #[test]
    fn offsets_of_debezium_are_read() {
        let streaming = read(json!({"lsn": 90, "lsn_proc": 90, "lsn_commit": 70, "txId": 7, "messageType": "UPDATE"}));
        let partial = Some(Partial { xid: 7, lsn: Lsn(90), count: 1, kind: "UPDATE" });
        assert_eq!(streaming, Ok(Offset { resume: Lsn(70), partial, ..Offset::default() }));
        let snapshot = |done| json!({"lsn": 50, "txId": 3, "snapshot": "INITIAL", "last_snapshot_record": done});
        assert_eq!(read(snapshot(true)), Ok(Offset { resume: Lsn(50), ..Offset::default() }));
        assert_eq!(read(snapshot(false)).unwrap().snapshot, Some(Progress::default()));
        assert!(read(json!({"lsn": "0/16B3748"})).is_err());
    }
}
