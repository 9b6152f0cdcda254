//! A result as a picture: lines if its first column has times at regular intervals, and otherwise bars.

use std::collections::BTreeMap;

use selection::WrittenTime;

use super::{Cell, ResultTable};
use crate::frame::chart::Chart;
use crate::frame::fmt;

const MAX_BARS: usize = 50;
const MAX_POINTS: i64 = 2_000;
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
    pub(super) fn of(result: &ResultTable) -> Picture {
        // The first column names the rows, unless it is the only row's number.
        let is_value = |column: &usize| result.is_numeric(column) && (*column > 0 || result.rows.len() == 1);
        let (values, labels): (Vec<usize>, Vec<usize>) = (0..result.columns.len()).partition(is_value);
        if values.is_empty() {
            return Picture::None("A chart needs a column of numbers after the first column.");
        }
        if let Some(chart) = lines(result, &labels, &values).filter(|_| result.is_complete) {
            return Picture::Lines(chart);
        }
        if result.rows.len() > MAX_BARS || !result.is_complete {
            return Picture::None("A chart has at most 50 bars, or 6 lines if the first column is a time_bucket.");
        }

        let bar = |label: String, cell: &Cell| Bar {
            label,
            text: cell.text.clone().unwrap_or_default(),
            number: cell.number.filter(|number| number.is_finite()).unwrap_or(0.0),
        };
        let group = |title: String, bars: Vec<Bar>| Bars {
            title,
            max: bars.iter().map(|bar| bar.number.abs()).fold(f64::MIN_POSITIVE, f64::max),
            bars,
        };
        Picture::Bars(match &result.rows[..] {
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

fn label(row: &[Cell], columns: &[usize]) -> String {
    columns.iter().map(|column| row[*column].text.as_deref().unwrap_or("null")).collect::<Vec<_>>().join(" · ")
}

/// `None` if the rows do not fit a chart over time, which has no negative values.
fn lines(result: &ResultTable, labels: &[usize], values: &[usize]) -> Option<Chart> {
    let time_ms =
        |row: &Vec<Cell>| i64::try_from(WrittenTime::parse(row[0].text.as_ref()?, &[])?.nanos / 1_000_000).ok();
    let times: Vec<i64> = result.rows.iter().map(time_ms).collect::<Option<_>>()?;
    let start_ms = *times.iter().min()?;
    let step_ms = Some(times.iter().map(|time| time - start_ms).fold(0, common_divisor)).filter(|step| *step > 0)?;
    let count = Some((times.iter().max()? - start_ms) / step_ms + 1).filter(|count| *count <= MAX_POINTS)?;

    let mut series: BTreeMap<String, Vec<Option<f64>>> = BTreeMap::new();
    for (row, time) in result.rows.iter().zip(times) {
        for column in values {
            let mut name = label(row, labels.get(1..)?);
            if values.len() > 1 || name.is_empty() {
                name = format!("{name} {}", result.columns[*column]).trim().to_owned();
            }
            let points = series.entry(name).or_insert_with(|| vec![None; count as usize]);
            let number = row[*column].number;
            let is_repeated = std::mem::replace(&mut points[((time - start_ms) / step_ms) as usize], number).is_some();
            if is_repeated || series.len() > MAX_LINES || number.is_some_and(|it| it < 0.0 || it.is_infinite()) {
                return None;
            }
        }
    }

    let title = values.iter().map(|column| result.columns[*column].as_str()).collect::<Vec<_>>().join(", ");
    let chart = Chart::new(&title, start_ms, step_ms, fmt::compact);
    Some(series.into_iter().fold(chart, |chart, (name, points)| chart.series(name, points)))
}

fn common_divisor(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { common_divisor(b, a % b) }
}
