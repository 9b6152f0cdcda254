//! Turns what was read into the record to send. The check and the sending both use it, so they cannot disagree.

use serde_json::value::RawValue;

use super::Produce;
use crate::produce_consume::cells::Notes;
use crate::produce_consume::columns::Mapping;
use crate::produce_consume::json;
use crate::produce_consume::line_format::{LineFormat, Outgoing};
use crate::produce_consume::lines::{Line, warn_once};
use crate::produce_consume::positions::Positions;
use crate::produce_consume::registry::Encoding;

/// The index of a file, and a line in it.
pub(super) type FileLine = (usize, u64);

/// Where the JSON of a key or a value comes from. This decides which of its fields are checked for likely mistakes.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Origin {
    /// The input itself, such as a line or a file. This is also the origin of input that is not JSON.
    Json,
    /// A CSV row. Its cells have been checked, apart from the JSON in them.
    Row,
    /// `consume` has decoded it, so it is a copy of what was stored.
    Copy,
    /// An export of the console has marked its record as aborted, so it is not sent.
    Aborted,
}

pub(super) struct Records<'a> {
    flags: &'a Produce,
    encoding: &'a Encoding,
    /// How a line splits into headers, key and value.
    format: LineFormat,
    /// Which members of a JSON value become the key, the timestamp or the partition.
    mapping: Mapping,
    /// The assumptions about those members, each of which gets one warning.
    notes: Notes,
    skipped: Positions,
    /// The names in `--skip-column` that no JSON value has had as a member so far. `None` before the first value.
    unseen: Option<Vec<String>>,
    /// The number of records that were read, with the skipped and the invalid ones.
    pub(super) position: u64,
}

impl<'a> Records<'a> {
    pub(super) fn new(flags: &'a Produce, encoding: &'a Encoding) -> Records<'a> {
        let format = LineFormat {
            key: flags.key_separator.is_some(),
            key_separator: flags.key_separator.clone().unwrap_or_default(),
            headers: flags.header_separator.is_some(),
            headers_delimiter: flags.header_separator.clone().unwrap_or_default(),
            null_marker: flags.null.clone(),
            ..LineFormat::default()
        };
        let skipped = flags.skip_records.clone().unwrap_or_default();
        Records {
            flags,
            encoding,
            format,
            mapping: flags.mapping(encoding),
            notes: Notes::default(),
            skipped,
            unseen: None,
            position: 0,
        }
    }

    /// Replaces the set of records to skip. A position is a record's number in the input, counted from 1.
    pub(super) fn skip(&mut self, positions: Positions) {
        self.skipped = positions;
    }

    /// A message for each member that `--skip-column` names and no JSON value had. A misspelt one would be sent.
    pub(super) fn unseen_columns(&self) -> Vec<String> {
        let message = |name| format!("no value has the member '{name}', which --skip-column names");
        self.unseen.iter().flatten().map(message).collect()
    }

    /// `None` for a line that is no record, or whose record is skipped.
    /// Otherwise it returns the encoded record with its file and line. An error is a message that names the line.
    pub(super) fn next(&mut self, line: Line) -> Result<Option<(Outgoing, FileLine)>, String> {
        let place = (line.file, line.number);
        if line.number == 1 {
            self.warn_of_other_form(&line);
        }
        let is_separated = self.format.key || self.format.headers;
        // A blank line that lacks the required separator is no record. If no separator is required, it is an empty
        // value.
        if is_separated && line.bytes.trim_ascii().is_empty() && self.format.record(&line.bytes, line.number).is_err() {
            return Ok(None);
        }
        self.position += 1;
        if self.skipped.contains(self.position) {
            return Ok(None);
        }

        let (mut record, origin) = self.parse(line)?;
        if origin == Origin::Aborted {
            warn_once(&self.flags.name_of(place.0), place.1, "records that are marked as aborted are skipped");
            return Ok(None);
        }
        let flags = self.flags;
        // `names_columns` is true if a flag such as `--key-column` names a member. The CSV reader has applied these
        // flags itself, and a tombstone has no members.
        if !flags.csv && flags.columns.names_columns() && record.value.is_some() {
            let unseen = self.unseen.get_or_insert_with(|| flags.columns.skip_column.clone());
            // This moves the named members into the key, the timestamp or the partition, or drops them. It removes each
            // name that it finds from `unseen`.
            self.mapping
                .apply_to_object(&mut record, unseen, &mut self.notes)
                .map_err(|why| self.error(place, &why))?;
            for note in self.notes.take_new().iter() {
                warn_once(&flags.name_of(place.0), place.1, note.text);
            }
        }

        let warn = |message: &str| terminal::warn(&self.error(place, message));
        // `apply` encodes the key and the value if they have a schema. `notation` has the flags that say how the input
        // writes nulls, numbers and times.
        let encoded = self.encoding.apply(self.completed(record), origin, &self.mapping.flags.notation, &warn);
        encoded.map(|record| Some((record, place))).map_err(|why| self.error(place, &why))
    }

    pub(super) fn error(&self, (file, line): FileLine, reason: &str) -> String {
        self.in_file(file, format!("line {line}: {reason}"))
    }

    /// If there are several files, a message names the file.
    fn in_file(&self, file: usize, message: String) -> String {
        if self.flags.files.len() > 1 { format!("{}: {message}", self.flags.name_of(file)) } else { message }
    }

    /// The record of a line, before the flags' defaults and the schemas apply. A CSV row arrives already parsed.
    fn parse(&self, line: Line) -> Result<(Outgoing, Origin), String> {
        let place = (line.file, line.number);
        if let Some(parsed) = line.parsed {
            return parsed.map(|record| (record, Origin::Row)).map_err(|why| self.error(place, &why));
        }
        if self.flags.whole_files {
            return Ok((Outgoing { value: Some(line.bytes), ..Outgoing::default() }, Origin::Json));
        }
        if self.flags.json_lines {
            return json::to_record(&line.bytes, self.encoding).map_err(|why| self.error(place, &why));
        }
        // The format's error already has the line number.
        let record = self.format.record(&line.bytes, line.number).map_err(|why| self.in_file(line.file, why))?;
        Ok((record, Origin::Json))
    }

    /// Adds the headers of `--header`, and fills in the key, the partition and the timestamp from their flags.
    fn completed(&self, mut record: Outgoing) -> Outgoing {
        let flags = self.flags;
        record.key = record.key.or_else(|| flags.key.as_ref().map(|key| key.clone().into_bytes()));
        let headers = flags.header.iter().map(|(name, value)| (name.clone(), Some(value.clone().into_bytes())));
        record.headers.extend(headers);
        record.partition = record.partition.filter(|_| !flags.ignore_partitions).or(flags.partition);
        record.timestamp_ms = record.timestamp_ms.or(flags.timestamp);
        record
    }

    /// Warns if a file's name promises JSON, and a line that nothing else parses is not one record of that.
    pub(super) fn warn_of_broken_json(&self, line: &Line) {
        let flags = self.flags;
        let is_parsed =
            flags.whole_files || flags.csv || flags.json_values || flags.json_lines || self.encoding.encodes("value");
        let extension = flags.files.get(line.file).and_then(|file| file.extension()).unwrap_or_default();
        if is_parsed
            || self.format.key
            || self.format.headers
            || !["jsonl", "ndjson", "json"].iter().any(|known| extension == *known)
        {
            return;
        }
        let message = match serde_json::from_slice::<&RawValue>(&line.bytes) {
            Err(_) => "the line is not valid JSON, and is sent as it is",
            Ok(json) if extension == "json" && json.get().starts_with('[') => {
                "the array is one record; --json-values sends each item"
            }
            Ok(_) => return,
        };
        warn_once(&flags.name_of(line.file), line.number, message);
    }

    /// Warns if the first line of an input shows that its lines are not records.
    fn warn_of_other_form(&self, first: &Line) {
        let flags = self.flags;
        if flags.whole_files || flags.csv || flags.json_values {
            return;
        }
        let has_separator = self.format.key || self.format.headers;
        let is_csv =
            |extension: &std::ffi::OsStr| ["csv", "tsv"].iter().any(|known| extension.eq_ignore_ascii_case(known));
        // The line opens an object or an array, and ends where JSON must continue.
        let is_unclosed_json = matches!(
            first.bytes.trim_ascii(),
            [b'{' | b'['] | [b'{', b'"', .., b',' | b'{' | b'['] | [b'[', b'{'] | [b'[', b'{', b'"', .., b',']
        );
        let message = if is_unclosed_json {
            "this looks like JSON that spans lines, but each line is a record; --json-values sends each value, and \
             --whole-files each file"
        } else if !flags.json_lines && is_export(&first.bytes) {
            "this looks like the output of `consume --json`, and each line is sent as a value; --json-lines restores the records"
        } else if !has_separator && flags.files.get(first.file).and_then(|file| file.extension()).is_some_and(is_csv) {
            "each line is a record, also a header; --csv sends the rows as JSON"
        } else {
            return;
        };
        warn_once(&flags.name_of(first.file), 1, message);
    }
}

/// Whether a line has the members that `consume --json` prints.
fn is_export(line: &[u8]) -> bool {
    let members = record_filter::members(line).unwrap_or_default();
    ["offset", "timestamp_type", "value"]
        .iter()
        .all(|name| members.iter().any(|(member, _)| **member == *name.as_bytes()))
}
