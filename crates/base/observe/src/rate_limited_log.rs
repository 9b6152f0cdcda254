//! `RateLimitedLog`: limits a log line that clients can cause at any rate, and counts the lines that it suppresses.

use std::time::Duration;

use parking_lot::Mutex;

/// The default limit for each kind of line.
const MAX_LINES_PER_MINUTE: u32 = 60;

/// The rate limit of one kind of log line.
#[derive(Debug, Default)]
pub struct RateLimitedLog(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The minute of the monotonic clock that `written` counts.
    minute: u64,
    written: u32,
    /// The lines that were suppressed since the last one that was written.
    left_out: u64,
}

impl RateLimitedLog {
    /// A limit that has counted no lines yet.
    pub const fn new() -> RateLimitedLog {
        RateLimitedLog(Mutex::new(State { minute: 0, written: 0, left_out: 0 }))
    }

    /// Calls `line`, unless the limit is reached for this minute of the monotonic clock. `line` gets the number of
    /// lines that were suppressed before it, if any, and should log it as `left_out`.
    pub fn log(&self, now: Duration, line: impl FnOnce(Option<u64>)) {
        self.log_up_to(MAX_LINES_PER_MINUTE, now, line);
    }

    /// Like [`RateLimitedLog::log`], with another limit of lines per minute. Returns false if it suppresses the line.
    pub fn log_up_to(&self, limit: u32, now: Duration, line: impl FnOnce(Option<u64>)) -> bool {
        let mut state = self.0.lock();
        let minute = now.as_secs() / 60;
        if state.minute != minute {
            state.minute = minute;
            state.written = 0;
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
    ($limited:expr, $limit:expr, $now:expr, target: $target:expr, $($line:tt)+) => {
        if !$limited.log_up_to($limit, $now, |left_out| ::tracing::info!(target: $target, left_out, $($line)+)) {
            ::tracing::debug!(target: $target, $($line)+);
        }
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_lines_are_suppressed_and_counted() {
        let limited = RateLimitedLog::new();
        let mut lines = Vec::new();
        for _ in 0..1_000 {
            limited.log(Duration::from_secs(61), |left_out| lines.push(left_out));
        }
        assert_eq!(lines, vec![None; MAX_LINES_PER_MINUTE as usize]);
        limited.log(Duration::from_secs(120), |left_out| lines.push(left_out));
        limited.log(Duration::from_secs(121), |left_out| lines.push(left_out));
        assert_eq!(lines[MAX_LINES_PER_MINUTE as usize..], [Some(1_000 - u64::from(MAX_LINES_PER_MINUTE)), None]);
    }
}
