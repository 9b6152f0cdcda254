//! `--filter` and `--key`: which records `vltava consume` prints. The expressions are those of the console.

use record_filter::{Cell, Fields, Filter};
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use terminal::output::counted;
use vltava_client::ConsumerRecord;

use super::unseen::Unseen;
use super::{Need, Purpose};
use crate::produce_consume::produce::PROGRESS;
use crate::produce_consume::registry::Decoding;

pub(in crate::produce_consume) struct Selector {
    filter: Filter,
    /// Turns keys and values that have a schema into JSON. The output has its own, because a pipe may get them
    /// undecoded.
    decoding: Decoding,
    /// The filter's paths that no record has had so far, which may be misspelt.
    unseen: Unseen,
    /// True until the warning that a missing member does not equal null.
    may_miss_nulls: bool,
    read: u64,
    matched: u64,
    /// False once a line of progress would get between the records on a terminal.
    shows_progress: bool,
}

/// The filter of these flags.
pub(super) fn filter(expressions: &[String], key: Option<&str>) -> Result<Filter, Failure> {
    let mut filter = Filter::default();
    if let Some(key) = key {
        filter.require_key(key);
    }
    for expression in expressions {
        filter.require_expression(expression).map_err(|error| Failure::usage(error).about("--filter"))?;
    }
    Ok(filter)
}

impl Selector {
    /// `is_raw` is `--raw`.
    pub(super) fn new(
        filter: Filter,
        settings: &Settings,
        is_raw: bool,
        keeps_undecoded: bool,
    ) -> Result<Selector, Failure> {
        // A path selects nothing in the wire format, so it needs decoding even if the output is raw.
        // Part 0 is the key, and part 1 is the value. `reads` says for each whether the filter looks at it.
        let need = |part: usize| {
            let has_path = filter.paths().iter().any(|path| path.reads(part));
            Need::of(filter.reads()[part] && (!is_raw || has_path), has_path, keeps_undecoded)
        };
        let decoding = Decoding::new(settings, [0, 1].map(need), Purpose::Filter)?;
        let may_miss_nulls = filter.tests_null();
        let unseen = Unseen::new(filter.paths().to_vec());
        Ok(Selector { filter, decoding, unseen, may_miss_nulls, read: 0, matched: 0, shows_progress: true })
    }

    /// Whether the record matches the filter. Unless the filter is empty, this also counts the record, and shows the
    /// progress. It fails if a part that the filter reads cannot be decoded.
    pub(in crate::produce_consume) async fn accepts(&mut self, record: &ConsumerRecord) -> Result<bool, Failure> {
        if self.filter.is_empty() {
            return Ok(true);
        }
        let [key, value] = self.decoding.decode(record).await?;
        // Each part is its decoded JSON, or else the record's own bytes.
        let parts = [key.or(record.key.as_deref()), value.or(record.value.as_deref())];
        let is_match = self.filter.accepts(record, parts);

        // `Fields` looks up the filter's paths in this record, and `observe` removes those that it has from `unseen`.
        let fields = Fields::new(record, parts);
        self.unseen.observe(&fields);
        // The filter tests for null, and the record lacks one of its fields. The user may have expected a match,
        // because Protobuf omits a field that is not set.
        if self.may_miss_nulls
            && !is_match
            && self.filter.paths().iter().any(|path| fields.typed_cell(path) == Cell::Missing)
        {
            self.may_miss_nulls = false;
            terminal::warn("`== null` does not match a missing field, as in Protobuf; `not FIELD exists` does");
        }
        self.read += 1;
        self.matched += u64::from(is_match);

        // From the first match on, records may appear on the same terminal as the progress line, even through a pipe.
        if is_match && self.matched == 1 && !terminal::output_is_file() {
            self.end_progress();
        }
        if self.shows_progress && self.read.is_multiple_of(PROGRESS) {
            terminal::progress(&format!("{} records read, {} match", self.read, self.matched));
        }
        Ok(is_match)
    }

    /// Stops showing the progress, and erases its line. The first line appears after `PROGRESS` records.
    pub(super) fn end_progress(&mut self) {
        if std::mem::take(&mut self.shows_progress) && self.read >= PROGRESS {
            terminal::end_progress();
        }
    }

    /// Starts to count again, for another pass over the same records.
    pub(super) fn restart(&mut self) {
        self.end_progress();
        self.read = 0;
        self.matched = 0;
    }

    /// Warns of paths that no record had, and says if nothing matched. An empty output could also mean an empty topic.
    pub(super) fn note_if_none_matched(&self) {
        // The text names the records that were examined, for the wording of the warning.
        self.unseen.warn("record that the filter has read");
        if self.read > 0 && self.matched == 0 {
            terminal::note(&format!("no match in {}", counted(self.read, "record")));
        }
    }
}
