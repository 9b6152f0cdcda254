//! Decides whether a resource was deleted by itself, and not with its namespace or its definition.
//!
//! Both may exist again by now, and the operator may read neither. So it compares the present with what it noted at the
//! deletion. That needs no timing, and works after a restart too.
//!
//! The definition is the CustomResourceDefinition. A claim is the ownership record of a topic, a user or a connector.
//! The Lease is deleted with its namespace, so its uid identifies the namespace.

use std::fmt;
use std::time::Duration;

use manifests::Kind;

use super::Worker;
use crate::inventory::Removal;
use crate::kubernetes::{Error, lease};

/// How long after its delay a recorded deletion is still finished. An operator that was away for longer may have been
/// uninstalled with its resources, and may start before they return.
const MAX_AGE: Duration = Duration::from_hours(1);
/// The reasons to keep an object whose resource exists.
pub(super) const EXISTS: &str = "its resource exists again";
pub(super) const UNLABELLED: &str = "its resource has lost the cluster's label";

/// What the operator knows of a deletion that it has watched. The object's claim stores it as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Evidence {
    pub(super) lease_uid: String,
    /// The deletion's resource version.
    pub(super) version: u64,
    /// The name that the resource had.
    pub(super) resource: String,
    /// When it was recorded, in seconds since 1970.
    pub(super) time: i64,
    /// The watch has ended early since the deletion.
    pub(super) is_doubted: bool,
    /// The uid of another resource of the kind that existed at the deletion. While it exists, the definition is the
    /// same.
    pub(super) witness: Option<String>,
}

impl Evidence {
    /// Parses what `Display` writes. `None` also for the text of an earlier version, whose age is unknown.
    pub(super) fn parse(text: &str) -> Option<Evidence> {
        let [lease_uid, version, resource, time, is_doubted, witness] = Vec::from_iter(text.split(' '))[..] else {
            return None;
        };
        Some(Evidence {
            lease_uid: lease_uid.to_owned(),
            version: version.parse().ok()?,
            resource: resource.to_owned(),
            time: time.parse().ok()?,
            is_doubted: is_doubted.parse().ok()?,
            witness: (witness != "-").then(|| witness.to_owned()),
        })
    }

    /// Whether the holder of this Lease may finish the deletion. `now` is in seconds since 1970.
    pub(super) fn is_valid(&self, lease_uid: &str, removal_delay: Duration, now: i64) -> bool {
        self.lease_uid == lease_uid && now.abs_diff(self.time) <= (removal_delay + MAX_AGE).as_secs()
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Evidence { lease_uid, version, resource, time, is_doubted, witness } = self;
        write!(f, "{lease_uid} {version} {resource} {time} {is_doubted} {}", witness.as_deref().unwrap_or("-"))
    }
}

impl Worker<'_> {
    /// Why the object, which is a topic, a user or a connector, stays although its Kubernetes resource seemed deleted.
    /// `None` if the removal may proceed. The watch may be behind, so this asks the API server. `waiting` has the
    /// topics of the resources that no operator has applied, or the error of listing them, which fails only the check
    /// of a topic.
    pub(super) async fn reason_to_keep(
        &self,
        removal: &Removal,
        waiting: Result<&[String], &Error>,
    ) -> Result<Option<&'static str>, Error> {
        // A release keeps the object and ends only the operator's ownership of it, so it needs no evidence.
        if removal.is_release {
            return Ok(None);
        }
        // `term` is the state of this operator's period as the Lease's holder. `collection` accesses the resources of
        // one kind.
        let collection = self.term.collection(removal.kind);
        // `is_selected` returns whether the resource has the cluster's label, or `None` if it does not exist.
        // A watch reports a lost label as a deletion.
        match collection.is_selected(&removal.resource).await? {
            Some(true) => return Ok(Some(EXISTS)),
            Some(false) => return Ok(Some(UNLABELLED)),
            None if removal.kind == Kind::Topic && !self.term.settings.delete_topics => {
                return Ok(Some("its resource was deleted, and --delete-topics is not set"));
            }
            _ => {}
        }
        // A resource that has not been applied may be the renamed one, with a misspelt label.
        if removal.kind == Kind::Topic && waiting.map_err(Error::clone)?.contains(&removal.object) {
            return Ok(Some("another resource names it; check that resource's label strimzi.io/cluster"));
        }

        // The namespace and the definition are checked first for a deletion in progress, and then for a finished one,
        // so that none ends unnoticed in between. `check_namespace` fails while the namespace is being deleted.
        self.term.api.check_namespace().await?;
        if !collection.is_defined().await? {
            return Ok(Some("the definition of its resource is being deleted"));
        }
        let lease_uid = lease::uid(self.term.api, &self.term.settings.lease).await?;
        if lease_uid.as_ref() != Some(&self.term.lease_uid) {
            return Ok(Some("its namespace may have been deleted"));
        }

        // Without a resource version, no watch has seen the deletion, and the operator has only found the resource
        // missing. That suffices to remove a user or a connector, but never a topic.
        let Some(version) = removal.version else {
            return Ok((removal.kind == Kind::Topic).then_some("its deletion has no resource version"));
        };
        // Deleting the definition deletes all its resources. So one with a lower version, or with the witness's uid,
        // proves that the definition has survived.
        if collection.has_older_resource(version, removal.witness.as_deref()).await? {
            return Ok(None);
        }
        // The weaker proof is that the API server can still watch from the deletion's version, which it cannot after a
        // new definition. It does not count after a watch has ended early, because deleting the definition has that
        // effect too.
        let is_same_definition = !removal.is_doubted && collection.remembers(version).await?;
        Ok((!is_same_definition).then_some("the definition of its resource may have been deleted"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_deletion_is_finished_only_soon_and_with_the_same_lease() {
        let evidence = Evidence::parse("lease 7 orders 1000 true uid").unwrap();
        assert_eq!(evidence.to_string(), "lease 7 orders 1000 true uid");
        let is_valid = |lease, now| evidence.is_valid(lease, Duration::from_secs(10), now);
        assert_eq!([is_valid("lease", 4610), is_valid("lease", 4611), is_valid("new", 1000)], [true, false, false]);
        assert_eq!(Evidence::parse("lease 7 orders"), None);
    }
}
