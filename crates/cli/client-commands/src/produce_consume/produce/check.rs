//! Reads files without sending them, so that a mistake in one row leaves the topic as it was.
//! It keeps only a few records at a time.

use std::path::Path;

use futures_util::FutureExt;
use terminal::exit::Failure;
use terminal::output::counted;
use terminal::stop::Stop;

use super::PROGRESS;
use super::limits::Limits;
use super::records::Records;
use crate::produce_consume::lines::{Reader, Source, Unread};
use crate::produce_consume::positions::Positions;

const MAX_SHOWN_ERRORS: usize = 5;
/// The check looks for a signal after this many records.
const SIGNAL_INTERVAL: u64 = 256;

#[derive(Debug, Default)]
pub(super) struct Checked {
    pub(super) records: u64,
    pub(super) invalid: u64,
    /// The first errors of records, and those that ended the reading of a file.
    errors: Vec<String>,
    /// True if the reading of a file has ended early.
    has_unread_rest: bool,
}

/// Checks the files that can be read twice. `records` turns lines into records, and `limits` has the topic's rules for
/// them. `stop` reports a signal such as Ctrl-C. A dry run passes `None`, and also checks pipes and standard input.
/// Reading those may block, so there a signal keeps its default action, which ends the process.
pub(super) fn run(
    source: &Source,
    reader: &Reader,
    records: &mut Records<'_>,
    limits: &Limits,
    mut stop: Option<&mut Stop>,
) -> Checked {
    let is_dry_run = stop.is_none();
    let mut checked = Checked::default();
    let mut has_read_all = true;
    let mut is_interrupted = false;

    for index in 0..source.len() {
        // Standard input has no path. It and other streams are left unchecked, because reading would consume them.
        if !is_dry_run && source.path(index).is_none_or(is_stream) {
            // `skip` replaces the records to leave out, which `--skip-records` names by their numbers in the whole
            // input. The numbers are unknown after an unread stream, so all later records are checked.
            records.skip(Positions::default());
            has_read_all = false;
            continue;
        }

        // A second thread reads and splits the file. The closure gets each line, and returns whether to continue.
        let read = reader.read_ahead(source, index, &mut |line| {
            if let Ok(line) = &line {
                records.warn_of_broken_json(line);
            }
            let error = match line.map(|line| records.next(line)) {
                // The line is no record, or its record is skipped.
                Ok(Ok(None)) => return true,
                // `place` is the record's file and line, which `error` puts into the message.
                Ok(Ok(Some((record, place)))) => limits.check(&record).err().map(|why| records.error(place, &why)),
                // The line is not a valid record, is too long, or could not be read.
                Ok(Err(error)) | Err(Unread::TooLong(error) | Unread::Failed(error)) => Some(error),
            };
            checked.count(error);
            // `asked` completes once a signal has arrived, and `now_or_never` polls it without waiting.
            is_interrupted = checked.records.is_multiple_of(SIGNAL_INTERVAL)
                && stop.as_mut().is_some_and(|stop| stop.asked().now_or_never().is_some());
            !is_interrupted
        });

        let read = if is_interrupted { Err("interrupted".to_owned()) } else { read };
        if let Err(errors) = read {
            checked.errors.extend(errors.lines().map(str::to_owned));
            checked.has_unread_rest = true;
        }
        if is_interrupted {
            break;
        }
    }

    // `unseen_columns` has an error for each name in `--skip-column` that no JSON value had as a member. Such a name
    // counts as misspelt only if every value was read.
    if has_read_all && checked.errors.is_empty() {
        checked.errors.extend(records.unseen_columns());
    }
    terminal::end_progress();
    checked
}

/// Whether a path can be read only once, as a pipe can. A missing file is no stream, so that the check reports it.
pub(super) fn is_stream(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
        || path.starts_with("/dev/fd")
        || path.starts_with("/dev/stdin")
}

impl Checked {
    /// Counts one record, with its error if it is invalid.
    fn count(&mut self, error: Option<String>) {
        self.records += 1;
        self.invalid += u64::from(error.is_some());
        self.errors.extend(error.filter(|_| self.invalid <= MAX_SHOWN_ERRORS as u64));
        if self.records.is_multiple_of(PROGRESS) {
            terminal::progress(&format!("{} records checked", self.records));
        }
    }

    /// The collected errors, followed by a summary. `None` if the check has passed.
    pub(super) fn failure(&self) -> Option<Failure> {
        if self.errors.is_empty() {
            return None;
        }
        let mut summary = vec!["nothing was sent".to_owned()];
        if self.invalid > 0 {
            let verb = if self.invalid == 1 { "has" } else { "have" };
            summary.push(format!("{} of {} {verb} errors", self.invalid, counted(self.records, "record")));
        }
        if self.invalid > MAX_SHOWN_ERRORS as u64 {
            summary.push(format!("the first {MAX_SHOWN_ERRORS} are shown"));
        }
        if self.has_unread_rest && self.records > 0 {
            summary.push("the rest of the file was not checked".to_owned());
        }
        Some(Failure::all(self.errors.iter().chain([&summary.join("; ")])))
    }
}
