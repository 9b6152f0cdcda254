//! Decides whether a resource was deleted by itself, and not with its namespace or its definition.
//!
//! Both may exist again by now, and the operator may read neither. So it compares the present with what it noted at the
//! deletion. That needs no timing, and works after a restart too.

use std::fmt;

use manifests::Kind;

use super::Worker;
use crate::inventory::Removal;
use crate::kubernetes::{Error, lease};

/// What the operator knows of a deletion that it has watched. A topic's claim stores it as text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Evidence {
    pub(super) lease_uid: String,
    /// The deletion's resource version.
    pub(super) version: u64,
    /// The name that the resource had.
    pub(super) resource: String,
}

impl Evidence {
    pub(super) fn parse(text: &str) -> Option<Evidence> {
        let (lease_uid, rest) = text.split_once(' ')?;
        let (version, resource) = rest.split_once(' ')?;
        Some(Evidence {
            lease_uid: lease_uid.to_owned(),
            version: version.parse().ok()?,
            resource: resource.to_owned(),
        })
    }
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.lease_uid, self.version, self.resource)
    }
}

impl Worker<'_> {
    /// Why the object stays, or `None` if it is to be removed. The watch may be behind, so this asks the API server.
    pub(super) async fn reason_to_keep(&self, removal: &Removal) -> Result<Option<&'static str>, Error> {
        if removal.is_release {
            return Ok(None);
        }
        let collection = self.term.collection(removal.kind);
        // A watch reports a lost label as a deletion.
        match collection.is_selected(&removal.resource).await? {
            Some(true) => return Ok(Some("its resource exists again")),
            Some(false) if removal.kind == Kind::Topic => return Ok(Some("its resource has lost the cluster's label")),
            None if removal.kind == Kind::Topic && !self.term.settings.delete_topics => {
                return Ok(Some("its resource was deleted, and --delete-topics is not set"));
            }
            _ => {}
        }

        // First the deletions in progress, and then the finished ones, so that none ends unnoticed in between.
        self.term.api.check_namespace().await?;
        if !collection.is_defined().await? {
            return Ok(Some("the definition of its resource is being deleted"));
        }
        let lease_uid = lease::uid(self.term.api, &self.term.settings.lease).await?;
        if lease_uid.as_ref() != Some(&self.term.lease_uid) {
            return Ok(Some("its namespace may have been deleted"));
        }

        let Some(version) = removal.version else {
            return Ok((removal.kind == Kind::Topic).then_some("its deletion has no resource version"));
        };
        if collection.oldest_version().await?.is_some_and(|oldest| oldest < version) {
            return Ok(None);
        }
        let is_same_definition = !removal.is_doubted && collection.remembers(version).await?;
        Ok((!is_same_definition).then_some("the definition of its resource may have been deleted"))
    }
}
