//! Graphs as SVG. A template shows one with `{{ chart|safe }}`; its own template escapes the names.

use std::fmt::Write;
use std::ops::Range;

use askama::Template;
use serde::Serialize;

use super::fmt;

/// The size of the drawing. The style sheet stretches it to its box.
const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 100.0;

/// Values over time, with axes and a legend.
#[derive(Clone, Debug, Serialize, Template)]
#[template(path = "frame/chart.html")]
pub(crate) struct Chart {
    title: String,
    start_ms: i64,
    step_ms: i64,
    series: Vec<Series>,
    #[serde(skip)]
    unit: fn(f64) -> String,
    /// The time and the label of each point, if they do not follow from `step_ms`.
    #[serde(skip)]
    points: Vec<(i64, String)>,
}

#[derive(Clone, Debug, Serialize)]
struct Series {
    name: String,
    values: Vec<Option<f64>>,
    /// The number of values at the start that lack a broker's part, so that the true values may be higher.
    incomplete_points: usize,
}

impl Chart {
    /// The first value of each series is at `start_ms`. `unit` is a function of `fmt`, such as `fmt::byte_rate`.
    pub(crate) fn new(title: &str, start_ms: i64, step_ms: i64, unit: fn(f64) -> String) -> Chart {
        Chart { title: title.to_owned(), start_ms, step_ms, series: Vec::new(), unit, points: Vec::new() }
    }

    /// A chart with these points, which ascend in time at any distance. Each has a label.
    #[cfg(feature = "sql")]
    pub(crate) fn at_points(title: &str, points: Vec<(i64, String)>, unit: fn(f64) -> String) -> Chart {
        let start_ms = points.first().map_or(0, |(time_ms, _)| *time_ms);
        Chart { points, ..Chart::new(title, start_ms, 0, unit) }
    }

    /// The horizontal position of a point: by its time if the chart has `points`, and otherwise at even distances.
    fn x(&self, index: usize) -> f64 {
        let Some(((time_ms, _), (end_ms, _))) = self.points.get(index).zip(self.points.last()) else {
            return even_x(index, self.len());
        };
        WIDTH * (time_ms - self.start_ms) as f64 / (end_ms - self.start_ms).max(1) as f64
    }

    /// Adds a line. `None` leaves a gap.
    #[must_use]
    pub(crate) fn series(mut self, name: impl Into<String>, values: Vec<Option<f64>>) -> Chart {
        self.series.push(Series { name: name.into(), values, incomplete_points: 0 });
        self
    }

    /// Marks the points that begin before this time as incomplete, in all lines.
    #[must_use]
    pub(crate) fn incomplete_until(mut self, until_ms: i64) -> Chart {
        let count =
            (0..self.len()).take_while(|index| self.start_ms + self.step_ms * (*index as i64) < until_ms).count();
        for series in &mut self.series {
            series.incomplete_points = count.min(series.values.len());
        }
        self
    }

    /// The time of the first point.
    pub(crate) fn start_ms(&self) -> i64 {
        self.start_ms
    }

    fn len(&self) -> usize {
        self.series.iter().map(|series| series.values.len()).max().unwrap_or(0)
    }

    /// The vertical axis. It includes 0.
    fn range(&self) -> Range<f64> {
        let values = || self.series.iter().flat_map(|series| &series.values);
        let lowest = values().flatten().copied().filter(|value| value.is_finite()).fold(0.0, f64::min);
        // Only a chart with `points`, which shows a query's result, extends below 0.
        let bottom = if lowest < 0.0 && !self.points.is_empty() { -self.round_up(-lowest) } else { 0.0 };
        bottom..self.round_up(highest(values()))
    }

    /// The top of an axis that reaches `highest`: a round number in the chart's unit.
    fn round_up(&self, highest: f64) -> f64 {
        // The unit's formatter shows whether it counts bytes. Those are rounded in multiples of KiB, MiB and so on.
        let is_binary = (self.unit)(1024.0).contains("KiB");
        let unit = if is_binary { 1024f64.powf(highest.log(1024.0).floor().max(0.0)) } else { 1.0 };
        let power = 10f64.powf((highest / unit).log10().floor()) * unit;
        let steps = [1.0, 2.0, 3.0, 4.0, 6.0, 8.0].into_iter().map(|step| step * power);
        steps.into_iter().find(|top| *top >= highest).unwrap_or(10.0 * power)
    }

    /// The labels at the top, in the middle and at the bottom of the vertical axis.
    fn value_labels(&self) -> [String; 3] {
        let Range { start, end } = self.range();
        [end, (start + end) / 2.0, start].map(self.unit)
    }

    fn label_times(&self) -> [i64; 3] {
        let span = self.step_ms * self.len().saturating_sub(1) as i64;
        [0, span / 2, span].map(|offset| self.start_ms + offset)
    }

    /// The paths of a series without its incomplete points, which `incomplete_line` draws in another style.
    fn shape(&self, series: &Series) -> Shape {
        let mut complete = series.values.clone();
        complete[..series.incomplete_points].fill(None);
        Shape::of(&complete, &|index| self.x(index), self.range())
    }

    fn incomplete_line(&self, series: &Series) -> String {
        Shape::of(&series.values[..series.incomplete_points], &|index| self.x(index), self.range()).line
    }

    /// A formatted value, with `≥` if it is incomplete. `None` in a gap.
    fn text(&self, series: &Series, index: usize) -> Option<String> {
        let text = series.values.get(index).copied().flatten().map(self.unit)?;
        Some(if index < series.incomplete_points { format!("≥ {text}") } else { text })
    }

    fn latest(&self, series: &Series) -> String {
        (0..series.values.len()).rev().find_map(|index| self.text(series, index)).unwrap_or_default()
    }

    /// The left edge, the width and the text of the tooltip of each point in time.
    fn columns(&self) -> Vec<(String, String, String)> {
        let width = WIDTH / self.len().saturating_sub(1).max(1) as f64;
        let column = |index: usize| {
            let values = self.series.iter().filter_map(|series| Some((&series.name, self.text(series, index)?)));
            let lines: String = values.map(|(name, value)| format!("\n{name}: {value}")).collect();
            let in_utc = || format!("{} UTC", fmt::time(self.start_ms + self.step_ms * index as i64));
            let time = self.points.get(index).map_or_else(in_utc, |(_, label)| label.clone());
            // Each column is centered on its point. One without any value gets no tooltip.
            let left = self.x(index) - width / 2.0;
            (!lines.is_empty()).then(|| (format!("{left:.1}"), format!("{width:.1}"), format!("{time}{lines}")))
        };
        (0..self.len()).filter_map(column).collect()
    }
}

/// A small graph without axes, for a table cell or a tile.
#[derive(Clone, Debug, Default, Serialize, Template)]
#[serde(transparent)]
#[template(
    ext = "html",
    source = r#"{% let shape = self.shape() %}<svg class="sparkline series-0" viewBox="0 0 600 100" preserveAspectRatio="none" aria-hidden="true"><path class="area" d="{{ shape.area }}"/><path class="line" d="{{ shape.line }}"/></svg>"#
)]
pub(crate) struct Sparkline {
    pub(crate) values: Vec<Option<f64>>,
}

impl Sparkline {
    fn shape(&self) -> Shape {
        Shape::of(&self.values, &|index| even_x(index, self.values.len()), 0.0..highest(self.values.iter()))
    }
}

fn even_x(index: usize, len: usize) -> f64 {
    index as f64 * (WIDTH / len.saturating_sub(1).max(1) as f64)
}

/// The largest value, or 1 if none is positive.
fn highest<'a>(values: impl Iterator<Item = &'a Option<f64>>) -> f64 {
    values.flatten().copied().filter(|value| value.is_finite() && *value > 0.0).reduce(f64::max).unwrap_or(1.0)
}

/// The SVG paths of one series.
#[derive(Default)]
struct Shape {
    line: String,
    area: String,
    /// The values that have a gap on both sides, which a line would hardly show.
    dots: String,
}

impl Shape {
    /// `x` gives the position of each index, and `range` is the vertical axis. A missing value interrupts the line.
    fn of(values: &[Option<f64>], x: &dyn Fn(usize) -> f64, range: Range<f64>) -> Shape {
        // In SVG, y grows downwards. A value below the axis is drawn at its bottom.
        let y = |value: f64| HEIGHT * (1.0 - (value.max(range.start) - range.start) / (range.end - range.start));
        // The area is filled down to the height of 0, rounded to one decimal like the other coordinates.
        let zero = (y(0.0) * 10.0).round() / 10.0;
        let point = |(index, value): (usize, &Option<f64>)| {
            value.filter(|value| value.is_finite()).map(|value| (x(index), y(value)))
        };
        let points: Vec<Option<(f64, f64)>> = values.iter().enumerate().map(point).collect();
        let mut shape = Shape::default();
        for run in points.split(Option::is_none) {
            let Some(Some((x, y))) = run.first() else { continue };
            let path: String = run.iter().flatten().map(|(x, y)| format!("L{x:.1} {y:.1}")).collect();
            // In a path, `M` moves, `L` draws a line, `V` a vertical one, and `Z` closes the area. `h0` is a line of
            // length 0, for a dot. Writing to a string cannot fail.
            let _ = write!(shape.line, "M{x:.1} {y:.1}{path}");
            let _ = write!(shape.area, "M{x:.1} {zero}{path}V{zero}Z");
            if run.len() == 1 {
                let _ = write!(shape.dots, "M{x:.1} {y:.1}h0");
            }
        }
        shape
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_has_a_round_axis_gaps_and_escaped_names() {
        let chart = Chart::new("In", 0, 60_000, fmt::bytes).series("<img>", vec![Some(0.0), None, Some(3500.0)]);
        assert_eq!(chart.value_labels(), ["4 KiB", "2 KiB", "0 B"]);
        assert_eq!(chart.shape(&chart.series[0]).line.matches('M').count(), 2);
        assert!(chart.to_string().contains("&#60;img&#62;") && !chart.to_string().contains("<img>"));
    }

    #[test]
    fn incomplete_points_keep_their_values_and_show_as_lower_bounds() {
        let chart = Chart::new("In", 0, 10, fmt::bytes).series("In", vec![Some(4.0), Some(4.0), Some(6.0)]);
        let marked = chart.clone().incomplete_until(15);
        assert_eq!(marked.series[0].values, [Some(4.0), Some(4.0), Some(6.0)]);
        assert_eq!(marked.series[0].incomplete_points, 2);
        assert!(marked.to_string().contains("line incomplete") && marked.to_string().contains("≥ 4 B"));
        assert!(!chart.incomplete_until(i64::MIN).to_string().contains("incomplete"));
    }
}
