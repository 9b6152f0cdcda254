//! `vltava log verify PATH…`: checks log files for corruption.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use batch::{BatchView, ControlRecordType, Records, control_record_type};
use bytes::Bytes;
use clap::Args;
use runtime::Disk;
use serde_json::{Value, json};
use storage::GapVerdict;
use storage::inspect::{
    BatchFile, Corruption, FileKind, Found, Gap, JournalReport, LogOutline, SegmentReport, read_small, verify_journals,
    verify_segment,
};
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash};
use types::CLUSTER_METADATA;

use super::files::{find, topic_of};

/// Verify batches, CRCs, offset order, missing offsets, index entries and metadata records.
#[derive(Debug, Args)]
#[command(after_help = "Reads all files without changing them. The exit code is 1 if any data is corrupt or missing.

Examples:
  vltava log verify /data
  vltava log verify /data/orders-0 --json")]
pub(super) struct Verify {
    /// Files, partition directories or log directories.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Print one JSON document instead of text.
    #[arg(long)]
    json: bool,
}

/// What was counted in a segment or a snapshot.
#[derive(Default)]
struct Counted {
    batches: u64,
    records: u64,
    offsets: Option<(i64, i64)>,
    /// The gaps that the files neither explain nor show to be losses.
    unconfirmed: Vec<Gap>,
}

/// The outline of each partition directory that was read so far: what its file names and checkpoints say about its
/// offsets, which decides whether a gap is a loss.
#[derive(Default)]
struct Outlines(BTreeMap<PathBuf, LogOutline>);

impl Outlines {
    /// Verifies a segment, and finds the gaps in it and after it.
    /// `progress` gets the number of bytes that are checked and the length of the file.
    fn verify(
        &mut self,
        disk: &Disk,
        segment: &Path,
        progress: impl Fn(u64, u64),
    ) -> std::io::Result<(SegmentReport, Vec<Gap>)> {
        // A file may be named from within its directory.
        let mut directory = std::path::absolute(segment)?;
        directory.pop();
        let verify = |outline: &LogOutline| {
            let report = verify_segment(disk, segment, &progress)?;
            let gaps = outline.gaps(segment, &report);
            Ok::<_, std::io::Error>((report, gaps))
        };

        if let Some(outline) = self.0.get(&directory) {
            let (report, gaps) = verify(outline)?;
            // A running broker may have compacted the log since the directory was read, so a loss is checked again.
            if gaps.iter().all(|gap| gap.verdict != GapVerdict::Lost) {
                return Ok((report, gaps));
            }
        }
        let outline = LogOutline::read(disk, &directory)?;
        let verified = verify(&outline);
        self.0.insert(directory, outline);
        verified
    }
}

impl Verify {
    /// Checks the Kafka files at or below the paths, and the journals (write-ahead logs) of their log directories.
    pub(super) fn run(self) -> Result<ExitCode, Failure> {
        let disk = Disk::os();
        let files = find(&self.paths)?;
        let mut table = Table::new(&["FILE", "KIND", "BATCHES", "RECORDS", "FIRST", "LAST", "DAMAGES"]);
        // `table` is for the text output. `rows` is for `--json`, and includes intact files of every kind.
        let mut rows = Vec::new();
        let mut corruptions: Vec<(PathBuf, Corruption)> = Vec::new();
        let mut outlines = Outlines::default();
        let mut notes = Vec::new();

        let segments: BTreeSet<&PathBuf> =
            files.iter().filter(|(_, kind)| *kind == FileKind::Log).map(|(path, _)| path).collect();
        for (index, (path, kind)) in files.iter().enumerate() {
            // An index is checked together with its segment.
            let is_index = matches!(kind, FileKind::OffsetIndex | FileKind::TimeIndex | FileKind::TxnIndex);
            if is_index && segments.contains(&path.with_extension("log")) {
                continue;
            }

            let of_all = format!("{} of {} files", index + 1, files.len());
            let (counted, file_corruptions) = check(&disk, path, *kind, &of_all, &mut outlines);
            // An unconfirmed gap is a range of missing offsets that compaction may explain. It gets a note and is no
            // corruption. The JSON has its first and its last offset.
            notes.extend(describe_unconfirmed(path, &counted.unconfirmed));
            let unconfirmed = counted.unconfirmed.iter().map(|gap| [gap.offsets.start, gap.offsets.end - 1]);
            let unconfirmed: Vec<_> = unconfirmed.collect();

            // Segments and metadata snapshots (`Checkpoint`) always get a row, and other files only if they are
            // corrupt.
            if matches!(kind, FileKind::Log | FileKind::Checkpoint) || !file_corruptions.is_empty() {
                let is_batches = matches!(kind, FileKind::Log | FileKind::Checkpoint);
                let number = |count: u64| if is_batches { count.to_string() } else { "-".to_owned() };
                table.row([
                    path.display().to_string(),
                    kind.name().to_owned(),
                    number(counted.batches),
                    number(counted.records),
                    dash(counted.offsets.map(|(first, _)| first)),
                    dash(counted.offsets.map(|(_, last)| last)),
                    file_corruptions.len().to_string(),
                ]);
            }
            rows.push(json!({
                "path": path.display().to_string(), "kind": kind.name(), "batches": counted.batches,
                "records": counted.records, "first_offset": counted.offsets.map(|(first, _)| first),
                "last_offset": counted.offsets.map(|(_, last)| last), "damages": file_corruptions.len(),
                "unconfirmed_gaps": unconfirmed,
            }));
            corruptions.extend(file_corruptions);
        }

        let journals = journals(&disk, &files);
        terminal::end_progress();

        let mut report = Report::new();
        report.table(&table, "no segments");
        for note in notes {
            report.line(note);
        }
        corruptions.extend(report_journals(&mut report, journals));
        report.line(match corruptions.len() {
            0 => format!("{} files, no corruption", files.len()),
            count => format!("{} files, {count} corrupt positions", files.len()),
        });

        report.set("files", Value::Array(rows));
        for (path, damage) in corruptions {
            let place = format!("{} at {}", path.display(), damage.position);
            // `refuse` records a failure, which makes the exit code 1.
            report.refuse("file", place, damage.reason);
        }
        Ok(report.print(self.json)?)
    }
}

/// A note about the file's gaps that may or may not be losses. `None` if it has none.
fn describe_unconfirmed(path: &Path, gaps: &[Gap]) -> Option<String> {
    let (first, others) = gaps.split_first()?;
    let more = if others.is_empty() { String::new() } else { format!(", and has {} more gaps", others.len()) };
    Some(format!(
        "{} has no records at offsets {} to {}{more}; only another replica can show whether compaction removed them",
        path.display(),
        first.offsets.start,
        first.offsets.end - 1
    ))
}

/// Checks the journals of the log directories that these files are in.
/// A journal is the write-ahead log of a log directory. A `meta.properties` among the files identifies such a
/// directory.
fn journals(disk: &Disk, files: &[(PathBuf, FileKind)]) -> Vec<JournalReport> {
    let identities = files.iter().filter(|(_, kind)| *kind == FileKind::MetaProperties);
    identities.filter_map(|(path, _)| path.parent()).flat_map(|directory| verify_journals(disk, directory)).collect()
}

/// Adds the journals to the report, and returns what is wrong with them.
fn report_journals(report: &mut Report, journals: Vec<JournalReport>) -> Vec<(PathBuf, Corruption)> {
    let mut rows = Vec::new();
    let mut found = Vec::new();
    for JournalReport { path, segments, corruptions, .. } in journals {
        let name = path.display().to_string();
        if segments > 0 {
            report.line(format!("{name} covers {segments} segments; a start replays it, and a clean stop removes it"));
        }
        rows.push(json!({ "path": name, "segments": segments, "damages": corruptions.len() }));
        found.extend(corruptions.into_iter().map(|damage| (path.clone(), damage)));
    }
    report.set("journals", Value::Array(rows));
    found
}

/// Checks one file, and returns its counts and each corruption with the file that has it. A read error counts as
/// corruption. `of_all` is the start of the progress line, such as `3 of 20 files`.
fn check(
    disk: &Disk,
    path: &Path,
    kind: FileKind,
    of_all: &str,
    outlines: &mut Outlines,
) -> (Counted, Vec<(PathBuf, Corruption)>) {
    let progress = |done: u64, length: u64| {
        // An empty file counts as done.
        let percent = (done * 100).checked_div(length).unwrap_or(100);
        terminal::progress(&format!("{of_all}: {} {percent} %", path.display()));
    };
    let is_metadata = kind == FileKind::Checkpoint || topic_of(path).as_deref() == Some(CLUSTER_METADATA);
    let checked = match kind {
        FileKind::Log => outlines.verify(disk, path, progress).and_then(|(report, gaps)| {
            let (lost, unconfirmed): (Vec<_>, _) = gaps.into_iter().partition(|gap| gap.verdict == GapVerdict::Lost);
            let mut corruptions = report.corruptions;
            for Gap { position, offsets, .. } in lost {
                let reason = format!("offsets {} to {} are missing", offsets.start, offsets.end - 1);
                corruptions.push((path.to_owned(), Corruption { position, reason }));
            }
            if is_metadata {
                corruptions.extend(undecodable(disk, path)?);
            }
            Ok((
                Counted { batches: report.batches, records: report.records, offsets: report.offsets, unconfirmed },
                corruptions,
            ))
        }),
        FileKind::Checkpoint => snapshot(disk, path),
        // An index whose segment is not among the files, or a file that is checked on its own.
        kind => read_small(disk, path, kind).map(|(_, corruptions)| {
            (Counted::default(), corruptions.into_iter().map(|damage| (path.to_owned(), damage)).collect())
        }),
    };
    checked.unwrap_or_else(|error| {
        let damage = Corruption { position: 0, reason: format!("cannot be read: {error}") };
        (Counted::default(), vec![(path.to_owned(), damage)])
    })
}

/// Checks a metadata snapshot: complete batches, known records, and the footer.
fn snapshot(disk: &Disk, path: &Path) -> std::io::Result<(Counted, Vec<(PathBuf, Corruption)>)> {
    let mut counted = Counted::default();
    let mut corruptions = Vec::new();
    // A snapshot is complete if its last intact batch ends with the footer.
    let mut is_complete = false;
    let mut file = BatchFile::open(disk, path)?;

    while let Some(found) = file.next_found()? {
        match found {
            Found::Corruption(damage) => corruptions.push((path.to_owned(), damage)),
            Found::Batch { position, bytes } => {
                // `parse` rejects record formats 0 and 1, which a segment may have but a snapshot may not.
                let batch = match BatchView::parse(&bytes) {
                    Ok(batch) => batch,
                    Err(error) => {
                        corruptions.push((path.to_owned(), Corruption { position, reason: error.to_string() }));
                        continue;
                    }
                };
                match batch.check_crc() {
                    Err(error) => {
                        corruptions.push((path.to_owned(), Corruption { position, reason: error.to_string() }))
                    }
                    Ok(()) => {
                        let first = counted.offsets.map_or(batch.base_offset(), |(first, _)| first);
                        counted.offsets = Some((first, batch.last_offset()));
                        is_complete = batch.is_control() && ends_with_footer(&bytes);
                        counted.batches += 1;
                        counted.records += u64::try_from(batch.count()).unwrap_or(0);
                    }
                }
            }
        }
    }

    // Corruption would already explain a missing footer.
    if !is_complete && corruptions.is_empty() {
        let reason = "the snapshot has no footer".to_owned();
        corruptions.push((path.to_owned(), Corruption { position: file.len(), reason }));
    }
    corruptions.extend(undecodable(disk, path)?);
    Ok((counted, corruptions))
}

fn ends_with_footer(control_batch: &Bytes) -> bool {
    let last = Records::new(control_batch).ok().and_then(|records| records.map_while(Result::ok).last());
    last.is_some_and(|last| control_record_type(last.key.as_deref()) == Ok(Some(ControlRecordType::SnapshotFooter)))
}

/// Finds the metadata records that this version cannot decode.
fn undecodable(disk: &Disk, path: &Path) -> std::io::Result<Vec<(PathBuf, Corruption)>> {
    let mut corruptions = Vec::new();
    let mut file = BatchFile::open(disk, path)?;
    while let Some(found) = file.next_found()? {
        let Found::Batch { position, bytes } = found else { continue };
        // The callers report corrupt batches themselves, and a control batch has no metadata records.
        let intact = BatchView::parse(&bytes).is_ok_and(|batch| batch.crc_is_valid() && !batch.is_control());
        let Some(records) = intact.then(|| Records::new(&bytes).ok()).flatten() else { continue };
        for record in records {
            let problem = match record {
                Err(error) => Some(error.to_string()),
                Ok(record) => {
                    let value = record.value.unwrap_or_default();
                    let decoded = internal_records::metadata::decode(value);
                    decoded.err().map(|error| format!("the record at offset {} cannot be read: {error}", record.offset))
                }
            };
            corruptions.extend(problem.map(|reason| (path.to_owned(), Corruption { position, reason })));
        }
    }
    Ok(corruptions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_of_format_0_in_a_snapshot_is_corruption() {
        // Offset 0, length 14, zeros for the CRC, the format and the attributes, and a null key and value.
        let mut message = [0_u8; 26];
        message[11] = 14;
        message[18..].fill(0xff);
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("snapshot.checkpoint");
        Disk::os().write_durably(&path, &message).unwrap();

        let (_, corruptions) = snapshot(&Disk::os(), &path).unwrap();
        assert_eq!(corruptions[0].1.position, 0);
    }
}
