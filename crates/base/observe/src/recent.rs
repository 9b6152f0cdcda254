//! `Recent`: how two numbers that only grow have grown against each other lately: busy time in time, records in seconds.

use std::time::Duration;

use parking_lot::Mutex;

/// A look is remembered until it is so old; so an answer speaks of once to twice this time, or of the time since the last question.
const WINDOW: Duration = Duration::from_secs(15);

/// Remembers earlier looks at two numbers.
#[derive(Debug, Default)]
pub struct Recent(Mutex<Looks>);

#[derive(Clone, Copy, Debug, Default)]
struct Looks {
    older: Look,
    newer: Look,
}

#[derive(Clone, Copy, Debug, Default)]
struct Look {
    at: Duration,
    part: f64,
    whole: f64,
}

impl Recent {
    /// By how much `part` has grown for each one by which `whole` has; 0 where `whole` stands still. At first both are taken to
    /// have begun at 0.
    pub fn ratio(&self, now: Duration, part: f64, whole: f64) -> f64 {
        let mut looks = self.0.lock();
        let look = Look { at: now, part, whole };
        if now.saturating_sub(looks.newer.at) >= WINDOW {
            *looks = Looks { older: looks.newer, newer: look };
        }
        let grown = look.whole - looks.older.whole;
        if grown > 0.0 { (look.part - looks.older.part) / grown } else { 0.0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_long_ago_does_not_count() {
        let recent = Recent::default();
        let ratio = |seconds: u64, busy: f64| recent.ratio(Duration::from_secs(seconds), busy, seconds as f64);
        assert_eq!(ratio(10, 5.0), 0.5);
        assert_eq!(ratio(20, 10.0), 0.5);
        assert_eq!(ratio(40, 10.0), 0.0);
        assert_eq!(ratio(50, 20.0), 1.0 / 3.0);
        assert_eq!(ratio(60, 30.0), 1.0);
        assert_eq!(Recent::default().ratio(Duration::ZERO, 0.0, 0.0), 0.0, "nothing has happened yet");
    }
}
