//! The I/O around a plan: reading a snapshot, validating, executing and exporting.
//!
//! An *owner* is the name under which a run applies its documents. The *owners* are the content of the topic
//! `_vltava_owners`, which has a *claim* for each owned object. A plan has one *step* for each object. A *document*
//! is a manifest with the desired state of one object: a topic, a user or a connector.

mod caller;
mod connect;
mod execute;
mod export;
mod former_passwords;
mod owners;
mod passwords;
mod read_topics;
mod read_users;
mod replicas;
mod topics;
mod transfer;
mod users;

use std::pin::Pin;

use activity::owners::Owners;
pub use connect::ConnectClient;
pub use execute::OnFailure;
pub use export::Export;
use types::ErrorCode;
use vltava_client::{Admin, AdminError, ClientConfig};

use crate::{Kind, Mode, ObjectId, Plan, Problem, Request, Snapshot, Spec, Step, plan};

/// Bytes per second that each broker copies for a changed replication factor.
pub const DEFAULT_THROTTLE: u64 = 50 * 1024 * 1024;
/// The most objects or ACLs in one request. A controller writes at most 10,000 records for a request.
const BATCH: usize = 500;

/// A boxed future is compiled once, and not again in each crate that awaits it.
type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Shows a run to its user.
pub trait Observer {
    /// Is called before each request of a long phase.
    fn progress(&self, _done: u64, _total: u64, _what: &str) {}
    /// Reports a problem that does not end the run.
    fn warn(&self, text: &str);
}

/// A Kafka cluster, and optionally a Connect cluster. Keep it between runs: it reads only the new ownership records.
pub struct Cluster {
    /// The worker for connectors.
    pub connect: Option<ConnectClient>,
    /// The throttle for a changed replication factor, in bytes per second.
    pub throttle: Option<u64>,
    /// The text of a broker's error.
    pub explain: fn(&AdminError) -> String,
    /// The client's keys and values. Apache Kafka does not report the caller's principal, so it is taken from them.
    pub client_settings: Vec<(String, String)>,
    admin: Admin,
    client: ClientConfig,
    owners: Owners,
}

impl Cluster {
    /// `client` has the settings of `admin`. They are needed to produce the ownership records.
    pub fn new(admin: Admin, client: ClientConfig) -> Cluster {
        Cluster {
            connect: None,
            throttle: Some(DEFAULT_THROTTLE),
            explain: AdminError::to_string,
            client_settings: Vec::new(),
            admin,
            client,
            owners: Owners::default(),
        }
    }

    /// Another client of the same Kafka cluster, which reads the owners by itself. It shares the connections.
    #[must_use]
    pub fn sibling(&self) -> Cluster {
        Cluster { explain: self.explain, ..Cluster::new(self.admin.clone(), self.client.clone()) }
    }

    /// The admin client.
    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    /// Reads the owners, and the objects that the request names or removes. It fails only if the owners or the
    /// cluster's id cannot be read. Any other failure becomes a problem of the objects that it affects.
    pub fn snapshot<'a>(&'a mut self, request: &'a Request) -> Boxed<'a, Result<Snapshot, Problem>> {
        Box::pin(async move {
            self.refresh_owners().await?;
            // `scope` is the objects that the request names, or all objects if it removes whatever no document names.
            let mut snapshot = Snapshot { claims: self.known_claims(request.scope()), ..Snapshot::default() };

            // These are the objects that the owner has claimed and that the request removes.
            let mut ids = request.removed(&snapshot.claims);
            // A document that an annotation pauses or unmanages changes nothing, so its object is not read.
            let managed = || request.documents.iter().filter(|document| document.mode == Mode::Managed);
            ids.extend(managed().map(|document| document.id.clone()));
            let names = |kind| ids.iter().filter(|id| id.kind == kind).map(|id| id.name.clone()).collect::<Vec<_>>();

            // A user's claim has the id of the cluster in which it was written. The plan compares the ids to recognize
            // a claim that a mirror has copied from another cluster. A mirror does not copy the user's password.
            if ids.iter().any(|id| id.kind == Kind::User) {
                snapshot.cluster_id = self.cluster_id().await?;
            }

            self.read_topics(&names(Kind::Topic), &mut snapshot).await;
            // The details are mirrors, reassignments and the brokers' defaults, where a topic needs them.
            self.read_topic_details(request, &mut snapshot).await;

            self.read_named_users(&names(Kind::User), &mut snapshot).await;
            // The id is empty if the request is about no user. A former password is one that an owner has set in
            // another cluster. If it was deleted there by hand, it may have leaked, so the plan must not set it here.
            if !snapshot.cluster_id.is_empty() {
                self.read_former_passwords(request, &mut snapshot).await;
            }
            // An owner must not claim a super user unless the request forces it. The mapped users are those as which
            // the brokers' `ssl.principal.mapping.rules` may authenticate the certificates that the run would issue.
            self.read_super_users(&names(Kind::User), &mut snapshot).await;
            self.read_mapped_users(request, &mut snapshot).await;
            // A broker compares each existing user's credentials with the password in that user's document.
            self.compare_passwords(request, &mut snapshot).await;

            if let Some(connect) = &self.connect {
                // The class of a connector decides which of its keys are passwords, and must be masked.
                let classes = managed().filter_map(|document| match &document.spec {
                    Spec::Connector(connector) => {
                        Some((document.id.name.clone(), connector.config.get("connector.class")?.clone()))
                    }
                    _ => None,
                });
                connect.read(&names(Kind::Connector), classes.collect(), &mut snapshot).await;
                // A connector's claim lists the URLs of the Connect clusters to which the owner has applied it. This
                // finds which of them this worker belongs to. If its URL is not listed, its connectors may identify the
                // cluster.
                snapshot.recognize_connect_cluster(request);
                // A worker masks the stored secrets, so only the worker can compare them with those of the documents.
                for document in managed() {
                    let Spec::Connector(desired) = &document.spec else { continue };
                    let Some(status) = snapshot.connectors.get_mut(&document.id.name) else { continue };
                    connect.compare_secrets(&document.id.name, &desired.config, status).await;
                }
            }
            Ok(snapshot)
        })
    }

    async fn cluster_id(&self) -> Result<String, Problem> {
        let include_fenced = false;
        Ok(self.admin.describe_cluster(include_fenced).await.map_err(|error| self.problem(&error))?.cluster_id)
    }

    /// Lets the brokers and the Connect worker validate the steps, and records their problems. It changes nothing.
    pub fn validate<'a>(&'a self, plan: &'a mut Plan) -> Boxed<'a, ()> {
        Box::pin(async move {
            self.validate_topics(plan).await;
            self.validate_replicas(plan).await;
            self.validate_quotas(plan).await;
            self.validate_rotations(plan).await;
            if let Some(connect) = &self.connect {
                connect.validate(plan).await;
            }
        })
    }

    /// Reads, plans, validates and executes. An object with a problem does not hold up the others.
    pub async fn reconcile(&mut self, request: &Request, observer: &dyn Observer) -> Result<Plan, Problem> {
        let mut plan = plan(request, &self.snapshot(request).await?);
        self.validate(&mut plan).await;
        self.execute(&mut plan, OnFailure::Continue, observer).await;
        Ok(plan)
    }

    /// Converts a broker's error. The problem is stale if the error shows that a topic has changed since the snapshot,
    /// so that a new plan may succeed.
    fn problem(&self, error: &AdminError) -> Problem {
        use ErrorCode::{InvalidPartitions, TopicAlreadyExists, UnknownTopicOrPartition};
        let code = error.code();
        let is_stale = matches!(code, Some(TopicAlreadyExists | UnknownTopicOrPartition | InvalidPartitions));
        Problem { code, is_stale, ..Problem::new((self.explain)(error)) }
    }

    /// Records a broker's error in an object's step.
    fn fail(&self, plan: &mut Plan, kind: Kind, name: &str, error: &AdminError) {
        if let Some(step) = plan.steps.get_mut(&ObjectId::new(kind, name)) {
            step.fail(self.problem(error));
        }
    }
}

impl Plan {
    /// The steps without a problem.
    fn runnable(&self) -> Vec<(&ObjectId, &Step)> {
        self.steps.iter().filter(|(_, step)| step.problem.is_none()).collect()
    }
}
