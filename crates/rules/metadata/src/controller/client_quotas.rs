//! Sets and removes client quotas (AlterClientQuotas, key 49; KIP-546).
//!
//! Each entry names an entity and changes some of its quotas atomically. The rules are those of Kafka's
//! `ClientQuotaControlManager`, with three differences. An entity that appears twice in a request stays unchanged. NaN
//! is rejected, while Kafka accepts it. An `ip` must be an address, because each node could resolve a host name
//! differently.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use internal_records::client_quota_record::Entity;
use internal_records::{ClientQuotaRecord, MetadataRecord};
use types::{ErrorCode, Str};

use super::draft::Draft;
use crate::Refusal;
use crate::image::quota::{CLIENT_ID, IP, USER};
use crate::image::{QuotaEntity, QuotaKey};

/// The maximum number of quotas that one request may change.
pub const MAX_QUOTA_CHANGES_PER_REQUEST: usize = 10_000;

/// The tolerance within which a value counts as an integer.
const ROUNDING: f64 = 1e-6;

/// Sets and removes client quotas.
#[derive(Clone, Debug, PartialEq)]
pub struct AlterClientQuotas {
    /// The changes, by entity.
    pub entries: Vec<QuotaChanges>,
    /// Validates the request without applying it.
    pub validate_only: bool,
}

/// The quota changes of one entity.
#[derive(Clone, Debug, PartialEq)]
pub struct QuotaChanges {
    /// The entity to which the quotas apply.
    pub entity: QuotaEntity,
    /// Quota keys with their new values; `None` removes the quota.
    pub changes: Vec<(Str, Option<f64>)>,
}

/// The result for one entity.
#[derive(Clone, Debug, PartialEq)]
pub struct AlteredQuotas {
    /// The entity.
    pub entity: QuotaEntity,
    /// Success, or the error.
    pub result: Result<(), Refusal>,
}

/// Returns one result for each distinct entity, in sorted order. An invalid entity does not affect the others, but a
/// request with too many changes fails for all. `draft` collects the records to write. With `validate_only`, they are
/// discarded at the end, by rolling it back to the position that `mark` has returned.
pub(super) fn alter(draft: &mut Draft<'_>, command: AlterClientQuotas) -> Vec<AlteredQuotas> {
    let before = draft.mark();
    let change_count: usize = command.entries.iter().map(|entry| entry.changes.len()).sum();

    // An entity that appears more than once has `None` in place of its changes.
    let mut entities: BTreeMap<QuotaEntity, Option<Vec<_>>> = BTreeMap::new();
    for QuotaChanges { entity, changes } in command.entries {
        entities.entry(entity).and_modify(|earlier| *earlier = None).or_insert(Some(changes));
    }

    let mut results = Vec::with_capacity(entities.len());
    for (entity, changes) in entities {
        let result = match changes {
            _ if change_count > MAX_QUOTA_CHANGES_PER_REQUEST => {
                let message = "Unable to perform excessively large batch operation.";
                Err(Refusal::new(ErrorCode::PolicyViolation, message))
            }
            None => invalid(format!("Ignoring duplicate entity: {entity}")),
            Some(changes) => alter_one(draft, &entity, changes),
        };
        results.push(AlteredQuotas { entity, result });
    }

    if command.validate_only {
        draft.roll_back(before);
    }
    results
}

fn invalid(message: String) -> Result<(), Refusal> {
    Err(Refusal::new(ErrorCode::InvalidRequest, message))
}

/// Validates all changes of one entity, and only then writes those that differ from the stored quotas.
fn alter_one(draft: &mut Draft<'_>, entity: &QuotaEntity, changes: Vec<(Str, Option<f64>)>) -> Result<(), Refusal> {
    // Apache Kafka stores entities that are invalid here, such as a host name. Their quotas can be removed.
    if !draft.image().client_quotas().contains_key(entity) || changes.iter().any(|(_, value)| value.is_some()) {
        check_entity(entity)?;
    }

    let mut seen = BTreeSet::new();
    for (key, value) in &changes {
        if !seen.insert(key) {
            return invalid(format!("Duplicate quota key {key}: the quotas of {entity} were not changed"));
        }
        if let Some(value) = value {
            check_value(entity, key, *value)?;
        }
    }

    for (key, value) in changes {
        let present = draft.image().client_quotas().get(entity).and_then(|quotas| quotas.get(&key)).copied();
        if present != value {
            draft.push(record(entity, &key, value));
        }
    }
    Ok(())
}

/// An entity maps each of its types to a name, or to `None` for the default of that type.
fn check_entity(entity: &QuotaEntity) -> Result<(), Refusal> {
    if entity.0.is_empty() {
        return invalid("Invalid empty client quota entity".to_owned());
    }
    for (kind, name) in &entity.0 {
        if ![USER, CLIENT_ID, IP].contains(&kind.as_str()) {
            return invalid(format!("Unhandled client quota entity type: {kind}"));
        }
        if name.as_ref().is_some_and(|name| name.is_empty()) {
            return invalid(format!("Empty {kind} not supported"));
        }
    }
    match entity.0.get(IP) {
        Some(_) if entity.0.len() > 1 => {
            invalid("Invalid quota entity combination: an ip cannot be combined with a user or a client-id".to_owned())
        }
        Some(Some(address)) if address.parse::<IpAddr>().is_err() => {
            invalid(format!("{address} is not a valid IP address."))
        }
        _ => Ok(()),
    }
}

/// Checks that the key applies to this kind of entity, and that the value fits the key's type.
fn check_value(entity: &QuotaEntity, name: &str, value: f64) -> Result<(), Refusal> {
    // An IP address can have only the connection rate, and users and client ids only the other keys.
    let of_address = entity.0.contains_key(IP);
    let Some(key) = QuotaKey::named(name).filter(|key| key.is_of_addresses() == of_address) else {
        return invalid(format!("Invalid configuration key {name}"));
    };
    // NaN compares as false with everything, so it needs its own check.
    if value.is_nan() || value <= 0.0 {
        return invalid(format!("Quota {name} must be greater than 0"));
    }

    // The protocol sends every quota as a float, but the byte rates and the connection rate are integers.
    let (maximum, kind) = match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => (i64::MAX as f64, "a LONG"),
        QuotaKey::ConnectionCreationRate => (f64::from(i32::MAX), "an INT"),
        QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => return Ok(()),
    };
    if value > maximum {
        return invalid(format!("Proposed value for {name} is too large for {kind}."));
    }
    if value % 1.0 > ROUNDING {
        return invalid(format!("{name} cannot be a fractional value."));
    }
    Ok(())
}

/// The record that sets one quota, or removes it if `value` is `None`. `detached` copies a text out of the request's
/// buffer.
fn record(entity: &QuotaEntity, key: &Str, value: Option<f64>) -> MetadataRecord {
    let parts = entity.0.iter().map(|(kind, name)| Entity {
        entity_type: kind.detached(),
        entity_name: name.as_ref().map(Str::detached),
        ..Default::default()
    });
    MetadataRecord::ClientQuota(ClientQuotaRecord {
        entity: parts.collect(),
        key: key.detached(),
        value: value.unwrap_or(0.0),
        remove: value.is_none(),
        ..Default::default()
    })
}
