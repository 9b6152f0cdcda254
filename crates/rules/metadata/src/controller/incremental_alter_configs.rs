//! Sets, deletes, appends to or subtracts from individual configs (IncrementalAlterConfigs, key 44).
//!
//! Append and subtract apply to keys whose value is a list. If the key is not set, they start from its default.

use std::collections::BTreeSet;

use types::{ErrorCode, Str};

use super::alter_configs::{AlterConfigsResult, alter_each};
use super::draft::Draft;
use crate::Refusal;
use crate::image::ConfigResource;

/// Changes individual configs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncrementalAlterConfigs {
    /// The resources.
    pub resources: Vec<ResourceChanges>,
    /// Validates the request without applying it.
    pub validate_only: bool,
}

/// Changes of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceChanges {
    /// The resource.
    pub resource: ConfigResource,
    /// Its changes, each for a different key.
    pub changes: Vec<ConfigChange>,
}

/// One change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigChange {
    /// The key.
    pub name: Str,
    /// The operation.
    pub operation: ConfigOperation,
    /// The value; for a removal none is needed.
    pub value: Option<Str>,
}

/// An operation on a config key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigOperation {
    /// Sets the value.
    Set,
    /// Reverts the key to its default.
    Delete,
    /// Adds elements to the list.
    Append,
    /// Removes elements from the list.
    Subtract,
}

impl ConfigOperation {
    /// The operation with Kafka's code.
    pub fn from_code(code: i8) -> Option<ConfigOperation> {
        match code {
            0 => Some(ConfigOperation::Set),
            1 => Some(ConfigOperation::Delete),
            2 => Some(ConfigOperation::Append),
            3 => Some(ConfigOperation::Subtract),
            _ => None,
        }
    }

    /// Applies the operation with `value` to the present value of a key. Returns `None` if the key is deleted.
    pub fn applied(self, present: &str, value: &str) -> Option<String> {
        let mut elements: Vec<&str> = present.split(',').filter(|element| !element.is_empty()).collect();
        match self {
            ConfigOperation::Set => return Some(value.to_owned()),
            ConfigOperation::Delete => return None,
            ConfigOperation::Append => {
                let mut listed: BTreeSet<&str> = elements.iter().copied().collect();
                elements.extend(value.split(',').filter(|element| listed.insert(element)));
            }
            ConfigOperation::Subtract => {
                let subtracted: BTreeSet<&str> = value.split(',').collect();
                elements.retain(|element| !subtracted.contains(element));
            }
        }
        Some(elements.join(","))
    }
}

/// Returns one result for each resource. The closure turns the operations into new values, and `alter_each` validates
/// and writes those.
pub(super) fn alter(draft: &mut Draft<'_>, command: IncrementalAlterConfigs) -> Vec<AlterConfigsResult> {
    let entries: Vec<_> = command.resources.into_iter().map(|entry| (entry.resource, entry.changes)).collect();
    alter_each(draft, entries, command.validate_only, |draft, resource, changes| {
        let mut seen = BTreeSet::new();
        if let Some(duplicate) = changes.iter().find(|change| !seen.insert(&change.name)) {
            let message = format!("Configuration '{}' appears more than once in the request.", duplicate.name);
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        changes.iter().map(|change| Ok((change.name.clone(), new_value(draft, resource, change)?))).collect()
    })
}

/// The key's value after the operation. `None` removes the key. `draft` has the controller's options, and the metadata
/// image with the records of the current request applied.
fn new_value(draft: &Draft<'_>, resource: &ConfigResource, change: &ConfigChange) -> Result<Option<Str>, Refusal> {
    if change.operation == ConfigOperation::Delete {
        return Ok(None);
    }
    let Some(value) = &change.value else {
        let message = format!("Configuration '{}' has no value.", change.name);
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    };
    if change.operation == ConfigOperation::Set {
        return Ok(Some(value.clone()));
    }

    // `rules` has the types and the defaults of the keys for each kind of resource.
    let rules = &draft.options().configs;
    if !rules.is_list(resource.kind, &change.name) {
        let message =
            format!("Configuration '{}' is not a list, so it does not support APPEND or SUBTRACT.", change.name);
        return Err(Refusal::new(ErrorCode::InvalidConfig, message));
    }

    let present = draft.image().config(resource, &change.name).cloned();
    let present = present.or_else(|| rules.default_value(resource.kind, &change.name)).unwrap_or_default();
    Ok(change.operation.applied(&present, value).map(Str::from))
}
