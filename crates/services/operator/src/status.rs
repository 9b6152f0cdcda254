//! The outcome of reconciling a Kubernetes resource, and the `status` that reports it in the format of Strimzi, the
//! Kafka operator whose resources Vltava's operator reads.

use manifests::{Kind, Problem};
use serde_json::{Map, Value, json};

/// A message can quote a whole stack trace.
const MAX_MESSAGE_BYTES: usize = 4096;

/// Why a resource is not ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The condition's `reason`.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(reason: &'static str, message: impl ToString) -> Failure {
        Failure { reason, message: message.to_string() }
    }

    pub(crate) fn of_cluster(problem: &Problem) -> Failure {
        Failure::new(problem.reason.unwrap_or("KafkaError"), &problem.message)
    }
}

impl From<crate::kubernetes::Error> for Failure {
    fn from(error: crate::kubernetes::Error) -> Failure {
        Failure::new("KubernetesError", error)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Verdict {
    #[default]
    Ready,
    /// The change has begun, and nothing has failed.
    InProgress(Failure),
    Failed(Failure),
    Paused,
    Unmanaged,
}

#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) verdict: Verdict,
    pub(crate) warnings: Vec<String>,
    /// Why the object is left alone. The status shows it, but it needs no attention.
    pub(crate) left_alone: Option<String>,
    /// What has changed in the cluster, for an Event.
    pub(crate) changes: Vec<String>,
    /// The kind's own fields, such as `topicId`. A null removes a field.
    pub(crate) fields: Map<String, Value>,
}

impl Outcome {
    /// Sets a field of the status. A null removes it.
    pub(crate) fn set(&mut self, field: &str, value: impl Into<Value>) {
        self.fields.insert(field.to_owned(), value.into());
    }

    /// The new `status` of a Kubernetes resource of this kind. It equals the old one if the outcome is the same.
    pub(crate) fn status(&self, kind: Kind, resource: &Value, now: jiff::Timestamp) -> Value {
        let old = &resource["status"];
        // Fields that this outcome does not set keep their values, except `replicasChange`, which is present only while
        // a topic's replication factor is being changed.
        let mut status = old.as_object().cloned().unwrap_or_default();
        status.remove("replicasChange");
        status.extend(self.fields.clone());
        status.retain(|_, value| !value.is_null());

        // A condition keeps its `lastTransitionTime` for as long as its type and its status stay the same. A new time
        // has whole seconds (`.0`).
        let mut conditions = self.conditions(kind);
        for condition in &mut conditions {
            let is_same = |other: &&Value| other["type"] == condition["type"] && other["status"] == condition["status"];
            let earlier = old["conditions"].as_array().into_iter().flatten().find(is_same);
            let since = earlier.and_then(|earlier| earlier["lastTransitionTime"].as_str());
            condition["lastTransitionTime"] = since.map_or_else(|| format!("{now:.0}"), str::to_owned).into();
        }
        status.insert("conditions".to_owned(), conditions.into());
        // This tells clients which version of the resource's `spec` the status describes.
        status.insert("observedGeneration".to_owned(), resource["metadata"]["generation"].clone());
        status.into()
    }

    /// The conditions for the verdict, and one `Warning` with all notices. They have no times yet.
    fn conditions(&self, kind: Kind) -> Vec<Value> {
        let plain = |name: &str| json!({ "type": name, "status": "True" });
        let mut conditions = match &self.verdict {
            Verdict::Ready => vec![plain("Ready")],
            Verdict::Paused => vec![plain("ReconciliationPaused")],
            Verdict::Unmanaged => vec![plain("Unmanaged")],
            Verdict::InProgress(cause) => vec![explained("Ready", "False", cause)],
            // Strimzi reports a topic's failure with the first condition, and other failures with the second. Tools
            // read one or the other.
            Verdict::Failed(cause) => vec![explained("Ready", "False", cause), explained("NotReady", "True", cause)],
        };
        // This puts first the failure's condition that Strimzi uses for this kind.
        if kind != Kind::Topic {
            conditions.reverse();
        }
        let notices: Vec<&str> = self.left_alone.iter().chain(&self.warnings).map(String::as_str).collect();
        if !notices.is_empty() {
            conditions.push(explained("Warning", "True", &Failure::new("Notice", notices.join("; "))));
        }
        conditions
    }
}

/// A condition with a reason and a message.
fn explained(name: &str, status: &str, cause: &Failure) -> Value {
    let message = &cause.message[..cause.message.floor_char_boundary(MAX_MESSAGE_BYTES)];
    json!({ "type": name, "status": status, "reason": cause.reason, "message": message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_outcome_keeps_the_status_and_a_failure_keeps_the_topic_name() {
        let at = |second| jiff::Timestamp::from_second(second).unwrap();
        let mut resource = json!({ "metadata": { "generation": 2 } });
        let mut ready = Outcome::default();
        ready.set("topicName", "orders");
        resource["status"] = ready.status(Kind::Topic, &resource, at(0));
        assert_eq!(resource["status"]["conditions"][0]["lastTransitionTime"], "1970-01-01T00:00:00Z");
        assert_eq!(ready.status(Kind::Topic, &resource, at(60)), resource["status"]);

        let failure = Failure::new("KafkaError", "é".repeat(MAX_MESSAGE_BYTES));
        let failed = Outcome { verdict: Verdict::Failed(failure), ..Outcome::default() };
        let status = failed.status(Kind::Topic, &resource, at(60));
        assert_eq!(status["topicName"], "orders");
        assert_eq!(status["conditions"][0]["lastTransitionTime"], "1970-01-01T00:01:00Z");
        assert_eq!(status["conditions"][0]["message"].as_str().unwrap().len(), MAX_MESSAGE_BYTES);
        assert_eq!(failed.status(Kind::User, &resource, at(60))["conditions"][0]["type"], "NotReady");
    }
}
