//! Creates and deletes ACLs (CreateAcls, key 30; DeleteAcls, key 31).
//!
//! Creating an ACL that already exists succeeds and writes no record. Each entry and each filter succeeds or fails
//! independently; only a request that is too large is rejected as a whole. The rules are those of Kafka's
//! `AclControlManager`.

use std::collections::BTreeSet;

use internal_records::{AccessControlEntryRecord, MetadataRecord, RemoveAccessControlEntryRecord};
use security::{Acl, AclFilter, AclHost, CLUSTER_NAME, ResourceType};
use types::{ErrorCode, Uuid};

use super::draft::Draft;
use super::random::Random;
use crate::Refusal;
use crate::image::acl::{entry, record};

/// The most entries that one request may create or delete.
pub const MAX_ACLS_PER_REQUEST: usize = 10_000;
/// A DeleteAcls response lists an ACL once for each filter that matches it. This limits the bytes of the repetitions.
const MAX_REPEATED_BYTES: usize = 4 * 1024 * 1024;
/// The most ACLs that the filters of one deletion may visit, while everything else waits for the controller.
const MAX_VISITS: usize = 2_000_000;
/// A look-up of a name searches the index, so it counts as several visits, even if it finds nothing.
const VISITS_PER_LOOKUP: usize = 8;
/// The approximate size of an ACL in a response, excluding its strings.
const RESPONSE_ENTRY_BYTES: usize = 256;

/// Creates ACLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateAcls {
    /// The entries.
    pub acls: Vec<Acl>,
    /// The random seed from which the ACL ids are derived.
    pub seed: u128,
}

/// Deletes ACLs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteAcls {
    /// An ACL is deleted if any of these filters matches it.
    pub filters: Vec<AclFilter>,
}

/// Returns one result for each ACL. `draft` collects the records of this request, and its image includes them at once,
/// so an ACL that the request repeats is written only once.
pub(super) fn create(draft: &mut Draft<'_>, command: CreateAcls) -> Vec<Result<(), Refusal>> {
    let mut random = Random::new(command.seed);
    let entry_count = command.acls.len();
    let mut results = Vec::with_capacity(entry_count);
    let start = draft.mark();
    let mut created = 0;

    for acl in command.acls {
        let checked = check(&acl);
        // `acl_id` finds an equal ACL whatever its id, so the record gets a real id only if the ACL is new.
        let new = record(Uuid::ZERO, &acl);
        if checked.is_ok() && draft.image().acl_id(&new).is_none() {
            created += 1;
            if created > MAX_ACLS_PER_REQUEST {
                draft.roll_back(start);
                let message = "Unable to perform excessively large batch operation.";
                return vec![Err(Refusal::new(ErrorCode::PolicyViolation, message)); entry_count];
            }
            let id = new_id(draft, &mut random);
            draft.push(MetadataRecord::AccessControlEntry(AccessControlEntryRecord { id, ..new }));
        }
        results.push(checked);
    }
    results
}

/// A random id that no ACL has.
pub(super) fn new_id(draft: &Draft<'_>, random: &mut Random) -> Uuid {
    loop {
        let id = random.uuid();
        if !draft.image().acls().contains_key(&id) {
            return id;
        }
    }
}

/// Validates the resource name, the principal and the host of a new ACL.
fn check(acl: &Acl) -> Result<(), Refusal> {
    let refuse = |code, message: String| Err(Refusal::new(code, message));
    if acl.name.is_empty() {
        return refuse(ErrorCode::InvalidRequest, "Resource name should not be empty".to_owned());
    }
    if acl.kind == ResourceType::Cluster && acl.name != CLUSTER_NAME {
        let message = format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}");
        return refuse(ErrorCode::InvalidRequest, message);
    }
    if acl.principal().is_none() {
        let message = format!(
            "Could not parse principal from `{}` (no colon is present separating the principal type from the principal name)",
            acl.principal
        );
        return refuse(ErrorCode::InvalidRequest, message);
    }
    if acl.host.is_empty() {
        return refuse(ErrorCode::InvalidRequest, "Host pattern cannot be null or empty".to_owned());
    }
    match AclHost::parse(&acl.host) {
        Ok(_) => Ok(()),
        Err(malformed) => refuse(ErrorCode::InvalidRequest, malformed.to_string()),
    }
}

/// Counts the look-ups of the filters and the ACLs that these find, and stops at the limit.
/// Returns true if the filters exceed it.
fn visits_too_many(draft: &Draft<'_>, filters: &[AclFilter]) -> bool {
    // One pass over all ACLs is always within the limit.
    let mut visits_left = MAX_VISITS.max(draft.image().acls().len());
    for filter in filters {
        // A filter needs one look-up for each resource name that it can match, or a single one if those cannot be
        // listed.
        let lookups = filter.names().map_or(1, |names| names.len());
        let visits = lookups * VISITS_PER_LOOKUP;
        if visits > visits_left {
            return true;
        }
        visits_left -= visits;
    }

    // The candidates are the ACLs with a filter's name and principal. One more than the limit shows that it is
    // exceeded.
    let candidates = filters.iter().flat_map(|filter| draft.image().acl_candidates(filter));
    candidates.take(visits_left + 1).count() > visits_left
}

/// Returns the deleted ACLs for each filter. `draft` collects the metadata records of this request. It gets none until
/// all filters have been checked against the limits, so several filters can match the same ACL.
pub(super) fn delete(draft: &mut Draft<'_>, command: &DeleteAcls) -> Vec<Result<Vec<Acl>, Refusal>> {
    let reject_all =
        |message: String| vec![Err(Refusal::new(ErrorCode::InvalidRequest, message)); command.filters.len()];

    // A visit is the comparison of one ACL with one filter. A single filter is always allowed, however many it needs.
    if command.filters.len() > 1 && visits_too_many(draft, &command.filters) {
        let message = "Too many filters for the current number of ACLs: send fewer filters per request, or give each \
                       a resource name and a principal.";
        return reject_all(message.to_owned());
    }

    let mut deleted_ids = BTreeSet::new();
    let mut repeated_bytes = 0;
    let mut results = Vec::new();
    for filter in &command.filters {
        // `acl_candidates` narrows the search by the filter's name and principal. `entry` converts a stored ACL, and is
        // `None` if it has a code that only a later version knows. No filter matches such an ACL.
        let candidates = draft.image().acl_candidates(filter).filter_map(|stored| Some((stored.id, entry(stored)?)));
        let matching: Vec<(Uuid, Acl)> = candidates.filter(|(_, acl)| filter.matches(acl)).collect();
        for (id, acl) in &matching {
            let is_repeated = !deleted_ids.insert(*id);
            if is_repeated {
                repeated_bytes += RESPONSE_ENTRY_BYTES + acl.name.len() + acl.principal.len() + acl.host.len();
            }
        }

        if deleted_ids.len() > MAX_ACLS_PER_REQUEST {
            return reject_all(format!(
                "Cannot remove more than {MAX_ACLS_PER_REQUEST} acls in a single delete operation."
            ));
        }
        if repeated_bytes > MAX_REPEATED_BYTES {
            return reject_all("Too many filters match the same ACLs: send fewer filters per request.".to_owned());
        }
        results.push(Ok(matching.into_iter().map(|(_, acl)| acl).collect()));
    }

    for id in deleted_ids {
        let record = RemoveAccessControlEntryRecord { id, ..Default::default() };
        draft.push(MetadataRecord::RemoveAccessControlEntry(record));
    }
    results
}
