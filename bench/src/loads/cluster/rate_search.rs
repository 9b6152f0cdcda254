//! Finds the highest sustained rate. Short probes estimate it, and only a run of full length counts as a result.

use crate::failure::Failure;
use crate::leg::Measurement;

/// A rate is sustained if all records are sent and the p99 stays below this.
pub const MAX_P99_US: f64 = 100_000.0;
/// The search gives up below this rate.
const MIN_RATE: u32 = 50;
/// One pause of the machine fails a run at any rate, so a rate fails only if this many runs do.
const ATTEMPTS: u32 = 3;

fn is_sustained(run: &Measurement) -> bool {
    !run.is_overloaded && run.latency.p99_us < MAX_P99_US
}

/// The first run that sustains the rate.
fn attempt(
    rate: u32,
    run: &mut impl FnMut(u32) -> Result<Measurement, Failure>,
) -> Result<Option<Measurement>, Failure> {
    (0..ATTEMPTS).map(|_| run(rate)).find(|it| it.as_ref().map_or(true, is_sustained)).transpose()
}

/// Doubles the rate and then bisects, to within an eighth.
pub fn estimate(mut rate: u32, mut probe: impl FnMut(u32) -> Result<Measurement, Failure>) -> Result<u32, Failure> {
    let (mut sustained, mut failed) = (0, u32::MAX);
    while rate >= MIN_RATE && failed - sustained > sustained / 8 {
        match attempt(rate, &mut probe)? {
            Some(_) => sustained = rate,
            None => failed = rate,
        }
        rate = sustained.midpoint(failed).min(rate.saturating_mul(2));
    }
    Ok(sustained.max(MIN_RATE))
}

/// Lowers the rate in growing steps until a run sustains it; the result has no records if none does.
/// The next round starts higher, so that one bad round does not limit the others.
pub fn confirm(
    start: &mut u32,
    mut run: impl FnMut(u32) -> Result<Measurement, Failure>,
) -> Result<Measurement, Failure> {
    let (mut rate, mut tenths) = (*start, 0);
    while rate >= MIN_RATE {
        if let Some(measurement) = attempt(rate, &mut run)? {
            *start = rate.midpoint(*start).max(rate + rate / 9);
            return Ok(measurement);
        }
        tenths = (tenths + 1).min(5);
        rate -= rate / 10 * tenths;
    }
    Ok(Measurement { seconds: 1.0, is_overloaded: true, ..Measurement::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leg::Latency;

    fn broker(limit: u32) -> impl FnMut(u32) -> Result<Measurement, Failure> {
        move |rate| {
            let latency = Latency { p99_us: if rate > limit { MAX_P99_US } else { 1.0 }, ..Latency::default() };
            Ok(Measurement { records: rate.into(), latency, ..Measurement::default() })
        }
    }

    #[test]
    fn rounds_end_just_below_the_limit_even_if_probes_overestimate_it() {
        for (limit, percent) in (200..200_000).step_by(997).zip([100, 120, 150].into_iter().cycle()) {
            let mut rate = estimate(2_000, broker(limit * percent / 100)).unwrap();
            for _ in 0..3 {
                let found = confirm(&mut rate, broker(limit)).unwrap().records as u32;
                assert!((limit * 2 / 3..=limit).contains(&found), "{found} for {limit}");
            }
        }
    }

    #[test]
    fn pauses_that_fail_runs_at_any_rate_barely_lower_the_result() {
        let (mut pauses, mut unlimited) = (0..5, broker(u32::MAX));
        let paused = |rate| if pauses.next().is_some() { broker(0)(rate) } else { unlimited(rate) };
        assert_eq!(confirm(&mut 10_000, paused).unwrap().records, 9_000);
    }

    #[test]
    fn broker_that_sustains_nothing_gets_rate_zero() {
        assert_eq!(confirm(&mut estimate(2_000, broker(10)).unwrap(), broker(10)).unwrap().records, 0);
        let unsent = |_| Ok(Measurement { records: 7, is_overloaded: true, ..Measurement::default() });
        assert_eq!(confirm(&mut 2_000, unsent).unwrap().records, 0);
    }
}
