//! The value of `--log` for a node or a Connect worker.

use std::io::IsTerminal;

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// The filter in force. A process without a configuration file shares its terminal with the user's next commands, so by
/// default it logs only warnings there.
pub(crate) fn choose(given: Option<&str>, has_file: bool) -> &str {
    let Some(filter) = given else { return if !has_file && std::io::stderr().is_terminal() { "warn" } else { "info" } };
    if is_only_a_name(filter) {
        terminal::warn(&format!(
            "--log {filter} names a logger, not a level, so nothing else is logged, not even errors; the levels are {}",
            LEVELS[1..].join(", ")
        ));
    }
    filter
}

/// A misspelled level is a valid filter: it selects the logger of that name.
fn is_only_a_name(filter: &str) -> bool {
    let is_level = LEVELS.iter().any(|level| level.eq_ignore_ascii_case(filter));
    !is_level && !filter.is_empty() && filter.chars().all(char::is_alphabetic)
}
