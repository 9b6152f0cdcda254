//! Reconciles a batch of resources: documents, one plan, the accepted users' Secrets, the cluster, and each status.
//!
//! A document is the parsed form of a resource. The plan has one step for each object, which is a topic, a user's
//! principal or a connector. A lane is a class of work with its own worker: `Lane::Moves` changes replication factors.

use futures_util::future::join_all;
use manifests::{Cluster, Document, Kind, Mode, ObjectId, Plan, Problem, Removal, Request, Spec};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::Instant;
use tracing::warn;

use super::{Log, Worker, change_of};
use crate::connectors;
use crate::inventory::{Lane, Next, Task};
use crate::kubernetes::nesting::is_truncated;
use crate::resource::{STRIMZI_FINALIZER, State, objects_of};
use crate::status::{Failure, Outcome, Verdict};
use crate::users::{Draft, Secrets};

/// Each concurrent status update needs a connection to the API server.
const CONCURRENT_UPDATES: usize = 8;

/// The state of one resource while its batch is reconciled.
struct Item {
    task: Task,
    json: Value,
    /// The resource's input to the plan.
    document: Option<Document>,
    secret: Option<Draft>,
    outcome: Outcome,
    /// When the resource gets its next task. `Move` and `Again` pass it to another lane at once.
    next: Next,
}

impl Item {
    /// Marks the resource as not ready, and schedules a retry.
    fn fail(&mut self, failure: Failure) {
        self.outcome.verdict = Verdict::Failed(failure);
        self.next = Next::Retry;
    }
}

impl Worker<'_> {
    /// Applies the resources to the cluster, writes each status, and schedules each resource's next task.
    pub(super) async fn reconcile(&mut self, tasks: Vec<Task>) {
        let mut secrets = Secrets::new(self.term.api, self.term.settings);
        let mut items = Vec::new();
        for task in tasks {
            let json = task.resource.json();
            let outcome = Outcome::default();
            let mut item = Item { task, json, document: None, secret: None, outcome, next: Next::Resync };
            if let Err(failure) = prepare(&mut item, &secrets).await {
                item.fail(failure);
            }
            items.push(item);
        }

        let result = self.execute(&mut items, &mut secrets).await;
        // A resource that changes lanes has no result yet.
        for item in items.iter_mut().filter(|item| !matches!(item.next, Next::Move | Next::Again)) {
            if let Err(failure) = self.conclude(item, &result).await {
                item.fail(failure);
            }
        }

        for chunk in items.chunks_mut(CONCURRENT_UPDATES) {
            join_all(chunk.iter_mut().map(|item| self.write_status(item))).await;
        }
        for item in &items {
            let resource = &item.task.resource;
            let has_failed = matches!(item.outcome.verdict, Verdict::Failed(_));
            self.term.metrics.count_reconciliation(resource.kind, has_failed);
            let mut inventory = self.term.inventory.borrow_mut();
            inventory.set_failed(resource, has_failed);
            inventory.finish(resource, item.next, Instant::now());
        }
        // This wakes the workers, because the inventory has changed.
        self.term.notify();
    }

    /// Plans and executes the documents of the items. Returns the executed plan, or `None` if there is no result to
    /// report. An error concerns the whole batch.
    async fn execute(&mut self, items: &mut [Item], secrets: &mut Secrets<'_>) -> Result<Option<Plan>, Problem> {
        let documents: Vec<Document> = items.iter().filter_map(|item| item.document.clone()).collect();
        if documents.is_empty() {
            return Ok(None);
        }
        // A user that has changed its principal loses the former one. Nothing else is removed.
        let removal = Removal::Only(items.iter().flat_map(former_principal).collect());
        let request = Request { documents, removal, ..self.request() };

        let mut plan = manifests::plan(&request, &self.cluster.snapshot(&request).await?);
        self.cluster.validate(&mut plan).await;
        if self.lane == Lane::Moves {
            let [item] = items else { unreachable!("the lane takes one task at a time") };
            return self.move_replicas(item, &plan).await;
        }
        for item in items.iter_mut() {
            defer_move(item, &mut plan);
        }

        // `accept` only records the ownership. The Secrets come next, so that Kafka never has a password that no Secret
        // has. `Log` logs the warnings of the execution.
        self.cluster.accept(&mut plan, &Log).await;
        for item in items {
            write_secret(item, &mut plan, secrets, self.cluster).await;
        }
        self.cluster.execute_accepted(&mut plan, &Log).await;
        self.log_changes(&plan);
        Ok(Some(plan))
    }

    /// Executes only the move of a validated plan. Unless that fails, the resource returns to the lane of its kind, and
    /// the result is `None`. Otherwise the result is the plan with the problem.
    async fn move_replicas(&mut self, item: &mut Item, plan: &Plan) -> Result<Option<Plan>, Problem> {
        let is_moving = plan.steps.values().any(|step| step.problem.is_none() && step.moves_replicas());
        if let Some(document) = item.document.clone().filter(|_| is_moving) {
            let executed = self.execute_move(document).await?;
            if executed.has_problems() {
                return Ok(Some(executed));
            }
        }
        item.next = Next::Again;
        Ok(None)
    }

    /// Fills in the outcome of a resource from `result`, which is that of `execute`. Does nothing for a resource
    /// without a document, which was not in the plan. Fails if the whole batch or one of the resource's steps has
    /// failed.
    async fn conclude(&self, item: &mut Item, result: &Result<Option<Plan>, Problem>) -> Result<(), Failure> {
        let Some(document) = &item.document else { return Ok(()) };
        let plan = result.as_ref().map_err(Failure::of_cluster)?;
        let step_of = |id: &ObjectId| plan.as_ref()?.steps.get(id);
        let objects: Vec<ObjectId> = [document.id.clone()].into_iter().chain(former_principal(item)).collect();
        // `change_of` describes what a step has changed, if anything. Each change becomes a Kubernetes Event.
        item.outcome.changes = objects.iter().filter_map(|id| change_of(id, step_of(id)?)).collect();
        if let Some(problem) = objects.iter().find_map(|id| step_of(id)?.problem.as_ref()) {
            return Err(Failure::of_cluster(problem));
        }
        // An unmanaged resource was in the plan only to release its object.
        if item.task.resource.state != State::Managed {
            return Ok(());
        }

        let step = step_of(&document.id);
        let outcome = &mut item.outcome;
        let notes = step.map_or(&document.notes, |step| &step.notes);
        // Notes are remarks for the resource's author, and become warnings. If the step has changed the object, its own
        // notes may describe only that change. `Retry` reconciles again after a backoff instead of at the periodic
        // resync, which shows the notes that still apply.
        if step.is_some_and(|step| step.differs() && step.notes != document.notes) {
            item.next = Next::Retry;
        }
        outcome.warnings.extend(notes.iter().cloned());
        // `left_alone` says why the object is not made equal to its document, which is not a failure.
        outcome.left_alone = step.and_then(|step| step.left_alone.clone());
        // `set` writes a field of the resource's status, and removes it for `None`.
        match &document.spec {
            Spec::Topic(_) => {
                outcome.set("topicName", document.id.name.as_str());
                outcome.set("topicId", step.and_then(|step| step.topic_id).map(|id| id.to_string()));
            }
            Spec::User(_) => outcome.set("username", document.id.name.strip_prefix("User:")),
            Spec::Connector(connector) => {
                // A connector's task can fail at any time, and most often soon after a change, so it is checked again
                // soon.
                item.next = Next::Retry;
                let connect = self.cluster.connect.as_ref().expect("connectors are watched only with a Connect URL");
                // This adds the connector's state to the status, and restarts a failed one if `autoRestart` allows
                // that.
                connectors::observe(connect, &document.id.name, connector, &item.json["status"], outcome).await?;
            }
        }
        Ok(())
    }

    /// Creates the Events of an item, and updates its resource's status if that differs. A failed update schedules a
    /// retry.
    async fn write_status(&self, item: &mut Item) {
        let resource = &item.task.resource;
        for change in &item.outcome.changes {
            let is_warning = false;
            self.term.api.report(&item.json, is_warning, "Applied", change).await;
        }
        let status = item.outcome.status(resource.kind, &item.json, crate::now());
        // The known status can lack the operator's last update, if that was a moment ago. Then an equal status is
        // written anyway. `is_changed` is false for a resync and a retry.
        let may_be_stale = item.task.is_changed || self.lane == Lane::Moves;
        let has_outcome = resource.state != State::Deleting && item.next != Next::Again;
        if !has_outcome || (status == item.json["status"] && !may_be_stale) {
            return;
        }

        let title = format!("{} {}", resource.kind.resource_kind(), resource.name);
        if let Verdict::Failed(failure) = &item.outcome.verdict {
            warn!("{title} is not ready: {}", failure.message);
            let is_warning = true;
            self.term.api.report(&item.json, is_warning, failure.reason, &failure.message).await;
        }
        for warning in item.outcome.warnings.iter() {
            warn!("{title}: {warning}");
        }

        // The test fails if the resource has been deleted and created again.
        let patch = json!([
            { "op": "test", "path": "/metadata/uid", "value": item.json["metadata"]["uid"] },
            { "op": "add", "path": "/status", "value": status },
        ]);
        let url = self.term.collection(resource.kind).url(&format!("/{}/status", resource.name));
        match self.term.api.write(Method::PATCH, &url, &patch).await {
            Err(error) if !error.is_not_found() => {
                warn!("cannot update the status of {title}: {error}");
                // A move keeps its lane, and its task writes the status again.
                item.next = if item.next == Next::Move { Next::Move } else { Next::Retry };
            }
            // 404 means that the resource has been deleted meanwhile.
            _ => {}
        }
    }
}

/// Decides whether a resource goes into the plan, and reads a user's Secret.
async fn prepare(item: &mut Item, secrets: &Secrets<'_>) -> Result<(), Failure> {
    // A rival is another resource that manages the same topic.
    let Task { resource, rival, .. } = &item.task;
    match resource.state {
        State::Managed => {}
        State::Deleting => return Ok(()),
        State::Paused => {
            item.outcome.verdict = Verdict::Paused;
            return Ok(());
        }
        State::Unmanaged => {
            item.outcome.verdict = Verdict::Unmanaged;
            // A null removes the field from the status.
            item.outcome.set("topicName", Value::Null);
            item.outcome.set("topicId", Value::Null);
            // Its step releases the ownership, unless another resource has the topic.
            if rival.is_none() {
                item.document.insert(read(&item.json)?).mode = Mode::Unmanaged;
            }
            return Ok(());
        }
        State::WithStrimzi => {
            let message = format!(
                "Strimzi's topic operator has this resource; stop it, then remove the finalizer {STRIMZI_FINALIZER}"
            );
            return Err(Failure::new("ResourceConflict", message));
        }
    }

    let mut document = read(&item.json)?;
    check_identity(&item.task, &document)?;
    if let Spec::User(user) = &mut document.spec {
        item.secret = Some(secrets.read(user, &item.json).await?);
    }
    item.document = Some(document);
    Ok(())
}

/// Writes the Secret of a user that the plan has accepted. Without it, neither of the user's principals changes.
async fn write_secret(item: &mut Item, plan: &mut Plan, secrets: &mut Secrets<'_>, cluster: &mut Cluster) {
    let former = former_principal(item);
    let (Some(draft), Some(Document { id, spec: Spec::User(user), .. })) = (item.secret.take(), &item.document) else {
        return;
    };
    if plan.steps[id].problem.is_none() {
        let Err(failure) = secrets.write(draft, user, &item.json, &mut item.outcome).await else { return };
        // The Secret could not be written, so the user is not applied, and the ownership that `accept` has recorded is
        // taken back.
        let step = plan.steps.remove(id).expect("each document has a step");
        if let Err(problem) = cluster.withdraw(id, &step).await {
            warn!("cannot give up {id}: {}", problem.message);
        }
        item.document = None;
        item.fail(failure);
    }
    // The new principal is not applied, so the former one must keep working.
    if let Some(former) = former {
        plan.steps.remove(&former);
    }
}

/// Parses a resource. `is_truncated` finds the marker that has replaced a value which was too deep to read.
fn read(resource: &Value) -> Result<Document, Failure> {
    if is_truncated(&resource["spec"]) {
        return Err(Failure::new("InvalidResource", "`spec` is nested too deeply; write such a value as a string"));
    }
    Document::from_json(resource).map_err(|problem| Failure::new("InvalidResource", problem.message))
}

/// A resource keeps its object for life, and an object has one resource.
fn check_identity(task: &Task, document: &Document) -> Result<(), Failure> {
    let object = &task.resource.object;
    // `objects_of` lists the ids that the resource may have: one, or a user's principals with and without TLS.
    if !objects_of(task.resource.kind, object).contains(&document.id) {
        let message = match task.resource.kind {
            Kind::Topic => {
                format!("a topic cannot be renamed; set spec.topicName back to {object}, and create another resource")
            }
            _ => "the operator does not support the annotation vltava.io/principal; use `vltava apply`".to_owned(),
        };
        return Err(Failure::new("NotSupported", message));
    }
    match &task.rival {
        Some(rival) => Err(Failure::new(
            "ResourceConflict",
            format!("the KafkaTopic {rival} manages topic {object}; delete one of the two"),
        )),
        None => Ok(()),
    }
}

/// The principal that a user had if its authentication has changed to or from TLS.
/// It is the other one of `User:NAME` and `User:CN=NAME`, whether or not that exists. `None` for the other kinds, and
/// for a resource that is not managed.
fn former_principal(item: &Item) -> Option<ObjectId> {
    let resource = &item.task.resource;
    let document = item.document.as_ref().filter(|_| resource.state == State::Managed)?;
    objects_of(resource.kind, &resource.object).into_iter().find(|id| *id != document.id)
}

/// Leaves a change of the replication factor to its own lane.
fn defer_move(item: &mut Item, plan: &mut Plan) {
    let Some(Document { id, spec: Spec::Topic(topic), .. }) = &item.document else { return };
    if plan.steps.get(id).is_some_and(|step| step.problem.is_none() && step.moves_replicas()) {
        plan.steps.remove(id);
        item.next = Next::Move;
        item.outcome.verdict =
            Verdict::InProgress(Failure::new("ReplicasChanging", "the replicas are being reassigned"));
        item.outcome.set("topicName", id.name.as_str());
        item.outcome.set("replicasChange", json!({ "state": "ongoing", "targetReplicas": topic.replicas }));
    }
}
