//! `vltava log dump PATH…`: prints the content of log files.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use batch::{BatchView, Records};
use bytes::Bytes;
use clap::Args;
use runtime::Disk;
use serde_json::{Value, json};
use storage::inspect::{BatchFile, Corruption, FileKind, Found, SmallFile, read_small};
use terminal::exit::Failure;
use terminal::output::dash;

use super::control_records::document;
use super::described::Decoder;
use super::files::{find, topic_of};

/// Print the contents of segments, indexes, snapshots, checkpoints and metadata files.
#[derive(Debug, Args)]
#[command(
    after_help = "Corrupt data is reported with its file position. The rest is still read, and the exit code is 1.

Examples:
  vltava log dump /data/orders-0                             all files of a partition
  vltava log dump /data/orders-0/00000000000000000000.log --records
  vltava log dump /data/__cluster_metadata-0 --records       the cluster's metadata, record by record
  vltava log dump /data --json"
)]
pub(super) struct Dump {
    /// Files, partition directories or log directories.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Also print the records in each batch.
    #[arg(short, long)]
    records: bool,
    /// With --records: print keys, values and header values in Base64, which keeps every byte. Internal topics are decoded
    /// as usual.
    #[arg(long, requires = "records")]
    base64: bool,
    /// Print one JSON document instead of text.
    #[arg(long)]
    json: bool,
}

impl Dump {
    pub(super) fn run(self) -> Result<ExitCode, Failure> {
        let files = find(&self.paths)?;
        let out = BufWriter::new(io::stdout().lock());
        let mut printer = Printer { out, json: self.json, any: false, damages: Vec::new() };
        match self.print(&files, &mut printer) {
            // The reader has closed the pipe, as `head` does, which is no failure.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
            Err(error) => Err(error.into()),
            Ok(()) => {
                // The text or the JSON document already lists the corruptions.
                match printer.damages.len() {
                    0 => return Ok(ExitCode::SUCCESS),
                    _ if self.json => {}
                    1 => terminal::error("found corrupt data at one position, marked with !!"),
                    count => terminal::error(&format!("found corrupt data at {count} positions, marked with !!")),
                }
                Ok(ExitCode::FAILURE)
            }
        }
    }

    /// Prints all files. One that cannot be read counts as corruption, and the dump continues with the next.
    fn print(&self, files: &[(PathBuf, FileKind)], printer: &mut Printer<impl Write>) -> io::Result<()> {
        let disk = Disk::os();
        printer.begin()?;
        for (path, kind) in files {
            // A `Checkpoint` is a metadata snapshot, which consists of record batches as a segment does.
            let read = match kind {
                FileKind::Log | FileKind::Checkpoint => self.batches(&disk, path, *kind, printer),
                kind => small(&disk, path, *kind, printer),
            };
            match read {
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Err(error),
                Err(error) => {
                    printer.damage(path, Corruption { position: 0, reason: format!("cannot be read: {error}") })?
                }
                Ok(()) => {}
            }
        }
        printer.end()
    }

    /// Prints the batches of a segment or a metadata snapshot and, with `--records`, the records of each intact batch.
    fn batches(&self, disk: &Disk, path: &Path, kind: FileKind, printer: &mut Printer<impl Write>) -> io::Result<()> {
        // The decoder turns keys and values into text. The directory's name gives the topic, and the records of
        // internal topics are decoded by their schemas.
        let decoder = match kind {
            FileKind::Checkpoint => Decoder::ClusterMetadata,
            _ => topic_of(path).map_or(Decoder::Text, |topic| Decoder::for_topic(&topic)),
        };
        let mut file = BatchFile::open(disk, path)?;
        printer.file(path, kind)?;
        // A read error must end the file's section too, or the JSON would be malformed.
        while let Some(found) = file.next_found().or_else(|error| printer.file_end().and(Err(error)))? {
            match found {
                Found::Corruption(damage) => printer.damage(path, damage)?,
                Found::Batch { position, bytes } => {
                    // `next_found` has parsed the batch already, and reports a malformed one as `Found::Corruption`.
                    let Ok(batch) = BatchView::parse_stored(&bytes) else { continue };
                    let crc_check = batch.check_crc();
                    printer.batch(position, &batch, crc_check.is_ok())?;
                    match crc_check {
                        Err(error) => printer.damage(path, Corruption { position, reason: error.to_string() })?,
                        Ok(()) if self.records => self.records(path, position, &bytes, decoder, printer)?,
                        Ok(()) => {}
                    }
                }
            }
        }
        printer.file_end()
    }

    /// Prints the records of the batch at this file position, up to the first one that is corrupt.
    fn records(
        &self,
        path: &Path,
        position: u64,
        bytes: &Bytes,
        decoder: Decoder,
        printer: &mut Printer<impl Write>,
    ) -> io::Result<()> {
        let corruption = |reason: String| Corruption { position, reason };
        let records = match Records::new(bytes) {
            Ok(records) => records,
            Err(error) => return printer.damage(path, corruption(error.to_string())),
        };
        let is_control = records.header().is_control();
        for record in records {
            match record {
                Err(error) => return printer.damage(path, corruption(error.to_string())),
                // `shows_bytes` is false for records that can contain secrets, which Base64 would reveal.
                Ok(record) if self.base64 && !is_control && decoder.shows_bytes(record.value.as_ref()) => {
                    printer.exact_record(&record)?;
                }
                Ok(record) => {
                    // The JSON form of a control record takes the place of its key.
                    let (key, value) = match is_control {
                        true => (Some(document(&record)), None),
                        false => decoder.texts(record.key.as_ref(), record.value.as_ref()),
                    };
                    let is_decoded = is_control || decoder != Decoder::Text;
                    printer.record(&record, key, value, is_decoded)?;
                }
            }
        }
        Ok(())
    }
}

/// Prints a file that has no record batches, such as an index, and then the corruptions in it. Unlike a segment, it is
/// read as a whole before anything is printed.
fn small(disk: &Disk, path: &Path, kind: FileKind, printer: &mut Printer<impl Write>) -> io::Result<()> {
    let (content, damages) = read_small(disk, path, kind)?;
    printer.file(path, kind)?;

    match content {
        SmallFile::OffsetIndex(entries) => {
            for (offset, position) in entries {
                printer.entry(
                    &format!("offset {offset} position {position}"),
                    &json!({ "offset": offset, "position": position }),
                )?;
            }
        }
        SmallFile::TimeIndex(entries) => {
            for (timestamp, offset) in entries {
                let text = format!("timestamp {timestamp} offset {offset}");
                printer.entry(&text, &json!({ "timestamp_ms": timestamp, "offset": offset }))?;
            }
        }
        SmallFile::TxnIndex(entries) => {
            for entry in entries {
                let text = format!(
                    "producer {} aborted {} to {}, last stable {}",
                    entry.producer_id, entry.first_offset, entry.last_offset, entry.last_stable_offset
                );
                printer.entry(
                    &text,
                    &json!({
                        "producer_id": entry.producer_id, "first_offset": entry.first_offset, "last_offset": entry.last_offset,
                        "last_stable_offset": entry.last_stable_offset,
                    }),
                )?;
            }
        }
        SmallFile::ProducerSnapshot(entries) => {
            for entry in entries {
                // A negative offset means that the producer has no open transaction. `dash` prints that as `-`.
                let open = Some(entry.transaction_first_offset).filter(|offset| *offset >= 0);
                let text = format!(
                    "producer {} epoch {} last sequence {} last offset {} coordinator epoch {} transaction from {} at {}",
                    entry.producer_id,
                    entry.epoch,
                    entry.last_sequence,
                    entry.last_offset,
                    entry.coordinator_epoch,
                    dash(open),
                    entry.timestamp_ms
                );
                printer.entry(
                    &text,
                    &json!({
                        "producer_id": entry.producer_id, "epoch": entry.epoch, "last_sequence": entry.last_sequence,
                        "last_offset": entry.last_offset, "offset_delta": entry.offset_delta, "timestamp_ms": entry.timestamp_ms,
                        "coordinator_epoch": entry.coordinator_epoch, "transaction_first_offset": open,
                    }),
                )?;
            }
        }
        SmallFile::LeaderEpochs(entries) => {
            for (epoch, offset) in entries {
                printer.entry(
                    &format!("epoch {epoch} from offset {offset}"),
                    &json!({ "epoch": epoch, "offset": offset }),
                )?;
            }
        }
        SmallFile::PartitionMetadata(id) => {
            printer.entry(&format!("topic id {id}"), &json!({ "topic_id": id.to_string() }))?
        }
        SmallFile::OffsetCheckpoint(entries) => {
            for (topic, partition, offset) in entries {
                let text = format!("{topic}-{partition} offset {offset}");
                printer.entry(&text, &json!({ "topic": topic, "partition": partition, "offset": offset }))?;
            }
        }
        SmallFile::Text(lines) => {
            for line in lines {
                printer.entry(&line, &json!({ "line": line }))?;
            }
        }
    }

    for damage in damages {
        printer.damage(path, damage)?;
    }
    printer.file_end()
}

/// Writes as it reads: logs are larger than memory.
struct Printer<W> {
    out: W,
    json: bool,
    /// Whether the current list has an element already.
    any: bool,
    damages: Vec<(PathBuf, Corruption)>,
}

impl<W: Write> Printer<W> {
    fn begin(&mut self) -> io::Result<()> {
        if self.json { write!(self.out, "{{\"files\":[") } else { Ok(()) }
    }

    /// Starts the section of a file. In JSON this opens the list of its entries, which starts empty.
    fn file(&mut self, path: &Path, kind: FileKind) -> io::Result<()> {
        let first = !std::mem::replace(&mut self.any, true);
        if self.json {
            let comma = if first { "" } else { "," };
            let path = json!(path.display().to_string());
            let kind = json!(kind.name());
            self.any = false;
            write!(self.out, "{comma}\n{{\"path\":{path},\"kind\":{kind},\"entries\":[")
        } else {
            let gap = if first { "" } else { "\n" };
            writeln!(self.out, "{gap}{}", terminal::bold(&format!("{} ({})", path.display(), kind.name())))
        }
    }

    fn file_end(&mut self) -> io::Result<()> {
        // The current list is that of the files again, and it has this file.
        self.any = true;
        if self.json { write!(self.out, "]}}") } else { Ok(()) }
    }

    /// Ends the document with the list of corruptions.
    fn end(&mut self) -> io::Result<()> {
        if self.json {
            let errors = self.damages.iter().map(|(path, damage)| {
                json!({
                    "kind": "file", "name": path.display().to_string(), "code": null, "position": damage.position,
                    "message": damage.reason,
                })
            });
            let errors: Vec<Value> = errors.collect();
            writeln!(self.out, "],\n\"errors\":{}}}", Value::Array(errors))?;
        }
        self.out.flush()
    }

    /// Prints one entry of the current file: `document` in JSON output, and otherwise `text`.
    fn entry(&mut self, text: &str, document: &Value) -> io::Result<()> {
        if self.json {
            let comma = if std::mem::replace(&mut self.any, true) { "," } else { "" };
            write!(self.out, "{comma}\n  {document}")
        } else {
            // Escape control characters, so that a record can neither control the terminal nor start a new line.
            writeln!(self.out, "  {}", terminal::visible(text))
        }
    }

    /// Records a corruption. Text output shows it at once, and JSON output lists it at the end.
    fn damage(&mut self, path: &Path, damage: Corruption) -> io::Result<()> {
        if !self.json {
            writeln!(self.out, "  !! at {}: {}", damage.position, damage.reason)?;
        }
        self.damages.push((path.to_owned(), damage));
        Ok(())
    }

    /// Prints a batch's header. `valid` says whether its CRC is correct.
    fn batch(&mut self, position: u64, batch: &BatchView<'_>, valid: bool) -> io::Result<()> {
        let codec = batch.codec().map_or("unknown", |codec| codec.name());
        let mut text = format!(
            "{}..{} at {position}: {}, {} bytes, epoch {}, {codec}",
            batch.base_offset(),
            batch.last_offset(),
            terminal::output::counted(batch.count(), "record"),
            batch.size(),
            batch.leader_epoch()
        );
        if batch.has_producer_id() {
            text.push_str(&format!(
                ", producer {} epoch {} sequence {}",
                batch.producer_id(),
                batch.producer_epoch(),
                batch.base_sequence()
            ));
        }
        text.push_str(if batch.is_transactional() { ", transactional" } else { "" });
        text.push_str(if batch.is_control() { ", control" } else { "" });
        text.push_str(if valid { "" } else { ", CRC WRONG" });

        self.entry(
            &text,
            &json!({
                "position": position, "base_offset": batch.base_offset(), "last_offset": batch.last_offset(),
                "records": batch.count(), "size": batch.size(), "leader_epoch": batch.leader_epoch(), "codec": codec,
                "producer_id": batch.producer_id(), "producer_epoch": batch.producer_epoch(),
                "base_sequence": batch.base_sequence(), "transactional": batch.is_transactional(),
                "control": batch.is_control(), "timestamp_type": format!("{:?}", batch.timestamp_type()),
                "max_timestamp_ms": batch.max_timestamp(), "crc_valid": valid,
            }),
        )
    }

    /// Prints a record with its key, value and headers in Base64. It is a JSON object in text output too.
    fn exact_record(&mut self, record: &batch::Record) -> io::Result<()> {
        let encode = |bytes: Option<&Bytes>| bytes.map(|bytes| STANDARD.encode(bytes));
        let headers = record.headers.iter().map(|header| {
            json!({ "key": String::from_utf8_lossy(&header.key), "key_base64": encode(Some(&header.key)), "value_base64": encode(header.value.as_ref()) })
        });
        let document = json!({
            "offset": record.offset, "timestamp_ms": record.timestamp, "key_base64": encode(record.key.as_ref()),
            "value_base64": encode(record.value.as_ref()), "headers": headers.collect::<Vec<_>>(),
        });
        self.entry(&format!("    {document}"), &document)
    }

    /// Prints a record with the given texts of its key and value. With `is_decoded`, these texts come from a decoder,
    /// and JSON output embeds them as JSON instead of as strings.
    fn record(
        &mut self,
        record: &batch::Record,
        key: Option<String>,
        value: Option<String>,
        is_decoded: bool,
    ) -> io::Result<()> {
        let headers: Vec<String> =
            record.headers.iter().map(|header| String::from_utf8_lossy(&header.key).into_owned()).collect();
        let mut text = format!("    {} at {}", record.offset, record.timestamp);
        if !headers.is_empty() {
            text.push_str(&format!(" headers {}", headers.join(",")));
        }
        if let Some(key) = &key {
            text.push_str(&format!(" key {key}"));
        }
        match &value {
            Some(value) => text.push_str(&format!(" value {value}")),
            None if key.is_some() && record.value.is_none() => text.push_str(" (deleted)"),
            None => {}
        }

        // User data stays a string. Parsed as JSON, `null` would look like a tombstone and long numbers would be
        // rounded.
        let parsed = |text: &Option<String>| match text {
            Some(text) if is_decoded => serde_json::from_str(text).unwrap_or(json!(text)),
            text => json!(text),
        };
        self.entry(
            &text,
            &json!({
                "offset": record.offset, "timestamp_ms": record.timestamp, "headers": headers, "key": parsed(&key),
                "value": parsed(&value),
            }),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_well_formed_after_a_read_error() {
        // A directory can be opened, but not read.
        let files = [(PathBuf::from(env!("CARGO_MANIFEST_DIR")), FileKind::Log)];
        let dump = Dump { paths: Vec::new(), records: false, base64: false, json: true };
        let mut printer = Printer { out: Vec::<u8>::new(), json: true, any: false, damages: Vec::new() };
        dump.print(&files, &mut printer).unwrap();

        let printed: Value = serde_json::from_slice(&printer.out).unwrap();
        assert_eq!(printed["errors"][0]["kind"], "file");
    }
}
