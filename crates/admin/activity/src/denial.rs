//! A permission that a client lacks, and the command that grants it.

use std::fmt;

use config::shell_word;
use vltava_client::{AclOperation, AclResourceType};

/// The start of a command that grants a permission. The principal follows it.
pub const GRANT_COMMAND: &str = "vltava acls add --principal";

/// Whether an error already has the command that grants the missing permission, in backticks.
pub fn has_grant(error: &str) -> bool {
    error.contains(&format!("`{GRANT_COMMAND} "))
}

/// Operations that a principal needs on one resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Denial {
    /// The resource's type.
    pub kind: AclResourceType,
    /// Its name. That of the cluster is not used.
    pub name: String,
    /// At least one.
    pub operations: Vec<AclOperation>,
}

/// The text that follows a topic's name in the errors of a producer, a consumer and a query, with the operation that
/// was denied. The flag is true if the name can have a partition's number as a suffix.
const TOPIC_ERRORS: [(&str, bool, AclOperation); 5] = [
    (" cannot be written to: TOPIC_AUTHORIZATION_FAILED", false, AclOperation::Write),
    (" rejected the batch: TOPIC_AUTHORIZATION_FAILED", true, AclOperation::Write),
    // An idempotent producer that may write no topic gets no producer id.
    (" rejected the batch: CLUSTER_AUTHORIZATION_FAILED", true, AclOperation::Write),
    (" cannot be read: TOPIC_AUTHORIZATION_FAILED", true, AclOperation::Read),
    (": no ACL allows READ on the topic", false, AclOperation::Read),
];

impl Denial {
    /// One operation on one resource.
    pub fn new(operation: AclOperation, kind: AclResourceType, name: &str) -> Denial {
        Denial { kind, name: name.to_owned(), operations: vec![operation] }
    }

    /// The denial that a producer's or a consumer's error reports. It reads the text, because an aborted transaction
    /// and a connector pass on nothing else.
    pub fn in_error(error: &str) -> Option<Denial> {
        // Joining a group and committing its offsets both need Read on the group.
        if let Some((before, _)) = error.split_once(" returned an error: GROUP_AUTHORIZATION_FAILED") {
            let (_, group) = before.split_once("the coordinator of group ")?;
            return Some(Denial::new(AclOperation::Read, AclResourceType::Group, group));
        }
        TOPIC_ERRORS.into_iter().find_map(|(ending, may_be_partition, operation)| {
            let (before, _) = error.split_once(ending)?;
            // The last word before the ending is `TOPIC` or `TOPIC-PARTITION`. A topic's own name can end in a number
            // too, so the suffix stays if the text calls the word "the topic".
            let (context, name) = before.rsplit_once(' ').unwrap_or(("", before));
            let topic = match name.rsplit_once('-') {
                Some((topic, number))
                    if may_be_partition && !context.ends_with("the topic") && number.parse::<u32>().is_ok() =>
                {
                    topic
                }
                _ => name,
            };
            // Text that only resembles such an error gives no denial.
            types::validate_topic_name(topic).ok()?;
            Some(Denial::new(operation, AclResourceType::Topic, topic))
        })
    }

    /// The principal and its denial in the error of an HTTP service, such as `User:shop lacks the permission READ on
    /// Topic 'orders'`. Other text may surround that.
    pub fn in_service_error(error: &str) -> Option<(String, Denial)> {
        let (before, permission) = error.split_once(" lacks the permission ")?;
        let principal = &before[before.rfind("User:")?..];
        let (operation, resource) = permission.split_once(" on ")?;
        let (kind, rest) = resource.split_once(" '")?;
        // A group's name may contain a quote. So the name ends at the first quote before a space, or else at the last
        // one.
        let name = rest.split_once("' ").map(|(name, _)| name).or_else(|| Some(rest.rsplit_once('\'')?.0))?;

        let operation = AclOperation::ALL.into_iter().find(|known| known.name() == operation)?;
        let kind = AclResourceType::ALL.into_iter().find(|known| known.name() == kind)?;
        Some((principal.to_owned(), Denial::new(operation, kind, name)))
    }

    /// The value of `--operation`, such as `read,describe-configs`.
    pub fn operation_flag(&self) -> String {
        let names = self.operations.iter().map(|operation| operation.name().to_lowercase().replace('_', "-"));
        names.collect::<Vec<_>>().join(",")
    }

    /// The name of the flag for its resource, such as `topic`.
    pub fn resource_flag(&self) -> &'static str {
        match self.kind {
            AclResourceType::Topic => "topic",
            AclResourceType::Group => "group",
            AclResourceType::Cluster => "cluster",
            AclResourceType::TransactionalId => "transactional-id",
            AclResourceType::DelegationToken => "delegation-token",
            AclResourceType::User => "user",
        }
    }

    /// The command that grants it, quoted for a POSIX shell. An unknown principal is left for the reader to fill in.
    pub fn grant(&self, principal: Option<&str>) -> String {
        let name = match self.kind {
            AclResourceType::Cluster => String::new(),
            // As a separate word, the name would be parsed as a flag.
            _ if self.name.starts_with('-') => format!("={}", shell_word(&self.name)),
            _ => format!(" {}", shell_word(&self.name)),
        };
        let principal = shell_word(principal.unwrap_or("PRINCIPAL"));
        let operations = self.operation_flag();
        let resource = self.resource_flag();
        format!("{GRANT_COMMAND} {principal} --operation {operations} --{resource}{name}")
    }
}

/// For example `Read and DescribeConfigs on the topic orders`.
impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operations: Vec<String> = self.operations.iter().map(|operation| format!("{operation:?}")).collect();
        write!(f, "{} on the {}", operations.join(" and "), self.resource_flag().replace('-', " "))?;
        if self.kind == AclResourceType::Cluster { Ok(()) } else { write!(f, " {}", self.name) }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use types::{ErrorCode, TopicPartition};
    use vltava_client::{ConsumerError, SendError};

    use super::*;

    #[test]
    fn error_of_a_service_names_the_principal_and_the_resource() {
        let denied = "error 40301: User:CN=connectors,O=vltava-system lacks the permission WRITE on Topic 'db.items'";
        for ending in ["", " (its batch ends at [{\"table\":\"o'clock\"}])", "; it is retried"] {
            let (principal, denial) = Denial::in_service_error(&format!("{denied}{ending}")).unwrap();
            assert_eq!(principal, "User:CN=connectors,O=vltava-system");
            assert_eq!(denial.to_string(), "Write on the topic db.items");
        }
        let (_, denial) = Denial::in_service_error("User:ann lacks the permission READ on Group 'ann's'").unwrap();
        assert_eq!(denial.name, "ann's");
    }

    #[test]
    fn errors_of_the_clients_name_their_topic_or_group() {
        let found = |error: &dyn fmt::Display| {
            [error.to_string(), format!("the transaction must be aborted: {error}")]
                .map(|text| Denial::in_error(&text).map(|denial| denial.to_string()))
        };
        let code = ErrorCode::TopicAuthorizationFailed;
        for name in ["orders", "orders-7", "a.b-c", "topic"] {
            let (topic, partition) = (name.to_owned(), TopicPartition::new(name, 12));
            let needs = |operation: &str| [0; 2].map(|_| Some(format!("{operation} on the topic {name}")));
            assert_eq!(found(&SendError::Topic { topic: topic.clone(), code, after: Duration::ZERO }), needs("Write"));
            assert_eq!(
                found(&SendError::Refused { partition: partition.clone(), code, message: None }),
                needs("Write")
            );
            assert_eq!(found(&ConsumerError::Topic { topic, code }), needs("Read"));
            assert_eq!(found(&ConsumerError::Partition { partition, code }), needs("Read"));
        }

        let group = |code| ConsumerError::Group { group: "a b".to_owned(), code, message: None };
        assert_eq!(found(&group(ErrorCode::GroupAuthorizationFailed))[0].as_deref(), Some("Read on the group a b"));
        assert_eq!(found(&group(ErrorCode::NotCoordinator)), [None, None]);
        assert_eq!(Denial::in_error("the topic * cannot be read: TOPIC_AUTHORIZATION_FAILED"), None);
    }

    #[test]
    fn grant_is_recognized_in_an_error() {
        let denial = Denial::new(AclOperation::Read, AclResourceType::Topic, "orders");
        assert!(has_grant(&format!("grant {denial} with `{}`", denial.grant(None))));
        assert!(!has_grant(&format!("grant {denial}")));
    }

    #[test]
    fn names_stay_text_in_the_command() {
        let denial = Denial::new(AclOperation::DescribeConfigs, AclResourceType::Group, "-a; b");
        assert_eq!(
            denial.grant(Some("User:CN=o'brien")),
            r"vltava acls add --principal 'User:CN=o'\''brien' --operation describe-configs --group='-a; b'"
        );
    }
}
