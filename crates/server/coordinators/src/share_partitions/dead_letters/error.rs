//! Why dead letters cannot be written, and the condition for each cause.
//!
//! A *letter* is the record in the dead letter topic for a record that has failed. It may have a *copy* of that record.

use batch::BatchError;
use conditions::Condition;
use conditions::table::queues::{
    DEAD_LETTER_COPY_FAILING, DEAD_LETTER_TOPIC_MISSING, DEAD_LETTER_TOPIC_UNUSABLE, DEAD_LETTERS_FAILING,
    DEAD_LETTERS_REJECTED,
};
use types::{ErrorCode, Offset, Str};

use super::target::InvalidName;

/// The default of `max.message.bytes`, which any letter without a copy fits into.
const ENOUGH_BYTES: usize = 1_048_588;

#[derive(Debug, thiserror::Error)]
pub(super) enum DeadLetterError {
    #[error("errors.deadletterqueue.topic.name was removed after the records had failed")]
    Unset,
    #[error(transparent)]
    Name(#[from] InvalidName),
    #[error("the topic is a read-only copy that a mirror maintains")]
    ReadOnly,
    #[error("the topic cannot be created, because its name collides with {0}")]
    Collision(Str),
    #[error("the topic does not exist, and errors.deadletterqueue.auto.create.topics.enable is false")]
    NoTopic,
    #[error("the topic does not exist, and creating it failed with {0}")]
    Create(ErrorCode),
    #[error("the topic lacks errors.deadletterqueue.group.enable=true")]
    NotEnabled,
    #[error("a letter without a copy exceeds the topic's max.message.bytes of {0}")]
    TooLarge(usize),
    #[error("the topic has {0}=true, and a letter has no schema id that is registered under its subject")]
    Validation(&'static str),
    #[error("reading offset {0} failed with {1}")]
    Read(Offset, ErrorCode),
    #[error("the record is being downloaded from the object store")]
    Downloading,
    #[error("reading the leader epochs of the record's partition failed with {0}")]
    Epochs(ErrorCode),
    #[error("the letters cannot be encoded: {0}")]
    Batch(#[from] BatchError),
    #[error("the write failed with {0}")]
    Produce(ErrorCode),
    #[error(
        "the write failed with {0}; the topic validates schemas, so first look for the condition \
         schema-lookups-failing, which means that its registry is the cause and not its ISR"
    )]
    ProduceOrLookup(ErrorCode),
}

impl DeadLetterError {
    /// Explains a failed write. `validation_key` is the key that turns on the topic's schema validation, if it has one.
    pub(super) fn of_write(code: ErrorCode, validation_key: Option<&'static str>) -> Self {
        match (code, validation_key) {
            (ErrorCode::InvalidRecord, Some(key)) => Self::Validation(key),
            // A leader also responds with this code while it cannot look up a schema id.
            (ErrorCode::NotEnoughReplicas, Some(_)) => Self::ProduceOrLookup(code),
            _ => Self::Produce(code),
        }
    }

    /// Whether only an operator can end it.
    pub(super) fn is_lasting(&self) -> bool {
        match self {
            Self::Unset
            | Self::Name(_)
            | Self::ReadOnly
            | Self::Collision(_)
            | Self::NoTopic
            | Self::NotEnabled
            | Self::TooLarge(_)
            | Self::Validation(_) => true,
            Self::Produce(code) => *code == ErrorCode::TopicAuthorizationFailed,
            Self::Create(code) => !code.is_retriable(),
            Self::Read(..) | Self::Downloading | Self::Epochs(_) | Self::Batch(_) | Self::ProduceOrLookup(_) => false,
        }
    }

    /// The problem that `vltava cluster health` shows for this error. Each constant is a kind of problem with its own
    /// remedy. `because` sets this error's text as the cause, and `with` fills a placeholder in the remedy.
    /// `other` is the name of another dead letter topic to suggest there.
    pub(super) fn condition(&self, other: &str) -> Condition {
        // `setting` is the topic config that would make the topic accept the letters.
        let rejected = |setting: &str| DEAD_LETTERS_REJECTED.because(self).with("setting", setting);
        match self {
            Self::Unset | Self::Name(_) | Self::ReadOnly | Self::Collision(_) => {
                DEAD_LETTER_TOPIC_UNUSABLE.because(self).with("other", other)
            }
            Self::NoTopic => DEAD_LETTER_TOPIC_MISSING.because(self),
            // The operator must create the topic only if the error is not retriable. Otherwise the last arm applies.
            Self::Create(_) if self.is_lasting() => DEAD_LETTER_TOPIC_MISSING.because(self),
            Self::NotEnabled => rejected("errors.deadletterqueue.group.enable=true"),
            Self::TooLarge(_) => rejected(&format!("max.message.bytes={ENOUGH_BYTES}")),
            Self::Validation(key) => rejected(&format!("{key}=false")),
            Self::Read(..) | Self::Downloading => DEAD_LETTER_COPY_FAILING.because(self),
            Self::Create(_) | Self::Epochs(_) | Self::Batch(_) | Self::Produce(_) | Self::ProduceOrLookup(_) => {
                DEAD_LETTERS_FAILING.because(self)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_topic_that_validates_schemas_points_to_the_registry() {
        let cause = |key| DeadLetterError::of_write(ErrorCode::NotEnoughReplicas, key).to_string();
        assert!(cause(Some("confluent.value.schema.validation")).contains("schema-lookups-failing"));
        assert!(!cause(None).contains("schema-lookups-failing"));
    }
}
