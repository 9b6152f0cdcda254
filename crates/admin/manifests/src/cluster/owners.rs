//! Writes the ownership records. `activity::owners` has their format, and reads them.
//!
//! An *owner* is the name under which a run manages topics, users and connectors (the objects). A run reads a snapshot
//! of the cluster, and from it makes a plan with one step for each object. A step is runnable unless it has failed.
//!
//! A *claim* is the record of one owner for one object. If several owners have claimed an object, the earliest claim
//! counts. Its `since` is the offset of the owner's first record, so a rewrite must pass it on to keep that rank.
//! A *reservation* is a claim that only keeps the name of a removed TLS user from being used again.
//! The futures are boxed so that they are compiled once, and not again in each crate that awaits them.

use std::collections::BTreeMap;

use activity::owners::Record;
use types::{ErrorCode, Uuid};
use vltava_client::{AdminError, ConfigResource, Execution, NewTopic, Producer, ProducerConfig, ProducerRecord};

use super::{Boxed, Cluster, Observer};
use crate::plan::owned_by;
use crate::snapshot::{CLEANUP_POLICY, PROTECTION};
use crate::{Claim, Credential, Kind, OWNERS_TOPIC, ObjectId, Ownership, Plan, Presence, Problem, Step};

/// The replication factor of `_vltava_owners` in a cluster with enough brokers.
const MAX_REPLICAS: usize = 3;

impl Cluster {
    /// The claim that counts on each object.
    pub fn claims(&mut self) -> Boxed<'_, Result<BTreeMap<ObjectId, Claim>, Problem>> {
        Box::pin(async move {
            self.refresh_owners().await?;
            Ok(self.known_claims(None))
        })
    }

    /// The claim that counts on each of these objects, or on all, as of the last read.
    pub(super) fn known_claims(&self, ids: Option<Vec<&ObjectId>>) -> BTreeMap<ObjectId, Claim> {
        let mut claims = BTreeMap::new();
        if let Some(ids) = ids {
            claims.extend(ids.into_iter().filter_map(|id| Some((id.clone(), self.claim_on(id)?.clone()))));
            return claims;
        }
        for (kind, name, claim) in self.owners.all() {
            let kind = Kind::ALL.into_iter().find(|known| known.name() == kind).expect("other kinds are ignored");
            claims.insert(ObjectId::new(kind, name), claim.clone());
        }
        claims
    }

    pub(super) fn claim_on(&self, id: &ObjectId) -> Option<&Claim> {
        self.owners.claim_on(id.kind.name(), &id.name)
    }

    /// Reads the records that are new since the last call.
    pub(super) async fn refresh_owners(&mut self) -> Result<(), Problem> {
        self.owners.refresh(&self.admin).await.map_err(|error| self.unreadable(&error))
    }

    fn unreadable(&self, error: &AdminError) -> Problem {
        self.problem(error).during(&format!("cannot read the owners in the topic {OWNERS_TOPIC}"))
    }

    /// Records what an owner has seen of its objects' documents. Other owners' objects are left out.
    /// A `Presence` says whether the document exists, is gone, or was deleted while the operator watched.
    pub fn set_presence<'a>(
        &'a mut self,
        owner: &'a str,
        objects: Vec<(ObjectId, Presence)>,
    ) -> Boxed<'a, Result<(), Problem>> {
        Box::pin(async move {
            self.refresh_owners().await?;
            let mut records = Vec::new();
            for (id, presence) in objects {
                let claim = self.claim_on(&id).filter(|claim| claim.owner == owner && !claim.is_reservation());
                let Some(claim) = claim.filter(|claim| claim.presence != presence) else { continue };
                let kind = id.kind.name();
                // The kind matters, because the returning document of an orphaned topic makes the next run an adoption.
                records.push(claim.with_presence(kind, presence).record(kind, &id.name, Some(claim.since)));
            }
            self.write_owners(&records).await
        })
    }

    /// Writes the owner's claims again that had an earlier version's hash of secrets at the last read.
    /// The new records lack that hash, the fingerprint, because every team may read the topic.
    pub fn remove_fingerprints<'a>(&'a mut self, owner: Option<&'a str>, observer: &'a dyn Observer) -> Boxed<'a, ()> {
        Box::pin(async move {
            let mut records = Vec::new();
            for (kind, name, claim) in self.owners.all() {
                if claim.has_fingerprint && owner == Some(claim.owner.as_str()) {
                    records.push(claim.record(kind, name, Some(claim.since)));
                }
            }
            if let Err(problem) = self.write_owners(&records).await {
                observer.warn(&format!("the hashes of secrets stay until the next run: {}", problem.message));
            }
        })
    }

    /// Takes back the claim of an accepted step that will not be executed. Otherwise the deletion of its document would
    /// remove an object that the owner has never had.
    /// A step is accepted once its claim has been written.
    pub fn withdraw<'a>(&'a mut self, id: &'a ObjectId, step: &'a Step) -> Boxed<'a, Result<(), Problem>> {
        Box::pin(async move {
            let Ownership::Claim(claim) = &step.ownership else { return Ok(()) };
            // The owner gets back the claim that it had before the step, if it had one.
            let record = match &step.former_claim {
                Some(former) => former.record(id.kind.name(), &id.name, Some(former.since)),
                None => claim.tombstone(id.kind.name(), &id.name),
            };
            self.write_owners(&[record]).await
        })
    }

    /// Appends records, and reads the log up to them.
    pub(super) async fn write_owners(&mut self, records: &[Record]) -> Result<(), Problem> {
        if records.is_empty() {
            return Ok(());
        }
        let operation = format!("cannot write to the topic {OWNERS_TOPIC}");
        // The id is `None` while the topic does not exist.
        if self.owners.topic_id.is_none() {
            self.create_owners_topic().await.map_err(|error| self.problem(&error).during(&operation))?;
        }
        self.check_compacted().await?;
        self.produce(records).await.map_err(|problem| problem.during(&operation))?;
        self.owners.read(&self.admin).await.map_err(|error| self.unreadable(&error))
    }

    /// Fails if the cleanup policy of `_vltava_owners` deletes records. A configuration that cannot be read passes.
    /// A client may have created the topic with the defaults. Its records would then expire.
    async fn check_compacted(&self) -> Result<(), Problem> {
        let described = self.describe_configs(vec![ConfigResource::topic(OWNERS_TOPIC)]).await;
        let mut entries = described.into_values().flatten().flatten();
        match entries.find(|entry| entry.name == CLEANUP_POLICY).and_then(|entry| entry.value) {
            Some(policy) if policy.contains("delete") => Err(Problem::new(format!(
                "the topic {OWNERS_TOPIC} would lose its records; run `vltava configs alter --topic {OWNERS_TOPIC} \
                 --set {CLEANUP_POLICY}=compact`"
            ))),
            _ => Ok(()),
        }
    }

    /// Creates `_vltava_owners` with as many replicas as the cluster allows, up to `MAX_REPLICAS`.
    async fn create_owners_topic(&mut self) -> Result<(), AdminError> {
        // A broker that is down counts too, or the topic would have too few replicas for good. Before version 4.0,
        // Apache Kafka does not list such brokers.
        let include_fenced = true;
        let brokers = match self.admin.describe_cluster(include_fenced).await {
            Ok(cluster) => cluster.nodes.len(),
            Err(_) => self.admin.nodes().await?.len(),
        };

        // A listed broker may take no new replicas, for example if it is cordoned.
        let mut replicas = brokers.min(MAX_REPLICAS) as i16;
        loop {
            match self.create_owners_topic_with(replicas).await {
                Err(error) if replicas > 1 && error.code() == Some(ErrorCode::InvalidReplicationFactor) => {
                    replicas -= 1
                }
                result => return result,
            }
        }
    }

    /// Creates the topic with one partition and, where possible, with deletion protection. It may exist already.
    async fn create_owners_topic_with(&mut self, replicas: i16) -> Result<(), AdminError> {
        let topic = NewTopic::new(OWNERS_TOPIC, 1, replicas).config(CLEANUP_POLICY, "compact");

        // Without the topic, any owner could adopt any object. Apache Kafka rejects the key that protects it.
        let protected = topic.clone().config(PROTECTION, "true");
        let mut outcome = self.admin.create_topics(vec![protected], Execution::Apply).await.into_values().next();
        if let Some(Err(error)) = &outcome
            && matches!(error.code(), Some(ErrorCode::InvalidConfig | ErrorCode::PolicyViolation))
        {
            outcome = self.admin.create_topics(vec![topic], Execution::Apply).await.into_values().next();
        }

        match outcome {
            Some(Ok(created)) => self.owners.topic_id = Some(created.id),
            Some(Err(error)) if error.code() != Some(ErrorCode::TopicAlreadyExists) => return Err(error),
            // Another run has created it. The placeholder marks it as existing, and the next refresh finds the id.
            _ => self.owners.topic_id = Some(Uuid::default()),
        }
        Ok(())
    }

    /// Writes the records in order, and waits until all are acknowledged. A record without a value is a tombstone.
    async fn produce(&self, records: &[Record]) -> Result<(), Problem> {
        let mut config = ProducerConfig::new(self.client.clone());
        config.max_block = self.admin.timeout();
        // A producer requires a delivery timeout of at least its request timeout plus its linger time.
        config.delivery_timeout = self.admin.timeout().max(config.client.request_timeout + config.linger);
        let producer = Producer::new(config).map_err(|error| Problem::new(error.to_string()))?;
        let failed =
            |error: vltava_client::SendError| Problem { code: error.code(), ..Problem::new(error.to_string()) };

        let mut deliveries = Vec::new();
        for (key, value) in records {
            let record = ProducerRecord::to(OWNERS_TOPIC).partition(0).key(key);
            let record = if let Some(value) = value { record.value(value) } else { record };
            deliveries.push(producer.send(record).await.map_err(failed)?);
        }
        for delivery in deliveries {
            delivery.await.map_err(failed)?;
        }
        Ok(())
    }

    /// Fails the selected steps whose objects have changed their owners since the snapshot. A question on a terminal or
    /// a move of replicas can take hours.
    pub(super) async fn check_owners(&mut self, plan: &mut Plan, is_selected: fn(&Step) -> bool) {
        if !plan.runnable().iter().any(|(_, step)| is_selected(step)) {
            return;
        }
        let refreshed = self.refresh_owners().await;
        for (id, step) in plan.steps.iter_mut().filter(|(_, step)| is_selected(step)) {
            let owner = self.claim_on(id).map(|claim| &claim.owner);
            // A change to this run's own owner is no conflict.
            let is_own = owner.is_some() && owner == plan.owner.as_ref();
            if let Err(problem) = &refreshed {
                step.fail(problem.clone());
            } else if owner != step.planned_owner.as_ref() && !is_own {
                step.fail(Problem { is_stale: true, ..Problem::new("its owner has changed since the plan was made") });
            }
        }
    }

    /// Writes the claims of the plan. A step fails if another owner has claimed its object since the snapshot. The
    /// problem's `is_stale` tells the caller that a new plan may succeed.
    pub(super) async fn claim(&mut self, plan: &mut Plan) {
        // A run that was started without an owner records no ownership.
        let Some(owner) = plan.owner.clone() else { return };
        let mut records = Vec::new();
        let mut claimed = Vec::new();
        for (id, step) in plan.runnable() {
            // The other steps leave the ownership as it is, or release the object after their change.
            let Ownership::Claim(claim) = &step.ownership else { continue };
            let own = self.claim_on(id).filter(|claim| claim.owner == owner);
            // This is `None` for a first claim, whose rank is the offset of its own record.
            let since = own.map(|claim| claim.since);
            let record = |claim: &Claim| claim.record(id.kind.name(), &id.name, since);
            // A claim that is stored already needs no record. The tombstone is kept in case the claim loses a race.
            if own.map(record) != Some(record(claim)) {
                records.push(record(claim));
                claimed.push((id.clone(), claim.tombstone(id.kind.name(), &id.name)));
            }
        }
        let written = self.write_owners(&records).await;

        // The write has also read the log back, so the claim that counts shows who has won each object.
        let mut withdrawn = Vec::new();
        for (id, tombstone) in claimed {
            let problem = match (&written, self.claim_on(&id)) {
                (Err(problem), _) => problem.clone(),
                (Ok(()), Some(claim)) if claim.owner == owner => continue,
                (Ok(()), Some(claim)) => {
                    withdrawn.push(tombstone);
                    owned_by(&id, &claim.owner, Some(&owner))
                }
                // No claim is left, not even the one just written. Only a release deletes the claims of other owners.
                (Ok(()), None) => Problem { is_stale: true, ..Problem::new("another run has just released it") },
            };
            plan.steps.get_mut(&id).expect("the id is from the plan").fail(problem);
        }
        // The result is ignored: a losing claim has no effect even if it stays, and the object's release deletes it.
        _ = self.write_owners(&withdrawn).await;
    }

    /// Records `credential` in the claims of the users whose steps were planned to end with it and have not failed.
    /// For a removed TLS user, the credential is `RemovedCertificate`, which makes the claim a reservation.
    pub(super) async fn record_credential(&mut self, plan: &mut Plan, credential: Credential) {
        let steps = plan.steps.values_mut().filter(|step| step.problem.is_none());
        for step in steps.filter(|step| step.change.user.credential == Some(credential)) {
            let Ownership::Claim(claim) = &mut step.ownership else { continue };
            claim.credential = Some(credential);
            // The user has been removed, so the claim that reserves its name has no document.
            if claim.is_reservation() {
                claim.presence = Presence::Orphaned;
            }
        }
        self.claim(plan).await;
    }

    /// Records in the claims which values the topics have just got.
    pub(super) async fn record_configs(&mut self, plan: &mut Plan) {
        for step in plan.steps.values_mut().filter(|step| !step.change.topic.config.is_empty()) {
            if let (Ownership::Claim(claim), None) = (&mut step.ownership, &step.problem) {
                claim.applied = step.change.topic.applied.clone();
            }
        }
        self.claim(plan).await;
    }

    /// Deletes all claims on the released objects, so that none passes to an owner that has lost a race for it.
    pub(super) async fn release(&mut self, plan: &mut Plan) {
        let mut records = Vec::new();
        for (id, step) in plan.runnable().into_iter().filter(|(_, step)| step.ownership == Ownership::Release) {
            let claims = self.owners.claims_on(id.kind.name(), &id.name);
            let (own, others): (Vec<&Claim>, _) =
                claims.iter().partition(|claim| Some(&claim.owner) == plan.owner.as_ref());
            // Only the owner whose claim counts may release an object.
            if self.claim_on(id).is_none_or(|claim| Some(&claim.owner) != plan.owner.as_ref()) {
                continue;
            }
            // A connector that is also in another Connect cluster keeps a claim for that cluster.
            if let Some(claim) = &step.remaining_claim {
                records.push(claim.record(id.kind.name(), &id.name, Some(claim.since)));
            } else {
                // The own claim is deleted last, so that no other claim counts in between.
                records.extend(others.into_iter().chain(own).map(|claim| claim.tombstone(id.kind.name(), &id.name)));
            }
        }
        if let Err(problem) = self.write_owners(&records).await {
            let released = plan.steps.values_mut().filter(|step| step.ownership == Ownership::Release);
            for step in released {
                step.fail(problem.clone());
            }
        }
    }
}
