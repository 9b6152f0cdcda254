//! What an answer lacks, and why. An answer is the whole output of a command or of a console page.
//!
//! A command or a page combines many calls, and can do without most of them. The failure of such a call must not look
//! like an empty result. So a [recording](Admin::recording) client adds each failed read to its [`Unknowns`] before it
//! returns the error. Whatever the caller then does with that error, the code that prints the answer still has it.

use std::fmt::Display;
use std::sync::Arc;

use parking_lot::Mutex;
use types::ErrorCode;

use super::{Admin, AdminError};

/// The most notes, and the most different failures. One further sentence says that there are more.
const MAX_SENTENCES: usize = 16;
/// The most brokers, topics, partitions or groups that one sentence names.
const MAX_NAMES: usize = 8;

/// The parts of one answer that could not be read. Clones share their content.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Unknowns(Arc<Mutex<Recorded>>);

#[derive(Clone, Debug, Default)]
struct Recorded {
    /// Complete sentences from `Unknowns::note`.
    notes: Vec<String>,
    failures: Vec<FailedRead>,
    /// Whether a note or a failure was dropped at `MAX_SENTENCES`.
    has_more: bool,
}

/// The reads of one kind that have failed with the same error.
#[derive(Clone, Debug)]
struct FailedRead {
    part: Part,
    error: AdminError,
    /// Such as `broker 2`. Empty if the read was about the whole cluster.
    names: Vec<String>,
    /// Whether a name was dropped at `MAX_NAMES`.
    has_more_names: bool,
}

/// What a call reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    /// Such as "the settings".
    noun: &'static str,
    /// The ACL operation that it needs.
    operation: &'static str,
}

impl Part {
    pub(super) const SETTINGS: Part = Part { noun: "the settings", operation: "DescribeConfigs" };

    /// A part that needs the operation Describe.
    pub(super) const fn described(noun: &'static str) -> Part {
        Part { noun, operation: "Describe" }
    }

    /// What the admin call with this name reads. `None` for a call that changes the cluster: its caller reports the
    /// outcome anyway, so a failure is not recorded.
    pub(super) fn of_call(call: &str) -> Option<Part> {
        Some(match call {
            "fetch_records" => Part { noun: "the records", operation: "Read" },
            "record_timestamps" => Part { noun: "the times of the records", operation: "Read" },
            "list_config_resources" => Part::SETTINGS,
            "describe_client_quotas" => Part { noun: "the quotas", operation: "DescribeConfigs" },
            "describe_producers" => Part { noun: "the producers", operation: "Read" },
            "describe_acls" => Part::described("the ACLs"),
            "describe_cluster" => Part::described("the list of brokers"),
            "describe_delegation_tokens" => Part::described("the delegation tokens"),
            "describe_log_dirs" => Part::described("the log directories"),
            "describe_quorum" => Part::described("the controller quorum"),
            "describe_scram_credentials" => Part::described("the users"),
            "describe_groups" | "describe_share_groups" | "describe_streams_groups" => Part::described("the members"),
            "epoch_ends" => Part::described("the leader epochs"),
            "list_groups" => Part::described("the groups"),
            "list_offsets" => Part::described("the offsets"),
            "list_partition_reassignments" => Part::described("the reassignments"),
            "list_topics" | "describe_all_topics" => Part::described("the list of topics"),
            "list_transactions" | "describe_transactions" => Part::described("the transactions"),
            "list_group_offsets" | "list_offsets_of_groups" | "list_share_group_offsets" => {
                Part::described("the committed offsets")
            }
            // By its name, any other such call is a read too, and gets a general noun.
            _ if call.starts_with("describe_") || call.starts_with("list_") => Part::described("the description"),
            _ => return None,
        })
    }
}

/// Whether the error is a complete answer: the object does not exist, or the cluster does not have that feature.
fn means_none(error: &AdminError) -> bool {
    use ErrorCode::*;
    matches!(
        error.code(),
        Some(
            UnknownTopicOrPartition
                | UnknownTopicId
                | GroupIdNotFound
                | TransactionalIdNotFound
                | ResourceNotFound
                | OffsetOutOfRange
                | SecurityDisabled
                | DelegationTokenAuthDisabled
                | UnsupportedVersion
        )
    )
}

/// Whether the error means that the principal lacks an ACL.
fn is_denial(error: &AdminError) -> bool {
    use ErrorCode::*;
    matches!(
        error.code(),
        Some(
            TopicAuthorizationFailed
                | GroupAuthorizationFailed
                | ClusterAuthorizationFailed
                | TransactionalIdAuthorizationFailed
        )
    )
}

impl Unknowns {
    /// Adds a sentence that says what is missing and why, for a cause that is not a failed call.
    pub fn note(&self, sentence: impl Into<String>) {
        let sentence = sentence.into();
        let mut recorded = self.0.lock();
        if recorded.notes.contains(&sentence) {
            return;
        }
        if recorded.notes.len() < MAX_SENTENCES {
            recorded.notes.push(sentence);
        } else {
            recorded.has_more = true;
        }
    }

    /// Starts again, for the next attempt at the answer.
    pub fn clear(&self) {
        *self.0.lock() = Recorded::default();
    }

    /// A copy without the failures of one broker, for an answer that does not depend on it.
    #[must_use]
    pub fn without_broker(&self, id: i32) -> Unknowns {
        let name = format!("broker {id}");
        let mut recorded = self.0.lock().clone();
        // Drop the failures that concern only this broker, and remove its name from the others.
        recorded.failures.retain(|failure| failure.names != [name.as_str()]);
        for failure in &mut recorded.failures {
            failure.names.retain(|other| *other != name);
        }
        Unknowns(Arc::new(Mutex::new(recorded)))
    }

    /// The notes, and a sentence for each failure. `explain` turns an error into text.
    ///
    /// `reported` has the lines in which the answer names failures itself. A failure is left out if such a line or a
    /// note has both its error and its subject.
    pub fn sentences(&self, reported: &[&str], explain: fn(&AdminError) -> String) -> Vec<String> {
        let recorded = self.0.lock();
        let mut lines = reported.to_vec();
        lines.extend(recorded.notes.iter().map(String::as_str));

        let mut sentences = recorded.notes.clone();
        sentences.extend(recorded.failures.iter().filter_map(|failure| failure.sentence(&lines, explain)));
        if recorded.has_more {
            sentences.push("further parts could not be read either".to_owned());
        }
        sentences
    }

    /// Records a failed read of the object `name`, or of the whole cluster for `None`. Reads of the same part with the
    /// same error share one entry, so that they become one sentence.
    fn add(&self, part: Part, name: Option<String>, error: &AdminError) {
        let mut recorded = self.0.lock();
        let existing_index =
            recorded.failures.iter().position(|failure| failure.part == part && failure.error == *error);
        let index = existing_index.unwrap_or(recorded.failures.len());
        // Only a new entry can have this index, and the list is full.
        if index == MAX_SENTENCES {
            recorded.has_more = true;
            return;
        }
        if existing_index.is_none() {
            recorded.failures.push(FailedRead { part, error: error.clone(), names: Vec::new(), has_more_names: false });
        }

        let failure = &mut recorded.failures[index];
        match name.filter(|name| !failure.names.contains(name)) {
            Some(name) if failure.names.len() < MAX_NAMES => failure.names.push(name),
            Some(_) => failure.has_more_names = true,
            // The read has no name, or the name is already listed.
            None => {}
        }
    }
}

impl FailedRead {
    /// Describes the failure in one sentence. Returns `None` if the `reported` lines, which the answer prints anyway,
    /// already cover it.
    fn sentence(&self, reported: &[&str], explain: fn(&AdminError) -> String) -> Option<String> {
        let plain = self.error.to_string();
        let explained = explain(&self.error);
        // A line may have the error in either wording.
        let mut lines_with_error = reported.to_vec();
        lines_with_error.retain(|line| line.contains(&plain) || line.contains(&explained));

        // Leave out the objects that such a line names. A failure without names is covered by any line with its error.
        let mut names: Vec<&str> = self.names.iter().map(String::as_str).collect();
        names.retain(|name| !lines_with_error.iter().any(|line| has_name(line, name)));
        if names.is_empty() && !lines_with_error.is_empty() {
            return None;
        }

        let mut subject = self.part.noun.to_owned();
        if !names.is_empty() {
            subject += &format!(" of {}", names.join(", "));
        }
        if self.has_more_names {
            subject += " and others";
        }
        // For an authorization failure, name the missing ACL operation.
        let permission =
            if is_denial(&self.error) { format!(" without {}", self.part.operation) } else { String::new() };
        Some(format!("{subject} could not be read{permission}: {explained}"))
    }
}

/// Whether the line has this name, and not only a longer one such as `broker 21` for `broker 2`.
fn has_name(line: &str, name: &str) -> bool {
    let is_name_character = |character: char| character.is_alphanumeric() || "-_".contains(character);
    let is_whole = |start: usize| {
        !line[..start].ends_with(is_name_character) && !line[start + name.len()..].starts_with(is_name_character)
    };
    line.match_indices(name).any(|(start, _)| is_whole(start))
}

impl Admin {
    /// Returns a clone that adds its failed reads to `unknowns`.
    #[doc(hidden)]
    #[must_use]
    pub fn recording(&self, unknowns: &Unknowns) -> Admin {
        Admin { unknowns: Some(unknowns.clone()), ..self.clone() }
    }

    /// Returns a clone that records nothing, for calls whose failure leaves no hole in the answer.
    #[doc(hidden)]
    #[must_use]
    pub fn unrecorded(&self) -> Admin {
        Admin { unknowns: None, ..self.clone() }
    }

    /// Where this client records. If it does not record, the result is empty and is read by no one else.
    #[doc(hidden)]
    pub fn unknowns(&self) -> Unknowns {
        self.unknowns.clone().unwrap_or_default()
    }

    /// Records that `part` of the object `name`, or of the cluster, could not be read.
    pub(super) fn record(&self, part: Part, name: Option<&dyn Display>, error: &AdminError) {
        if let Some(unknowns) = self.unknowns.as_ref().filter(|_| !means_none(error)) {
            unknowns.add(part, name.map(ToString::to_string), error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG_DIRS: Part = Part::described("the log directories");

    fn failed(brokers: impl IntoIterator<Item = i32>, error: &AdminError) -> Unknowns {
        let unknowns = Unknowns::default();
        for id in brokers {
            unknowns.add(LOG_DIRS, Some(format!("broker {id}")), error);
        }
        unknowns
    }

    #[test]
    fn failure_is_left_out_only_if_a_line_has_its_error_and_its_subject() {
        let unknowns = failed([1, 2, 2], &AdminError::Invalid("no route".to_owned()));
        let sentences = |reported: &[&str]| unknowns.sentences(reported, AdminError::to_string);

        let both = ["the log directories of broker 1, broker 2 could not be read: no route"];
        assert_eq!(sentences(&[]), both);
        assert_eq!(sentences(&["broker 21: no route", "broker 2: timeout"]), both);
        assert_eq!(sentences(&["broker 1: no route"]), ["the log directories of broker 2 could not be read: no route"]);
        assert!(sentences(&["broker 1: no route", "broker 2: no route"]).is_empty());

        let others = unknowns.without_broker(1);
        assert_eq!(others.sentences(&[], AdminError::to_string), sentences(&["broker 1: no route"]));
        assert!(others.without_broker(2).sentences(&[], AdminError::to_string).is_empty());
    }

    #[test]
    fn limits_leave_a_trace() {
        let unknowns = failed(0..1_000, &AdminError::refused(ErrorCode::ClusterAuthorizationFailed));
        for number in 0..1_000 {
            unknowns.add(LOG_DIRS, None, &AdminError::Invalid(format!("cause {number}")));
        }

        let sentences = unknowns.sentences(&[], AdminError::to_string);
        assert_eq!(sentences.len(), MAX_SENTENCES + 1);
        assert!(sentences[0].contains("broker 7 and others could not be read without Describe"), "{sentences:?}");
        assert_eq!(sentences[MAX_SENTENCES], "further parts could not be read either");
    }
}
