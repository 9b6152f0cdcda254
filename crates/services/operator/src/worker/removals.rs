//! Removes the objects that have lost their resources. `inventory` and `evidence` have the rules.
//!
//! An object is a topic, a user's principal or a connector. Its claim is the operator's ownership record in the
//! cluster. The claim's `Presence` says whether the resource exists (`Declared`), is gone while the object stays
//! (`Orphaned`), or was seen being deleted (`Deleted`, with the evidence as text).
//!
//! The term is the state that the watches and the workers share while this replica holds the Lease. Its inventory
//! tracks the resources and the pending removals.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use manifests::{Claim, Kind, ObjectId, Ownership, Presence, Request};
use serde_json::json;
use tokio::time::Instant;
use tracing::{info, warn};

use super::evidence::{EXISTS, Evidence, UNLABELLED};
use super::{Log, Worker, change_of};
use crate::inventory::Removal;
use crate::resource::{name_of, objects_of, plural, release_of};
use crate::users::Secrets;

const CONCURRENT_CHECKS: usize = 16;

impl Worker<'_> {
    /// Records watched deletions in the objects' claims, so that the next holder of the Lease finishes them.
    pub(super) async fn record_deletions(&mut self) {
        let deletions = self.term.inventory.borrow_mut().take_deletions(Instant::now());
        if deletions.is_empty() {
            return;
        }

        let mut objects = Vec::new();
        // Without `--delete-topics` a topic stays, so there is no deletion to finish.
        for removal in
            deletions.iter().filter(|deletion| deletion.kind != Kind::Topic || self.term.settings.delete_topics)
        {
            // Without its resource version, a deletion could not be confirmed later.
            let Some(version) = removal.version else { continue };
            // A resource that has only lost its label still exists. `is_selected` returns `None` for a missing one.
            if matches!(self.term.collection(removal.kind).is_selected(&removal.resource).await, Ok(Some(_))) {
                continue;
            }
            // `is_doubted` says that the watch has ended early since, as it does when the resource definition is
            // deleted. `witness` is the uid of another resource of the kind. While that exists, the definition is the
            // same.
            let evidence = Evidence {
                lease_uid: self.term.lease_uid.clone(),
                version,
                resource: removal.resource.clone(),
                time: crate::now().as_second(),
                is_doubted: removal.is_doubted,
                witness: removal.witness.clone(),
            };
            // A user has two ids: its principals with and without TLS.
            let ids = objects_of(removal.kind, &removal.object);
            objects.extend(ids.into_iter().map(|id| (id, Presence::Deleted(evidence.to_string()))));
        }
        // After a failure, the inventory returns the same deletions again.
        if self.set_presence(objects).await {
            self.term.inventory.borrow_mut().end_recording(&deletions, Instant::now());
            // This wakes the workers.
            self.term.notify();
        }
    }

    /// Stores each object's presence in its claim. Returns false if that has failed, and logs the failure.
    async fn set_presence(&mut self, objects: Vec<(ObjectId, Presence)>) -> bool {
        if objects.is_empty() {
            return true;
        }
        let result = self.cluster.set_presence(&self.term.settings.owner, objects).await;
        result.inspect_err(|problem| warn!("cannot record which objects have a resource: {}", problem.message)).is_ok()
    }

    /// Finds the objects whose resources were deleted while this replica did not watch.
    /// It schedules their removal, or else records them as orphaned.
    pub(super) async fn sweep(&mut self, kind: Kind) {
        if kind == Kind::User {
            self.revoke_removed_users().await;
        }
        let owner = &self.term.settings.owner;
        let mut owned = match self.cluster.claims().await {
            Ok(claims) => claims,
            Err(problem) => return warn!("cannot look for deleted {}: {}", plural(kind), problem.message),
        };
        // A reservation only keeps a removed user's name from being used again.
        owned.retain(|id, claim| id.kind == kind && claim.owner == *owner && !claim.is_reservation());
        // A fingerprint is a hash of secrets that an earlier version stored in claims. A plan removes it, but a paused
        // resource is in no plan.
        if owned.values().any(|claim| claim.has_fingerprint) {
            self.cluster.remove_fingerprints(Some(owner), &Log).await;
        }

        // A sweep never removes an object that is already recorded as orphaned.
        let is_kept = |(_, claim): &(&ObjectId, &Claim)| claim.presence == Presence::Orphaned;
        let kept: BTreeSet<ObjectId> = owned.iter().filter(is_kept).map(|(id, _)| id.clone()).collect();
        let mut orphans = self.resume_deletions(owned).await;
        if kind == Kind::Topic {
            return self.keep_topics(orphans).await;
        }

        // The inventory schedules the removal of the others. It spares them if all resources of the kind were gone at
        // once.
        let names = orphans.iter().filter(|id| !kept.contains(*id)).map(|id| name_of(id).to_owned()).collect();
        let spared = self.term.inventory.borrow_mut().sweep(kind, names, Instant::now());
        orphans.retain(|id| kept.contains(id) || spared.iter().any(|name| name == name_of(id)));
        if let Some(example) = orphans.first() {
            warn!(
                "there are no {} for {} objects such as {example}, which are kept because their resources may return; \
                 to remove one, create its resource and delete it",
                plural(kind),
                orphans.len()
            );
        }
        // `end_sweep` lets later sweeps remove objects again, so it must wait until the orphans are recorded.
        if self.set_presence(orphans.into_iter().map(|id| (id, Presence::Orphaned)).collect()).await {
            self.term.inventory.borrow_mut().end_sweep(kind);
        }
    }

    /// Revokes the certificates of the TLS users that the claims show as removed. After a failure, the next sweep tries
    /// again.
    async fn revoke_removed_users(&mut self) {
        let claims = match self.cluster.claims().await {
            Ok(claims) => claims,
            Err(problem) => return warn!("cannot look for certificates to revoke: {}", problem.message),
        };
        let is_removed = |user: &str| {
            claims.get(&ObjectId::new(Kind::User, &format!("User:CN={user}"))).is_some_and(Claim::is_reservation)
        };
        if let Err(failure) = Secrets::new(self.term.api, self.term.settings).revoke_removed(is_removed).await {
            warn!("cannot update the revocation list: {}", failure.message);
        }
    }

    /// Schedules the recorded deletions, and returns the other objects that have no resource.
    async fn resume_deletions(&mut self, owned: BTreeMap<ObjectId, Claim>) -> Vec<ObjectId> {
        let now = crate::now().as_second();
        // Evidence counts only under the same Lease, and while it is recent.
        let is_valid =
            |evidence: &Evidence| evidence.is_valid(&self.term.lease_uid, self.term.settings.removal_delay, now);
        // These are the objects whose resources have returned.
        let mut declared = Vec::new();
        let mut orphans = Vec::new();
        for (id, claim) in &owned {
            let mut inventory = self.term.inventory.borrow_mut();
            let evidence = if let Presence::Deleted(text) = &claim.presence { Evidence::parse(text) } else { None };
            if inventory.has_resource(id.kind, name_of(id)) {
                // A user's resource names only one of its two principals. If the other was transferred from another
                // owner and not applied since, a task keeps it as an orphan, and this must not undo that.
                let has_both =
                    objects_of(id.kind, name_of(id)).iter().any(|other| other != id && owned.contains_key(other));
                let is_kept = has_both && claim.transfer.is_some() && claim.presence == Presence::Orphaned;
                // `is_orphaned` is true for both `Orphaned` and `Deleted`.
                if claim.is_orphaned() && !is_kept {
                    declared.push((id.clone(), Presence::Declared));
                }
            } else if let Some(Evidence { resource, version, is_doubted, witness, .. }) = evidence.filter(is_valid) {
                let removal = Removal::new(id.kind, name_of(id).to_owned(), Instant::now());
                inventory.resume_deletion(Removal { resource, version: Some(version), is_doubted, witness, ..removal });
            } else if !inventory.has_removal(id.kind, name_of(id)) {
                orphans.push(id.clone());
            }
        }
        // After a failure, the next sweep tries again.
        self.set_presence(declared).await;
        orphans
    }

    /// Records that these topics have no resource.
    async fn keep_topics(&mut self, orphans: Vec<ObjectId>) {
        if orphans.is_empty() {
            return self.term.metrics.set_orphaned(0);
        }

        // Without `delete_topics`, the removal of a topic only marks its claim as orphaned.
        let request = Request { removal: manifests::Removal::Only(orphans), ..self.request() };
        let plan = match self.cluster.reconcile(&request, &Log).await {
            Ok(plan) => plan,
            Err(problem) => return warn!("cannot record which topics have no resource: {}", problem.message),
        };
        // A step writes the claim only if that changes, so each topic is logged once.
        for (id, _) in plan.steps.iter().filter(|(_, step)| matches!(step.ownership, Ownership::Claim(_))) {
            warn!("{id} is kept without a resource; `vltava owners list --orphaned` lists such topics");
        }
        // A step that releases its claim leaves no orphan.
        self.term.metrics.set_orphaned(plan.steps.values().filter(|step| step.ownership != Ownership::Release).count());
    }

    /// Confirms the due removals and executes them. One that fails stays pending, and is tried again.
    pub(super) async fn remove(&mut self, due: Vec<Removal>) {
        let mut removals = self.confirmed(due).await;
        // A resource may have returned during the checks.
        removals.retain(|removal| self.term.inventory.borrow().is_pending(removal));
        if removals.is_empty() {
            return;
        }

        let mut objects = Vec::new();
        let mut documents = Vec::new();
        for removal in &removals {
            let ids = objects_of(removal.kind, &removal.object);
            if removal.is_release {
                // An unmanaged document ends the ownership, and leaves the object as it is.
                documents.extend(ids.into_iter().map(release_of));
            } else {
                objects.extend(ids);
            }
        }
        let delete_topics = self.term.settings.delete_topics;
        let request =
            Request { documents, removal: manifests::Removal::Only(objects), delete_topics, ..self.request() };
        let plan = match self.cluster.reconcile(&request, &Log).await {
            Ok(plan) => plan,
            Err(problem) => return warn!("cannot remove the objects of deleted resources: {}", problem.message),
        };
        self.log_changes(&plan);
        if removals.iter().any(|removal| removal.kind == Kind::User) {
            self.revoke_removed_users().await;
        }

        for removal in removals {
            let objects = objects_of(removal.kind, &removal.object);
            match objects.iter().find_map(|id| plan.steps.get(id)?.problem.as_ref()) {
                Some(problem) => warn!("cannot remove {} {}: {}", removal.kind.name(), removal.object, problem.message),
                None => self.term.inventory.borrow_mut().end_removal(&removal, Instant::now()),
            }

            // The resource no longer exists, so the Event refers to it by its name alone.
            let kind = removal.kind.resource_kind();
            let metadata = json!({ "name": removal.resource });
            let resource = json!({ "apiVersion": "kafka.strimzi.io/v1", "kind": kind, "metadata": metadata });
            for change in objects.iter().filter_map(|id| change_of(id, plan.steps.get(id)?)) {
                let is_warning = false;
                self.term.api.report(&resource, is_warning, "Applied", &change).await;
            }
        }
    }

    /// Returns those of the due removals that the API server confirms. For an object that must stay, it ends the
    /// removal: the inventory forgets it.
    async fn confirmed(&mut self, due: Vec<Removal>) -> Vec<Removal> {
        // `waiting` has the topics of the resources that no operator has applied, whatever their labels. Such a topic
        // must not be deleted, because the resource may be a renamed one with a misspelt label.
        let deletes_topics = self.term.settings.delete_topics && due.iter().any(|removal| removal.kind == Kind::Topic);
        let waiting = if deletes_topics { self.term.collection(Kind::Topic).waiting().await } else { Ok(Vec::new()) };

        // `reason_to_keep` makes a few requests to the API server, one of which can wait for a second.
        let mut reasons = Vec::new();
        for chunk in due.chunks(CONCURRENT_CHECKS) {
            reasons
                .extend(join_all(chunk.iter().map(|removal| self.reason_to_keep(removal, waiting.as_deref()))).await);
        }

        let mut confirmed = Vec::new();
        let mut kept = Vec::new();
        for (removal, reason) in due.into_iter().zip(reasons) {
            let title = format!("{} {}", removal.kind.name(), removal.object);
            match reason {
                Ok(None) => confirmed.push(removal),
                Ok(Some(reason)) => {
                    info!("{title} is kept: {reason}");
                    // `EXISTS` and `UNLABELLED` mean that the resource still exists, with or without the cluster's
                    // label. Its user or connector is then not recorded as orphaned, so that it is removed when the
                    // resource goes. A topic's removal can end before it is recorded as orphaned, because no sweep
                    // deletes a topic.
                    let has_resource = removal.kind != Kind::Topic && [EXISTS, UNLABELLED].contains(&reason);
                    if removal.kind == Kind::Topic || has_resource {
                        self.term.inventory.borrow_mut().end_removal(&removal, Instant::now());
                    }
                    if !has_resource {
                        kept.push(removal);
                    }
                }
                // The removal stays pending, and is checked again after the delay.
                Err(error) => warn!("{title} is kept for now: {error}"),
            }
        }

        // A user's or a connector's removal ends only when it is recorded as orphaned. Otherwise the next sweep would
        // remove it.
        let ids = kept.iter().flat_map(|removal| objects_of(removal.kind, &removal.object));
        if self.set_presence(ids.map(|id| (id, Presence::Orphaned)).collect()).await {
            for removal in kept.iter().filter(|removal| removal.kind != Kind::Topic) {
                self.term.inventory.borrow_mut().end_removal(removal, Instant::now());
            }
        }
        confirmed
    }
}
