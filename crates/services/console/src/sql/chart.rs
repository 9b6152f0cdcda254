//! A result as a picture: lines if its first column has times, and otherwise bars.

use std::collections::{BTreeMap, BTreeSet};

use record_filter::WrittenTime;

use super::{Cell, ResultTable, gaps};
use crate::frame::chart::Chart;
use crate::frame::fmt;

const MAX_BARS: usize = 50;
/// The style sheet has this many colours.
const MAX_LINES: usize = 6;

pub(super) enum Picture {
    Lines(Chart),
    /// One group for each column of numbers.
    Bars(Vec<Bars>),
    /// Why there is none.
    None(&'static str),
}

pub(super) struct Bars {
    pub(super) title: String,
    pub(super) bars: Vec<Bar>,
    /// The largest magnitude.
    pub(super) max: f64,
}

pub(super) struct Bar {
    pub(super) label: String,
    pub(super) text: String,
    pub(super) number: f64,
}

impl Picture {
    /// Divides the columns into `labels`, which name a row, and `values`, which are drawn. Then it chooses the kind of
    /// picture. `statement` is the SQL that gave the result.
    pub(super) fn of(result: &ResultTable, statement: &str) -> Picture {
        // The first column names the rows, unless it is the only row's number.
        let is_value = |column: &usize| result.is_numeric(column) && (*column > 0 || result.rows.len() == 1);
        let (mut values, mut labels): (Vec<usize>, Vec<usize>) = (0..result.columns.len()).partition(is_value);
        if values.is_empty() {
            return Picture::None("A chart needs a column of numbers after the first column.");
        }
        // A number by which the rows are grouped, such as an HTTP status, names a row and is not drawn.
        let key_count = count_numeric_keys(result, statement, &labels, &values);
        labels.extend(values.drain(..key_count));
        labels.sort_unstable();

        // An incomplete result has only the first rows, and gets no chart of either kind.
        if let Some(chart) = lines(result, statement, &labels, &values).filter(|_| result.is_complete) {
            return Picture::Lines(chart);
        }
        if result.rows.len() > MAX_BARS || !result.is_complete {
            return Picture::None(
                "A chart has at most 50 bars. If the first column is a time, it has up to 6 lines, with one value for each \
                 time and 1,000 rows in all.",
            );
        }

        // A cell has its printed text, and its value if it is a number. A null or a value that is not finite gets an
        // empty bar.
        let bar = |label: String, cell: &Cell| Bar {
            label,
            text: cell.text.clone().unwrap_or_default(),
            number: cell.number.filter(|number| number.is_finite()).unwrap_or(0.0),
        };
        // The maximum is never 0, so that bars can be scaled by it.
        let group = |title: String, bars: Vec<Bar>| Bars {
            title,
            max: bars.iter().map(|bar| bar.number.abs()).fold(f64::MIN_POSITIVE, f64::max),
            bars,
        };
        Picture::Bars(match &result.rows[..] {
            // A single row gets one bar for each column. Otherwise each column gets a group with one bar for each row.
            [only] => {
                let bars = values.iter().map(|column| bar(result.columns[*column].clone(), &only[*column]));
                vec![group(label(only, &labels), bars.collect())]
            }
            rows => {
                let bars = |column: usize| rows.iter().map(|row| bar(label(row, &labels), &row[column])).collect();
                values.iter().map(|column| group(result.columns[*column].clone(), bars(*column))).collect()
            }
        })
    }
}

/// How many of the first `values` are keys of groups, such as HTTP statuses. The `labels` alone repeat then.
/// It is the fewest that give each row a label of its own, and 0 without `GROUP BY`.
fn count_numeric_keys(result: &ResultTable, statement: &str, labels: &[usize], values: &[usize]) -> usize {
    let words: Vec<&str> = statement.split_whitespace().collect();
    let is_grouped = words.windows(2).any(|pair| pair.join(" ").eq_ignore_ascii_case("group by"));
    let names_each_row = |count: &usize| {
        let columns = [labels, &values[..*count]].concat();
        result.rows.iter().map(|row| label(row, &columns)).collect::<BTreeSet<_>>().len() == result.rows.len()
    };
    if is_grouped { (0..values.len()).find(names_each_row).unwrap_or(0) } else { 0 }
}

fn label(row: &[Cell], columns: &[usize]) -> String {
    columns.iter().map(|column| row[*column].text.as_deref().unwrap_or("null")).collect::<Vec<_>>().join(" · ")
}

/// `None` if the rows do not fit a chart over time.
/// The first label is the time. Each combination of the other labels gets a line for each of the `values`.
fn lines(result: &ResultTable, statement: &str, labels: &[usize], values: &[usize]) -> Option<Chart> {
    let point = |row: &Vec<Cell>| {
        let text = row[0].text.as_ref()?;
        // The empty list is that of custom formats, so only ISO 8601 and other unambiguous forms count as times.
        Some((i64::try_from(WrittenTime::parse(text, &[])?.nanos / 1_000_000).ok()?, text.clone()))
    };
    let row_times: Vec<(i64, String)> = result.rows.iter().map(point).collect::<Option<_>>()?;
    let points = with_gaps(BTreeMap::from_iter(row_times.clone()), statement);

    let mut series: BTreeMap<String, Vec<Option<f64>>> = BTreeMap::new();
    for (row, (time_ms, _)) in result.rows.iter().zip(row_times) {
        let position = points.partition_point(|(other_ms, _)| *other_ms < time_ms);
        for column in values {
            let mut name = label(row, labels.get(1..)?);
            if values.len() > 1 || name.is_empty() {
                name = format!("{name} {}", result.columns[*column]).trim().to_owned();
            }
            let numbers = series.entry(name).or_insert_with(|| vec![None; points.len()]);
            // A line cannot have two values at one time.
            let is_repeated = std::mem::replace(&mut numbers[position], row[*column].number).is_some();
            if is_repeated || series.len() > MAX_LINES {
                return None;
            }
        }
    }

    let title = values.iter().map(|column| result.columns[*column].as_str()).collect::<Vec<_>>().join(", ");
    let chart = (points.len() > 1).then(|| Chart::at_points(&title, points, axis_text))?;
    Some(series.into_iter().fold(chart, |chart, (name, numbers)| chart.series(name, numbers)))
}

/// A rate such as 0.0004 keeps three significant digits too.
fn axis_text(number: f64) -> String {
    if number == 0.0 || number.abs() >= 1.0 || !number.is_finite() {
        return fmt::compact(number);
    }
    let rounded: f64 = format!("{number:.2e}").parse().unwrap_or(number);
    format!("{rounded:?}")
}

/// Puts a point into each empty interval. It gets no values, so every line breaks there.
/// `labels` has the text of each time. The result has the times in ascending order, and a gap has an empty text.
fn with_gaps(labels: BTreeMap<i64, String>, statement: &str) -> Vec<(i64, String)> {
    // This is the longest distance between two neighbouring times that a line may join.
    let longest_line_ms = gaps::longest_line_ms(statement, &Vec::from_iter(labels.keys().copied()));
    let mut points: Vec<(i64, String)> = Vec::new();
    for (time_ms, label) in labels {
        if let Some(&(previous_ms, _)) = points.last()
            && time_ms - previous_ms > longest_line_ms.max(1)
        {
            points.push((previous_ms + (time_ms - previous_ms) / 2, String::new()));
        }
        points.push((time_ms, label));
    }
    points
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_rate_keeps_its_digits() {
        assert_eq!([0.0, 0.000_412_3, 0.25, 1_500.0].map(axis_text), ["0", "0.000412", "0.25", "1.5k"]);
    }

    #[test]
    fn a_number_that_rows_are_grouped_by_names_a_line() {
        let cell = |text: &str| Cell { text: Some(text.to_owned()), number: text.parse().ok() };
        let rows = ["2026-10-01T10:00:00Z", "2026-10-01T10:01:00Z"]
            .into_iter()
            .flat_map(|time| [[time, "200", "7"], [time, "500", "1"]])
            .map(|row| row.map(cell).into());
        let columns = ["time", "status", "requests"].map(str::to_owned).into();
        let result = ResultTable { columns, rows: rows.collect(), is_complete: true };

        assert!(matches!(
            Picture::of(&result, "SELECT time, status, count(*) FROM t GROUP BY 1, 2"),
            Picture::Lines(_)
        ));
        assert!(matches!(Picture::of(&result, "SELECT time, status, requests FROM t"), Picture::Bars(_)));
    }
}
