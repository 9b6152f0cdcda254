//! Topics, users and connectors as Strimzi's resources `KafkaTopic`, `KafkaUser` and `KafkaConnector`.
//!
//! ```text
//!  files or JSON ─▶ Document ─▶ Request ─┬─▶ plan ─▶ Plan ─▶ Cluster::validate ─▶ Cluster::execute
//!                    Cluster::snapshot ──┘
//! ```
//!
//! Only `cluster` does I/O. It uses the admin API and Connect's REST API, so it also works with Apache Kafka.

mod cluster;
mod connect_clusters;
mod document;
mod plan;
mod problem;
mod scrub;
mod snapshot;

pub use activity::owners::{Claim, Credential, OWNERS_TOPIC, Presence, Transfer};
pub use cluster::{Cluster, ConnectClient, DEFAULT_THROTTLE, Export, Observer, OnFailure};
pub use document::{
    Authentication, AutoRestart, Connector, ConnectorState, Document, Input, Kind, Loaded, Mode, ObjectId, Password,
    SecretKey, Spec, Topic, User, to_yaml,
};
pub use plan::{Action, Change, Line, OWNER_ITERATIONS, Ownership, Plan, Removal, Request, Step, outlasts_runs, plan};
pub use problem::{Origin, Problem};
pub use scrub::Scrubber;
pub use snapshot::Snapshot;
