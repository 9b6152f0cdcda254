//! The cluster's topics, users and connectors as documents, without their secrets.

use std::collections::BTreeSet;

use health::snapshot::THROTTLE_LISTS;
use vltava_client::ScramMechanism;

use super::{Boxed, Cluster};
use crate::plan::is_set_by_backup;
use crate::snapshot::{TopicState, UserState};
use crate::{
    Authentication, Connector, ConnectorState, Document, Kind, OWNERS_TOPIC, ObjectId, Problem, Snapshot, Spec, Topic,
    User,
};

/// The documents of a cluster.
#[derive(Default)]
pub struct Export {
    /// The topics, the users and the connectors, each in the order of their names.
    pub documents: Vec<Document>,
    /// What the format cannot express.
    pub omitted: Vec<String>,
    /// What is missing because the caller lacks a permission, each as a sentence.
    pub denied: Vec<String>,
}

impl Cluster {
    /// Exports all that the caller may see. Any failure other than a missing permission ends it.
    pub fn export(&self) -> Boxed<'_, Result<Export, Problem>> {
        // The future is boxed so that it is compiled once, and not again in each crate that awaits it.
        Box::pin(async move {
            let mut snapshot = Snapshot::default();
            let mut export = Export::default();
            self.read_all_topics(&mut snapshot, &mut export.denied).await?;
            // `None` reads all users. The result lists the quotas that belong to no single user, such as a client id's.
            let other_quotas = match self.read_users(None, &mut snapshot).await {
                Err(problem) if problem.is_denial() => {
                    // `vltava apply` removes what a user's document lacks, so an incomplete user must not be exported.
                    snapshot.users.clear();
                    export
                        .denied
                        .push("users are left out; they need Describe and DescribeConfigs on the cluster".to_owned());
                    Vec::new()
                }
                listed => listed?,
            };
            // `connect` is absent if the caller has named no Connect worker.
            if let Some(connect) = &self.connect {
                // The empty list would have the connectors that are about to be applied, and an export applies none. A
                // connector that cannot be read is added to `snapshot.failures`.
                connect.read(&connect.list().await?, Vec::new(), &mut snapshot).await;
            }
            if let Some((id, problem)) = snapshot.failures.pop_first() {
                return Err(problem.during(&id.to_string()));
            }

            let has_backup = self.backs_up_all_topics(&snapshot, &mut export.denied).await?;
            for (name, state) in snapshot.topics.iter() {
                export.add_topic(name, state, has_backup);
            }
            for (principal, state) in snapshot.users.iter() {
                export.add_user(principal, state);
            }
            export.separate_user_names();
            for (name, status) in &snapshot.connectors {
                // The masker hides the secrets, such as the values of keys that the connector's class declares as
                // passwords.
                let config = snapshot.masker.mask_all(&status.config);
                // Connect reports no target state for a connector that is failed, unassigned or restarting.
                let state = status.state.unwrap_or(ConnectorState::Running);
                export.add(Kind::Connector, name, Spec::Connector(Connector { config, state, auto_restart: None }));
            }
            export.omitted.extend(other_quotas.iter().map(|entity| format!("the quotas of {entity}")));
            Ok(export)
        })
    }

    /// Whether `vltava.backup.all.topics` is on. That backup adds overrides to each topic, which an export omits.
    /// The brokers' configuration is read only if a topic has the settings that a backup would give it.
    async fn backs_up_all_topics(&self, snapshot: &Snapshot, denied: &mut Vec<String>) -> Result<bool, Problem> {
        if !snapshot.topics.values().any(may_be_backed_up) {
            return Ok(false);
        }
        let unread = |error| self.problem(&error).during("cannot read the brokers' configuration");
        let entries = match self.broker_config().await.map_err(unread) {
            Err(problem) if problem.is_denial() => {
                let effect = "topics keep any settings that the cluster's backup has given them";
                denied.push(format!("{effect}; recognizing those needs DescribeConfigs on the cluster"));
                return Ok(false);
            }
            entries => entries?,
        };
        Ok(entries
            .iter()
            .any(|entry| entry.name == "vltava.backup.all.topics" && entry.value.as_deref() == Some("true")))
    }

    /// Reads every topic except the internal ones. A missing permission adds a sentence to `denied`, and is no failure.
    async fn read_all_topics(&self, snapshot: &mut Snapshot, denied: &mut Vec<String>) -> Result<(), Problem> {
        let listed =
            self.admin.list_topics().await.map_err(|error| self.problem(&error).during("cannot list topics"))?;
        let is_internal =
            |name: &str| name == OWNERS_TOPIC || name == "__remote_log_metadata" || types::is_internal(name);
        let exported = listed.into_iter().filter(|topic| !topic.is_internal && !is_internal(&topic.name));
        self.read_topics(&exported.map(|topic| topic.name).collect::<Vec<_>>(), snapshot).await;
        for (id, _) in snapshot.failures.iter().filter(|(_, problem)| problem.is_denial()) {
            denied.push(format!("{id} is left out; it needs DescribeConfigs"));
        }
        snapshot.failures.retain(|_, problem| !problem.is_denial());

        // A reassignment adds replicas for a while. The reassignments show which of them are to stay.
        let unlisted = |error| self.problem(&error).during("cannot list reassignments");
        let reassignments = match self.admin.list_partition_reassignments(None).await.map_err(unlisted) {
            Err(problem) if problem.is_denial() => {
                let effect = "`replicas` is too high for a topic that is being reassigned";
                denied.push(format!("{effect}; listing reassignments needs Describe on the cluster"));
                return Ok(());
            }
            listed => listed?,
        };
        let moving: Vec<String> = reassignments.keys().map(|key| key.topic.to_string()).collect();
        self.read_reassignments(&moving, snapshot).await.map_err(unlisted)
    }
}

/// Whether the topic has the diskless mode that the backup of all topics sets. A user may have set it too.
fn may_be_backed_up(state: &TopicState) -> bool {
    state.value("vltava.diskless.direct") == Some("always")
}

impl Export {
    fn add(&mut self, kind: Kind, name: &str, spec: Spec) {
        self.documents.push(Document::of(ObjectId::new(kind, name), spec));
    }

    /// Adds a topic with its overrides. `has_backup` is whether the backup of all topics is on.
    fn add_topic(&mut self, name: &str, state: &TopicState, has_backup: bool) {
        // These are the lowest and the highest replication factor among the topic's partitions.
        let (lowest, highest) = state.replicas;
        if lowest != highest {
            self.omitted.push(format!("the replicas of topic {name}, whose partitions have {lowest} to {highest}"));
        }

        let replicas = (lowest == highest).then_some(lowest);
        let mut topic = Topic { partitions: Some(state.partitions), replicas, ..Topic::default() };
        let is_backed_up = has_backup && may_be_backed_up(state);
        for setting in state.settings.iter().filter(|setting| setting.is_override) {
            // A throttle names the brokers of this cluster, and the backup needs its object store.
            let is_of_backup = is_backed_up && is_set_by_backup(setting, state);
            if !is_of_backup && !THROTTLE_LISTS.contains(&setting.key.as_str()) {
                topic.config.insert(setting.key.clone(), setting.value.clone());
            }
        }
        self.add(Kind::Topic, name, Spec::Topic(topic));
    }

    /// The documents of `User:a` and `User:CN=a` would both have the name `a`.
    /// So the second one is named `CN=a`.
    fn separate_user_names(&mut self) {
        let plain = self.documents.iter().filter_map(|document| document.id.user_name());
        let plain: BTreeSet<String> = plain.map(str::to_owned).collect();
        for document in self.documents.iter_mut().filter(|document| plain.contains(&document.name)) {
            if document.id.user_name().is_some_and(|name| name != document.name) {
                let name = &document.name;
                self.omitted
                    .push(format!("both {name} and CN={name} for Kubernetes; only `vltava apply` reads the second"));
                document.name_in_full();
            }
        }
    }

    /// Adds a principal with its ACLs and quotas. Strimzi's format knows no SCRAM mechanism but SCRAM-SHA-512.
    fn add_user(&mut self, principal: &str, state: &UserState) {
        if principal == "User:" {
            return self.omitted.push("the user with an empty name".to_owned());
        }
        if state.mechanisms.contains(&ScramMechanism::Sha256) {
            self.omitted.push(format!("the SCRAM-SHA-256 credential of {principal}"));
        }
        let authentication = state.mechanisms.contains(&ScramMechanism::Sha512).then_some(Authentication::Scram);
        let user = User { authentication, acls: state.acls.clone(), quotas: state.quotas.clone(), ..User::default() };
        self.add(Kind::User, principal, Spec::User(user));
    }
}
