//! Reads the brokers' history of rates and lag, and draws it. The brokers record it whether or not a page is open, and
//! apply the user's ACLs to it.

use activity_reports::{ActivityQuery, ActivityReport, Axis, DAY_MS, GraphQuery, GroupLag, Selection, Subject, Values};
use askama::Template;
use health::finding::named;
use serde::Serialize;
use types::SharedSort;
use vltava_client::{AdminError, DescribeActivityRequest, Each};

use crate::frame::chart::Chart;
use crate::frame::{Context, Link, fmt};
use crate::survey::Survey;

pub(crate) const HOUR_MS: i64 = 3_600_000;
/// The steps of a graph of up to an hour, and of a longer one.
const SHORT_STEP_MS: i64 = 20_000;
pub(crate) const LONG_STEP_MS: i64 = 300_000;
/// An axis starts with the first value, but has at least this many points.
const MIN_POINTS: usize = 15;
/// Brokers that start within this time have started together. It is the interval of their samples.
const SAME_START_MS: i64 = 10_000;

pub(crate) type Line = Vec<Option<Values>>;

/// Graphs with the choice of their time range. A template shows them with `{{ graphs|safe }}`.
#[derive(Serialize, Template)]
#[template(path = "graphs.html")]
pub(crate) struct Panel {
    charts: Vec<Chart>,
    /// What the graphs lack.
    notes: Vec<String>,
    #[serde(skip)]
    link: Link,
    #[serde(skip)]
    is_hour: bool,
}

impl Panel {
    pub(crate) fn new(context: &Context, charts: Vec<Chart>, gaps: &Gaps) -> Panel {
        let notes = charts.first().map(|chart| gaps.notes(chart.start_ms())).unwrap_or_default();
        // The page shows the notes beside the graphs. A program finds all that a response lacks in `missing`.
        if context.wants_json() {
            for note in notes.iter() {
                context.missing(note.as_str());
            }
        }
        Panel { charts, notes, link: context.link(), is_hour: span_ms(context) == HOUR_MS }
    }
}

/// The brokers whose part of the history is missing. Each keeps its part in memory, so a restart loses it.
#[derive(Default)]
pub(crate) struct Gaps {
    /// Those that are down or have not responded.
    absent: Vec<i32>,
    /// Those that have started after the first one, with the time of their start.
    restarted: Vec<(i32, i64)>,
}

impl Gaps {
    /// `survey` has the result of one DescribeActivity request to each unfenced broker.
    pub(crate) fn of(survey: &Survey) -> Gaps {
        let ids = survey.cluster.nodes.iter().map(|node| node.node.id);
        let absent = ids.filter(|id| !survey.results.get(id).is_some_and(Result::is_ok)).collect();
        Gaps::new(absent, survey.responses().map(|(id, response)| (id, response.started_at_ms)).collect())
    }

    /// `starts` has the start time of each broker. Only those that started well after the first one leave a gap.
    fn new(absent: Vec<i32>, mut starts: Vec<(i32, i64)>) -> Gaps {
        let first_ms = starts.iter().map(|(_, at_ms)| *at_ms).min().unwrap_or(0);
        starts.retain(|(_, at_ms)| at_ms.saturating_sub(first_ms) > SAME_START_MS);
        Gaps { absent, restarted: starts }
    }

    /// The time until which a value that combines all brokers is incomplete.
    /// It is `i64::MIN` if nothing is missing, and `i64::MAX` while a broker is absent.
    pub(crate) fn until_ms(&self) -> i64 {
        let last_start_ms = self.restarted.iter().map(|(_, at_ms)| *at_ms).max();
        if self.absent.is_empty() { last_start_ms.unwrap_or(i64::MIN) } else { i64::MAX }
    }

    /// Sentences about the gaps in a graph that begins at `start_ms`. An earlier restart leaves no gap in it.
    fn notes(&self, start_ms: i64) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.absent.is_empty() {
            notes.push(format!("The graphs lack {}, from which there is no response.", named("broker", &self.absent)));
        }
        let (ids, times): (Vec<i32>, Vec<i64>) =
            self.restarted.iter().copied().filter(|(_, restarted_ms)| *restarted_ms > start_ms).unzip();
        if let Some(last_ms) = times.into_iter().max() {
            let time = fmt::time(last_ms);
            let brokers = named("broker", &ids);
            notes.push(format!(
                "Before {time} UTC the graphs lack {brokers}: a broker's history begins with its start."
            ));
        }
        notes
    }
}

/// The time range that the user has chosen.
pub(crate) fn span_ms(context: &Context) -> i64 {
    if context.query("range") == "1h" { HOUR_MS } else { DAY_MS }
}

/// Adds a query to a request.
pub(crate) fn request(mut request: DescribeActivityRequest, query: &ActivityQuery) -> DescribeActivityRequest {
    // Despite its name, this field carries every kind of query, as JSON.
    request.set_traffic_query(serde_json::to_vec(query).unwrap_or_default());
    request
}

/// The reports of the active brokers.
#[derive(Default)]
pub(crate) struct Reports {
    by_broker: Each<i32, ActivityReport>,
    gaps: Gaps,
}

impl Reports {
    /// Sends the query to every unfenced broker. The result is empty if the brokers cannot be listed.
    pub(crate) async fn read(context: &Context, query: &ActivityQuery) -> Reports {
        let request = request(Default::default(), query);
        let Ok(survey) = Survey::take(context, &request).await else { return Reports::default() };
        let gaps = Gaps::of(&survey);
        let reports = survey.results.into_iter().map(|(id, response)| {
            let report = response.and_then(|response| {
                let json = response.traffic_report().unwrap_or_default();
                serde_json::from_str(json).map_err(|_| AdminError::Invalid("its version records none".to_owned()))
            });
            (id, report)
        });
        Reports { by_broker: reports.collect(), gaps }
    }

    /// Adds a notice for each broker whose part is missing. `what` is a plural, such as "graphs".
    pub(crate) fn report_missing(&self, context: &Context, what: &str) {
        for (id, report) in &self.by_broker {
            match report {
                Ok(report) if report.is_truncated => {
                    context.missing(format!("Some {what} of broker {id}: it has more than its limits allow."));
                }
                Ok(_) => {}
                Err(error) => context.missing(format!("The {what} of broker {id}: {error}")),
            }
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &ActivityReport> {
        self.by_broker.values().flatten()
    }

    /// The lags of all brokers, those that need attention most first.
    pub(crate) fn lags(&self) -> Vec<&GroupLag> {
        let mut lags: Vec<&GroupLag> = self.iter().flat_map(|report| &report.lags).collect();
        lags.shared_sort_by_key(|lag| std::cmp::Reverse(GroupLag::rank(lag.waited_ms, lag.offsets)));
        lags
    }

    /// The line of the query's graph with this index. Each broker has a part of a rate, but all of a group's lag.
    pub(crate) fn line(&self, query: &ActivityQuery, index: usize) -> Line {
        let GraphQuery { subject, axis, .. } = &query.graphs[index];
        // So rates are added up, and a lag that two coordinators report counts once.
        let combine = |a: f32, b: f32| if let Subject::Group(_) = subject { a.max(b) } else { a + b };
        let point = |at: usize| {
            let parts = self.iter().filter_map(|report| *report.lines.get(index)?.get(at)?);
            let values = parts.reduce(|a, b| std::array::from_fn(|column| combine(a[column], b[column])))?;
            // A lag that lacks an offset would look like a recovery, so it is left out. The third value of a group is
            // above 0 while an offset is unknown.
            Some(values).filter(|_| !matches!(subject, Subject::Group(_)) || values[2] == 0.0)
        };
        (0..axis.points).map(point).collect()
    }
}

/// Selects the rows of all topics and names.
pub(crate) fn first(limit: usize) -> Selection {
    Selection { limit, ..Selection::default() }
}

/// The graphs of a topic, a group or a source connector.
pub(crate) async fn graphs(context: &Context, subject: Subject) -> Panel {
    // A day's graph also requests the last hour. `fit` prefers its finer steps if the whole history is within that
    // hour.
    let axes = [(HOUR_MS, SHORT_STEP_MS), (DAY_MS, LONG_STEP_MS)];
    // Without a `topic`, a graph covers all topics of its subject. Each axis ends with the step that contains now.
    let graphs = axes.into_iter().filter(|(span, _)| *span <= span_ms(context)).map(|(span, step_ms)| GraphQuery {
        subject: subject.clone(),
        topic: None,
        axis: Axis::until(context.now_ms(), step_ms, (span / step_ms) as usize),
    });
    let query = ActivityQuery { graphs: graphs.collect(), ..ActivityQuery::default() };
    let reports = Reports::read(context, &query).await;
    reports.report_missing(context, "graphs");

    // If no broker has any value, the panel has no charts.
    let lines = query.graphs.iter().enumerate().map(|(index, graph)| (graph.axis, reports.line(&query, index)));
    let Some((axis, line)) = fit(lines.collect()) else { return Panel::new(context, Vec::new(), &reports.gaps) };

    let chart = |title, unit| Chart::new(title, axis.start_ms, axis.step_ms, unit);
    // A point of a topic or a connector has the bytes in, the bytes out and the records in, per second. A point of a
    // group has the lag in offsets and the offsets finished per second.
    let values = |index: usize| line.iter().map(|values| values.map(|value| f64::from(value[index]))).collect();
    // The charts mark their points before `until_ms` as incomplete, because a sum lacks a broker's part there. A group
    // needs no mark: one broker has all of its lag at a time, so what that broker has lost is a gap in the line.
    let until_ms = if matches!(subject, Subject::Group(_)) { i64::MIN } else { reports.gaps.until_ms() };
    let charts = match subject {
        Subject::Topic(_) => [
            chart("Throughput", fmt::byte_rate).series("In", values(0)).series("Out", values(1)),
            chart("Records", fmt::rate).series("In", values(2)),
        ],
        Subject::Group(_) => [
            chart("Lag behind the committed offsets", fmt::compact).series("Offsets", values(0)),
            chart("Progress", fmt::rate).series("Offsets", values(1)),
        ],
        Subject::Connector(_) => [
            chart("Throughput", fmt::byte_rate).series("Written", values(0)),
            chart("Records", fmt::rate).series("Written", values(2)),
        ],
    };
    Panel::new(context, charts.map(|chart| chart.incomplete_until(until_ms)).into(), &reports.gaps)
}

/// Takes lines with longer and longer axes. Returns the first one that has all values, without its empty start.
fn fit(lines: Vec<(Axis, Line)>) -> Option<(Axis, Line)> {
    let first_value = |line: &Line| line.iter().position(Option::is_some);
    // This is the time at which the oldest point with a value ends. An axis that starts earlier covers the whole
    // history.
    let oldest_ms = lines.iter().filter_map(|(axis, line)| Some(axis.time_ms(first_value(line)? + 1))).min()?;
    let (axis, mut line) = lines.into_iter().find(|(axis, _)| axis.start_ms < oldest_ms)?;
    let skipped = first_value(&line)?.min(line.len().saturating_sub(MIN_POINTS));
    line.drain(..skipped);
    Some((Axis { start_ms: axis.time_ms(skipped), points: line.len(), ..axis }, line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_axis_covers_what_is_known_with_the_shortest_step() {
        let fitted = |age_ms: i64| {
            let lines = [(SHORT_STEP_MS, 180), (LONG_STEP_MS, 288)].map(|(step_ms, points)| {
                let axis = Axis::until(2 * DAY_MS, step_ms, points);
                (axis, (0..points).map(|it| (axis.time_ms(it) >= 2 * DAY_MS - age_ms).then_some([1.0; 3])).collect())
            });
            fit(lines.into()).map(|(axis, _)| (axis.step_ms, axis.points))
        };
        assert_eq!([fitted(-1), fitted(0)], [None, Some((SHORT_STEP_MS, MIN_POINTS))]);
        assert_eq!([fitted(HOUR_MS / 2), fitted(DAY_MS)], [Some((SHORT_STEP_MS, 91)), Some((LONG_STEP_MS, 288))]);
    }

    #[test]
    fn history_is_incomplete_until_the_last_restart_and_while_a_broker_is_down() {
        let together = Gaps::new(Vec::new(), vec![(1, 0), (2, 3_000)]);
        assert_eq!((together.until_ms(), together.notes(0).len()), (i64::MIN, 0));

        let restarted = Gaps::new(Vec::new(), vec![(1, 0), (2, 90_000), (3, 60_000)]);
        assert_eq!(restarted.until_ms(), 90_000);
        assert!(restarted.notes(70_000)[0].contains("lack broker 2:") && restarted.notes(90_000).is_empty());

        let down = Gaps::new(vec![3], vec![(1, 0)]);
        assert!(down.until_ms() == i64::MAX && down.notes(0)[0].contains("lack broker 3,"));
    }
}
