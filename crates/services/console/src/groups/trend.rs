//! Whether the lag of a group grows, from the last ten minutes of its coordinator's history.

use activity_reports::{ActivityQuery, Axis, GraphQuery, Subject};
use serde::Serialize;

use super::lag::Lag;
use crate::frame::Context;
use crate::frame::chart::Sparkline;
use crate::history::Reports;

const STEP_MS: i64 = 30_000;
const POINTS: usize = 20;
/// The direction depends on this many of the latest points.
const DIRECTION_POINTS: usize = 10;
/// With too few points, a single commit would decide the direction.
const MIN_DIRECTION_POINTS: usize = 6;

/// How a group's lag has changed.
#[derive(Default, Serialize)]
pub(super) struct Trend {
    /// `growing`, `falling` or `steady`. `None` until there are enough samples, and for a partial lag.
    pub(super) direction: Option<&'static str>,
    /// Whether it is steady because the group has records to read and finishes none.
    is_stuck: bool,
    #[serde(skip)]
    values: Vec<Option<f64>>,
}

impl Trend {
    /// The trend of each group, in the order of `ids`. If the page's path names a topic, it covers only that topic.
    pub(super) async fn of_groups(context: &Context, ids: Vec<String>) -> Vec<Trend> {
        // The axis is the times of the points, which end now.
        let axis = Axis::until(context.now_ms(), STEP_MS, POINTS);
        let topic = Some(context.name("topic").to_owned()).filter(|name| !name.is_empty());
        let graphs = ids.into_iter().map(|id| GraphQuery { subject: Subject::Group(id), topic: topic.clone(), axis });
        let query = ActivityQuery { graphs: graphs.collect(), ..ActivityQuery::default() };
        // This requests one graph for each group from all active brokers. `line` merges their points for the graph at
        // an index.
        let reports = Reports::read(context, &query).await;
        let trend = |index| {
            // The first value of a group's point is its lag in offsets. A point without a sample is `None`.
            let values: Vec<_> =
                reports.line(&query, index).into_iter().map(|point| Some(f64::from(point?[0]))).collect();
            let known = Vec::from_iter(values.iter().flatten().copied());
            Trend { direction: direction(&known), is_stuck: is_stuck(&known), values }
        };
        (0..query.graphs.len()).map(trend).collect()
    }

    /// A lag that lacks a partition can fall while the group gets further behind.
    /// So for such a lag, only a growing trend is kept.
    pub(super) fn unless_partial(self, lag: &Lag) -> Trend {
        if lag.lacks_a_partition && self.direction != Some("growing") { Trend::default() } else { self }
    }

    pub(super) fn label(&self) -> Option<&'static str> {
        if self.is_stuck { Some("stuck") } else { self.direction }
    }

    /// The CSS class of the direction.
    pub(super) fn tone(&self) -> &'static str {
        match self.label() {
            Some("growing" | "stuck") => "warn",
            Some("falling") => "ok",
            _ => "",
        }
    }

    pub(super) fn sparkline(&self) -> Sparkline {
        Sparkline { values: self.values.clone() }
    }
}

/// The lag of a healthy group rises and falls with each commit. So it counts as growing only if no value of the newer
/// half is below one of the older half, and at least one is above them all. Falling is the reverse.
/// `values` are the lags, oldest first. Returns `None` if there are too few.
fn direction(values: &[f64]) -> Option<&'static str> {
    let recent = &values[values.len().saturating_sub(DIRECTION_POINTS)..];
    let range = |half: &[f64]| half.iter().copied().reduce(f64::min).zip(half.iter().copied().reduce(f64::max));
    let (older, newer) = Some(recent).filter(|points| points.len() >= MIN_DIRECTION_POINTS)?.split_at(recent.len() / 2);
    let (older_min, older_max) = range(older)?;
    let (newer_min, newer_max) = range(newer)?;
    // A coordinator samples once a minute, so the halves can share a value.
    Some(match (newer_min >= older_max && newer_max > older_max, newer_max <= older_min && newer_min < older_min) {
        (true, _) => "growing",
        (_, true) => "falling",
        _ => "steady",
    })
}

/// The lag of a group that works is never the same for minutes, unless it is 0.
fn is_stuck(values: &[f64]) -> bool {
    let recent = &values[values.len().saturating_sub(DIRECTION_POINTS)..];
    recent.len() >= MIN_DIRECTION_POINTS && recent.iter().all(|lag| *lag > 0.0 && *lag == recent[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_direction_needs_minutes_and_ignores_the_rise_between_commits() {
        assert_eq!(direction(&[500.0, 400.0]), None);
        assert_eq!(direction(&[5.0, 90.0, 0.0, 80.0, 10.0, 95.0]), Some("steady"));
        assert_eq!(direction(&[7.0; 6]), Some("steady"));
        assert_eq!(direction(&[5.0, 5.0, 90.0, 90.0, 180.0, 180.0]), Some("growing"));
        assert_eq!(direction(&[500.0, 400.0, 300.0, 200.0, 100.0, 0.0]), Some("falling"));
        assert!(is_stuck(&[990.0; 6]) && !is_stuck(&[0.0; 6]) && !is_stuck(&[990.0; 2]));
    }
}
