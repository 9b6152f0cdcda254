//! The ownership records in partition 0 of the compacted topic `_vltava_owners`.
//!
//! | Key | Value | Meaning |
//! |---|---|---|
//! | `["topic", NAME, OWNER]` | `{"id": TOPIC_ID, "since": OFFSET}` | a claim; the id is empty until the topic exists |
//! | `["user", PRINCIPAL, OWNER]` | `{"id": "", "since": OFFSET}` | a claim |
//! | `["connector", NAME, OWNER]` | `{"id": WORKER_URL, "since": OFFSET}` | a claim |
//! | `["replicas", TOPIC, ""]` | `{}` | a change of the replication factor is unfinished |
//!
//! Two owners may claim an object at the same time. The owner is a part of the key, so compaction keeps both claims,
//! and the earlier one counts. Each writer reads the log up to its own claim before it changes the object. In a first
//! claim `since` is null, and it counts from its own offset. Other keys are ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use health::snapshot::is_deleted;
use serde_json::{Value, json};
use tokio::time::Instant;
use types::{ErrorCode, TopicPartition, Uuid};
use vltava_client::{
    AdminError, ConfigResource, Execution, IsolationLevel, NewTopic, OffsetSpec, Producer, ProducerConfig,
    ProducerRecord,
};

use super::Cluster;
use crate::plan::owned_by;
use crate::snapshot::{CLEANUP_POLICY, Claim, PROTECTION};
use crate::{Kind, OWNERS_TOPIC, ObjectId, Ownership, Plan, Problem};

const MOVING: &str = "replicas";
const MAX_REPLICAS: usize = 3;
const FETCH_BYTES: usize = 1024 * 1024;
/// After this time without a read, the log is read from its start, because compaction may have removed tombstones.
const MAX_IDLE: Duration = Duration::from_hours(1);

/// A key and its value, or a tombstone.
pub(super) type Record = (String, Option<String>);

/// The content of the log up to `next_offset`.
#[derive(Default)]
pub(super) struct Owners {
    /// `None` while the topic does not exist.
    topic_id: Option<Uuid>,
    next_offset: i64,
    read_at: Option<Instant>,
    claims: BTreeMap<ObjectId, Vec<Claim>>,
    moving: BTreeSet<String>,
}

impl Owners {
    /// The claim that counts on each of these objects, or on all.
    pub(super) fn claims(&self, ids: Option<Vec<&ObjectId>>) -> BTreeMap<ObjectId, Claim> {
        let mut claims = BTreeMap::new();
        for id in ids.unwrap_or_else(|| self.claims.keys().collect()) {
            claims.extend(self.claim_on(id).map(|claim| (id.clone(), claim.clone())));
        }
        claims
    }

    fn claim_on(&self, id: &ObjectId) -> Option<&Claim> {
        self.claims.get(id)?.iter().min_by_key(|claim| claim.since)
    }

    pub(super) fn is_moving(&self, topic: &str) -> bool {
        self.moving.contains(topic)
    }

    fn apply(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) {
        let key: Value = serde_json::from_slice(key).unwrap_or_default();
        let [Some(kind), Some(name), Some(owner)] = [0, 1, 2].map(|index| key[index].as_str()) else { return };
        if kind == MOVING {
            _ = if value.is_some() { self.moving.insert(name.to_owned()) } else { self.moving.remove(name) };
        }
        let Some(kind) = Kind::ALL.into_iter().find(|it| it.name() == kind) else { return };

        let id = ObjectId::new(kind, name);
        let mut claims = self.claims.remove(&id).unwrap_or_default();
        claims.retain(|claim| claim.owner != owner);
        if let Some(value) = value {
            let value: Value = serde_json::from_slice(value).unwrap_or_default();
            let identity = value["id"].as_str().unwrap_or_default().to_owned();
            claims.push(Claim { owner: owner.to_owned(), identity, since: value["since"].as_i64().unwrap_or(offset) });
        }
        if !claims.is_empty() {
            self.claims.insert(id, claims);
        }
    }
}

fn claim_key(id: &ObjectId, owner: &str) -> String {
    json!([id.kind.name(), id.name, owner]).to_string()
}

/// The record that marks a change of a topic's replication factor as unfinished, or removes that mark.
pub(super) fn moving_record(topic: &str, is_moving: bool) -> Record {
    (json!([MOVING, topic, ""]).to_string(), is_moving.then(|| "{}".to_owned()))
}

impl Cluster {
    /// Reads the records that are new since the last call.
    pub(super) async fn refresh_owners(&mut self) -> Result<(), Problem> {
        let topic_id = match self.admin.describe_topics(vec![OWNERS_TOPIC.to_owned()]).await.into_values().next() {
            Some(Ok(topic)) => Some(topic.id),
            Some(Err(error)) if !is_deleted(&error) => return Err(self.unreadable(&error)),
            _ => None,
        };
        if topic_id != self.owners.topic_id || self.owners.read_at.is_none_or(|at| at.elapsed() > MAX_IDLE) {
            self.owners = Owners { topic_id, ..Owners::default() };
        }
        if topic_id.is_some() { self.read_owners().await } else { Ok(()) }
    }

    fn unreadable(&self, error: &AdminError) -> Problem {
        self.problem(error).during(&format!("cannot read the owners in the topic {OWNERS_TOPIC}"))
    }

    async fn read_owners(&mut self) -> Result<(), Problem> {
        // Unlike Fetch, ListOffsets waits until a new leader knows its high watermark.
        let end = self.owners_offset(OffsetSpec::Latest).await?;
        if end < self.owners.next_offset {
            self.owners = Owners { topic_id: self.owners.topic_id, ..Owners::default() };
        }
        if self.owners.next_offset == 0 {
            self.owners.next_offset = self.owners_offset(OffsetSpec::Earliest).await?;
        }

        // After a failure, the next refresh reads the log from its start.
        self.owners.read_at = None;
        while self.owners.next_offset < end {
            self.fetch_owners().await.map_err(|error| self.unreadable(&error))?;
        }
        self.owners.read_at = Some(Instant::now());
        Ok(())
    }

    async fn owners_offset(&self, spec: OffsetSpec) -> Result<i64, Problem> {
        let specs = vec![(TopicPartition::new(OWNERS_TOPIC, 0), spec)];
        let listed = self.admin.list_offsets(specs, IsolationLevel::ReadUncommitted).await.into_values().next();
        let listed = listed.unwrap_or(Err(AdminError::Unanswered("list_offsets")));
        Ok(listed.map_err(|error| self.unreadable(&error))?.offset.unwrap_or(0))
    }

    async fn fetch_owners(&mut self) -> Result<(), AdminError> {
        let from = [(TopicPartition::new(OWNERS_TOPIC, 0), self.owners.next_offset)];
        let fetched = self.admin.fetch_records(&from, FETCH_BYTES, IsolationLevel::ReadUncommitted).await;
        let mut records = fetched.into_values().next().unwrap_or(Err(AdminError::Unanswered("fetch")))?;
        for record in &mut records {
            let record = record.map_err(|error| AdminError::Invalid(error.to_string()))?;
            self.owners.apply(record.offset, record.key.as_deref().unwrap_or_default(), record.value.as_deref());
        }
        if records.next_offset() <= self.owners.next_offset {
            return Err(AdminError::Unanswered("fetch"));
        }
        self.owners.next_offset = records.next_offset();
        Ok(())
    }

    /// Appends records, and reads the log up to them.
    pub(super) async fn write_owners(&mut self, records: &[Record]) -> Result<(), Problem> {
        if records.is_empty() {
            return Ok(());
        }
        let operation = format!("cannot write to the topic {OWNERS_TOPIC}");
        if self.owners.topic_id.is_none() {
            self.create_owners_topic().await.map_err(|error| self.problem(&error).during(&operation))?;
        }
        self.check_compacted().await?;
        self.produce(records).await.map_err(|problem| problem.during(&operation))?;
        self.read_owners().await
    }

    /// Somebody may have created the topic with the defaults. Its records would then expire.
    async fn check_compacted(&self) -> Result<(), Problem> {
        let described = self.describe_configs(vec![ConfigResource::topic(OWNERS_TOPIC)]).await;
        let mut entries = described.into_values().flatten().flatten();
        match entries.find(|it| it.name == CLEANUP_POLICY).and_then(|it| it.value) {
            Some(policy) if policy.contains("delete") => Err(Problem::new(format!(
                "the topic {OWNERS_TOPIC} would lose its records; run `vltava configs alter --topic {OWNERS_TOPIC} \
                 --set {CLEANUP_POLICY}=compact`"
            ))),
            _ => Ok(()),
        }
    }

    async fn create_owners_topic(&mut self) -> Result<(), AdminError> {
        let replicas = self.admin.nodes().await?.len().min(MAX_REPLICAS) as i16;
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
            // The next refresh finds the id.
            _ => self.owners.topic_id = Some(Uuid::default()),
        }
        Ok(())
    }

    async fn produce(&self, records: &[Record]) -> Result<(), Problem> {
        let mut config = ProducerConfig::new(self.client.clone());
        config.max_block = self.admin.timeout();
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

    /// Writes the claims of the plan. A step fails if another owner has claimed its object since the snapshot.
    pub(super) async fn claim(&mut self, plan: &mut Plan) {
        let Some(owner) = plan.owner.clone() else { return };
        let mut records = Vec::new();
        let mut claimed = Vec::new();
        for (id, step) in plan.runnable() {
            let Ownership::Claim(identity) = &step.ownership else { continue };
            let own = self.owners.claim_on(id).filter(|claim| claim.owner == owner);
            if own.is_none_or(|claim| claim.identity != *identity) {
                let value = json!({ "id": identity, "since": own.map(|claim| claim.since) });
                records.push((claim_key(id, &owner), Some(value.to_string())));
                claimed.push(id.clone());
            }
        }
        let written = self.write_owners(&records).await;

        let mut withdrawn = Vec::new();
        for id in &claimed {
            let problem = match (&written, self.owners.claim_on(id)) {
                (Err(problem), _) => problem.clone(),
                (Ok(()), Some(claim)) if claim.owner == owner => continue,
                (Ok(()), Some(claim)) => {
                    withdrawn.push((claim_key(id, &owner), None));
                    owned_by(&claim.owner)
                }
                (Ok(()), None) => Problem { is_stale: true, ..Problem::new("another run has just released it") },
            };
            plan.steps.get_mut(id).expect("the id is from the plan").fail(problem);
        }
        // A later claim has no effect even if it stays, and the release of the object deletes it.
        _ = self.write_owners(&withdrawn).await;
    }

    /// Deletes all claims on the released objects, so that none passes to an owner that has lost a race for it.
    pub(super) async fn release(&mut self, plan: &mut Plan) {
        let mut records = Vec::new();
        for (id, _) in plan.runnable().into_iter().filter(|(_, step)| step.ownership == Ownership::Release) {
            let claims = self.owners.claims.get(id).map_or(&[][..], Vec::as_slice);
            let (own, others): (Vec<&Claim>, _) = claims.iter().partition(|it| Some(&it.owner) == plan.owner.as_ref());
            if self.owners.claim_on(id).is_some_and(|claim| Some(&claim.owner) == plan.owner.as_ref()) {
                records.extend(others.into_iter().chain(own).map(|claim| (claim_key(id, &claim.owner), None)));
            }
        }
        if let Err(problem) = self.write_owners(&records).await {
            let released = plan.steps.values_mut().filter(|step| step.ownership == Ownership::Release);
            released.for_each(|step| step.fail(problem.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner_after(log: &[(i64, &str, Option<&str>)]) -> Option<String> {
        let id = ObjectId::new(Kind::Topic, "orders");
        let mut owners = Owners::default();
        for (offset, owner, value) in log {
            owners.apply(*offset, claim_key(&id, owner).as_bytes(), value.map(str::as_bytes));
        }
        owners.claims(None).remove(&id).map(|claim| claim.owner)
    }

    #[test]
    fn earliest_claim_counts_before_and_after_compaction() {
        let first = Some(r#"{"id":"","since":null}"#);
        let log = [(0, "shop", first), (1, "billing", first), (2, "shop", Some(r#"{"id":"x","since":0}"#))];
        assert_eq!(owner_after(&log[..2]).as_deref(), Some("shop"));
        assert_eq!(owner_after(&log).as_deref(), Some("shop"));
        assert_eq!(owner_after(&log[1..]).as_deref(), Some("shop"));
        assert_eq!(owner_after(&[log[0], (3, "shop", None)]), None);
    }

    #[test]
    fn unknown_records_are_ignored() {
        let mut owners = Owners::default();
        for key in ["", "7", "[]", r#"["schema","a","b"]"#, r#"["topic",1,2]"#, "\u{0}"] {
            owners.apply(0, key.as_bytes(), Some(b"{}"));
        }
        assert!(owners.claims(None).is_empty());
    }
}
