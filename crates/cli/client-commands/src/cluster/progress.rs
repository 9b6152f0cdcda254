//! The progress bar. It appears only when standard error is a terminal.

use reassignment::run::{Observer, Progress};
pub(super) use terminal::output::counted;
use terminal::output::{explain, size};

const BAR_WIDTH: usize = 20;
/// A line that wraps cannot be overwritten, so the text after the bar is truncated to fit 80 columns.
const MAX_TEXT_CHARS: usize = 50;

/// Shows a rebalance or a drain.
pub(super) struct Screen;

impl Observer for Screen {
    // Each pair is the finished part and the total. `work` combines partitions and bytes in one measure.
    fn progress(&self, Progress { moves, bytes, work, .. }: Progress) {
        let [copied, total] = [bytes.0, bytes.1].map(size::format);
        show(work.0, work.1, &format!("{} of {}, {copied} of {total}", moves.0, counted(moves.1, "partition")));
    }

    fn warn(&self, text: &str) {
        terminal::end_progress();
        terminal::warn(text);
    }

    fn unreachable(&self, id: types::NodeId) {
        self.warn(&format!(
            "broker {id} does not respond, and the moves to it wait: start it, or press Ctrl-C and repeat the command \
             with --cancel"
        ));
    }

    fn explain(&self, error: &vltava_client::AdminError) -> String {
        explain(error)
    }
}

pub(super) fn show(done: u64, total: u64, text: &str) {
    terminal::progress(&bar(done, total, text));
}

fn bar(done: u64, total: u64, text: &str) -> String {
    // A total of 0 counts as complete.
    let percent = (u128::from(done.min(total)) * 100).checked_div(u128::from(total)).unwrap_or(100) as usize;
    let filled = "#".repeat(percent * BAR_WIDTH / 100);
    let text: String = terminal::visible(text).chars().take(MAX_TEXT_CHARS).collect();
    format!("[{filled:.<BAR_WIDTH$}] {percent:3}% {text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bar_shows_the_fraction_and_fits_a_line() {
        assert_eq!(bar(1, 4, "moving"), "[#####...............]  25% moving");
        assert_eq!(bar(0, 0, ""), "[####################] 100% ");
        assert!(bar(u64::MAX, 7, &"x".repeat(200)).len() < 80);
    }
}
