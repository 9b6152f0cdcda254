//! From the rounds of a row to one figure's medians, ratios and verdict.
//!
//! A ratio says how many times better the subject is, whichever way is better. Two are formed: of the medians, and the median of
//! the ratios of the pairs that ran one after the other. The verdict takes the smaller one.

use super::Round;
use crate::failure::Failure;
use crate::leg::Measurement;
use crate::rows::{Better, Figure, Must};

/// Median, lowest, highest.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Spread {
    /// The median.
    pub median: f64,
    /// The lowest.
    pub lowest: f64,
    /// The highest.
    pub highest: f64,
}

/// Does the figure reach what the project promises?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing is promised, or there is nothing to compare with.
    Open,
    /// It does.
    Pass,
    /// It does not.
    Below,
    /// The host disturbed so many rounds that they decide the medians.
    Disturbed,
    /// A leg failed: there is no verdict over the others.
    Failed,
}

/// One figure of a row.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Comparison {
    /// The reference's legs.
    pub reference: Option<Spread>,
    /// The subject's legs.
    pub subject: Option<Spread>,
    /// How many times better the subject's median is.
    pub ratio_of_medians: Option<f64>,
    /// The median of how many times better the subject was in each round.
    pub median_ratio: Option<f64>,
    /// The judgement.
    pub verdict: Verdict,
}

impl Comparison {
    /// Compares a figure over all rounds.
    pub fn of(figure: &Figure, rounds: &[Round]) -> Comparison {
        let value = |outcome: &Result<Measurement, Failure>| outcome.as_ref().ok().map(figure.of);
        let references: Vec<_> = rounds.iter().map(|round| round.reference.as_ref().and_then(value)).collect();
        let subjects: Vec<_> = rounds.iter().map(|round| value(&round.subject)).collect();
        let ratio = |a, b| better_by(figure.better, a, b).filter(|_| !figure.is_baseline);
        let ratios = references.iter().zip(&subjects).filter_map(|(a, b)| ratio((*a)?, (*b)?));
        let median_ratio = Spread::of(ratios).map(|ratios| ratios.median);
        let reference = Spread::of(references.iter().copied().flatten());
        let subject = Spread::of(subjects.iter().copied().flatten());
        let ratio_of_medians = reference.zip(subject).and_then(|(a, b)| ratio(a.median, b.median));
        let failed = rounds.iter().any(|round| round.subject.is_err() || matches!(round.reference, Some(Err(_))));
        let disturbed = rounds.iter().filter(|round| round.is_disturbed()).count();
        let verdict = match judge(figure.must, ratio_of_medians.zip(median_ratio), subject) {
            _ if failed => Verdict::Failed,
            Verdict::Pass | Verdict::Below if 2 * disturbed >= rounds.len() => Verdict::Disturbed,
            verdict => verdict,
        };
        Comparison { reference, subject, ratio_of_medians, median_ratio, verdict }
    }

    /// The ratio that is claimed: the smaller one.
    pub fn claimed(&self) -> Option<f64> {
        self.ratio_of_medians.zip(self.median_ratio).map(|(a, b)| a.min(b))
    }
}

impl Spread {
    /// Of these values; `None` where there is none. Values that are no number are left out.
    pub fn of(values: impl Iterator<Item = f64>) -> Option<Spread> {
        let mut values: Vec<f64> = values.filter(|value| value.is_finite()).collect();
        values.sort_by(f64::total_cmp);
        let (&lowest, &highest) = (values.first()?, values.last()?);
        let middle = values.len() / 2;
        let median = if values.len() % 2 == 1 { values[middle] } else { (values[middle - 1] + values[middle]) / 2.0 };
        Some(Spread { median, lowest, highest })
    }
}

/// How many times better the subject is; `None` where one of the two is too small to be measured.
fn better_by(better: Better, reference: f64, subject: f64) -> Option<f64> {
    let ratio = match better {
        Better::Higher => subject / reference,
        Better::Lower => reference / subject,
    };
    (ratio.is_finite() && ratio > 0.0).then_some(ratio)
}

fn judge(must: Must, ratios: Option<(f64, f64)>, subject: Option<Spread>) -> Verdict {
    let is_met = match (must, ratios, subject) {
        (Must::Times(least), Some((a, b)), _) => a.min(b) >= least,
        (Must::AtMost(most), _, Some(subject)) => subject.median <= most,
        (Must::AtLeast(least), _, Some(subject)) => subject.median >= least,
        _ => return Verdict::Open,
    };
    if is_met { Verdict::Pass } else { Verdict::Below }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECONDS: Figure = Figure {
        name: "time",
        unit: "s",
        is_baseline: false,
        better: Better::Lower,
        must: Must::Times(3.0),
        of: |leg| leg.seconds,
    };

    fn leg(seconds: f64) -> Result<Measurement, Failure> {
        Ok(Measurement { seconds, ..Measurement::default() })
    }

    fn round(reference: f64, subject: f64) -> Round {
        Round { reference: Some(leg(reference)), subject: leg(subject) }
    }

    #[test]
    fn verdict_takes_the_smaller_of_the_two_ratios() {
        let rounds = [round(30.0, 10.0), round(40.0, 10.0), round(90.0, 31.0)];
        let comparison = Comparison::of(&SECONDS, &rounds);
        assert_eq!(comparison.reference, Some(Spread { median: 40.0, lowest: 30.0, highest: 90.0 }));
        assert_eq!(comparison.ratio_of_medians, Some(4.0));
        assert_eq!(comparison.median_ratio, Some(3.0));
        assert_eq!(comparison.verdict, Verdict::Pass);
        let worse = Comparison::of(&SECONDS, &[round(30.0, 10.0), round(40.0, 14.0), round(90.0, 31.0)]);
        assert_eq!(worse.verdict, Verdict::Below);
    }

    #[test]
    fn failed_leg_leaves_no_verdict() {
        let failed = Round { reference: Some(leg(30.0)), subject: Err(Failure::new("offset 7 is missing")) };
        let comparison = Comparison::of(&SECONDS, &[round(30.0, 1.0), failed]);
        assert_eq!(comparison.verdict, Verdict::Failed);
        assert_eq!(comparison.median_ratio, Some(30.0));
    }

    #[test]
    fn no_verdict_rests_on_rounds_that_the_host_disturbed() {
        let slowed = || Ok(Measurement { seconds: 90.0, stolen_share: 0.2, ..Measurement::default() });
        let flattering = || Round { reference: Some(slowed()), subject: leg(10.0) };
        let harmful = || Round { reference: Some(leg(30.0)), subject: slowed() };
        let verdict = |rounds: &[Round]| Comparison::of(&SECONDS, rounds).verdict;
        assert_eq!(verdict(&[flattering(), round(20.0, 10.0)]), Verdict::Disturbed);
        assert_eq!(verdict(&[harmful(), harmful(), round(40.0, 10.0)]), Verdict::Disturbed);
        assert_eq!(verdict(&[flattering(), round(20.0, 10.0), round(20.0, 10.0)]), Verdict::Below);
    }

    #[test]
    fn alone_there_are_figures_but_no_ratio() {
        let alone = Round { reference: None, subject: leg(2.0) };
        let comparison = Comparison::of(&SECONDS, &[alone]);
        assert_eq!(comparison.subject.map(|spread| spread.median), Some(2.0));
        assert_eq!((comparison.claimed(), comparison.verdict), (None, Verdict::Open));
    }

    #[test]
    fn unmeasurably_small_value_gives_no_ratio() {
        assert_eq!(better_by(Better::Lower, 5.0, 0.0), None);
        assert_eq!(better_by(Better::Higher, 0.0, 5.0), None);
        assert_eq!(better_by(Better::Higher, 2.0, 5.0), Some(2.5));
    }

    #[test]
    fn median_of_an_even_number_lies_between_the_middle_two() {
        assert_eq!(Spread::of([4.0, 1.0, f64::NAN, 3.0, 2.0].into_iter()).map(|spread| spread.median), Some(2.5));
    }
}
