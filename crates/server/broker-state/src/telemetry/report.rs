//! `Report`: the latest metrics of one client instance, as Prometheus series.
//!
//! Clients choose the names and labels. Every name gets a prefix that no metric of the node has, the type follows from
//! the name alone, and the broker sets the labels that identify the client. So a client cannot write the series of
//! the node or of another principal, or make the page invalid.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use observe::{Page, escape};
use types::TimestampMs;

use super::Sender;
use super::otlp::{MAX_ATTRIBUTES, Point};

const PREFIX: &str = "kafka_client_";
/// The maximum number of series of one instance.
const MAX_SERIES: usize = 10_000;
/// The maximum length of a metric name, a label name or a label value.
const MAX_TEXT_BYTES: usize = 256;
/// The memory of a series or a label, without its text.
const ENTRY_BYTES: usize = 128;

const IDENTITY: [&str; 3] = ["client_id", "client_instance_id", "principal"];
/// Labels that Prometheus sets or interprets.
const RESERVED: [&str; 4] = ["instance", "job", "le", "quantile"];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    pub name: String,
    /// In the order of their names.
    pub labels: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    value: f64,
    is_delta: bool,
}

#[derive(Debug)]
pub struct Report {
    /// The client id, the instance id and the principal.
    pub identity: [String; 3],
    pub pushed_at_ms: TimestampMs,
    samples: BTreeMap<Series, Sample>,
    /// About the memory of the series, here and on a printed page.
    pub(super) bytes: usize,
    max_bytes: usize,
    /// Data points that exceeded a limit or repeated a series.
    pub(super) dropped: u64,
}

impl Report {
    pub(super) fn new(sender: &Sender, pushed_at_ms: TimestampMs, max_bytes: usize) -> Report {
        let identity = [label_value(&sender.client_id), sender.instance_id.to_string(), label_value(&sender.principal)];
        Report { identity, pushed_at_ms, samples: BTreeMap::new(), bytes: 0, max_bytes, dropped: 0 }
    }

    fn is_full(&self) -> bool {
        self.bytes >= self.max_bytes || self.samples.len() >= MAX_SERIES
    }

    pub(super) fn add(&mut self, point: &Point<'_>) {
        // Java reports NaN for an average without samples.
        if !point.value.is_finite() {
            return;
        }
        let series = if self.is_full() { None } else { series_of(point) };
        match series {
            Some(series) => self.insert(series, Sample { value: point.value, is_delta: point.is_delta }),
            None => self.dropped += 1,
        }
    }

    /// Adds a series and charges its memory. A repeated delta is added up, and any other repetition is dropped.
    fn insert(&mut self, series: Series, sample: Sample) {
        // The factors are an estimate that also covers the copies on a printed page.
        let labels: usize =
            series.labels.iter().map(|(name, value)| ENTRY_BYTES + 3 * (name.len() + value.len())).sum();
        let identity: usize = self.identity.iter().map(String::len).sum();
        // A repeated series counts too, which limits the work on a push.
        self.bytes += 2 * (ENTRY_BYTES + identity) + 3 * series.name.len() + labels;
        match self.samples.entry(series) {
            Entry::Vacant(entry) => {
                entry.insert(sample);
            }
            Entry::Occupied(mut entry) if sample.is_delta => entry.get_mut().value += sample.value,
            Entry::Occupied(_) => self.dropped += 1,
        }
    }

    /// Turns the deltas into totals by adding the previous report's totals. A client may omit a delta of zero.
    pub(super) fn accumulate(&mut self, previous: &Report) {
        for (series, total) in previous.samples.iter().filter(|(_, sample)| sample.is_delta) {
            if let Some(sample) = self.samples.get_mut(series) {
                sample.value += if sample.is_delta { total.value } else { 0.0 };
            } else if !self.is_full() {
                // The client has omitted this delta, so its total stays.
                self.insert(series.clone(), *total);
            }
        }
    }

    pub fn values(&self) -> impl Iterator<Item = (&Series, f64)> {
        self.samples.iter().map(|(series, sample)| (series, sample.value)).filter(|(_, value)| value.is_finite())
    }

    pub(super) fn print(&self, page: &mut Page) {
        for (series, value) in self.values() {
            let mut labels: Vec<(&str, &str)> =
                IDENTITY.into_iter().zip(self.identity.iter().map(String::as_str)).collect();
            labels.extend(series.labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            if series.name.ends_with("_total") {
                page.total(&series.name, &labels, value);
            } else {
                page.gauge(&series.name, &labels, value);
            }
        }
    }
}

/// The Prometheus name and labels of a data point, which is one number of an OpenTelemetry metric that a client has
/// pushed. Its attributes become the labels. `None` if it has no name or exceeds a limit.
fn series_of(point: &Point<'_>) -> Option<Series> {
    let longest =
        point.attributes.iter().map(|(key, value)| key.len().max(value.len())).fold(point.name.len(), usize::max);
    if point.name.is_empty() || longest > MAX_TEXT_BYTES || point.attributes.len() > MAX_ATTRIBUTES {
        return None;
    }

    let mut name = format!("{PREFIX}{}", identifier(point.name.trim_start_matches("org.apache.kafka.")));
    // The suffix is Prometheus' for this kind of number, such as `_total` for a counter.
    if !name.ends_with(point.suffix) {
        name.push_str(point.suffix);
    }

    let mut labels = BTreeMap::new();
    // Prometheus does not distinguish an empty label from a missing one.
    for (key, value) in point.attributes.iter().filter(|(_, value)| !value.is_empty()) {
        let mut key = identifier(key);
        let is_taken = IDENTITY.contains(&key.as_str()) || RESERVED.contains(&key.as_str());
        // A label that is reserved or starts with no letter is renamed, with the prefix that Prometheus uses for a
        // clash.
        if is_taken || !key.starts_with(char::is_alphabetic) {
            key.insert_str(0, "exported_");
        }
        // If two attributes get the same label name, the later one wins.
        labels.insert(key, label_value(value));
    }

    Some(Series { name, labels: labels.into_iter().collect() })
}

/// Replaces the characters that Prometheus does not allow in a name.
fn identifier(text: &str) -> String {
    text.chars().map(|character| if character.is_ascii_alphanumeric() { character } else { '_' }).collect()
}

/// Shortens a text to about `MAX_TEXT_BYTES` and escapes its control characters. That happens before series are
/// compared, so that two different series never print alike.
pub(super) fn label_value(text: &str) -> String {
    let end = text.char_indices().map(|(index, _)| index).find(|index| *index >= MAX_TEXT_BYTES).unwrap_or(text.len());
    escape::escaped(&text[..end], escape::is_unsafe).into_owned()
}
