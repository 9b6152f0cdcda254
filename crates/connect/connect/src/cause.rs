//! The cause of a condition for a plug-in's error.
//!
//! The error may quote a record, and more principals see a condition than a connector's status. So the cause copies no text
//! from the error. It only lists the well-known phrases and Kafka error codes that occur in it.

use vltava_client::ErrorCode;

/// What operating systems, TLS, HTTP servers and databases say, in lower case.
#[rustfmt::skip]
const PHRASES: &[&str] = &[
    "connection refused", "connection reset", "connection closed", "broken pipe", "unreachable", "timed out",
    "failed to lookup address", "certificate", "handshake",
    "no such file or directory", "is a directory", "permission denied", "no space left on device", "read-only",
    "400 bad request", "401 unauthorized", "403 forbidden", "404 not found", "413 payload too large",
    "429 too many requests", "500 internal server error", "502 bad gateway", "503 service unavailable",
    "504 gateway timeout",
    "authentication failed", "access denied", "not authorized", "too many connections", "shutting down", "deadlock",
    "duplicate", "constraint", "does not exist", "replication slot", "binlog", "oplog",
    "schema registry", "dead letter queue", "too large", "panicked",
];

/// `what` has happened, followed by what is safe to show of `error`.
pub(crate) fn summary(what: &str, error: &str) -> String {
    let lower = error.to_ascii_lowercase();
    let mut found: Vec<&str> = PHRASES.iter().copied().filter(|phrase| lower.contains(phrase)).collect();
    let words: Vec<&str> = error.split(|it: char| !it.is_ascii_uppercase() && it != '_').collect();
    let codes = ErrorCode::ALL.iter().filter(|code| !code.is_none()).map(|code| code.name());
    found.extend(codes.filter(|code| words.contains(code)));
    if found.is_empty() { what.to_owned() } else { format!("{what} ({})", found.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_has_known_phrases_and_no_other_text() {
        let error = "row (alice@example.com, SECRET_WORD): Connection refused; NOT_ENOUGH_REPLICAS_AFTER_APPEND";
        assert_eq!(summary("it fails", error), "it fails (connection refused, NOT_ENOUGH_REPLICAS_AFTER_APPEND)");
        assert_eq!(summary("it fails", "alice is no number"), "it fails");
    }
}
