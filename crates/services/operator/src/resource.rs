//! One custom resource, in the compact form in which the operator keeps it.

use std::hash::{DefaultHasher, Hash, Hasher};

use manifests::{Kind, ObjectId};
use serde_json::{Map, Value, json};

use crate::kubernetes::text;

pub(crate) const CLUSTER_LABEL: &str = "strimzi.io/cluster";
pub(crate) const STRIMZI_FINALIZER: &str = "strimzi.io/topic-operator";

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
    /// It has the finalizer of Strimzi's topic operator.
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
    /// Of several resources for one topic, the one with the lowest rank manages it.
    pub(crate) rank: (bool, bool, i64),
    /// A hash of everything but the status.
    pub(crate) inputs: u64,
    /// JSON text takes a tenth of the memory of a parsed value.
    json: Box<str>,
}

impl Resource {
    pub(crate) fn new(kind: Kind, resource: &Value) -> Resource {
        let metadata = &resource["metadata"];
        let annotations = &metadata["annotations"];
        let is_unmanaged = text(&annotations["strimzi.io/managed"]).eq_ignore_ascii_case("false");
        let is_paused = text(&annotations["strimzi.io/pause-reconciliation"]).eq_ignore_ascii_case("true");
        let is_with_strimzi =
            metadata["finalizers"].as_array().is_some_and(|all| all.contains(&json!(STRIMZI_FINALIZER)));
        let state = match () {
            () if is_with_strimzi => State::WithStrimzi,
            () if !metadata["deletionTimestamp"].is_null() => State::Deleting,
            () if is_unmanaged => State::Unmanaged,
            () if is_paused => State::Paused,
            () => State::Managed,
        };

        let name = text(&metadata["name"]);
        let bound = resource["status"]["topicName"].as_str().filter(|_| !is_unmanaged);
        let object = match kind {
            Kind::Topic => bound.or(resource["spec"]["topicName"].as_str()).unwrap_or(name),
            Kind::User | Kind::Connector => name,
        };
        let created = text(&metadata["creationTimestamp"]).parse().map_or(0, jiff::Timestamp::as_second);

        let mut kept = without_bookkeeping(kind, resource);
        let mut hasher = DefaultHasher::new();
        (kept.to_string(), state as u8).hash(&mut hasher);
        kept["status"] = resource["status"].clone();
        Resource {
            kind,
            name: name.to_owned(),
            object: object.to_owned(),
            state,
            is_managed: !(is_unmanaged || is_paused || is_with_strimzi),
            rank: (is_unmanaged, bound.is_none(), created),
            inputs: hasher.finish(),
            json: kept.to_string().into(),
        }
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.json).unwrap_or_default()
    }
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
