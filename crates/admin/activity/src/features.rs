//! Checks that every broker and controller enforces a security rule that Apache Kafka would ignore.

use std::fmt;

use types::ErrorCode;
use vltava_client::Admin;
use wire::DescribeActivityRequest;

/// A rule that a node lists in its registration if it enforces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PrivateFeature {
    /// As in `metadata::private_features`.
    name: &'static str,
    /// The rule in words, for the message "a node would ignore SUBJECT".
    subject: &'static str,
    remedy: &'static str,
}

/// The old password of a rotation.
pub const OLD_PASSWORDS: PrivateFeature = PrivateFeature {
    name: "vltava.scram.old.passwords",
    subject: "the old password",
    remedy: "run this version of Vltava on every node, and unregister the brokers that are gone",
};

/// Certificate revocation lists.
pub const REVOCATION_LISTS: PrivateFeature = PrivateFeature {
    name: "vltava.ssl.crl",
    subject: "the revocation list",
    remedy: "run this version of Vltava with vltava.ssl.crl.location on every node, and unregister the brokers that \
             are gone",
};

/// A node lacks the feature, or the brokers could not be asked. It is a sentence with the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsupported(String);

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unsupported {}

/// Fails unless all brokers and controllers have the feature, also those that are stopped. It needs Describe on the
/// cluster.
pub async fn require(admin: &Admin, feature: PrivateFeature) -> Result<(), Unsupported> {
    let PrivateFeature { name, subject, remedy } = feature;
    let ignored_by = |nodes: &str| Unsupported(format!("{nodes} would ignore {subject}; {remedy}"));
    let unknown = |cause: &str| Unsupported(format!("cannot tell whether a node would ignore {subject}: {cause}"));

    // Only running brokers can be queried. Their responses cover the stopped nodes too.
    let include_fenced = false;
    let cluster = admin.describe_cluster(include_fenced).await.map_err(|error| unknown(&error.to_string()))?;
    // DescribeActivity is an API that only Vltava has, so Apache Kafka fails it with UNSUPPORTED_VERSION.
    let mut request = DescribeActivityRequest::default();
    request.set_required_feature(name);

    // Each broker has all registrations, so the first response decides. The short timeout moves on from one that hangs.
    let admin = admin.within(crate::brokers::TIMEOUT.min(admin.timeout()));
    let mut cause = "no broker is running".to_owned();
    for id in cluster.nodes.iter().map(|broker| broker.node.id) {
        match admin.describe_activity(&[id], &request).await.remove(&id) {
            Some(Ok(response)) => {
                // The response names the nodes that lack the feature. An empty text means none, and a broker that does
                // not know the query omits the field.
                return match response.nodes_without_feature() {
                    Some("") => Ok(()),
                    Some(nodes) => Err(ignored_by(nodes)),
                    None => Err(ignored_by(&format!("broker {id}, which runs an earlier version,"))),
                };
            }
            Some(Err(error)) if error.code() == Some(ErrorCode::UnsupportedVersion) => {
                return Err(ignored_by(&format!("broker {id}, which runs Apache Kafka,")));
            }
            Some(Err(error)) => cause = format!("broker {id}: {error}"),
            None => {}
        }
    }
    Err(unknown(&cause))
}
