//! What all resources have: `apiVersion`, `kind` and `metadata`.

use serde_json::Value;

use super::fields::Field;
use super::tree::Node;
use super::{Document, Kind, Mode, ObjectId, Spec, connector, topic, user};
use crate::{Origin, Problem};

pub(super) const GROUP: &str = "kafka.strimzi.io";
pub(super) const CLUSTER_LABEL: &str = "strimzi.io/cluster";
/// Names a principal that is no user, such as `Group:billing`. Strimzi has no field for it.
pub(super) const PRINCIPAL_ANNOTATION: &str = "vltava.io/principal";
const MANAGED_ANNOTATION: &str = "strimzi.io/managed";
const PAUSE_ANNOTATION: &str = "strimzi.io/pause-reconciliation";
/// The later versions only removed fields, so one reader serves all.
const VERSIONS: [&str; 4] = ["v1", "v1beta2", "v1beta1", "v1alpha1"];
const METADATA_FIELDS: [&str; 15] = [
    "name",
    "namespace",
    "labels",
    "annotations",
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];

impl Document {
    /// Reads a resource as the Kubernetes API returns it. A user's password is not resolved.
    pub fn from_json(resource: &Value) -> Result<Document, Problem> {
        let node = Node::from_json(resource);
        let kind =
            kind_of(&node).ok_or_else(|| Problem::new("`kind` is not KafkaTopic, KafkaUser or KafkaConnector"))?;
        read(kind, &node, "")
    }
}

pub(super) fn kind_of(node: &Node) -> Option<Kind> {
    let name = node.text_at(&["kind"])?;
    Kind::ALL.into_iter().find(|kind| kind.resource_kind() == name)
}

/// The object in the cluster that a resource describes. `name` is its `metadata.name`.
fn object_of(kind: Kind, node: &Node, name: &str) -> ObjectId {
    let name = match kind {
        Kind::Topic => node.text_at(&["spec", "topicName"]).unwrap_or(name).to_owned(),
        Kind::Connector => name.to_owned(),
        Kind::User => {
            let authentication = node.text_at(&["spec", "authentication", "type"]).unwrap_or_default();
            match node.text_at(&["metadata", "annotations", PRINCIPAL_ANNOTATION]) {
                Some(principal) => principal.to_owned(),
                // With `tls` or `tls-external`, the principal is the certificate's subject.
                None if authentication.to_ascii_lowercase().starts_with("tls") => format!("User:CN={name}"),
                None => format!("User:{name}"),
            }
        }
    };
    ObjectId { kind, name }
}

/// Validates a resource and converts it into a document. `file` is empty for a resource from the Kubernetes API.
/// The resource is the YAML or JSON of a Strimzi KafkaTopic, KafkaUser or KafkaConnector. The document is the desired
/// state of the topic, user or connector that it describes, with the position in the file for error messages.
pub(super) fn read(kind: Kind, node: &Node, file: &str) -> Result<Document, Problem> {
    let root = Field::root(node);
    // `allow` rejects any other key. `status` is accepted and never read.
    root.allow(&["apiVersion", "kind", "metadata", "spec", "status"])?;
    let version = read_version(&root)?;

    let metadata = root.require("metadata")?;
    // The Kubernetes API has validated the metadata, and may have newer fields.
    if !file.is_empty() {
        metadata.allow(&METADATA_FIELDS)?;
    }
    // `name()` reads a field as text that must not be empty.
    let name = metadata.require("name")?.name()?;
    let id = object_of(kind, node, name);

    // Strimzi's `v1` requires `spec`. In the earlier versions, a missing one is read as empty.
    if version == "v1" && node.get("spec").is_none() {
        return Err(root.problem("needs `spec`; write `spec: {}` if it has no fields"));
    }
    let empty = Node::from_json(&Value::Null);
    let fields = root.get("spec").unwrap_or(Field::root(&empty));
    // `user::read` and `connector::read` add remarks for the file's author, such as about fields without an effect.
    let mut notes = Vec::new();
    let spec = match kind {
        Kind::Topic => Spec::Topic(topic::read(&fields, &metadata)?),
        Kind::User => Spec::User(user::read(&fields, &metadata, &id, &mut notes)?),
        // A connector needs `spec` in every version, because `spec.class` is required.
        Kind::Connector => Spec::Connector(connector::read(&root.require("spec")?, &metadata, &mut notes)?),
    };

    // The document keeps the line of each field and configuration key, so that a server's error can point to it.
    let config = fields.node.get("config").map_or(&[][..], Node::entries);
    let lines = fields.node.entries().iter().filter(|(key, _)| key != "config").chain(config);
    // The cluster label names the Kafka cluster that the resource is meant for, or the Connect cluster for a connector.
    Ok(Document {
        id,
        name: name.to_owned(),
        namespace: metadata.node.text_at(&["namespace"]).map(str::to_owned),
        cluster: metadata.texts("labels")?.remove(CLUSTER_LABEL),
        mode: read_mode(&metadata)?,
        origin: Origin { file: file.to_owned(), line: node.line },
        spec,
        notes,
        lines: lines.map(|(key, value)| (key.clone(), value.line)).collect(),
    })
}

fn read_version<'a>(root: &Field<'a>) -> Result<&'a str, Problem> {
    let field = root.require("apiVersion")?;
    match field.text()?.split_once('/') {
        Some((GROUP, version)) if VERSIONS.contains(&version) => Ok(version),
        _ => Err(field.problem(&format!("must be {GROUP}/v1 or {GROUP}/v1beta2"))),
    }
}

/// Reads the annotations under which an object is left as it is. A paused object keeps its owner, and an unmanaged one
/// is released by its owner. A pause takes precedence.
fn read_mode(metadata: &Field<'_>) -> Result<Mode, Problem> {
    let Some(annotations) = metadata.get("annotations") else { return Ok(Mode::Managed) };
    // This only checks that the annotations are a mapping.
    annotations.entries()?;
    Ok(match (annotations.flag(PAUSE_ANNOTATION)?, annotations.flag(MANAGED_ANNOTATION)?) {
        (Some(true), _) => Mode::Paused,
        (_, Some(false)) => Mode::Unmanaged,
        _ => Mode::Managed,
    })
}
