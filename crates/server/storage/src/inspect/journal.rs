//! Checks whether the journal of a log directory is corrupt, and whether it holds records that the segments lack.
//!
//! The journal has copies of the newest batches of many logs, so that one fsync makes them all durable. It consists of
//! checksummed *frames*. After a power failure, the start *replays* it: it writes the batches back into the segments.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use runtime::{Disk, Entry, Open};

use super::Corruption;
use crate::format::journal::{self, Frames, parse_marker};
use crate::journal::contents::Contents;
use crate::names;

/// One file of a journal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JournalReport {
    /// The file.
    pub path: PathBuf,
    /// The number of segments into which the next start would replay it.
    pub segments: usize,
    /// The corruption found, including records that are only in the journal.
    pub corruptions: Vec<Corruption>,
}

/// The result of one read of a file.
#[derive(Default)]
struct Findings {
    /// The position of the first invalid frame that precedes valid ones.
    hole: Option<u64>,
    segments: BTreeSet<PathBuf>,
    /// The segments that lack data that is in the journal.
    incomplete: BTreeSet<PathBuf>,
}

/// Returns true if the journal of this partition's log directory holds records that its segments may lack after a power
/// failure.
pub fn relies_on_journal(disk: &Disk, partition: &Path) -> bool {
    let has_journal = || names::JOURNALS.iter().any(|name| disk.exists(&partition.join("..").join(name)));
    // A marker is an empty file beside a segment whose new batches go to the journal.
    let is_marker = |entry: &Entry| parse_marker(&entry.name).is_some();
    has_journal() && disk.list(partition).is_ok_and(|entries| entries.iter().any(is_marker))
}

/// Checks the journal files of a log directory, and the corrupt ones that were kept at startup.
pub fn verify_journals(disk: &Disk, directory: &Path) -> Vec<JournalReport> {
    let present =
        |names: [&str; 2]| names.map(|name| directory.join(name)).into_iter().filter(|path| disk.exists(path));
    let mut reports: Vec<_> = present(names::JOURNALS).map(|path| verify(disk, directory, path)).collect();
    // The start has already replayed such a file. It is reported until the operator removes it, even if it cannot be
    // read.
    for path in present(names::CORRUPT_JOURNALS) {
        let position = read(disk, directory, &path).ok().and_then(|contents| contents.hole).unwrap_or(0);
        let reason = "the journal was corrupt or missing at a start, so the logs may lack acknowledged records; check \
                      the disk, then remove this file";
        reports.push(JournalReport {
            path,
            segments: 0,
            corruptions: vec![Corruption { position, reason: reason.into() }],
        });
    }
    reports
}

/// Checks the journal file at `path` against the segments of the log directory. A problem that has no position in the
/// file is reported at 0.
fn verify(disk: &Disk, directory: &Path, path: PathBuf) -> JournalReport {
    let mut report = JournalReport { path, segments: 0, corruptions: Vec::new() };
    // A running node changes the files during a read, so report only problems that two reads both find.
    let first = read(disk, directory, &report.path).unwrap_or_default();
    let second = match read(disk, directory, &report.path) {
        Ok(second) => second,
        Err(error) => {
            report.corruptions.push(Corruption { position: 0, reason: format!("cannot be read: {error}") });
            return report;
        }
    };
    report.segments = second.segments.len();
    // An invalid frame at the end may be an interrupted write, so `hole` is set only if valid frames follow it.
    if let Some(position) = second.hole.filter(|_| first.hole == second.hole) {
        let reason = "a corrupt frame precedes intact ones, so the logs may lack acknowledged records; check the disk";
        report.corruptions.push(Corruption { position, reason: reason.into() });
    }
    let incomplete: Vec<_> = first.incomplete.intersection(&second.incomplete).collect();
    if let Some(segment) = incomplete.first() {
        let reason = format!(
            "the journal has not been replayed, and has records that {} segments lack, such as {}; start the node",
            incomplete.len(),
            segment.display()
        );
        report.corruptions.push(Corruption { position: 0, reason });
    }
    report
}

/// Compares one journal file with the segments of `directory`.
fn read(disk: &Disk, directory: &Path, path: &Path) -> io::Result<Findings> {
    // A target is a segment that has batches to replay. The entries name it by a token. It has no path if the segment
    // is gone, or belongs to another topic of the same name.
    let targets = Contents::read(disk, directory).map_err(io::Error::other)?.targets;
    let by_token: BTreeMap<u64, PathBuf> =
        targets.into_iter().filter_map(|target| Some((target.token, target.path?))).collect();

    let mut findings = Findings::default();
    let mut frames = Frames::new(disk.open(path, Open::Read)?)?;
    while let Some(frame) = frames.next()? {
        for (token, entry) in frame.entries() {
            let (journal::Entry::Batches(entry), Some(segment)) = (entry, by_token.get(&token)) else { continue };
            findings.segments.insert(segment.clone());
            // If the segment cannot be opened, its own verification reports that.
            if disk.open(segment, Open::Read).is_ok_and(|file| !entry.is_in(&file)) {
                findings.incomplete.insert(segment.clone());
            }
        }
    }
    findings.hole = frames.hole;
    Ok(findings)
}
