//! Access control entries: as records in the log, as values to the authorizer.

use records::AccessControlEntryRecord;
use security::{Acl, Granted, PatternType, Permission, ResourceType};
use types::Uuid;

use super::ClusterImage;

impl ClusterImage {
    /// Every access control entry that this program understands. Numbers it does not know come from a version that knows more; such
    /// entries fit nothing here.
    pub fn acl_entries(&self) -> impl Iterator<Item = Acl> {
        self.acls().values().filter_map(|record| entry(record))
    }
}

/// The entry in a record.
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
