//! `Window`: the average and the maximum of recent values (Kafka's `Avg` and `Max`).

use std::time::Duration;

use observe::Page;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The default of Kafka's `metrics.sample.window.ms`. As there, two samples are kept.
const SAMPLE_TIME: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
struct Sample {
    began: Instant,
    count: u64,
    sum: f64,
    max: f64,
}

/// The values of the last 30 to 60 seconds: the older and the newer sample.
#[derive(Default)]
pub(crate) struct Window(Mutex<[Option<Sample>; 2]>);

impl Window {
    /// Adds a value to the newer sample. One that has lasted for `SAMPLE_TIME` first replaces the older sample, so the
    /// metrics do not lose all recent values at once. `print` ignores a sample that is too old.
    pub fn record(&self, value: f64) {
        let now = Instant::now();
        let [older, newer] = &mut *self.0.lock();
        if let Some(full) = newer.take_if(|sample| now - sample.began >= SAMPLE_TIME) {
            *older = Some(full);
        }
        let sample = newer.get_or_insert(Sample { began: now, count: 0, sum: 0.0, max: value });
        sample.count += 1;
        sample.sum += value;
        sample.max = sample.max.max(value);
    }

    /// Records the milliseconds since `began`.
    pub fn record_since(&self, began: Instant) {
        self.record(began.elapsed().as_secs_f64() * 1_000.0);
    }

    /// The average of the newer sample, however old that is.
    pub(super) fn last_average(&self) -> Option<f64> {
        let [_, newer] = *self.0.lock();
        newer.map(|sample| sample.sum / sample.count as f64)
    }

    /// Prints two gauges, with `avg` and `max` for the `*` in `name`. Without recent values, it prints nothing.
    pub(super) fn print(&self, name: &str, labels: &[(&str, &str)], page: &mut Page) {
        let samples = *self.0.lock();
        let recent = samples.into_iter().flatten().filter(|sample| sample.began.elapsed() < 2 * SAMPLE_TIME);
        let merge =
            |a: Sample, b: Sample| Sample { count: a.count + b.count, sum: a.sum + b.sum, max: a.max.max(b.max), ..a };
        if let Some(all) = recent.reduce(merge) {
            page.gauge(&name.replace('*', "avg"), labels, all.sum / all.count as f64);
            page.gauge(&name.replace('*', "max"), labels, all.max);
        }
    }
}
