//! Removes the objects that have lost their resources. `inventory` and `evidence` have the rules.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use manifests::{Claim, Kind, ObjectId, Ownership, Presence, Request};
use tokio::time::Instant;
use tracing::{info, warn};

use super::evidence::Evidence;
use super::{Log, Worker};
use crate::inventory::Removal;
use crate::resource::{name_of, objects_of, plural, release_of};

const CONCURRENT_CHECKS: usize = 16;

impl Worker<'_> {
    /// Records watched deletions in the topics' claims, so that the next holder of the Lease finishes them.
    pub(super) async fn record_deletions(&mut self, deletions: Vec<Removal>) {
        let mut topics = Vec::new();
        for Removal { object, resource, version, .. } in deletions {
            let Some(version) = version.filter(|_| self.term.settings.delete_topics) else { continue };
            // A resource that has only lost its label still exists.
            if !matches!(self.term.collection(Kind::Topic).is_selected(&resource).await, Ok(Some(_))) {
                let evidence = Evidence { lease_uid: self.term.lease_uid.clone(), version, resource };
                topics.push((object, Presence::Deleted(evidence.to_string())));
            }
        }
        self.set_presence(topics).await;
    }

    async fn set_presence(&mut self, topics: Vec<(String, Presence)>) {
        if topics.is_empty() {
            return;
        }
        if let Err(problem) = self.cluster.set_presence(&self.term.settings.owner, topics).await {
            warn!("cannot record which topics have a resource: {}", problem.message);
        }
    }

    /// Finds the objects whose resources were deleted while this replica did not watch.
    pub(super) async fn sweep(&mut self, kind: Kind) {
        let mut owned = match self.cluster.claims().await {
            Ok(claims) => claims,
            Err(problem) => return warn!("cannot look for deleted {}: {}", plural(kind), problem.message),
        };
        owned.retain(|id, claim| id.kind == kind && claim.owner == self.term.settings.owner);
        if kind == Kind::Topic {
            return self.sweep_topics(owned).await;
        }

        let names = owned.keys().map(|id| name_of(id).to_owned()).collect();
        let spared = self.term.inventory.borrow_mut().sweep(kind, names, Instant::now());
        if let Some(example) = spared.first() {
            warn!(
                "there are no {}, so {} objects such as {example} are kept; creating any such resource removes them",
                plural(kind),
                spared.len()
            );
        }
    }

    /// Resumes the recorded deletions, and records which other topics have no resource. It deletes none itself.
    async fn sweep_topics(&mut self, owned: BTreeMap<ObjectId, Claim>) {
        let mut declared = Vec::new();
        let mut orphans = Vec::new();
        for (id, claim) in owned {
            let mut inventory = self.term.inventory.borrow_mut();
            let evidence = if let Presence::Deleted(text) = &claim.presence { Evidence::parse(text) } else { None };
            if inventory.has_resource(Kind::Topic, &id.name) {
                declared.extend(claim.is_orphaned().then_some((id.name, Presence::Declared)));
            } else if let Some(evidence) = evidence.filter(|it| it.lease_uid == self.term.lease_uid) {
                inventory.resume_deletion(id.name, evidence.resource, evidence.version, Instant::now());
            } else if !inventory.has_removal(Kind::Topic, &id.name) {
                orphans.push(id);
            }
        }
        self.set_presence(declared).await;
        if orphans.is_empty() {
            return self.term.metrics.set_orphaned(0);
        }

        let request = Request { removal: manifests::Removal::Only(orphans), ..self.request() };
        let plan = match self.cluster.reconcile(&request, &Log).await {
            Ok(plan) => plan,
            Err(problem) => return warn!("cannot record which topics have no resource: {}", problem.message),
        };
        for (id, _) in plan.steps.iter().filter(|(_, it)| matches!(it.ownership, Ownership::Claim(_))) {
            warn!("{id} is kept without a resource; `vltava owners list --orphaned` lists such topics");
        }
        self.term.metrics.set_orphaned(plan.steps.values().filter(|it| it.ownership != Ownership::Release).count());
    }

    pub(super) async fn remove(&mut self, due: Vec<Removal>) {
        let mut removals = self.confirmed(due).await;
        removals.retain(|removal| self.term.inventory.borrow().is_pending(removal));
        if removals.is_empty() {
            return;
        }

        let mut objects = Vec::new();
        let mut documents = Vec::new();
        for removal in &removals {
            let ids = objects_of(removal.kind, &removal.object);
            if removal.is_release {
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

        for removal in removals {
            let objects = objects_of(removal.kind, &removal.object);
            match objects.iter().find_map(|id| plan.steps.get(id)?.problem.as_ref()) {
                Some(problem) => warn!("cannot remove {} {}: {}", removal.kind.name(), removal.object, problem.message),
                None => self.term.inventory.borrow_mut().end_removal(&removal, Instant::now()),
            }
        }
    }

    /// Returns the removals that may be executed now, and ends those whose objects stay.
    async fn confirmed(&mut self, due: Vec<Removal>) -> Vec<Removal> {
        // Each check is a few requests, and one of them can wait for a second.
        let mut reasons = Vec::new();
        for chunk in due.chunks(CONCURRENT_CHECKS) {
            reasons.extend(join_all(chunk.iter().map(|removal| self.reason_to_keep(removal))).await);
        }

        let mut confirmed = Vec::new();
        let mut kept = Vec::new();
        for (removal, reason) in due.into_iter().zip(reasons) {
            let title = format!("{} {}", removal.kind.name(), removal.object);
            match reason {
                Ok(None) => confirmed.push(removal),
                Ok(Some(reason)) => {
                    info!("{title} is kept: {reason}");
                    self.term.inventory.borrow_mut().end_removal(&removal, Instant::now());
                    kept.extend((removal.kind == Kind::Topic).then_some((removal.object, Presence::Orphaned)));
                }
                Err(error) => warn!("{title} is kept for now: {error}"),
            }
        }
        self.set_presence(kept).await;
        confirmed
    }
}
