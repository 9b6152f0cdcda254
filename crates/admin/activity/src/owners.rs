//! Who owns a topic, a user or a connector: the records in partition 0 of the compacted topic `_vltava_owners`.
//!
//! | Key | Value | Meaning |
//! |---|---|---|
//! | `[KIND, NAME, OWNER]` | `{"id": …, "since": OFFSET, …}` | a [`Claim`] on a `topic`, `user` or `connector` |
//! | `["replicas", TOPIC, ""]` | `{}` | a change of the replication factor is unfinished |
//!
//! Two owners may claim an object at the same time. The owner is a part of the key, so compaction keeps both claims,
//! and the earlier one counts. Each writer reads the log up to its own claim before it changes the object. In a first
//! claim `since` is null, and it counts from its own offset. Other keys and fields are ignored.
//!
//! Every team may read the topic, so a claim has nothing that is derived from a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;
use types::{ErrorCode, TopicPartition, Uuid};
use vltava_client::{Admin, AdminError, IsolationLevel, OffsetSpec};

/// The compacted topic that records who owns each object.
pub const OWNERS_TOPIC: &str = "_vltava_owners";
/// The kind of a claim on a topic.
pub const TOPIC: &str = "topic";
/// The kind of a claim on a principal, such as `User:alice`.
pub const USER: &str = "user";
/// The kind of a claim on a connector.
pub const CONNECTOR: &str = "connector";

const KINDS: [&str; 3] = [TOPIC, USER, CONNECTOR];
const MOVING: &str = "replicas";
const FETCH_BYTES: usize = 1024 * 1024;
const EMPTY_FETCH_PAUSE: Duration = Duration::from_millis(100);
/// A read fails if its responses stay empty for this long.
const MAX_STALL: Duration = Duration::from_secs(30);
/// After this time without a read, the log is read from its start, because compaction may have removed tombstones.
const MAX_IDLE: Duration = Duration::from_hours(1);
/// Limits how long an unavailable log delays a command or a page that only shows an owner.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A key and its value, or a tombstone.
pub type Record = (String, Option<String>);

/// An owner's record for an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// The name from `vltava apply --owner`, or `operator:NAMESPACE/CLUSTER`.
    pub owner: String,
    /// A topic's id, the id of a user's cluster, or the URL of a connector's worker. It is empty until a topic is
    /// created, and in a user's claim of an earlier version.
    pub identity: String,
    /// The offset of the owner's first record for the object. Of several claims, the earliest counts.
    pub since: i64,
    /// The name of the object's resource (its Kubernetes-style document), if that differs from the object's name.
    pub resource: Option<String>,
    /// What the owner has given to a user.
    pub credential: Option<Credential>,
    /// The overrides that the owner has last given to a topic, among those that decide how long records are kept.
    pub applied: BTreeMap<String, String>,
    /// Set from a transfer, or the return of an orphaned topic's document, until the owner has applied a document.
    pub transfer: Option<Transfer>,
    /// Whether the owner still has a document for it.
    pub presence: Presence,
    /// Whether the stored record has an earlier version's hash of secrets. Writing the claim again removes that.
    pub has_fingerprint: bool,
}

/// What an owner has given to a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential {
    /// A password. If the user has none now, it was deleted by hand.
    Password,
    /// A client certificate.
    Certificate,
    /// A client certificate, and the user has been removed since. The claim only reserves the name.
    RemovedCertificate,
}

const CREDENTIALS: [(Credential, &str); 3] = [
    (Credential::Password, "password"),
    (Credential::Certificate, "certificate"),
    (Credential::RemovedCertificate, "removed-certificate"),
];

/// What the first run of an object's new owner may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transfer {
    /// The run is checked like the adoption of an existing object, so it is rejected if it takes something away.
    Checked,
    /// The run may take something from the object, for example by removing an ACL or lowering the retention.
    Forced,
}

const TRANSFERS: [(Transfer, &str); 2] = [(Transfer::Checked, "checked"), (Transfer::Forced, "forced")];

/// What an owner has last seen of an object's document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Presence {
    /// It exists.
    #[default]
    Declared,
    /// It is gone, and the object stays.
    Orphaned,
    /// The operator has watched its deletion. The text is what the operator needs to confirm that after a restart.
    Deleted(String),
}

impl Claim {
    /// Reads a record's value. Missing and invalid fields get their defaults, and a first claim counts from `offset`.
    fn parse(kind: &str, owner: &str, offset: i64, value: &[u8]) -> Claim {
        let value: Value = serde_json::from_slice(value).unwrap_or_default();
        let text = |field: &str| value[field].as_str().map(str::to_owned);
        let presence = match text("deletion") {
            Some(evidence) => Presence::Deleted(evidence),
            None if value["orphaned"] == true => Presence::Orphaned,
            None => Presence::Declared,
        };
        // Earlier versions have stored a hash of the object's secrets in this field.
        let has_fingerprint = !value["secrets"].is_null();
        let credential =
            CREDENTIALS.into_iter().find(|(_, name)| value["credential"] == *name).map(|(credential, _)| credential);
        Claim {
            owner: owner.to_owned(),
            identity: text("id").unwrap_or_default(),
            since: value["since"].as_i64().unwrap_or(offset),
            resource: text("resource"),
            // In such an old claim on a user, the hash shows that the owner has given a password.
            credential: credential.or((has_fingerprint && kind == USER).then_some(Credential::Password)),
            applied: serde_json::from_value(value["applied"].clone()).unwrap_or_default(),
            transfer: TRANSFERS.into_iter().find(|(_, name)| value["transfer"] == *name).map(|(transfer, _)| transfer),
            presence,
            has_fingerprint,
        }
    }

    /// The record that stores it. `since` is `None` for a first claim.
    pub fn record(&self, kind: &str, name: &str, since: Option<i64>) -> Record {
        let mut value = json!({ "id": self.identity, "since": since });
        let credential = CREDENTIALS.into_iter().find(|(kind, _)| Some(*kind) == self.credential).map(|(_, name)| name);
        let transfer = TRANSFERS.into_iter().find(|(kind, _)| Some(*kind) == self.transfer).map(|(_, name)| name);
        let resource = self.resource.as_deref();
        for (field, text) in [("resource", resource), ("credential", credential), ("transfer", transfer)] {
            if let Some(text) = text {
                value[field] = text.into();
            }
        }
        if !self.applied.is_empty() {
            value["applied"] = json!(self.applied);
        }
        match &self.presence {
            Presence::Declared => {}
            Presence::Orphaned => value["orphaned"] = true.into(),
            Presence::Deleted(evidence) => value["deletion"] = evidence.as_str().into(),
        }
        // The record has the same key as its tombstone.
        (self.tombstone(kind, name).0, Some(value.to_string()))
    }

    /// The record that deletes it.
    pub fn tombstone(&self, kind: &str, name: &str) -> Record {
        (json!([kind, name, self.owner]).to_string(), None)
    }

    /// Whether the owner has no document for the object any more.
    pub fn is_orphaned(&self) -> bool {
        self.presence != Presence::Declared
    }

    /// The claim after a change of its document's presence. A returning document of an orphaned topic is an adoption.
    /// An adoption takes over an existing object, so the owner's next run is checked like one after a transfer.
    pub fn with_presence(&self, kind: &str, presence: Presence) -> Claim {
        let returns = kind == TOPIC && self.presence == Presence::Orphaned && presence != Presence::Orphaned;
        let transfer = self.transfer.or(returns.then_some(Transfer::Checked));
        Claim { presence, transfer, ..self.clone() }
    }

    /// Whether it only keeps a removed user's name from being used again.
    pub fn is_reservation(&self) -> bool {
        self.credential == Some(Credential::RemovedCertificate)
    }

    /// The owner, and whether it has lost the document.
    pub fn summary(&self) -> String {
        let remark = match self.presence {
            Presence::Declared => "",
            Presence::Orphaned => ", which has no document for it any more",
            Presence::Deleted(_) => ", which is about to delete it, unless its resource returns",
        };
        format!("{}{remark}", self.owner)
    }

    /// Says which owner undoes a change by hand, and how to pause that owner.
    /// `None` for a claim that only reserves a name, because nothing undoes a change there.
    pub fn warning(&self, kind: &str, name: &str) -> Option<String> {
        if self.is_reservation() {
            return None;
        }
        let owner = &self.owner;
        let name = name.strip_prefix("User:").filter(|_| kind == USER).unwrap_or(name);
        let start = format!("{kind} {name} belongs to the owner {owner}");
        if self.is_orphaned() {
            let summary = self.summary();
            return Some(format!("{kind} {name} belongs to the owner {summary}; a new document undoes the change"));
        }
        // Only the Kubernetes operator has an owner name of this form. Any other owner runs `vltava apply`.
        let Some((namespace, _)) = owner.strip_prefix("operator:").and_then(|rest| rest.split_once('/')) else {
            return Some(format!(
                "{start}, whose next `vltava apply` makes it equal to its document again, unless that is paused; \
                 change the document too"
            ));
        };

        let resource = self.resource.as_deref().unwrap_or(name);
        Some(format!(
            "{start}, which makes it equal to its resource again within minutes, unless that is paused; change the \
             resource, or pause it with `kubectl annotate -n {namespace} kafka{kind} {resource} \
             strimzi.io/pause-reconciliation=true`"
        ))
    }
}

/// The record that marks a change of a topic's replication factor as unfinished, or removes that mark.
pub fn moving_record(topic: &str, is_moving: bool) -> Record {
    (json!([MOVING, topic, ""]).to_string(), is_moving.then(|| "{}".to_owned()))
}

/// The content of the log up to `next_offset`.
#[derive(Default)]
pub struct Owners {
    /// The log's id, or `None` while it does not exist.
    pub topic_id: Option<Uuid>,
    next_offset: i64,
    read_at: Option<Instant>,
    /// By kind and name.
    claims: BTreeMap<(&'static str, String), Vec<Claim>>,
    moving: BTreeSet<String>,
}

impl Owners {
    /// Reads the log to show owners. The result is empty for a caller that may not read it, and if it is unavailable.
    /// The reason then goes to `admin.unknowns()`, in which a command may collect what it could not read, to show that
    /// with its result.
    pub async fn visible(admin: &Admin) -> Owners {
        Owners::unless_denied(admin).await.unwrap_or_else(|sentence| {
            admin.unknowns().note(sentence);
            Owners::default()
        })
    }

    /// Like `visible`, but a caller that may not read the log gets the reason as an error, to show it in its own way.
    pub async fn unless_denied(admin: &Admin) -> Result<Owners, String> {
        let mut owners = Owners::default();
        // `unrecorded` keeps the failed requests out of `unknowns`, because the sentence below reports them.
        let Err(error) = Box::pin(owners.refresh(&admin.unrecorded().within(LOOKUP_TIMEOUT))).await else {
            return Ok(owners);
        };
        let sentence = format!("the owners are unknown, because {OWNERS_TOPIC} cannot be read ({error})");
        if error.code() == Some(ErrorCode::TopicAuthorizationFailed) {
            return Err(sentence);
        }
        admin.unknowns().note(sentence);
        Ok(Owners::default())
    }

    /// The claim that counts on each object, with the object's kind and name.
    pub fn all(&self) -> Vec<(&'static str, &str, &Claim)> {
        let mut all = Vec::new();
        for ((kind, name), claims) in &self.claims {
            all.extend(earliest(claims).map(|claim| (*kind, name.as_str(), claim)));
        }
        all
    }

    /// The claim that counts on an object.
    pub fn claim_on(&self, kind: &'static str, name: &str) -> Option<&Claim> {
        earliest(self.claims_on(kind, name))
    }

    /// All claims on an object, with those that have lost a race for it.
    pub fn claims_on(&self, kind: &'static str, name: &str) -> &[Claim] {
        self.claims.get(&(kind, name.to_owned())).map_or(&[], Vec::as_slice)
    }

    /// Whether a change of the topic's replication factor is unfinished.
    pub fn is_moving(&self, topic: &str) -> bool {
        self.moving.contains(topic)
    }

    /// Applies one record of the log. It replaces its owner's earlier claim on the object, and a tombstone removes
    /// that.
    fn apply(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) {
        let key: Value = serde_json::from_slice(key).unwrap_or_default();
        let [Some(kind), Some(name), Some(owner)] = [0, 1, 2].map(|index| key[index].as_str()) else { return };
        if kind == MOVING {
            _ = if value.is_some() { self.moving.insert(name.to_owned()) } else { self.moving.remove(name) };
        }
        let Some(kind) = KINDS.into_iter().find(|known| *known == kind) else { return };

        let id = (kind, name.to_owned());
        let mut claims = self.claims.remove(&id).unwrap_or_default();
        claims.retain(|claim| claim.owner != owner);
        claims.extend(value.map(|value| Claim::parse(kind, owner, offset, value)));
        if !claims.is_empty() {
            self.claims.insert(id, claims);
        }
    }

    /// Looks for the log, and reads the records that are new since the last call.
    pub async fn refresh(&mut self, admin: &Admin) -> Result<(), AdminError> {
        let is_absent = |error: &AdminError| {
            matches!(error.code(), Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId))
        };
        let topic_id = match admin.describe_topics(vec![OWNERS_TOPIC.to_owned()]).await.into_values().next() {
            Some(Ok(topic)) => Some(topic.id),
            Some(Err(error)) if !is_absent(&error) => return Err(error),
            _ => None,
        };
        // The state is read again from the start if the topic was created again, the last read has failed, or
        // compaction may have removed tombstones since then.
        if topic_id != self.topic_id || self.read_at.is_none_or(|at| at.elapsed() > MAX_IDLE) {
            *self = Owners { topic_id, ..Owners::default() };
        }
        if topic_id.is_some() { self.read(admin).await } else { Ok(()) }
    }

    /// Reads a log that exists up to its end.
    pub async fn read(&mut self, admin: &Admin) -> Result<(), AdminError> {
        // Unlike Fetch, ListOffsets waits until a new leader knows its high watermark.
        let end = offset(admin, OffsetSpec::Latest).await?;
        // The log has been truncated to before the position, so the state may have records that it lacks.
        if end < self.next_offset {
            *self = Owners { topic_id: self.topic_id, ..Owners::default() };
        }
        if self.next_offset == 0 {
            self.next_offset = offset(admin, OffsetSpec::Earliest).await?;
        }

        // After a failure, the next refresh reads the log from its start.
        self.read_at = None;
        let mut progressed_at = Instant::now();
        while self.next_offset < end {
            let before = self.next_offset;
            let throttle_time = self.fetch(admin).await?;
            if self.next_offset > before {
                progressed_at = Instant::now();
                continue;
            }

            // A response is empty if a quota throttles it, or if the object store takes long to return tiered records.
            let pause = throttle_time.max(EMPTY_FETCH_PAUSE);
            if progressed_at.elapsed() + pause > MAX_STALL {
                let reason = "its leader returns no records; check the bucket and this user's consumer_byte_rate";
                return Err(AdminError::Invalid(reason.to_owned()));
            }
            tokio::time::sleep(pause).await;
        }
        self.read_at = Some(Instant::now());
        Ok(())
    }

    /// Applies the records of one response, and returns its throttle time.
    async fn fetch(&mut self, admin: &Admin) -> Result<Duration, AdminError> {
        let from = [(TopicPartition::new(OWNERS_TOPIC, 0), self.next_offset)];
        let fetched = admin.fetch_records(&from, FETCH_BYTES, IsolationLevel::ReadUncommitted).await;
        let mut records = fetched.into_values().next().unwrap_or(Err(AdminError::Unanswered("fetch")))?;
        for record in &mut records {
            let record = record.map_err(|error| AdminError::Invalid(error.to_string()))?;
            self.apply(record.offset, record.key.as_deref().unwrap_or_default(), record.value.as_deref());
        }
        self.next_offset = self.next_offset.max(records.next_offset());
        Ok(records.throttle_time())
    }
}

fn earliest(claims: &[Claim]) -> Option<&Claim> {
    claims.iter().min_by_key(|claim| claim.since)
}

async fn offset(admin: &Admin, spec: OffsetSpec) -> Result<i64, AdminError> {
    let specs = vec![(TopicPartition::new(OWNERS_TOPIC, 0), spec)];
    let listed = admin.list_offsets(specs, IsolationLevel::ReadUncommitted).await.into_values().next();
    let listed = listed.unwrap_or(Err(AdminError::Unanswered("list_offsets")))?;
    Ok(listed.offset.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner_after(log: &[(i64, &str, Option<&str>)]) -> Option<String> {
        let mut owners = Owners::default();
        for (offset, owner, value) in log {
            owners.apply(*offset, json!([TOPIC, "orders", owner]).to_string().as_bytes(), value.map(str::as_bytes));
        }
        owners.claim_on(TOPIC, "orders").map(|claim| claim.owner.clone())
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
        assert!(owners.all().is_empty());
    }

    #[test]
    fn fingerprint_of_an_earlier_version_is_read_but_not_written() {
        for (kind, credential) in [(USER, Some(Credential::Password)), (CONNECTOR, None)] {
            let claim = Claim::parse(kind, "shop", 3, br#"{"id":"","since":null,"secrets":"c2FsdA=="}"#);
            assert_eq!((claim.since, claim.credential, claim.has_fingerprint), (3, credential, true));
            let value = claim.record(kind, "a", Some(3)).1.unwrap();
            assert_eq!(Claim::parse(kind, "shop", 9, value.as_bytes()), Claim { has_fingerprint: false, ..claim });
        }
    }

    #[test]
    fn claims_are_read_back_unchanged() {
        let presences = [Presence::Declared, Presence::Orphaned, Presence::Deleted("evidence".to_owned())];
        for (index, presence) in presences.into_iter().enumerate() {
            for (text, transfer) in [(None, None), (Some("text".to_owned()), Some(TRANSFERS[index % 2].0))] {
                let presence = presence.clone();
                let claim = Claim { since: 7, resource: text, presence, ..Claim::default() };
                let claim = Claim { credential: Some(CREDENTIALS[index].0), transfer, ..claim };
                let (key, value) = claim.record(TOPIC, "orders", Some(7));
                let mut owners = Owners::default();
                owners.apply(9, key.as_bytes(), value.as_deref().map(str::as_bytes));
                assert_eq!(owners.all(), [(TOPIC, "orders", &claim)]);
            }
        }
    }
}
