//! Finds the empty intervals in a result over time. `GROUP BY` gives them no row, and a line across them would show
//! values that do not exist.

use std::sync::LazyLock;

use regex::Regex;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// Times on a finer grid than this are those of single records, and not the starts of intervals.
const MIN_INTERVAL_MS: i64 = 100;
/// Between single records, a pause of this many usual distances is a gap.
const PAUSE_FACTOR: i64 = 5;

/// The first argument of the functions that cut time into intervals.
static INTERVAL: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"(?i)\b(?:time_bucket|date_trunc)\s*\(\s*'([^']+)'").ok());

/// The longest distance between two neighbouring points that a chart's line may join. `statement` is the SQL query, and
/// `times_ms` are the times of its rows, in ascending order. Returns 0 for fewer than two rows.
pub(super) fn longest_line_ms(statement: &str, times_ms: &[i64]) -> i64 {
    let mut distances: Vec<i64> = times_ms.windows(2).map(|pair| pair[1] - pair[0]).collect();
    distances.sort_unstable();
    let Some(&shortest) = distances.first() else { return 0 };

    // Days and months differ in their lengths, so their starts lie on no even grid. The shortest distance identifies
    // them: a day or at least 28 days, give or take the hour of a clock change.
    let is_calendar = (DAY_MS - HOUR_MS..=DAY_MS + HOUR_MS).contains(&shortest) || shortest >= 28 * DAY_MS - HOUR_MS;
    let grid_ms = distances.iter().copied().fold(0, greatest_common_divisor);
    // The interval is the one that the statement names, or else the grid on which the times lie. Times without a grid
    // are those of single records, and their limit is a multiple of the median distance.
    let interval_ms = match named_interval_ms(statement, shortest) {
        // The rows alone cannot tell: if every tenth second has one, they look like intervals of ten seconds.
        Some(named_ms) => named_ms,
        None if grid_ms < MIN_INTERVAL_MS => return distances[distances.len() / 2].saturating_mul(PAUSE_FACTOR),
        None if is_calendar => shortest,
        None => grid_ms,
    };
    // An empty interval doubles the distance, so half an interval more still joins intervals of uneven length.
    interval_ms.saturating_add(interval_ms / 2)
}

/// The longest interval that the statement names, because an outer query can group the intervals of an inner one. An
/// interval that is longer than `shortest_ms`, the shortest distance between two rows, is not that of the result. An
/// example is a day in the WHERE clause.
fn named_interval_ms(statement: &str, shortest_ms: i64) -> Option<i64> {
    let length_ms = |argument: &str| match argument.to_ascii_lowercase().trim_end_matches('s') {
        "second" => Some(1_000),
        "minute" => Some(60_000),
        "hour" => Some(HOUR_MS),
        "day" => Some(DAY_MS),
        "week" => Some(7 * DAY_MS),
        "month" => Some(31 * DAY_MS),
        "quarter" => Some(92 * DAY_MS),
        "year" => Some(366 * DAY_MS),
        _ => config::units::duration_ms(argument),
    };
    let named = INTERVAL.as_ref()?.captures_iter(statement).filter_map(|call| length_ms(&call[1]));
    // February and the day on which the clocks change are shorter than their names say, so an eighth less still fits.
    named.filter(|named_ms| named_ms - named_ms / 8 <= shortest_ms).max()
}

fn greatest_common_divisor(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each pair of neighbours, whether a line joins it.
    fn joined(statement: &str, unit_ms: i64, times: &[i64]) -> Vec<bool> {
        let times_ms: Vec<i64> = times.iter().map(|time| time * unit_ms).collect();
        let longest_ms = longest_line_ms(statement, &times_ms);
        times_ms.windows(2).map(|pair| pair[1] - pair[0] <= longest_ms).collect()
    }

    #[test]
    fn only_neighbouring_intervals_are_joined() {
        assert_eq!(joined("", 1_000, &[0, 1, 3, 4, 60]), [true, false, true, false]);
        assert_eq!(joined("", 1_000, &[0, 10, 25]), [false, false]);
    }

    #[test]
    fn the_statement_tells_the_interval_of_evenly_spaced_rows() {
        assert_eq!(joined("SELECT time_bucket('1s', _timestamp)", 1_000, &[0, 10, 20]), [false, false]);
        assert_eq!(joined("SELECT TIME_BUCKET ('10s', _timestamp)", 1_000, &[0, 10, 20]), [true, true]);
        assert_eq!(joined("SELECT date_trunc('month', day)", DAY_MS, &[0, 59, 90]), [false, true]);
    }

    #[test]
    fn an_interval_in_a_condition_hides_no_gap() {
        let statement = "SELECT time_bucket('1h', ts) FROM t WHERE ts >= date_trunc('day', 'now')";
        assert_eq!(joined(statement, HOUR_MS, &[0, 1, 14]), [true, false]);
    }

    #[test]
    fn months_and_days_of_different_lengths_are_joined() {
        assert_eq!(joined("", DAY_MS, &[0, 31, 59, 120]), [true, true, false]);
        assert_eq!(joined("", HOUR_MS, &[0, 24, 47, 71, 119]), [true, true, true, false]);
    }

    #[test]
    fn single_records_are_joined_except_across_a_pause() {
        assert_eq!(joined("", 1, &[0, 1_003, 1_950, 3_101, 60_000]), [true, true, true, false]);
    }
}
