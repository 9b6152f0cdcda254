//! Source offsets in Debezium's format, with further keys for the file's identity and a snapshot's progress.

use std::fmt::{self, Display, Formatter};

use connect_api::{Error, Result, SourceOffset, Text};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::gtid::GtidSet;
use crate::debezium::packed::checksum;
use crate::incremental::RowKey;

const FILE_ID: &str = "vltava_file_id";
const PARTIAL: &str = "vltava_transaction";
const PROGRESS: &str = "vltava_snapshot";
const LOCKED_AT: &str = "vltava_snapshot_lock";

/// A position in the binlog of one server.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Position {
    pub file: Text,
    pub pos: u64,
    /// The id of the server that created the file, and the time. Other servers' files can have the same name.
    pub file_id: Option<(u32, u32)>,
}

impl Position {
    pub(super) fn new(file: &str, pos: u64) -> Position {
        Position { file: file.into(), pos, file_id: None }
    }

    /// A key for comparisons: the number at the end of the file's name, and the position within the file.
    pub(super) fn order(&self) -> (u64, u64) {
        (self.file.rsplit_once('.').and_then(|(_, number)| number.parse().ok()).unwrap_or(0), self.pos)
    }

    /// Whether a stored position, which may lack the file's identity, is `other`.
    pub(super) fn is(&self, other: &Position) -> bool {
        self.pos == other.pos && self.file == other.file && self.file_id.is_none_or(|id| Some(id) == other.file_id)
    }
}

impl Display for Position {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.file, self.pos)
    }
}

/// The progress of an unfinished snapshot, which reads the tables in the order of their names.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Cursor {
    pub table: String,
    /// The definition of the key that `last` belongs to.
    pub order: String,
    /// The key of the last row that was read from `table`.
    pub last: Option<RowKey>,
    /// Whether `table` has been read to its end.
    pub is_complete: bool,
    /// A checksum of the lists that chose the tables. The snapshot starts again if they change.
    pub selection: u32,
}

impl Cursor {
    pub(super) fn checksum(&self) -> u32 {
        checksum(&json!(self).to_string())
    }
}

/// The keys of a written offset that say where the stream continues.
pub(super) fn position_text(offset: &SourceOffset) -> String {
    json!(["file", "pos", "gtids"].map(|key| offset.get(key))).to_string()
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Offset {
    /// The end of the last complete transaction, or the BEGIN of a partly processed one.
    pub position: Position,
    /// The complete transactions, if the server has GTIDs.
    pub gtids: Option<GtidSet>,
    /// The processed events from BEGIN on, and the processed rows of the next event.
    pub processed: (u64, u64),
    /// The GTID of a partly processed transaction, and the checksum of its rows up to the end of that next event.
    pub partial: Option<(Text, u64)>,
    /// The server id in the last transaction's events. `seconds` is their time, since 1970.
    pub server_id: u64,
    pub seconds: u64,
    pub snapshot: Option<Cursor>,
    /// The [`Cursor::checksum`] at which an unfinished snapshot has last blocked commits.
    /// If a restart finds the same checksum, the snapshot has made no progress since, and it avoids another lock.
    pub locked_at: Option<u32>,
}

impl Offset {
    /// Parses an offset of this connector or of Debezium. A missing position or an invalid value is a fatal error.
    pub(super) fn read(stored: &SourceOffset) -> Result<Offset> {
        // Parses a value from its text, so a number can also be a string. A missing or null value is `None`.
        fn field<T>(stored: &SourceOffset, key: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>> {
            let Some(value) = stored.get(key).filter(|value| !value.is_null()) else { return Ok(None) };
            parse(value.as_str().unwrap_or(&value.to_string())).map(Some).ok_or_else(|| invalid(key))
        }

        let number = |key| field(stored, key, |text| text.parse::<u64>().ok());
        // Debezium writes a snapshot flag as a boolean, as a string, or as the snapshot's kind, `INITIAL`.
        let is_true =
            |key: &str| stored.get(key).is_some_and(|value| *value == true || *value == "true" || *value == "INITIAL");
        let file = stored.get("file").and_then(Value::as_str).filter(|file| !file.is_empty());
        let position = Position {
            file: file.ok_or_else(|| invalid("file"))?.into(),
            pos: number("pos")?.ok_or_else(|| invalid("pos"))?,
            // The value is a JSON array as text, because the values of an offset must be primitives.
            file_id: field(stored, FILE_ID, |text| serde_json::from_str(text).ok())?,
        };

        // Debezium's offsets have no cursor, so its unfinished snapshot starts at the first table.
        let cursor = field(stored, PROGRESS, |text| serde_json::from_str(text).ok())?.unwrap_or_default();
        Ok(Offset {
            position,
            gtids: field(stored, "gtids", GtidSet::parse)?,
            processed: (number("event")?.unwrap_or(0), number("row")?.unwrap_or(0)),
            partial: field(stored, PARTIAL, |text| {
                text.split_once(' ').and_then(|(gtid, sum)| Some((gtid.into(), sum.parse().ok()?)))
            })?,
            server_id: number("server_id")?.unwrap_or(0),
            seconds: number("ts_sec")?.unwrap_or(0),
            snapshot: (is_true("snapshot") && !is_true("snapshot_completed")).then_some(cursor),
            locked_at: field(stored, LOCKED_AT, |text| text.parse().ok())?,
        })
    }

    /// The offset to store. It leaves out the counters that are 0.
    pub(super) fn write(&self) -> SourceOffset {
        let Position { file, pos, file_id } = &self.position;
        let (event, row) = self.processed;
        let numbers = [("ts_sec", self.seconds), ("server_id", self.server_id), ("event", event), ("row", row)];
        let mut entries = vec![("file", json!(&**file)), ("pos", json!(pos))];
        entries
            .extend(numbers.into_iter().filter(|(_, number)| *number != 0).map(|(key, number)| (key, json!(number))));
        entries.extend(self.gtids.as_ref().map(|gtids| ("gtids", json!(gtids.to_string()))));
        // `partial` can be left from an earlier transaction. It counts only if rows of the present one are processed.
        let partial = self.partial.as_ref().filter(|_| row > 0);
        entries.extend(partial.map(|(gtid, sum)| (PARTIAL, json!(format!("{gtid} {sum}")))));
        // The values of an offset must be primitives.
        entries.extend(file_id.map(|id| (FILE_ID, json!(json!(id).to_string()))));
        if let Some(cursor) = &self.snapshot {
            entries.extend([("snapshot", json!("INITIAL")), (PROGRESS, json!(json!(cursor).to_string()))]);
            entries.extend(self.locked_at.map(|checksum| (LOCKED_AT, json!(checksum))));
        }
        entries.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

fn invalid(key: &str) -> Error {
    Error::fatal(format!(
        r#"the offset has no valid `{key}`; an offset looks like {{"file": "binlog.000003", "pos": 4}}"#
    ))
}
