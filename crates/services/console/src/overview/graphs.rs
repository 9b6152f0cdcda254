//! The graphs of brokers: their samples on one time axis.

use activity_reports::ActivityQuery;
use serde::Serialize;
use vltava_client::DescribeActivityRequest;
use vltava_client::describe_activity_response::Sample;

use crate::frame::chart::Chart;
use crate::frame::{Context, fmt};
use crate::history::{self, Gaps, HOUR_MS, LONG_STEP_MS, Panel};
use crate::survey::Survey;

/// The axis covers what the brokers know, and at least this time.
const MIN_SPAN_MS: i64 = 5 * 60_000;
/// A longer axis combines several samples into one point.
const MAX_POINTS: i64 = 120;
/// All brokers take their samples within this time after an interval begins.
const SAMPLING_DELAY_MS: i64 = 1_500;
/// The colors of a chart. With more brokers, the disk graph shows their sum.
const MAX_LINES: usize = 6;

#[derive(Serialize)]
pub(crate) struct Graphs {
    pub(super) bytes_in_per_sec: Option<f64>,
    pub(super) bytes_out_per_sec: Option<f64>,
    pub(super) log_bytes: Option<f64>,
    #[serde(flatten)]
    pub(crate) panel: Panel,
}

type Line = Vec<Option<f64>>;

impl Graphs {
    /// Makes a request include the samples for the chosen time range.
    pub(crate) fn request(context: &Context, request: DescribeActivityRequest) -> DescribeActivityRequest {
        // `samples_of_day` adds the samples of the day before the last hour.
        let query = ActivityQuery { samples_of_day: history::span_ms(context) > HOUR_MS, ..ActivityQuery::default() };
        history::request(DescribeActivityRequest { include_history: true, ..request }, &query)
    }

    /// The graphs of one broker, or of all. `None` if none of them has responded.
    /// `survey` has each broker's response to `request`.
    pub(crate) fn of(context: &Context, survey: &Survey, broker: Option<i32>) -> Option<Graphs> {
        let responses = || survey.responses().filter(|(id, _)| broker.is_none_or(|broker| broker == *id));
        let (_, newest) = responses().max_by_key(|(_, response)| response.now_at_ms)?;
        let brokers: Vec<_> = responses().map(|(id, response)| (id, &response.samples[..])).collect();

        let now_ms = newest.now_at_ms;
        let interval_ms = newest.sample_interval_ms.into();
        // The current values come from a short axis, whose points do not average over a long time. The charts use the
        // time range that the user has chosen, which is an hour or a day.
        let recent = History::new(brokers.clone(), now_ms, interval_ms, MIN_SPAN_MS);
        let history = History::new(brokers, now_ms, interval_ms, history::span_ms(context));
        let bytes_in = history.sum(|sample| sample.bytes_in_per_sec);
        let bytes_out = history.sum(|sample| sample.bytes_out_per_sec);
        let log_bytes = history.sum(|sample| sample.log_bytes as f64);

        let latest = |value| recent.sum(value).into_iter().rev().flatten().next();
        let latency = if broker.is_some() { "Latency" } else { "Latency of the slowest broker" };
        let chart = |title, unit| Chart::new(title, history.start_ms, history.step_ms, unit);
        // Percentiles cannot be added up, so these lines have the maximum of the brokers, in milliseconds.
        let millis = |micros: fn(&Sample) -> i64| history.combine(|sample| micros(sample) as f64 / 1e3, f64::max);
        // A broker keeps its samples in memory, so one that is down or has restarted lacks some. The lines that combine
        // all brokers are drawn as incomplete until `until_ms`: the last restart, or for ever while a broker is absent.
        // The graphs of one broker combine nothing, and so have no such part.
        let gaps = if broker.is_some() { Gaps::default() } else { Gaps::of(survey) };
        let until_ms = gaps.until_ms();

        Some(Graphs {
            bytes_in_per_sec: latest(|sample| sample.bytes_in_per_sec),
            bytes_out_per_sec: latest(|sample| sample.bytes_out_per_sec),
            log_bytes: latest(|sample| sample.log_bytes as f64),
            panel: Panel::new(
                context,
                vec![
                    chart("Throughput", fmt::byte_rate)
                        .series("In", bytes_in)
                        .series("Out", bytes_out)
                        .incomplete_until(until_ms),
                    chart("Records", fmt::rate)
                        .series("In", history.sum(|sample| sample.records_in_per_sec))
                        .incomplete_until(until_ms),
                    chart(latency, fmt::duration)
                        .series("Produce p50", millis(|sample| sample.produce_p50_micros))
                        .series("Produce p99", millis(|sample| sample.produce_p99_micros))
                        .series("Fetch p99", millis(|sample| sample.fetch_p99_micros))
                        .incomplete_until(until_ms),
                    history.add_disk_lines(chart("Disk use", fmt::bytes), log_bytes, until_ms),
                ],
                &gaps,
            ),
        })
    }
}

/// The samples of each broker, and the axis.
struct History<'a> {
    brokers: Vec<(i32, &'a [Sample])>,
    start_ms: i64,
    step_ms: i64,
    /// Later samples are omitted: some brokers have not taken theirs yet, so a sum would be too low.
    end_ms: i64,
}

impl<'a> History<'a> {
    /// Chooses an axis that ends now and reaches back to the oldest sample, by at most `max_span_ms`. `interval_ms` is
    /// the time between two samples.
    fn new(brokers: Vec<(i32, &'a [Sample])>, now_ms: i64, interval_ms: i64, max_span_ms: i64) -> History<'a> {
        let interval_ms = interval_ms.max(1_000);
        let oldest_ms = brokers.iter().filter_map(|(_, samples)| samples.first()).map(|sample| sample.at_ms).min();
        let age_ms = now_ms - oldest_ms.unwrap_or(now_ms);
        let span_ms = age_ms.clamp(MIN_SPAN_MS, max_span_ms);
        // Samples that are older than an hour are further apart.
        let unit_ms = if span_ms > HOUR_MS { LONG_STEP_MS } else { interval_ms };
        // The step is the smallest multiple of the unit with which the span takes at most `MAX_POINTS` steps.
        let step_ms = ((span_ms - 1) / (MAX_POINTS * unit_ms) + 1) * unit_ms;
        // Brokers that have just started have only one sample, which must not be omitted.
        let complete_ms = if age_ms < interval_ms { now_ms } else { now_ms - SAMPLING_DELAY_MS };
        // The axis ends with the last interval whose samples are complete, and starts at a multiple of the step.
        let end_ms = (complete_ms / interval_ms + 1) * interval_ms;
        History { brokers, start_ms: (now_ms - span_ms) / step_ms * step_ms, step_ms, end_ms }
    }

    fn points(&self) -> usize {
        ((self.end_ms - 1 - self.start_ms) / self.step_ms + 1) as usize
    }

    /// The mean of a broker's samples at each point. Negative values mean that nothing was measured.
    fn line(&self, samples: &[Sample], value: impl Fn(&Sample) -> f64) -> Line {
        let mut sums = vec![(0.0, 0.0); self.points()];
        for sample in
            samples.iter().filter(|sample| (self.start_ms..self.end_ms).contains(&sample.at_ms) && value(sample) >= 0.0)
        {
            let (sum, count) = &mut sums[((sample.at_ms - self.start_ms) / self.step_ms) as usize];
            *sum += value(sample);
            *count += 1.0;
        }
        sums.into_iter().map(|(sum, count)| (count > 0.0).then(|| sum / count)).collect()
    }

    /// One line for all brokers. At each point, `combine` merges the values of those that have one.
    fn combine(&self, value: impl Fn(&Sample) -> f64, combine: fn(f64, f64) -> f64) -> Line {
        let lines: Vec<Line> = self.brokers.iter().map(|(_, samples)| self.line(samples, &value)).collect();
        (0..self.points()).map(|index| lines.iter().filter_map(|line| line[index]).reduce(combine)).collect()
    }

    fn sum(&self, value: fn(&Sample) -> f64) -> Line {
        self.combine(value, |a, b| a + b)
    }

    /// Adds a line for each broker, or only their `sum` if the chart has too few colors.
    fn add_disk_lines(&self, chart: Chart, sum: Line, incomplete_until_ms: i64) -> Chart {
        if self.brokers.len() > MAX_LINES {
            return chart.series("All brokers", sum).incomplete_until(incomplete_until_ms);
        }
        let line = |samples| self.line(samples, |sample| sample.log_bytes as f64);
        self.brokers.iter().fold(chart, |chart, (id, samples)| chart.series(format!("Broker {id}"), line(samples)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: i64 = 7_200_500;

    /// Samples of 10 bytes per second at these ages, in seconds.
    fn samples(ages: impl IntoIterator<Item = i64>) -> Vec<Sample> {
        let sample = |age| Sample { at_ms: NOW_MS - age * 1_000, bytes_in_per_sec: 10.0, ..Sample::default() };
        ages.into_iter().map(sample).collect()
    }

    #[test]
    fn brokers_are_added_and_an_interval_that_only_some_have_sampled_is_omitted() {
        let (early, late) = (samples([20, 10, 0]), samples([10]));
        let history = History::new(vec![(1, &early), (2, &late)], NOW_MS, 10_000, HOUR_MS);
        assert!(history.sum(|it| it.bytes_in_per_sec).ends_with(&[None, Some(10.0), Some(20.0)]));
        assert!(history.combine(|it| it.produce_p99_micros as f64, f64::max).iter().all(Option::is_none));
    }

    #[test]
    fn an_hour_is_averaged_into_fewer_points() {
        let hour = samples((0..=400).rev().map(|index| index * 10));
        let line = History::new(vec![(1, &hour)], NOW_MS, 10_000, HOUR_MS).sum(|it| it.bytes_in_per_sec);
        assert_eq!(line, [Some(10.0); MAX_POINTS as usize]);
    }

    #[test]
    fn the_sparse_samples_of_earlier_hours_leave_no_gaps() {
        let samples = samples((13..24).rev().map(|index| index * 300).chain((0..=360).rev().map(|index| index * 10)));
        let line =
            History::new(vec![(1, &samples)], NOW_MS, 10_000, activity_reports::DAY_MS).sum(|it| it.bytes_in_per_sec);
        assert_eq!(line, [Some(10.0); 23]);
    }
}
