//! Reads files without sending them, so that a mistake in one row leaves the topic as it was. It keeps one record at a time.

use std::path::Path;

use terminal::exit::Failure;
use terminal::output::counted;

use super::PROGRESS;
use super::limits::Limits;
use super::records::Records;
use crate::stdio::lines::{Reader, Source, Unread};

const MAX_SHOWN_ERRORS: usize = 5;

#[derive(Debug, Default)]
pub(super) struct Checked {
    pub(super) records: u64,
    pub(super) invalid: u64,
    /// The first errors of records, and those that ended the reading of a file.
    errors: Vec<String>,
    has_unread_rest: bool,
}

/// Checks the files that can be read twice, or in a dry run all input.
pub(super) fn run(
    source: &Source,
    reader: &Reader,
    records: &mut Records<'_>,
    limits: &Limits,
    is_dry_run: bool,
) -> Checked {
    let mut checked = Checked::default();
    for index in 0..source.len() {
        if !is_dry_run && source.path(index).is_none_or(is_stream) {
            // The positions of the records behind a pipe are not known, so none counts as skipped.
            records.forget_position();
            continue;
        }
        let read = reader.read(source, index, &mut |line| {
            let error = match line.map(|line| records.next(line)) {
                Ok(Ok(None)) => return true,
                Ok(Ok(Some((record, place)))) => {
                    limits.check(&record, is_dry_run).err().map(|why| records.error(place, &why))
                }
                Ok(Err(error)) | Err(Unread::TooLong(error) | Unread::Failed(error)) => Some(error),
            };
            checked.count(error);
            true
        });
        if let Err(errors) = read {
            checked.errors.extend(errors.lines().map(str::to_owned));
            checked.has_unread_rest = true;
        }
    }
    terminal::end_progress();
    checked
}

/// A missing file is no stream, so that the check reports it.
fn is_stream(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir())
        || path.starts_with("/dev/fd")
        || path.starts_with("/dev/stdin")
}

impl Checked {
    fn count(&mut self, error: Option<String>) {
        self.records += 1;
        self.invalid += u64::from(error.is_some());
        self.errors.extend(error.filter(|_| self.invalid <= MAX_SHOWN_ERRORS as u64));
        if self.records.is_multiple_of(PROGRESS) {
            terminal::progress(&format!("{} records checked", self.records));
        }
    }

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
