//! `--filter` and `--key`: which records `vltava consume` prints. The expressions are those of the console.

use selection::Filter;
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use terminal::output::counted;
use vltava_client::ConsumerRecord;

use super::Purpose;
use crate::stdio::produce::PROGRESS;
use crate::stdio::registry::Decoding;

pub(in crate::stdio) struct Selector {
    filter: Filter,
    /// It is apart from that of the output, which a pipe may get undecoded.
    decoding: Decoding,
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
    pub(super) fn new(filter: Filter, settings: &Settings, is_raw: bool) -> Result<Selector, Failure> {
        let decoding = Decoding::new(settings, filter.reads().map(|reads| reads && !is_raw), Purpose::Filter)?;
        Ok(Selector { filter, decoding, read: 0, matched: 0, shows_progress: true })
    }

    pub(in crate::stdio) async fn accepts(&mut self, record: &ConsumerRecord) -> Result<bool, Failure> {
        if self.filter.is_empty() {
            return Ok(true);
        }
        let [key, value] = self.decoding.decode(record).await?;
        let is_match = self.filter.accepts(record, [key.or(record.key.as_deref()), value.or(record.value.as_deref())]);
        self.read += 1;
        self.matched += u64::from(is_match);

        if is_match && self.matched == 1 && !terminal::output_is_file() {
            self.end_progress();
        }
        if self.shows_progress && self.read.is_multiple_of(PROGRESS) {
            terminal::progress(&format!("{} records read, {} match", self.read, self.matched));
        }
        Ok(is_match)
    }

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

    /// An empty output could also mean an empty topic.
    pub(super) fn note_if_none_matched(&self) {
        if self.read > 0 && self.matched == 0 {
            terminal::note(&format!("no match in {}", counted(self.read, "record")));
        }
    }
}
