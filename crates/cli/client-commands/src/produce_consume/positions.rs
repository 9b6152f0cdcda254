//! A set of positions of records in the input, counted from 1: those that were written, or that `--skip-records` skips.

use std::fmt;
use std::ops::RangeInclusive;

/// The ranges are sorted, and neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Positions(Vec<RangeInclusive<u64>>);

impl Positions {
    /// `899` is the first 899 records. `1-899,905-1200` lists ranges.
    pub(super) fn parse(text: &str) -> Result<Positions, String> {
        let mut positions = Positions::default();
        for part in text.split(',') {
            // A number that is the whole text counts from 1. In a list, it is a single position.
            let (first, last) = part.split_once('-').unwrap_or((if part == text { "1" } else { part }, part));
            match (first.parse::<u64>(), last.parse::<u64>()) {
                (Ok(first), Ok(last)) if first <= last => positions.add(first..=last),
                // `0` is the empty set.
                _ if text == "0" => {}
                _ => return Err("expected a number of records, or ranges such as 1-899,905-1200".to_owned()),
            }
        }
        Ok(positions)
    }

    /// The value of `--skip-records`, which may be `@FILE`.
    pub(super) fn parse_flag(text: &str) -> Result<Positions, String> {
        let Some(path) = text.strip_prefix('@') else { return Positions::parse(text) };
        let bytes = terminal::input::bytes(path.as_ref(), config::MAX_FILE_BYTES).map_err(|error| error.to_string())?;
        Positions::parse(String::from_utf8_lossy(&bytes).trim())
    }

    pub(super) fn count(&self) -> u64 {
        self.0.iter().map(|range| (range.end() - range.start()).saturating_add(1)).fold(0, u64::saturating_add)
    }

    pub(super) fn add_all(&mut self, other: &Positions) {
        for range in other.0.iter() {
            self.add(range.clone());
        }
    }

    /// Adds a range, and merges it with those that it overlaps or touches.
    pub(super) fn add(&mut self, new: RangeInclusive<u64>) {
        // Nearly every record follows the last one.
        if let Some(last) = self.0.last_mut().filter(|last| last.end().checked_add(1) == Some(*new.start())) {
            *last = *last.start()..=*new.end();
            return;
        }
        // `from..to` are the indexes of those ranges. If there are none, `from` is where the new one belongs.
        let from = self.0.partition_point(|range| range.end().saturating_add(1) < *new.start());
        let to = self.0.partition_point(|range| *range.start() <= new.end().saturating_add(1));
        let merged = self.0[from..to]
            .iter()
            .fold(new, |all, range| *all.start().min(range.start())..=*all.end().max(range.end()));
        self.0.splice(from..to, [merged]);
    }

    pub(super) fn contains(&self, position: u64) -> bool {
        self.0
            .get(self.0.partition_point(|range| *range.end() < position))
            .is_some_and(|range| range.contains(&position))
    }

    pub(super) fn ranges(&self) -> &[RangeInclusive<u64>] {
        &self.0
    }
}

impl fmt::Display for Positions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0[..] {
            [] => f.write_str("0"),
            [only] if *only.start() == 1 => write!(f, "{}", only.end()),
            all => f.write_str(
                &all.iter().map(|range| format!("{}-{}", range.start(), range.end())).collect::<Vec<_>>().join(","),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn generated_ranges_behave_as_a_set_and_survive_as_text() {
        for seed in 0..500 {
            let random = runtime::Random::seeded(seed);
            let mut positions = Positions::default();
            let mut expected = BTreeSet::new();
            for _ in 0..seed % 12 {
                let first = 1 + random.next_u64() % 30;
                let range = first..=first + random.next_u64() % 4;
                expected.extend(range.clone());
                positions.add(range);
            }
            assert!((0..40).all(|it| positions.contains(it) == expected.contains(&it)), "seed {seed}");
            assert_eq!(Positions::parse(&positions.to_string()), Ok(positions), "seed {seed}");
        }
    }
}
