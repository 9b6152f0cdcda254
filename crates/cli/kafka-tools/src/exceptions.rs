//! Errors by the names that Kafka's tools print: those of the Java client's exceptions.

use types::ErrorCode;
use vltava_client::AdminError;

use super::printed::message;

/// The package of the exceptions.
const PACKAGE: &str = "org.apache.kafka.common.errors";

/// The exception class of an error code. Most are named after the code.
pub(crate) fn class(code: ErrorCode) -> String {
    use ErrorCode::*;
    let name = match code {
        UnknownServerError => "UnknownServer",
        CorruptMessage => "CorruptRecord",
        MessageTooLarge => "RecordTooLarge",
        RequestTimedOut => "Timeout",
        TopicAlreadyExists => "TopicExists",
        InvalidConfig => "InvalidConfiguration",
        KafkaStorageError => "KafkaStorage",
        NonEmptyGroup => "GroupNotEmpty",
        InvalidTopicException => "InvalidTopic",
        NetworkException => "Network",
        PolicyViolation => "PolicyViolation",
        _ => return format!("{PACKAGE}.{}Exception", camel_case(code.name())),
    };
    format!("{PACKAGE}.{name}Exception")
}

/// An exception as Java prints it: its class and its message.
pub(crate) fn exception(error: &AdminError) -> String {
    match error.code() {
        Some(code) => format!("{}: {}", class(code), message(error)),
        None => message(error),
    }
}

/// Turns `NOT_CONTROLLER` into `NotController`.
fn camel_case(name: &str) -> String {
    let mut text = String::new();
    for word in name.split('_') {
        let mut letters = word.chars();
        text.extend(letters.next());
        text.push_str(&letters.as_str().to_ascii_lowercase());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_those_of_the_java_client() {
        assert_eq!(class(ErrorCode::GroupIdNotFound), "org.apache.kafka.common.errors.GroupIdNotFoundException");
        assert_eq!(class(ErrorCode::NonEmptyGroup), "org.apache.kafka.common.errors.GroupNotEmptyException");
    }
}
