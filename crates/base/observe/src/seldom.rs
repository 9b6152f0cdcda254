//! `Seldom`: lines that anybody can cause as often as he likes. Some of a kind are written, the others are counted.

use std::time::Duration;

use parking_lot::Mutex;

/// So many lines of a kind are written in a minute.
const A_MINUTE: u32 = 60;

/// One kind of line.
#[derive(Debug, Default)]
pub struct Seldom(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    minute: u64,
    written: u32,
    left_out: u64,
}

impl Seldom {
    /// A kind of which there was none yet.
    pub const fn new() -> Seldom {
        Seldom(Mutex::new(State { minute: 0, written: 0, left_out: 0 }))
    }

    /// Writes a line, unless there were many of its kind in this minute of a monotonic clock. It gets the number of those that were left
    /// out before it, if there were any, and should carry it as `left_out`.
    pub fn say(&self, now: Duration, line: impl FnOnce(Option<u64>)) {
        self.say_up_to(A_MINUTE, now, line);
    }

    /// Like [`Seldom::say`], with another limit of lines per minute. Returns false if the line was left out.
    pub fn say_up_to(&self, limit: u32, now: Duration, line: impl FnOnce(Option<u64>)) -> bool {
        let mut state = self.0.lock();
        let minute = now.as_secs() / 60;
        if state.minute != minute {
            (state.minute, state.written) = (minute, 0);
        }
        if state.written >= limit {
            state.left_out += 1;
            return false;
        }
        state.written += 1;
        let left_out = std::mem::take(&mut state.left_out);
        drop(state);
        line(Some(left_out).filter(|&count| count > 0));
        true
    }
}

/// Logs an event of normal operation that can occur once per partition or group: at INFO up to a limit per minute, and
/// at DEBUG beyond it. The next INFO line counts the others in `left_out`. The caller must depend on `tracing`.
#[macro_export]
macro_rules! info_up_to {
    ($seldom:expr, $limit:expr, $now:expr, target: $target:expr, $($line:tt)+) => {
        if !$seldom.say_up_to($limit, $now, |left_out| ::tracing::info!(target: $target, left_out, $($line)+)) {
            ::tracing::debug!(target: $target, $($line)+);
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_lines_becomes_a_few_and_a_number() {
        let seldom = Seldom::new();
        let mut lines = Vec::new();
        for _ in 0..1_000 {
            seldom.say(Duration::from_secs(61), |left_out| lines.push(left_out));
        }
        assert_eq!(lines, vec![None; A_MINUTE as usize]);
        seldom.say(Duration::from_secs(120), |left_out| lines.push(left_out));
        seldom.say(Duration::from_secs(121), |left_out| lines.push(left_out));
        assert_eq!(lines[A_MINUTE as usize..], [Some(1_000 - u64::from(A_MINUTE)), None]);
    }
}
