//! Compares documents with a snapshot. It does no I/O, and the same input always gives the same plan.
//!
//! An *owner* is the name under which a run applies its documents, and a *claim* is its record for one object in
//! `_vltava_owners`. A claim's *identity* says which object it is about: a topic's id, the id of a user's cluster, or a
//! connector's Connect clusters. An *adoption* is an owner's first run for an existing object. A *reservation* is a
//! claim that only keeps the name of a removed TLS user from being used again. The *switch* of a mirror is the failover
//! after which it stops copying.

mod connector;
mod guards;
mod own_access;
#[cfg(test)]
mod tests;
mod topic;
mod user;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

pub(crate) use connector::ConnectorChange;
pub use topic::outlasts_runs;
pub(crate) use topic::{TopicChange, is_set_by_backup};
use types::{ErrorCode, Uuid};
pub use user::OWNER_ITERATIONS;
pub(crate) use user::UserChange;

use crate::{Claim, Document, Kind, Mode, ObjectId, Origin, Presence, Problem, Snapshot, Spec};

/// What a run is to achieve.
#[derive(Default)]
pub struct Request {
    /// The desired objects.
    pub documents: Vec<Document>,
    /// The owner of the objects. Without one, no ownership is recorded and nothing is removed.
    pub owner: Option<String>,
    /// Which of the owner's objects are removed.
    pub removal: Removal,
    /// Whether a removed topic is deleted.
    pub delete_topics: bool,
    /// Only create objects, set keys and add ACLs. An existing topic keeps its partitions and replicas.
    pub add_only: bool,
    /// Whether an adoption may take something from its object, and a document may take over a super user.
    pub force_adoption: bool,
    /// Whether input without a user may remove all of the owner's users.
    pub allow_empty: bool,
    /// Whether each step that is marked with `!` is rejected.
    pub reject_risky: bool,
    /// Whether the caller issues a certificate to each user with the authentication `tls`.
    pub issues_certificates: bool,
    /// How long a replaced password stays valid. Without this, it ends at once.
    pub keep_old: Option<Duration>,
    /// The names that no user's document may have.
    pub reserved_users: Vec<String>,
    /// The documents that were skipped because of their labels. Their objects are not removed.
    pub deselected: BTreeMap<ObjectId, Origin>,
}

/// Which of the owner's objects are removed. An object that a document names never is.
#[derive(Default)]
pub enum Removal {
    /// None.
    #[default]
    Nothing,
    /// These.
    Only(Vec<ObjectId>),
    /// All that no document names.
    Unnamed,
}

impl Request {
    /// The objects whose owners matter, or `None` for all.
    pub(crate) fn scope(&self) -> Option<Vec<&ObjectId>> {
        let named = self.documents.iter().map(|document| &document.id);
        match &self.removal {
            Removal::Nothing => Some(named.collect()),
            Removal::Only(ids) => Some(named.chain(ids).collect()),
            Removal::Unnamed => None,
        }
    }

    /// The objects to remove.
    pub(crate) fn removed(&self, claims: &BTreeMap<ObjectId, Claim>) -> Vec<ObjectId> {
        let mut named: Vec<&ObjectId> = self.documents.iter().map(|document| &document.id).collect();
        named.sort();
        let candidates: Vec<&ObjectId> = match &self.removal {
            _ if self.add_only => Vec::new(),
            Removal::Nothing => Vec::new(),
            Removal::Only(ids) => ids.iter().collect(),
            Removal::Unnamed => claims.keys().collect(),
        };
        let is_owned = |id: &ObjectId| claims.get(id).is_some_and(|claim| Some(&claim.owner) == self.owner.as_ref());
        candidates.into_iter().filter(|id| is_owned(id) && named.binary_search(id).is_err()).cloned().collect()
    }
}

/// What a run does.
#[derive(Default)]
pub struct Plan {
    /// The request's owner.
    pub owner: Option<String>,
    /// One step for each named or removed object.
    pub steps: BTreeMap<ObjectId, Step>,
}

impl Plan {
    /// Whether any step has a problem.
    pub fn has_problems(&self) -> bool {
        self.steps.values().any(|step| step.problem.is_some())
    }
}

/// What happens to one object.
#[derive(Default)]
pub struct Step {
    /// The start of its document. A removed object has none.
    pub origin: Origin,
    /// How the object differs from its document.
    pub action: Action,
    /// The requests to send. They also set the secrets that could not be compared.
    pub change: Change,
    /// What happens to the owner's record.
    pub ownership: Ownership,
    /// Why the step cannot run, or why it has failed.
    pub problem: Option<Problem>,
    /// What the user should know, besides the differences.
    pub notes: Vec<String>,
    /// Why the object is not made equal to its document, which is no fault.
    pub left_alone: Option<String>,
    /// Whether the step of a mirrored topic would be rejected after the switch. A note says why.
    pub is_rejected_later: bool,
    /// Whether its only problem is a marked difference that the request rejects.
    pub is_rejected_as_risky: bool,
    /// A topic's id, once it exists.
    pub topic_id: Option<Uuid>,
    /// The object's owner when the step was planned.
    pub(crate) planned_owner: Option<String>,
    /// The owner's claim before the step.
    pub(crate) former_claim: Option<Claim>,
    /// What a release leaves of the claim on a connector that is also in another Connect cluster.
    pub(crate) remaining_claim: Option<Claim>,
    diff: Vec<Line>,
    /// What the step takes from an object that it adopts. Each continues "it would".
    losses: Vec<String>,
    /// The line in the document of each field and configuration key that an error may name.
    field_lines: Vec<(String, usize)>,
}

/// How an object differs from its document.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is a verb of the plan")]
pub enum Action {
    #[default]
    Keep,
    Create,
    Change,
    Remove,
}

/// The requests for one object. The parts of the other kinds are empty.
#[derive(Default)]
pub struct Change {
    pub(crate) topic: TopicChange,
    pub(crate) user: UserChange,
    pub(crate) connector: ConnectorChange,
}

/// What happens to the owner's record of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Ownership {
    /// Nothing.
    #[default]
    Keep,
    /// It is written before the change.
    Claim(Claim),
    /// It is deleted after the change.
    Release,
}

/// One difference. It shows no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// `+`, `-` or `~`.
    pub sign: char,
    /// What is added, removed or changed.
    pub text: String,
    /// How the change moves keys, deletes records, lowers a limit or revokes a user's access.
    pub risk: Option<&'static str>,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.sign, self.text)?;
        self.risk.map_or(Ok(()), |risk| write!(f, "   ! {risk}"))
    }
}

impl Step {
    /// Whether the object or its owner changes. A secret that is set again does not count.
    pub fn differs(&self) -> bool {
        self.action != Action::Keep
    }

    /// Whether it changes a topic's replication factor, which can take hours.
    pub fn moves_replicas(&self) -> bool {
        self.change.topic.replicas.is_some()
    }

    /// Whether it sets a password or a connector's secret, which it does unless they are known to be the same.
    pub fn sets_secrets(&self) -> bool {
        self.change.user.password.is_some() || self.change.connector.has_hidden_values
    }

    /// Whether it adopts a user and sets a password over an existing one, which may be another.
    pub fn replaces_password(&self) -> bool {
        self.change.user.replaces_password
    }

    /// The differences.
    pub fn lines(&self) -> &[Line] {
        &self.diff
    }

    /// Whether a difference is marked with `!`.
    pub fn is_risky(&self) -> bool {
        self.diff.iter().any(|line| line.risk.is_some())
    }

    /// Why the object is left alone, and the notes.
    pub fn remarks(&self) -> Vec<&str> {
        self.left_alone.iter().chain(&self.notes).map(String::as_str).collect()
    }

    fn leave_alone(&mut self, reason: &str) {
        self.left_alone = Some(format!("left alone {reason}"));
    }

    /// Adds a difference, which makes the step a change. A `risk` marks it with `!`.
    fn add_line(&mut self, sign: char, text: String, risk: Option<&'static str>) {
        if self.action == Action::Keep {
            self.action = Action::Change;
        }
        self.diff.push(Line { sign, text, risk });
    }

    /// Adds the line for a value that is changed, added (no `old`) or removed (no `new`).
    fn add_value(&mut self, key: &str, old: Option<&str>, new: Option<&str>, risk: Option<&'static str>) {
        match (old, new) {
            (Some(old), Some(new)) => self.add_line('~', format!("{key}: {old} -> {new}"), risk),
            (None, Some(new)) => self.add_line('+', format!("{key}: {new}"), risk),
            (Some(old), None) => self.add_line('-', format!("{key}: {old}"), risk),
            (None, None) => {}
        }
    }

    /// Records the first problem, at the line of the field that its message names.
    pub(crate) fn fail(&mut self, mut problem: Problem) {
        // The messages of these two errors do not have the field's name.
        let subject = match problem.code {
            Some(ErrorCode::InvalidReplicationFactor) => "replicas",
            Some(ErrorCode::InvalidPartitions) => "partitions",
            _ => &problem.message,
        };
        let words = subject.split(|letter: char| !letter.is_alphanumeric() && !"._-".contains(letter));
        let mut words = words.map(|word| word.trim_end_matches('.'));
        let field = words.find_map(|word| self.field_lines.iter().find(|(key, _)| key == word));

        // A worker's message can quote the connector's secrets.
        if self.change.connector.config.is_some() {
            problem.message = self.change.connector.scrubber.scrub(&problem.message);
        }
        problem.origin = self.origin.clone();
        problem.origin.line = field.map_or(self.origin.line, |(_, line)| *line);
        self.problem.get_or_insert(problem);
    }

    fn reject(&mut self, message: String) {
        self.fail(Problem::new(message));
    }

    /// Like `reject`, with the `reason` for the status of a Kubernetes resource.
    fn reject_as(&mut self, reason: &'static str, message: String) {
        self.fail(Problem { reason: Some(reason), ..Problem::new(message) });
    }
}

/// Computes the steps that make the cluster equal to the request. The snapshot must be for the same request.
pub fn plan(request: &Request, snapshot: &Snapshot) -> Plan {
    let mut documents: BTreeMap<&ObjectId, Vec<&Document>> = BTreeMap::new();
    for document in &request.documents {
        documents.entry(&document.id).or_default().push(document);
    }

    let mut plan = Plan { owner: request.owner.clone(), steps: BTreeMap::new() };
    for (id, documents) in documents {
        plan.steps.insert(id.clone(), named(&documents, request, snapshot));
    }
    for id in request.removed(&snapshot.claims) {
        let step = removed(&id, request, snapshot);
        plan.steps.insert(id, step);
    }

    // The run checks before it changes an object that its owner is still this one.
    for (id, step) in &mut plan.steps {
        step.planned_owner = snapshot.claims.get(id).map(|claim| claim.owner.clone());
    }

    // These checks need all steps together.
    topic::reject_collisions(&mut plan);
    // This rejects the steps that would end the caller's own password, or take a needed permission from the caller.
    own_access::protect(&mut plan, snapshot);
    guards::reject_removal_of_all_users(&mut plan, request);
    guards::reject_risks(&mut plan, request);
    plan
}

/// The step for the documents that name one object. There is at least one, and they are in the order of the input.
fn named(documents: &[&Document], request: &Request, snapshot: &Snapshot) -> Step {
    let document = documents[documents.len() - 1];
    let id = &document.id;
    let mut step = Step {
        origin: document.origin.clone(),
        notes: document.notes.clone(),
        topic_id: snapshot.topics.get(&id.name).filter(|_| id.kind == Kind::Topic).map(|topic| topic.id),
        field_lines: document.lines.clone(),
        ..Step::default()
    };

    // Only a user in an `add_only` run may have several documents, so that the Helm chart can write one for each ACL.
    // `user::compare` merges them. Any other duplicate is reported at the last document.
    if documents.len() > 1 && !(request.add_only && id.kind == Kind::User) {
        step.reject(format!("it is also defined at {}; remove one document", documents[0].origin));
        return step;
    }

    let claim = snapshot.claims.get(id);
    let own_claim = claim.filter(|claim| Some(&claim.owner) == request.owner.as_ref());
    // An annotation can mark the document as paused or unmanaged.
    if document.mode != Mode::Managed {
        exempt(&mut step, id.kind, document.mode, own_claim);
        return step;
    }
    if guards::is_reserved(id, request) {
        step.reject_as(
            "ResourceConflict",
            format!("the user {} is reserved for the cluster's own services; choose another name", document.name),
        );
        return step;
    }
    // The removed user's certificate is still valid, and would get the ACLs of a new user with the same name.
    if claim.is_some_and(Claim::is_reservation) && !request.add_only {
        guards::reject_returning_user(&mut step, id, request);
        return step;
    }
    if let Some(claim) = claim.filter(|_| request.add_only && own_claim.is_none()) {
        step.leave_alone(&format!("because it belongs to the owner {}", claim.owner));
        return step;
    }
    // `failures` has the objects whose state the snapshot could not read.
    if let Some(problem) = snapshot.failures.get(id) {
        step.fail(problem.clone());
        return step;
    }

    // The comparison fills the step. It returns no identity for an object that must not be claimed: an internal or a
    // mirrored topic, or a connector for which no Connect worker is known.
    let identity = match &document.spec {
        Spec::Topic(desired) => topic::compare(&mut step, id, desired, request, snapshot),
        Spec::User(_) => user::compare(&mut step, id, documents, request, snapshot),
        Spec::Connector(desired) => connector::compare(&mut step, id, desired, request, snapshot),
    };

    match claim {
        // The object has another owner. That is a conflict, unless this run has no owner and changes nothing, so that
        // documents which were exported from the cluster can be applied again.
        Some(claim) if own_claim.is_none() && (request.owner.is_some() || step.differs() || step.sets_secrets()) => {
            // The conflict replaces any problem that the comparison has found.
            let problem = owned_by(id, &claim.owner, request.owner.as_deref());
            step.problem = Some(Problem { origin: step.origin.clone(), ..problem });
        }
        _ => take_ownership(&mut step, document, request, own_claim, identity),
    }
    step
}

/// The note on a value that is probably not meant. Unlike on the command line, a value in a document has no unit.
fn doubt(key: &str, value: &str) -> Option<String> {
    let doubt = health::doubts::setting(key, value)?;
    // The check's advice to add a unit is replaced.
    let Some((finding, _)) = doubt.split_once("; add a unit") else { return Some(doubt) };
    let example = if key.ends_with(".ms") { "604800000 for 7 days" } else { "10485760 for 10 MiB" };
    Some(format!("{finding}; write a plain number, such as {example}"))
}

/// The problem of an object that `wanted_by` cannot have.
pub(crate) fn owned_by(id: &ObjectId, owner: &str, wanted_by: Option<&str>) -> Problem {
    let mut message = format!(
        "it belongs to the owner {owner}; change it in that owner's files, or release it there with the annotation \
         strimzi.io/managed: \"false\""
    );
    if let Some(new) = wanted_by {
        message += &format!("; if that owner has given it up, run `{}`", guards::transfer_command(id, new));
    }
    Problem { reason: Some("ResourceConflict"), ..Problem::new(message) }
}

/// Leaves alone an object whose document is paused or unmanaged. Only the owner's claim may change.
fn exempt(step: &mut Step, kind: Kind, mode: Mode, own_claim: Option<&Claim>) {
    let annotation = if mode == Mode::Paused { "pause-reconciliation" } else { "managed" };
    step.leave_alone(&format!("because of the annotation strimzi.io/{annotation}"));
    match own_claim.filter(|claim| !claim.is_reservation()) {
        Some(claim) if mode == Mode::Unmanaged => {
            step.ownership = Ownership::Release;
            step.add_value("owner", Some(&claim.owner), None, None);
        }
        // The document of a paused object has returned, so the claim is no longer an orphan's.
        Some(claim) if claim.is_orphaned() => {
            step.ownership = Ownership::Claim(claim.with_presence(kind.name(), Presence::Declared));
        }
        _ => {}
    }
}

/// Plans the owner's claim on the object, unless the stored one is the same. A request that only adds claims nothing.
/// `identity` is `None` for an object that is left alone.
fn take_ownership(
    step: &mut Step,
    document: &Document,
    request: &Request,
    own_claim: Option<&Claim>,
    identity: Option<String>,
) {
    let (Some(owner), Some(identity), false) = (&request.owner, identity, request.add_only) else { return };
    // The adoption of an existing object is a difference of its own.
    if own_claim.is_none() && step.action != Action::Create {
        step.add_value("owner", None, Some(owner), None);
    }

    // `user_name` strips `User:` from a principal. The claim stores the resource's name only if it is another one.
    let object = document.id.user_name().unwrap_or(&document.id.name);
    // A topic's new values are recorded only after the run has set them. Otherwise the run after a killed one would
    // take the old values for a change by hand.
    let topic = &step.change.topic;
    let former = own_claim.map(|claim| claim.applied.clone()).unwrap_or_default();
    let applied = if topic.config.is_empty() { topic.applied.clone() } else { former };
    let records_later = applied != topic.applied || step.change.user.credential.is_some();
    // `since` is the offset of the owner's first record. A first claim gets it only when it is written.
    let claim = Claim {
        owner: owner.clone(),
        identity,
        since: own_claim.map_or(0, |claim| claim.since),
        resource: Some(document.name.clone()).filter(|name| name != object),
        credential: step.change.user.initial_credential,
        applied,
        ..Claim::default()
    };
    // A password is recorded only after the run has set it, so `initial_credential` lacks a first password. The step
    // then needs the claim even if it is unchanged, to add that credential later.
    if own_claim != Some(&claim) || records_later {
        step.former_claim = own_claim.cloned();
        step.ownership = Ownership::Claim(claim);
    }
}

/// Keeps a transferred object whose document has not arrived yet, or was rejected. The owner could not restore its
/// secrets.
fn keep_unapplied(step: &mut Step, claim: &Claim) {
    let remedy = "to remove it, apply a document for it and then delete that";
    step.notes.push(format!("it stays, because this owner has not applied it since its transfer; {remedy}"));
    if claim.presence != Presence::Orphaned {
        step.ownership = Ownership::Claim(Claim { presence: Presence::Orphaned, ..claim.clone() });
    }
}

/// The step for an object of the owner that no document names.
fn removed(id: &ObjectId, request: &Request, snapshot: &Snapshot) -> Step {
    let mut step = Step::default();
    // The snapshot could not read the object's state.
    if let Some(problem) = snapshot.failures.get(id) {
        step.fail(problem.clone());
        return step;
    }

    let claim = &snapshot.claims[id];
    // Each `remove` plans the object's removal, and returns whether the owner's claim is released. A reservation stays,
    // and a user of the cluster's own services is released without a change.
    let is_released = match id.kind {
        Kind::Topic => topic::remove(&mut step, id, claim, request, snapshot),
        Kind::User if claim.is_reservation() => false,
        Kind::User if guards::is_reserved(id, request) => true,
        Kind::User => user::remove(&mut step, id, claim, snapshot),
        Kind::Connector => connector::remove(&mut step, id, claim, request, snapshot),
    };
    // A deselected document may have a misspelt label, unless its connector has been applied to another cluster.
    let is_last_copy = step.action == Action::Remove && step.remaining_claim.is_none();
    if let Some(origin) = request.deselected.get(id).filter(|_| is_last_copy) {
        step.origin = origin.clone();
        let cause = "it would be removed, because this document's label strimzi.io/cluster names another cluster";
        step.reject(format!("{cause}; correct the label, or delete the document from the input"));
    }
    if is_released {
        step.ownership = Ownership::Release;
        if step.action == Action::Keep {
            step.add_value("owner", Some(&claim.owner), None, None);
        }
    }
    step
}
