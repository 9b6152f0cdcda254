//! ACLs: as records in the log, as values to the authorizer, and sorted so that a look-up visits few others.

use std::cmp::Ordering;
use std::sync::Arc;

use internal_records::AccessControlEntryRecord;
use security::{Acl, AclFilter, Granted, PatternType, Permission, ResourceType};
use state_machine::SharedMap;
use types::{Str, Uuid};

use super::ClusterImage;

type Record = Arc<AccessControlEntryRecord>;
type Records<'a> = Box<dyn Iterator<Item = &'a AccessControlEntryRecord> + 'a>;

/// The ACLs of a cluster in three orders, which share the records.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Acls {
    pub(super) by_id: SharedMap<Uuid, Record>,
    by_name: SharedMap<Sorted<false>, ()>,
    by_principal: SharedMap<Sorted<true>, ()>,
}

/// A record that is ordered by its resource name and its principal, then by its other fields, and last by its id.
#[derive(Clone, Debug)]
struct Sorted<const PRINCIPAL_FIRST: bool>(Record);

impl<const PRINCIPAL_FIRST: bool> Ord for Sorted<PRINCIPAL_FIRST> {
    fn cmp(&self, other: &Self) -> Ordering {
        let first = if PRINCIPAL_FIRST { self.0.principal.cmp(&other.0.principal) } else { Ordering::Equal };
        first.then_with(|| (content(&self.0), self.0.id).cmp(&(content(&other.0), other.0.id)))
    }
}

impl<const PRINCIPAL_FIRST: bool> PartialOrd for Sorted<PRINCIPAL_FIRST> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<const PRINCIPAL_FIRST: bool> PartialEq for Sorted<PRINCIPAL_FIRST> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<const PRINCIPAL_FIRST: bool> Eq for Sorted<PRINCIPAL_FIRST> {}

/// Everything but the id. The codes are unsigned, so that a default record comes before all others.
fn content(record: &AccessControlEntryRecord) -> (&str, &str, &str, [u8; 4]) {
    let codes = [record.resource_type, record.pattern_type, record.operation, record.permission_type];
    (&record.resource_name, &record.principal, &record.host, codes.map(i8::cast_unsigned))
}

impl Acls {
    /// Adds a record, and returns the one that had its id.
    pub(super) fn insert(&mut self, record: &AccessControlEntryRecord) -> Option<Record> {
        let replaced = self.remove(record.id);
        let record = Arc::new(record.clone());
        self.by_name.insert(Sorted(record.clone()), ());
        self.by_principal.insert(Sorted(record.clone()), ());
        self.by_id.insert(record.id, record);
        replaced
    }

    pub(super) fn remove(&mut self, id: Uuid) -> Option<Record> {
        let record = self.by_id.remove(&id)?;
        self.by_name.remove(&Sorted(record.clone()));
        self.by_principal.remove(&Sorted(record.clone()));
        Some(record)
    }

    /// The records with this resource name, and with this principal if one is given.
    fn named(&self, name: Str, principal: Option<Str>) -> Records<'_> {
        // A record with default values in the other fields sorts before all that match, so the scan starts there.
        let first = AccessControlEntryRecord {
            resource_name: name.clone(),
            principal: principal.clone().unwrap_or_default(),
            ..Default::default()
        };
        let following = self.by_name.iter_from(&Sorted(Arc::new(first))).map(|(Sorted(record), ())| &**record);
        Box::new(following.take_while(move |record| {
            record.resource_name == name && principal.as_ref().is_none_or(|principal| *principal == record.principal)
        }))
    }

    /// The records with this principal.
    fn of_principal(&self, principal: Str) -> Records<'_> {
        let first = AccessControlEntryRecord { principal: principal.clone(), ..Default::default() };
        let following = self.by_principal.iter_from(&Sorted(Arc::new(first))).map(|(Sorted(record), ())| &**record);
        Box::new(following.take_while(move |record| record.principal == principal))
    }
}

impl ClusterImage {
    /// The ACL with this id. One with an unknown code comes from a later version, and matches nothing here.
    pub fn acl(&self, id: Uuid) -> Option<Acl> {
        entry(self.acls.by_id.get(&id)?)
    }

    /// The ACLs that a filter matches. Only a filter without a name and a principal visits all ACLs.
    pub fn matching_acls(&self, filter: &AclFilter) -> impl Iterator<Item = Acl> {
        self.acl_candidates(filter).filter_map(entry).filter(|acl| filter.matches(acl))
    }

    /// The records that have a filter's name and principal.
    /// They are a superset of the matches, so the caller must still apply the filter.
    pub(crate) fn acl_candidates(&self, filter: &AclFilter) -> Records<'_> {
        let acls = &self.acls;
        // `names` lists every resource name that a matching ACL can have, or is `None` if they cannot be listed.
        match (filter.names(), filter.principal().cloned()) {
            (Some(names), principal) => {
                Box::new(names.into_iter().flat_map(move |name| acls.named(name, principal.clone())))
            }
            (None, Some(principal)) => acls.of_principal(principal),
            (None, None) => Box::new(acls.by_id.values().map(|record| &**record)),
        }
    }

    /// The id of an ACL that equals this record in everything but the id.
    pub(crate) fn acl_id(&self, record: &AccessControlEntryRecord) -> Option<Uuid> {
        // The id is compared last and zero is the lowest, so an equal ACL is the first entry from here on.
        let first = Arc::new(AccessControlEntryRecord { id: Uuid::ZERO, ..record.clone() });
        let (Sorted(found), ()) = self.acls.by_name.iter_from(&Sorted(first)).next()?;
        (content(found) == content(record)).then_some(found.id)
    }
}

/// The entry in a record.
/// `None` if the record has a code that this version does not know.
pub(crate) fn entry(record: &AccessControlEntryRecord) -> Option<Acl> {
    Some(Acl {
        kind: ResourceType::from_code(record.resource_type)?,
        pattern: PatternType::from_code(record.pattern_type)?,
        name: record.resource_name.clone(),
        principal: record.principal.clone(),
        host: record.host.clone(),
        operation: Granted::from_code(record.operation)?,
        permission: Permission::from_code(record.permission_type)?,
    })
}

/// The record of an entry.
/// `detached` copies a text, so that the record does not keep a request's buffer alive.
pub(crate) fn record(id: Uuid, acl: &Acl) -> AccessControlEntryRecord {
    AccessControlEntryRecord {
        id,
        resource_type: acl.kind.code(),
        resource_name: acl.name.detached(),
        pattern_type: acl.pattern.code(),
        principal: acl.principal.detached(),
        host: acl.host.detached(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..Default::default()
    }
}
