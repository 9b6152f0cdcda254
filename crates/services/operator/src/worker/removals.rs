//! Removes the objects that have lost their resources. `inventory` has the rules.

use manifests::{Kind, Request};
use tokio::time::Instant;
use tracing::{info, warn};

use super::{Log, Worker, log_changes};
use crate::inventory::Removal;
use crate::resource::{name_of, objects_of, plural, release_of};

impl Worker<'_> {
    /// Finds the users or connectors whose resources were deleted while no operator watched.
    pub(super) async fn sweep(&mut self, kind: Kind) {
        let owned = match self.cluster.owned_by(&self.term.settings.owner).await {
            Ok(owned) => owned,
            Err(problem) => return warn!("cannot look for deleted {}: {}", plural(kind), problem.message),
        };
        let names = owned.iter().filter(|id| id.kind == kind).map(|id| name_of(id).to_owned()).collect();
        let spared = self.term.inventory.borrow_mut().sweep(kind, names, Instant::now());
        if let Some(example) = spared.first() {
            warn!(
                "there are no {}, so {} objects such as {example} are kept; creating any such resource removes them",
                plural(kind),
                spared.len()
            );
        }
    }

    pub(super) async fn remove(&mut self, due: Vec<Removal>) {
        let mut removals = Vec::new();
        for removal in due {
            match self.is_confirmed(&removal).await {
                Ok(true) => removals.push(removal),
                Ok(false) => self.term.inventory.borrow_mut().end_removal(&removal),
                Err(error) => warn!("{} {} is kept for now: {error}", removal.kind.name(), removal.object),
            }
        }
        removals.retain(|removal| self.term.inventory.borrow().is_pending(removal));
        if removals.is_empty() {
            return;
        }

        let mut objects = Vec::new();
        let mut documents = Vec::new();
        for removal in &removals {
            let ids = objects_of(removal.kind, &removal.object);
            if removal.is_release || self.term.settings.is_reserved(removal.kind, &removal.object) {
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
        log_changes(&plan);

        for removal in removals {
            let objects = objects_of(removal.kind, &removal.object);
            match objects.iter().find_map(|id| plan.steps.get(id)?.problem.as_ref()) {
                Some(problem) => warn!("cannot remove {} {}: {}", removal.kind.name(), removal.object, problem.message),
                None => self.term.inventory.borrow_mut().end_removal(&removal),
            }
        }
    }

    /// Asks the API server once more, because the watch may be behind, and reports a lost label as a deletion.
    async fn is_confirmed(&self, removal: &Removal) -> Result<bool, crate::kubernetes::Error> {
        if removal.is_release {
            return Ok(true);
        }
        let collection = self.term.collection(removal.kind);
        let is_selected = collection.is_selected(&removal.resource).await?;

        // A listing also succeeds, without items, while the namespace or the definition is terminating.
        self.term.api.check_namespace().await?;
        if !collection.is_defined().await? {
            warn!(
                "{} {} is kept: the definition of its resource is being deleted",
                removal.kind.name(),
                removal.object
            );
            return Ok(false);
        }
        if removal.kind != Kind::Topic {
            return Ok(is_selected != Some(true));
        }

        let is_deleted = is_selected.is_none() && self.term.settings.delete_topics;
        if !is_deleted {
            info!("topic {} is kept, although this operator no longer has its resource", removal.object);
        }
        Ok(is_deleted)
    }
}
