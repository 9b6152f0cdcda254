//! `Refusal`: the error with which one entry of a request is rejected.

use std::borrow::Cow;

use types::{ErrorCode, Str};

/// The approximate maximum length of a message.
const MESSAGE_BYTES: usize = 1024;
/// The maximum length of a quoted name that the request has once, but the response may repeat for every entry.
pub(crate) const REPEATED_BYTES: usize = 80;

/// A rejection: an error code for the client, and a message for its user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Refusal {
    /// The error code.
    pub code: ErrorCode,
    /// The error message.
    pub message: Str,
}

impl Refusal {
    /// An error with this code and message. A long message is shortened in the middle.
    pub fn new(code: ErrorCode, message: impl Into<Str>) -> Refusal {
        let message: Str = message.into();
        match abridged(&message, MESSAGE_BYTES) {
            Cow::Borrowed(_) => Refusal { code, message },
            Cow::Owned(shorter) => Refusal { code, message: shorter.into() },
        }
    }

    /// The error for a partition that does not exist.
    pub(crate) fn no_partition(topic: &str, number: i32) -> Refusal {
        let message = format!("Partition {number} of topic '{}' does not exist.", abridged(topic, REPEATED_BYTES));
        Refusal::new(ErrorCode::UnknownTopicOrPartition, message)
    }

    /// The error if the request's records could not be written, or the controller is resigning.
    pub(crate) fn not_written(code: ErrorCode) -> Refusal {
        Refusal::new(code, "The change was accepted but could not be written to the metadata log.")
    }
}

/// Shortens a text that exceeds `most` bytes to its beginning and its end, with that many bytes together.
pub(crate) fn abridged(text: &str, most: usize) -> Cow<'_, str> {
    if text.len() <= most {
        return Cow::Borrowed(text);
    }
    // Both cuts move to a character boundary, toward the shorter result.
    let is_boundary = |at: &usize| text.is_char_boundary(*at);
    let head = (0..=most / 2).rfind(is_boundary).unwrap_or(0);
    let tail = (text.len() - most / 2..text.len()).find(is_boundary).unwrap_or(text.len());
    Cow::Owned(format!("{}…{}", &text[..head], &text[tail..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_quoted_text_is_abridged() {
        assert_eq!(abridged("aéééééb", 5), "a…b");
        assert_eq!(abridged("abcde", 5), "abcde");
        let name = "x".repeat(32_000);
        assert!(Refusal::no_partition(&name, 0).message.len() < 200);
        let told = Refusal::new(ErrorCode::InvalidConfig, format!("The value {name} is no number.")).message;
        assert!(told.len() < 2 * MESSAGE_BYTES && told.starts_with("The value x") && told.ends_with("is no number."));
    }
}
