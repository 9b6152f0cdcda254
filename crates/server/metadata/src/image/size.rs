//! What entries take in memory. Topics, partitions and nodes have limits of their own; of everything else a cluster can have any number.

use records::{AccessControlEntryRecord, DelegationTokenRecord, UserScramCredentialRecord};

use super::{ConfigResource, Configs, QuotaEntity};

/// What an entry takes beside its texts: its place in the image and its places with those who follow the image.
pub(super) const ENTRY: usize = 512;
/// What an ACL takes beside its texts: its record, its places in the image's three orders, and the authorizer's rule.
const ACL: usize = 896;
/// What a value in an entry takes beside its texts.
const VALUE: usize = 128;

pub(super) fn of_acl(record: &AccessControlEntryRecord) -> usize {
    ACL + record.resource_name.len() + record.principal.len() + record.host.len()
}

pub(super) fn of_scram(record: &UserScramCredentialRecord) -> usize {
    ENTRY + 2 * record.name.len() + record.salt.len() + record.stored_key.len() + record.server_key.len()
}

pub(crate) fn of_token(record: &DelegationTokenRecord) -> usize {
    let renewers: usize = record.renewers.iter().map(|name| VALUE + name.len()).sum();
    ENTRY + record.owner.len() + record.requester.len() + 2 * record.token_id.len() + renewers
}

/// With the name of its resource, which its record in a snapshot repeats.
pub(super) fn of_config(resource: &ConfigResource, name: &str, value: &str) -> usize {
    VALUE + resource.name.len() + name.len() + value.len()
}

/// A resource with everything that is configured for it.
pub(crate) fn of_configs(resource: &ConfigResource, configs: &Configs) -> usize {
    ENTRY + configs.iter().map(|(name, value)| of_config(resource, name, value)).sum::<usize>()
}

/// With whom it limits, as its record has that.
pub(super) fn of_quota(entity: &QuotaEntity, key: &str) -> usize {
    let parts = entity.0.iter().map(|(kind, name)| VALUE + kind.len() + name.as_ref().map_or(0, |name| name.len()));
    VALUE + key.len() + parts.sum::<usize>()
}
