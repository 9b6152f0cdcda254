//! What entries take in memory. Topics, partitions and nodes have limits of their own; of everything else a cluster can have any number.

use records::{AccessControlEntryRecord, DelegationTokenRecord, UserScramCredentialRecord};

use super::{ConfigResource, Configs, QuotaEntity};

/// What an entry takes beside its texts: its place in the image and its places with those who follow the image.
const ENTRY: usize = 512;
/// What a value in an entry takes beside its texts.
const VALUE: usize = 128;

pub(super) fn of_acl(record: &AccessControlEntryRecord) -> usize {
    ENTRY + record.resource_name.len() + record.principal.len() + record.host.len()
}

pub(super) fn of_scram(record: &UserScramCredentialRecord) -> usize {
    ENTRY + 2 * record.name.len() + record.salt.len() + record.stored_key.len() + record.server_key.len()
}

pub(super) fn of_token(record: &DelegationTokenRecord) -> usize {
    let renewers: usize = record.renewers.iter().map(|name| VALUE + name.len()).sum();
    ENTRY + record.owner.len() + record.requester.len() + 2 * record.token_id.len() + renewers
}

/// A resource without what is configured for it.
pub(super) fn of_resource(resource: &ConfigResource) -> usize {
    ENTRY + resource.name.len()
}

pub(super) fn of_config(name: &str, value: &str) -> usize {
    VALUE + name.len() + value.len()
}

/// A resource with everything that is configured for it.
pub(super) fn of_configs(resource: &ConfigResource, configs: &Configs) -> usize {
    of_resource(resource) + configs.iter().map(|(name, value)| of_config(name, value)).sum::<usize>()
}

/// Whom quotas limit, without the quotas.
pub(super) fn of_entity(entity: &QuotaEntity) -> usize {
    let parts = entity.0.iter().map(|(kind, name)| VALUE + kind.len() + name.as_ref().map_or(0, |name| name.len()));
    ENTRY + parts.sum::<usize>()
}

pub(super) fn of_quota(key: &str) -> usize {
    VALUE + key.len()
}
