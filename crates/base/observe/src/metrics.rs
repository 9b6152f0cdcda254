//! The registry: counters, gauges and summaries by name and labels, printed as Prometheus text.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::RwLock;

use crate::alias::{self, Alias, Families};
use crate::{Counter, Summary, escape};

/// A number that goes up and down.
#[derive(Debug, Default)]
pub struct Gauge(AtomicI64);

impl Gauge {
    /// Sets it.
    pub fn set(&self, value: i64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// Adds `amount`, which may be negative.
    pub fn add(&self, amount: i64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    /// The current value.
    pub fn value(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Clone, Debug)]
enum Metric {
    Counter(Arc<Counter>),
    Gauge(Arc<Gauge>),
}

type Collector = Box<dyn Fn(&mut Page) + Send + Sync>;

/// All metrics of a node. Clones share them.
#[derive(Clone, Default)]
pub struct Registry(Arc<Inner>);

#[derive(Default)]
struct Inner {
    /// The metrics by name, and then by their labels as they are printed.
    metrics: RwLock<BTreeMap<String, BTreeMap<String, Metric>>>,
    collectors: RwLock<Vec<Collector>>,
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Registry").finish_non_exhaustive()
    }
}

impl Registry {
    /// Returns or creates the counter with this name and these labels. The name ends in `_total`.
    pub fn counter(&self, name: &str, labels: &[(&str, &str)]) -> Arc<Counter> {
        match self.get_or_make(name, labels, || Metric::Counter(Arc::default())) {
            Metric::Counter(counter) => counter,
            other => panic!("metric {name} is registered as {other:?}"),
        }
    }

    /// Returns or creates the gauge with this name and these labels.
    pub fn gauge(&self, name: &str, labels: &[(&str, &str)]) -> Arc<Gauge> {
        match self.get_or_make(name, labels, || Metric::Gauge(Arc::default())) {
            Metric::Gauge(gauge) => gauge,
            other => panic!("metric {name} is registered as {other:?}"),
        }
    }

    /// Calls `collector` each time the metrics are printed. Use it for values that their component already tracks.
    pub fn collect_with(&self, collector: impl Fn(&mut Page) + Send + Sync + 'static) {
        self.0.collectors.write().push(Box::new(collector));
    }

    fn get_or_make(&self, name: &str, labels: &[(&str, &str)], make: impl Fn() -> Metric) -> Metric {
        let labels = labels_text(labels);
        // Most calls find the metric, and need only the read lock.
        if let Some(metric) = self.0.metrics.read().get(name).and_then(|family| family.get(&labels)) {
            return metric.clone();
        }
        self.0.metrics.write().entry(name.to_owned()).or_default().entry(labels).or_insert_with(make).clone()
    }

    /// Prints all metrics in Prometheus' text format (version 0.0.4).
    pub fn print(&self) -> String {
        self.print_with(&[])
    }

    /// Like `print`, but also prints metrics under the names that `aliases` give. An alias is a pattern for metric
    /// names with a replacement, and the first that matches a metric applies.
    pub fn print_with(&self, aliases: &[Alias]) -> String {
        let mut page = Page::default();
        for collector in self.0.collectors.read().iter() {
            collector(&mut page);
        }
        for (name, family) in self.0.metrics.read().iter() {
            for (labels, metric) in family {
                let labels = |lines: &mut String| lines.push_str(labels);
                match metric {
                    Metric::Counter(counter) => page.line(name, "counter", labels, counter.value() as f64),
                    Metric::Gauge(gauge) => page.line(name, "gauge", labels, gauge.value() as f64),
                }
            }
        }
        // Aliases are the names under which other dashboards expect a metric. They are copied from the finished lines.
        alias::apply(aliases, &mut page.families);
        page.finish()
    }
}

/// The metrics page that is being printed. It groups the lines by metric name.
#[derive(Debug, Default)]
pub struct Page {
    /// For each metric name, its Prometheus type and its lines so far.
    families: Families,
    /// The medians of Kafka's histograms again, with the JMX exporter's label `quantile="0.50"`. They end the page,
    /// because Prometheus 3 rewrites that label to `0.5` in the lines that follow a summary's `# TYPE`.
    medians: String,
}

const QUANTILES: [f64; 6] = [0.5, 0.75, 0.95, 0.98, 0.99, 0.999];

/// Microseconds per millisecond. Times are recorded in microseconds and printed in milliseconds.
const MICROSECONDS: f64 = 1_000.0;

impl Page {
    /// Prints one gauge.
    pub fn gauge(&mut self, name: &str, labels: &[(&str, &str)], value: f64) {
        self.line(name, "gauge", |lines| push_labels(lines, labels), value);
    }

    /// Prints one counter.
    pub fn counter(&mut self, name: &str, labels: &[(&str, &str)], value: u64) {
        self.line(name, "counter", |lines| push_labels(lines, labels), value as f64);
    }

    /// Prints one counter with a fractional value.
    pub fn total(&mut self, name: &str, labels: &[(&str, &str)], value: f64) {
        self.line(name, "counter", |lines| push_labels(lines, labels), value);
    }

    /// Prints times that were recorded in microseconds, in milliseconds.
    pub fn times(&mut self, name: &str, labels: &[(&str, &str)], summary: &Summary) {
        self.summary(name, &labels_text(labels), summary, MICROSECONDS);
    }

    /// Prints sizes as they were recorded.
    pub fn sizes(&mut self, name: &str, labels: &[(&str, &str)], summary: &Summary) {
        self.summary(name, &labels_text(labels), summary, 1.0);
    }

    /// Appends one sample to the lines of its name. `kind` is the Prometheus type, and `labels` appends the labels.
    ///
    /// A page has a dozen lines for each partition, so a line allocates nothing of its own.
    fn line(&mut self, name: &str, kind: &'static str, labels: impl FnOnce(&mut String), value: f64) {
        // `entry` needs an owned name, so it is used only for the first line.
        let (_, lines) = match self.families.get_mut(name) {
            Some(family) => family,
            None => self.families.entry(name.to_owned()).or_insert((kind, String::new())),
        };
        lines.push_str(name);
        labels(lines);

        // Formatting an integer is several times faster, and gives the same text. Writing to a String cannot fail.
        // Below 1e15, both `f64` and `i64` hold every integer exactly.
        let is_integer = value.fract() == 0.0 && value.abs() < 1e15;
        let _ = if is_integer { writeln!(lines, " {}", value as i64) } else { writeln!(lines, " {value}") };
    }

    /// Prints the quantiles, the sum and the count of a summary. `labels` is their printed text, with its braces.
    /// Values are divided by `recorded_per_printed` to convert their unit.
    fn summary(&mut self, name: &str, labels: &str, summary: &Summary, recorded_per_printed: f64) {
        let lines = &mut self.families.entry(name.to_owned()).or_insert_with(|| ("summary", String::new())).1;
        let inner = labels.trim_matches(['{', '}']);
        let comma = if inner.is_empty() { "" } else { "," };
        for (index, quantile) in QUANTILES.into_iter().enumerate() {
            let value = summary.quantile(quantile) as f64 / recorded_per_printed;
            let _ = writeln!(lines, "{name}{{{inner}{comma}quantile=\"{quantile}\"}} {value}");
            // The first quantile is the median, which Kafka's dashboards select by the JMX exporter's label.
            if index == 0 && name.starts_with("kafka_") {
                let _ = writeln!(self.medians, "{name}{{{inner}{comma}quantile=\"0.50\"}} {value}");
            }
        }
        let _ = writeln!(lines, "{name}_sum{labels} {}", summary.sum() as f64 / recorded_per_printed);
        let _ = writeln!(lines, "{name}_count{labels} {}", summary.count());
    }

    /// Joins the lines into the page, with a `# TYPE` line before each name.
    fn finish(self) -> String {
        let family_bytes = self
            .families
            .iter()
            .map(|(name, (kind, lines))| "# TYPE  \n".len() + name.len() + kind.len() + lines.len());
        let mut text = String::with_capacity(family_bytes.sum::<usize>() + self.medians.len());
        for (name, (kind, lines)) in self.families {
            let _ = write!(text, "# TYPE {name} {kind}\n{lines}");
        }
        text.push_str(&self.medians);
        text
    }
}

fn labels_text(labels: &[(&str, &str)]) -> String {
    let mut text = String::new();
    push_labels(&mut text, labels);
    text
}

fn push_labels(text: &mut String, labels: &[(&str, &str)]) {
    for (index, (name, value)) in labels.iter().enumerate() {
        text.push(if index == 0 { '{' } else { ',' });
        text.push_str(name);
        text.push_str("=\"");
        push_label_value(text, value);
        text.push('"');
    }
    if !labels.is_empty() {
        text.push('}');
    }
}

/// Appends a label's value with the escapes of Prometheus' text format.
fn push_label_value(text: &mut String, value: &str) {
    // Most values are printable ASCII, and are copied without an allocation.
    if value.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'\\' && byte != b'"') {
        return text.push_str(value);
    }

    // Of the control characters, the format has an escape only for the line feed. The others, and Unicode's line
    // separators and bidirectional controls, are written out as text.
    let is_written_out = |character: char| character != '\n' && escape::is_unsafe(character);
    let visible = escape::escaped(value, is_written_out);
    text.push_str(&visible.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_what_a_scraper_reads() {
        let registry = Registry::default();
        registry.counter("a_total", &[("topic", "x\"y")]).add(3);
        registry.gauge("b", &[]).set(-2);
        registry.collect_with(|page| page.gauge("c", &[("d", "e")], 0.5));
        let (sizes, times) = (Summary::default(), Summary::default());
        sizes.record(3);
        times.record(1_500);
        registry.collect_with(move |page| page.sizes("s", &[], &sizes));
        registry.collect_with(move |page| page.times("t_ms", &[("request", "Fetch")], &times));
        let text = registry.print();
        for line in [
            "# TYPE a_total counter\na_total{topic=\"x\\\"y\"} 3\n",
            "b -2\n",
            "c{d=\"e\"} 0.5\n",
            "# TYPE s summary\ns{quantile=\"0.5\"} 3\n",
            "s_sum 3\ns_count 1\n",
            "t_ms{request=\"Fetch\",quantile=\"0.99\"} 1.5\n",
            "t_ms_count{request=\"Fetch\"} 1\n",
        ] {
            assert!(text.contains(line), "{line} in\n{text}");
        }
    }

    #[test]
    fn the_same_name_is_the_same_metric() {
        let registry = Registry::default();
        registry.counter("a_total", &[("topic", "x")]).add(1);
        registry.counter("a_total", &[("topic", "x")]).add(1);
        assert_eq!(registry.counter("a_total", &[("topic", "x")]).value(), 2);
    }

    #[test]
    fn a_label_holds_no_control_character() {
        assert_eq!(labels_text(&[("group", "a\n\r\x1b\u{202e}")]), r#"{group="a\n\\r\\u{1b}\\u{202e}"}"#);
    }
}
