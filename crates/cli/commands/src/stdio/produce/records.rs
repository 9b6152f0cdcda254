//! Turns what was read into the record to send. The check and the sending both use it, so they cannot disagree.

use super::Produce;
use crate::stdio::cells::Notes;
use crate::stdio::columns::Mapping;
use crate::stdio::json;
use crate::stdio::line_format::{LineFormat, Outgoing};
use crate::stdio::lines::{Line, warn_once};
use crate::stdio::positions::Positions;
use crate::stdio::registry::Encoding;

/// The index of a file, and a line in it.
pub(super) type Place = (usize, u64);

/// Where the JSON of a key or a value comes from, which decides what is doubted in it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Origin {
    Json,
    /// Its cells have been checked, apart from the JSON in them.
    Row,
    /// `consume` has decoded it, so it is a copy of what was stored.
    Copy,
}

pub(super) struct Records<'a> {
    flags: &'a Produce,
    encoding: &'a Encoding,
    format: LineFormat,
    mapping: Mapping,
    notes: Notes,
    skipped: Positions,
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
            position: 0,
        }
    }

    pub(super) fn forget_position(&mut self) {
        self.skipped = Positions::default();
    }

    /// `None` for a line that is no record, or whose record is skipped.
    pub(super) fn next(&mut self, line: Line) -> Result<Option<(Outgoing, Place)>, String> {
        let place = (line.file, line.number);
        if line.number == 1 {
            self.warn_of_other_form(&line);
        }
        let is_separated = self.format.key || self.format.headers;
        // A blank line has no separator, so it is no record.
        if is_separated && line.bytes.trim_ascii().is_empty() && self.format.record(&line.bytes, line.number).is_err() {
            return Ok(None);
        }
        self.position += 1;
        if self.skipped.contains(self.position) {
            return Ok(None);
        }

        let (mut record, origin) = self.parse(line)?;
        let flags = self.flags;
        if !flags.csv && flags.columns.names_columns() && record.value.is_some() {
            self.mapping.apply_to_object(&mut record, &mut self.notes).map_err(|why| self.error(place, &why))?;
            self.notes.take_new().iter().for_each(|note| warn_once(&flags.name_of(place.0), place.1, note));
        }
        let warn = |message: &str| terminal::warn(&self.error(place, message));
        let encoded = self.encoding.apply(self.completed(record), origin, &warn);
        encoded.map(|record| Some((record, place))).map_err(|why| self.error(place, &why))
    }

    pub(super) fn error(&self, (file, line): Place, reason: &str) -> String {
        self.in_file(file, format!("line {line}: {reason}"))
    }

    /// If there are several files, a message names the file.
    fn in_file(&self, file: usize, message: String) -> String {
        if self.flags.files.len() > 1 { format!("{}: {message}", self.flags.name_of(file)) } else { message }
    }

    fn parse(&self, line: Line) -> Result<(Outgoing, Origin), String> {
        let place = (line.file, line.number);
        if let Some(parsed) = line.parsed {
            return parsed.map(|record| (record, Origin::Row)).map_err(|why| self.error(place, &why));
        }
        if self.flags.whole_files {
            return Ok((Outgoing { value: Some(line.bytes), ..Outgoing::default() }, Origin::Json));
        }
        if self.flags.json_lines {
            let (record, is_decoded) =
                json::to_record(&line.bytes, self.encoding).map_err(|why| self.error(place, &why))?;
            return Ok((record, if is_decoded { Origin::Copy } else { Origin::Json }));
        }
        let record = self.format.record(&line.bytes, line.number).map_err(|why| self.in_file(line.file, why))?;
        Ok((record, Origin::Json))
    }

    /// The record with what all records have.
    fn completed(&self, mut record: Outgoing) -> Outgoing {
        let flags = self.flags;
        record.key = record.key.or_else(|| flags.key.as_ref().map(|key| key.clone().into_bytes()));
        let headers = flags.header.iter().map(|(name, value)| (name.clone(), Some(value.clone().into_bytes())));
        record.headers.extend(headers);
        record.partition = record.partition.filter(|_| !flags.ignore_partitions).or(flags.partition);
        record.timestamp_ms = record.timestamp_ms.or(flags.timestamp);
        record
    }

    /// Warns if the first line of an input shows that its lines are not records.
    fn warn_of_other_form(&self, first: &Line) {
        let flags = self.flags;
        if flags.whole_files || flags.csv || flags.json_values {
            return;
        }
        let has_separator = self.format.key || self.format.headers;
        let is_csv = |extension: &std::ffi::OsStr| ["csv", "tsv"].iter().any(|it| extension.eq_ignore_ascii_case(it));
        let is_open = matches!(
            first.bytes.trim_ascii(),
            [b'{' | b'['] | [b'{', b'"', .., b',' | b'{' | b'['] | [b'[', b'{'] | [b'[', b'{', b'"', .., b',']
        );
        let message = if is_open {
            "this looks like JSON that spans lines, but each line is a record; --json-values sends each value, and \
             --whole-files each file"
        } else if !has_separator && flags.files.get(first.file).and_then(|file| file.extension()).is_some_and(is_csv) {
            "each line is a record, also a header; --csv sends the rows as JSON"
        } else {
            return;
        };
        warn_once(&flags.name_of(first.file), 1, message);
    }
}
