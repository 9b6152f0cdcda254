//! Estimates the memory of entries: configs, quotas, ACLs, credentials and tokens. Topics, partitions and nodes have
//! their own limits, but the number of entries has none.

use internal_records::{AccessControlEntryRecord, DelegationTokenRecord, UserScramCredentialRecord};

use super::{ConfigResource, Configs, QuotaEntity};

/// The memory of an entry excluding its strings, in the image and in the components that follow the image.
pub(super) const ENTRY: usize = 512;
/// The memory of an ACL excluding its strings: its record, its entries in the image's three indexes, and the
/// authorizer's rule.
const ACL: usize = 896;
/// The memory of a value in an entry, excluding its strings.
const VALUE: usize = 128;

pub(super) fn of_acl(record: &AccessControlEntryRecord) -> usize {
    ACL + record.resource_name.len() + record.principal.len() + record.host.len()
}

pub(super) fn of_scram(record: &UserScramCredentialRecord) -> usize {
    let keys = record.stored_key.len() + record.server_key.len();
    // After a rotation, the record also has the two keys of the old password.
    let old_password = if record.has_old_password_end_ms() { 2 * VALUE + keys } else { 0 };
    // The name counts twice, because it is also the key of the image's map.
    ENTRY + 2 * record.name.len() + record.salt.len() + keys + old_password
}

pub(crate) fn of_token(record: &DelegationTokenRecord) -> usize {
    let renewers: usize = record.renewers.iter().map(|name| VALUE + name.len()).sum();
    // The id counts twice, because it is also the key of the image's map.
    ENTRY + record.owner.len() + record.requester.len() + 2 * record.token_id.len() + renewers
}

/// Includes the resource's name, which each record in a snapshot repeats.
pub(super) fn of_config(resource: &ConfigResource, name: &str, value: &str) -> usize {
    VALUE + resource.name.len() + name.len() + value.len()
}

/// The memory of a resource with all its configs.
pub(crate) fn of_configs(resource: &ConfigResource, configs: &Configs) -> usize {
    ENTRY + configs.iter().map(|(name, value)| of_config(resource, name, value)).sum::<usize>()
}

/// Includes the entity, which each quota record repeats.
pub(super) fn of_quota(entity: &QuotaEntity, key: &str) -> usize {
    let parts = entity.0.iter().map(|(kind, name)| VALUE + kind.len() + name.as_ref().map_or(0, |name| name.len()));
    VALUE + key.len() + parts.sum::<usize>()
}
