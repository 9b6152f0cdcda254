//! One custom resource, in the compact form in which the operator keeps it.
//!
//! Its object is the topic, user or connector that it describes. The crate `manifests` plans the changes, from a
//! `Document` for each resource.

use std::hash::{DefaultHasher, Hash, Hasher};

use manifests::{Document, Kind, Mode, ObjectId};
use serde_json::{Map, Value, json};

use crate::kubernetes::text;

pub(crate) const CLUSTER_LABEL: &str = "strimzi.io/cluster";
pub(crate) const STRIMZI_FINALIZER: &str = "strimzi.io/topic-operator";
const MANAGED: &str = "strimzi.io/managed";

pub(crate) fn plural(kind: Kind) -> &'static str {
    match kind {
        Kind::Topic => "kafkatopics",
        Kind::User => "kafkausers",
        Kind::Connector => "kafkaconnectors",
    }
}

/// Whether a resource is reconciled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Managed,
    Paused,
    Unmanaged,
    /// It has the finalizer of Strimzi's topic operator, which may still manage it.
    WithStrimzi,
    /// It has a `deletionTimestamp`. Writing its Secret now would create it again after its deletion.
    Deleting,
}

#[derive(Clone, Debug)]
pub(crate) struct Resource {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    /// The name of its topic, user or connector. A topic keeps the name in its status.
    pub(crate) object: String,
    pub(crate) state: State,
    /// Whether the annotations allow a change of its object.
    pub(crate) is_managed: bool,
    /// Whether a user or a connector stays when the resource is deleted. As with `vltava apply`, a pause alone does not
    /// make it stay.
    pub(crate) is_released: bool,
    /// Whether its status shows that it has been applied. A resource that was created again has no status.
    pub(crate) was_applied: bool,
    /// Of several resources for one topic, the one with the lowest rank manages it. The parts are whether it is
    /// unmanaged, whether its status lacks the topic, and its creation time.
    pub(crate) rank: (bool, bool, i64),
    /// Its resource version. In the event of a deletion, that of the deletion.
    pub(crate) version: Option<u64>,
    /// A hash of everything but the status.
    pub(crate) inputs: u64,
    /// JSON text takes a tenth of the memory of a parsed value.
    json: Box<str>,
}

impl Resource {
    /// Derives the fields from the JSON of a resource. It accepts any JSON, so an invalid resource is known too.
    pub(crate) fn new(kind: Kind, resource: &Value) -> Resource {
        let metadata = &resource["metadata"];
        // The annotations can pause a resource or mark it as unmanaged. `mode` is `None` if one of them is invalid.
        let mode = mode_of(&metadata["annotations"]);
        // A pause takes precedence in `mode`, and would hide that the resource is also unmanaged.
        let mode_without_pause = mode_of(&json!({ MANAGED: metadata["annotations"][MANAGED] }));
        let is_unmanaged = mode == Some(Mode::Unmanaged);
        let is_with_strimzi =
            metadata["finalizers"].as_array().is_some_and(|all| all.contains(&json!(STRIMZI_FINALIZER)));
        // The first arm that applies wins. An invalid annotation gives `Managed`, but `is_managed` is then false.
        let state = match () {
            () if is_with_strimzi => State::WithStrimzi,
            () if !metadata["deletionTimestamp"].is_null() => State::Deleting,
            () if is_unmanaged => State::Unmanaged,
            () if mode == Some(Mode::Paused) => State::Paused,
            () => State::Managed,
        };

        let name = text(&metadata["name"]);
        // The status names the topic that the resource has managed so far, and takes precedence, so that an edit of the
        // spec cannot point the resource at another topic. An unmanaged resource is not bound to that topic.
        let applied_topic = resource["status"]["topicName"].as_str().filter(|_| !is_unmanaged);
        let object = match kind {
            Kind::Topic => applied_topic.or(resource["spec"]["topicName"].as_str()).unwrap_or(name),
            Kind::User | Kind::Connector => name,
        };
        let created = text(&metadata["creationTimestamp"]).parse().map_or(0, jiff::Timestamp::as_second);

        let mut kept = without_bookkeeping(kind, resource);
        // The status is added after the hash, so that the operator's own status updates do not count as changes. The
        // state is hashed too, because `kept` lacks the finalizers and the deletion time.
        let mut hasher = DefaultHasher::new();
        (kept.to_string(), state as u8).hash(&mut hasher);
        kept["status"] = resource["status"].clone();
        Resource {
            kind,
            name: name.to_owned(),
            object: object.to_owned(),
            state,
            is_managed: mode == Some(Mode::Managed) && !is_with_strimzi,
            // With an invalid annotation the intent is unknown, so the object stays.
            is_released: mode.is_none() || mode_without_pause != Some(Mode::Managed) || is_with_strimzi,
            // The operator sets one of these fields when it has applied a topic, a user or a connector.
            was_applied: ["topicName", "username", "connectorStatus"]
                .iter()
                .any(|field| !resource["status"][field].is_null()),
            rank: (is_unmanaged, applied_topic.is_none(), created),
            version: version_of(resource),
            inputs: hasher.finish(),
            json: kept.to_string().into(),
        }
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.json).unwrap_or_default()
    }
}

/// The resource version as a number, or `None` if it is not one. The versions of one kind's resources grow with each
/// change.
pub(crate) fn version_of(resource: &Value) -> Option<u64> {
    text(&resource["metadata"]["resourceVersion"]).parse().ok()
}

/// The mode by the rule of `manifests`, even if the rest of the resource is invalid. `None` if an annotation is invalid.
fn mode_of(annotations: &Value) -> Option<Mode> {
    let mut annotations = annotations.as_object().cloned().unwrap_or_default();
    annotations.retain(|key, value| key.starts_with("strimzi.io/") && !value.is_null());
    empty_document(&annotations).map(|document| document.mode)
}

/// A document that gives up the ownership of an object. The plan reads only its id and its mode.
pub(crate) fn release_of(id: ObjectId) -> Document {
    let mut document = empty_document(&Map::new()).expect("a user needs no fields");
    document.id = id;
    document.mode = Mode::Unmanaged;
    document
}

/// Parses a minimal resource with these annotations. It is a `KafkaUser`, because that kind needs no fields.
fn empty_document(annotations: &Map<String, Value>) -> Option<Document> {
    let metadata = json!({ "name": "empty", "annotations": annotations });
    let resource =
        json!({ "apiVersion": "kafka.strimzi.io/v1", "kind": "KafkaUser", "metadata": metadata, "spec": {} });
    Document::from_json(&resource).ok()
}

/// Leaves out the status, the managed fields, and annotations such as kubectl's copy of the whole resource.
fn without_bookkeeping(kind: Kind, resource: &Value) -> Value {
    let mut metadata = Map::new();
    for (key, value) in resource["metadata"].as_object().into_iter().flatten() {
        let mut value = value.clone();
        if let Some(annotations) = value.as_object_mut().filter(|_| key == "annotations") {
            annotations.retain(|key, _| key.starts_with("strimzi.io/") || key.starts_with("vltava.io/"));
        }
        if ["name", "uid", "generation", "labels", "annotations"].contains(&key.as_str()) {
            metadata.insert(key.clone(), value);
        }
    }
    let spec = if resource["spec"].is_null() { &json!({}) } else { &resource["spec"] };
    json!({ "apiVersion": resource["apiVersion"], "kind": kind.resource_kind(), "metadata": metadata, "spec": spec })
}

/// The objects that a resource can stand for. A user has one principal with TLS, and another without.
pub(crate) fn objects_of(kind: Kind, object: &str) -> Vec<ObjectId> {
    let names = match kind {
        Kind::User => vec![format!("User:{object}"), format!("User:CN={object}")],
        Kind::Topic | Kind::Connector => vec![object.to_owned()],
    };
    names.into_iter().map(|name| ObjectId { kind, name }).collect()
}

/// The inverse of [`objects_of`].
pub(crate) fn name_of(id: &ObjectId) -> &str {
    match id.kind {
        Kind::User => id.name.strip_prefix("User:CN=").or(id.name.strip_prefix("User:")).unwrap_or(&id.name),
        Kind::Topic | Kind::Connector => &id.name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_mean_what_they_mean_to_the_plan() {
        for (key, value, state, is_managed) in [
            ("strimzi.io/pause-reconciliation", "yes", State::Paused, false),
            ("strimzi.io/pause-reconciliation", "no", State::Managed, true),
            ("strimzi.io/managed", "off", State::Unmanaged, false),
            // Its task reports the invalid value, and its deletion removes nothing.
            ("strimzi.io/managed", "flase", State::Managed, false),
        ] {
            let json = json!({ "metadata": { "name": "t", "annotations": { key: value } }, "spec": { "bad": 1 } });
            let resource = Resource::new(Kind::Topic, &json);
            assert_eq!((resource.state, resource.is_managed), (state, is_managed), "{key}: {value}");
        }
    }
}
