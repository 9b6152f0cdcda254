//! `Refusal`: why one entry of a request was not carried out.

use std::borrow::Cow;

use types::{ErrorCode, Str};

/// About the longest explanation.
const MESSAGE_BYTES: usize = 1024;
/// So much is quoted of a name that a request says once, and whose answer may repeat it for every entry.
pub(crate) const REPEATED_BYTES: usize = 80;

/// An error code for the client and a sentence for the person behind it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Refusal {
    /// What the client's code acts on.
    pub code: ErrorCode,
    /// What a person reads.
    pub message: Str,
}

impl Refusal {
    /// A refusal with this code and this explanation. One that quotes a long text loses its middle.
    pub fn new(code: ErrorCode, message: impl Into<Str>) -> Refusal {
        let message: Str = message.into();
        match abridged(&message, MESSAGE_BYTES) {
            Cow::Borrowed(_) => Refusal { code, message },
            Cow::Owned(shorter) => Refusal { code, message: shorter.into() },
        }
    }

    /// The refusal of a partition that is not there.
    pub(crate) fn no_partition(topic: &str, number: i32) -> Refusal {
        let message = format!("Partition {number} of topic '{}' does not exist.", abridged(topic, REPEATED_BYTES));
        Refusal::new(ErrorCode::UnknownTopicOrPartition, message)
    }

    /// The records of the request could not be written, or the ledger is moving away.
    pub(crate) fn not_written(code: ErrorCode) -> Refusal {
        Refusal::new(code, "The change was accepted but could not be written to the metadata log.")
    }
}

/// The text, or where it is longer than so many bytes, so many of its beginning and its end.
pub(crate) fn abridged(text: &str, most: usize) -> Cow<'_, str> {
    if text.len() <= most {
        return Cow::Borrowed(text);
    }
    let is_boundary = |at: &usize| text.is_char_boundary(*at);
    let head = (0..=most / 2).rfind(is_boundary).unwrap_or(0);
    let tail = (text.len() - most / 2..text.len()).find(is_boundary).unwrap_or(text.len());
    Cow::Owned(format!("{}…{}", &text[..head], &text[tail..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_quoted_does_not_make_a_message_long() {
        assert_eq!(abridged("aéééééb", 5), "a…b");
        assert_eq!(abridged("abcde", 5), "abcde");
        let name = "x".repeat(32_000);
        assert!(Refusal::no_partition(&name, 0).message.len() < 200);
        let told = Refusal::new(ErrorCode::InvalidConfig, format!("The value {name} is no number.")).message;
        assert!(told.len() < 2 * MESSAGE_BYTES && told.starts_with("The value x") && told.ends_with("is no number."));
    }
}
