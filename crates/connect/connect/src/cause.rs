//! The cause of a condition for a plug-in's error.
//!
//! The error may quote a record, and more principals see a condition than a connector's status. So the cause copies no text
//! from the error. It only lists the well-known phrases and Kafka error codes that occur in it.
//! Advice and names are not searched, because they mention things that have not failed.
//!
//! A condition is a problem that the cluster shows to its operators, and its cause is the text that explains it.

use vltava_client::ErrorCode;

/// Only the start of an error is searched. The search blocks a thread that also sends the worker's heartbeats.
const MAX_SEARCHED_BYTES: usize = 32 << 10;

/// Phrases in the errors of operating systems, TLS, HTTP servers and databases, in lower case.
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
    "schema registry", "too large", "panicked",
];

/// Phrases in the errors of converters and the worker, in lower case, each with its meaning.
const REASONS: &[(&str, &str)] = &[
    ("invalid json", "the data is not JSON"),
    ("the first byte is 0", "the data starts like Avro, Protobuf or JSON Schema"),
    ("requires an object with only", "the JSON lacks the schema and the payload that schemas.enable requires"),
    ("not in the schema registry's wire format", "the data has no schema id"),
    ("has no schema with", "the schema id is unknown"),
    ("cannot decode the payload", "the data does not match its schema"),
    ("does not match the schema", "the data does not match its schema"),
    ("the schema has the type", "the data does not match its schema"),
    ("its schema is required", "a required value is missing"),
    ("are not a binary", "the data has the wrong size for the converter"),
    ("not known to have the same records", "the target has other records at these offsets, as after a restore"),
    ("was invalidated", "the database has removed changes that the task still needs"),
    ("the stored offset is lost", "the database has removed changes that the task still needs"),
    (NEW_SNAPSHOT, "the database has removed changes that the task still needs"),
    ("uses the replication slot", "another process uses the slot"),
    ("ahead of the stored offset", "the slot is ahead of the stored offset"),
    ("no response within", "the other system does not respond"),
    ("cannot write to the dead letter queue", "the dead letter queue cannot be written"),
];

/// How a capture's error introduces the ways to continue without the changes that the database has removed.
const NEW_SNAPSHOT: &str = "to start again with a new snapshot";
/// A broker takes a condition's remedy from its own table, so this more specific one is appended to the cause.
const NEW_SNAPSHOT_REMEDY: &str = "a restart alone does not bring them back: set snapshot.mode=when_needed in the \
    connector's config, so that it takes a new snapshot";

/// A clause that starts with one of these words is advice.
#[rustfmt::skip]
const IMPERATIVES: &[&str] = &[
    "add", "cast", "check", "choose", "correct", "create", "delete", "disable", "drop", "enable", "give", "grant",
    "lower", "make", "move", "or", "raise", "remove", "restart", "run", "see", "set", "use",
];

/// The error in lower case, without its advice.
fn symptoms(error: &str) -> String {
    let lower = error.to_ascii_lowercase();
    let is_advice = |clause: &str| clause.split_once(' ').is_some_and(|(verb, _)| IMPERATIVES.contains(&verb));
    let clauses = lower.split("; ").flat_map(|part| part.split(". ")).enumerate();
    // The first clause always stays, because it states the failure even if it starts with such a word.
    let kept = clauses.filter(|(index, clause)| *index == 0 || !is_advice(clause));
    kept.map(|(_, clause)| clause).collect::<Vec<_>>().join("; ")
}

/// Whether the phrase occurs outside names, such as the partition `binlog-0` or the key `ssl.certificate`.
fn mentions(text: &str, phrase: &str) -> bool {
    text.match_indices(phrase).any(|(start, _)| {
        let before = &text[..start];
        let after = &text[start + phrase.len()..];
        // A dot continues a name only before a letter or a digit. Otherwise it ends a sentence.
        let continues = after.strip_prefix('.').is_some_and(|rest| rest.starts_with(char::is_alphanumeric));
        !before.ends_with(['-', '_', '.']) && !after.starts_with(['-', '_']) && !continues
    })
}

/// The cause of a condition: the caller's text `what`, such as "its attempts keep failing", and in parentheses the
/// reasons, phrases and error codes that occur in `error`.
pub(crate) fn summary(what: &str, error: &str) -> String {
    let error = &error[..error.floor_char_boundary(MAX_SEARCHED_BYTES)];
    let symptoms = symptoms(error);
    let reasons = REASONS.iter().filter(|(phrase, _)| mentions(&symptoms, phrase));
    let mut found: Vec<&str> = reasons.map(|(_, reason)| *reason).collect();
    // Phrases with the same meaning are adjacent in `REASONS`, so this removes their repeats.
    found.dedup();
    found.extend(PHRASES.iter().copied().filter(|phrase| mentions(&symptoms, phrase)));

    // Kafka's error codes are searched in the original text, as whole words in upper case.
    let words: Vec<&str> = error
        .split(|character: char| !character.is_ascii_uppercase() && character != '_')
        .filter(|word| !word.is_empty())
        .collect();
    let codes = ErrorCode::ALL.iter().filter(|code| !code.is_none()).map(|code| code.name());
    found.extend(codes.filter(|code| words.contains(code)));
    let summary = if found.is_empty() { what.to_owned() } else { format!("{what} ({})", found.join(", ")) };
    if mentions(&symptoms, NEW_SNAPSHOT) { format!("{summary}; {NEW_SNAPSHOT_REMEDY}") } else { summary }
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

    #[test]
    fn advice_and_names_are_no_causes() {
        let error = "binlog-0 at offset 0: value.converter failed: invalid JSON: expected a value at byte 0. Make \
                     `value.converter` and its keys fit the data, or move such records to a dead letter queue with \
                     `errors.deadletterqueue.topic.name` and `errors.tolerance=all`";
        assert_eq!(summary("it fails", error), "it fails (the data is not JSON)");
        let error = "connection reset; check the certificate, and whether the schema registry runs";
        assert_eq!(summary("it fails", error), "it fails (connection reset)");
        assert_eq!(summary("it fails", "`ssl.certificate` of duplicate_rows is empty"), "it fails");
        let error = "cannot write to the dead letter queue: timed out";
        assert_eq!(summary("it fails", error), "it fails (the dead letter queue cannot be written, timed out)");
    }

    #[test]
    fn only_the_start_of_a_huge_error_is_searched() {
        let error = format!("timed out: {} deadlock CORRUPT_MESSAGE", "ü".repeat(MAX_SEARCHED_BYTES));
        assert_eq!(summary("it fails", &error), "it fails (timed out)");
    }
}
