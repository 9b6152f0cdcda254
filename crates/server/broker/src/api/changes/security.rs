//! Changes of ACLs, SCRAM credentials and quotas. Of a credential, only the mechanism and the iterations are recorded.
//!
//! The change history is the cluster's audit log. Before a request is handled, `describe` adds the changes that it
//! wants to `pending`, each under a key. Afterwards, `settle` records them with the error codes of the response.

use activity_reports::changes::{Change, action, kind};
use metadata::image::{QuotaEntity, ScramKey};
use request_path::request::{Context, PendingChanges};
use security::{Granted, PatternType, Permission, ResourceType};
use types::{ErrorCode, Str};
use wire::{AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest};

use super::Administrative;

const ACL: &str = "acl";
const ANY: &str = "any";

/// The history's text for an ACL or a filter, such as "ALLOW WRITE on Topic orders from host *". The codes are those of
/// the permission, the operation, the resource's type and the pattern's type. `from_code` gives `None` for a filter's
/// "any".
fn acl_text([permission, operation, resource_type, pattern]: [i8; 4], name: &str, host: &str) -> String {
    let permission = match Permission::from_code(permission) {
        Some(Permission::Allow) => "ALLOW",
        Some(Permission::Deny) => "DENY",
        None => "ALLOW or DENY",
    };
    let operation = match Granted::from_code(operation) {
        Some(Granted::All) => "ALL",
        Some(Granted::One(operation)) => operation.name(),
        None => "any operation",
    };
    let resource_type = ResourceType::from_code(resource_type).map_or("resource", ResourceType::name);
    let pattern = if PatternType::from_code(pattern) == Some(PatternType::Prefixed) { "with prefix " } else { "" };
    format!("{permission} {operation} on {resource_type} {pattern}{name} from host {host}")
}

impl Administrative for CreateAclsRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        for (index, acl) in self.creations.iter().enumerate() {
            // The results have the order of the request, so the index is the key under which `settle` finds the change.
            // `None` means that the request has more changes than the history records.
            let Some(change) = pending.change(&index.to_string(), action::CREATE, kind::ACL, &acl.principal) else {
                return;
            };
            let codes = [acl.permission_type, acl.operation, acl.resource_type, acl.resource_pattern_type];
            // `set` takes a key with its values before and after the change.
            change.set(ACL, None, Some(acl_text(codes, &acl.resource_name, &acl.host)));
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        for (index, result) in response.results.iter().enumerate() {
            pending.settle(&index.to_string(), result.error_code);
        }
    }
}

/// A filter is recorded only if it fails. Otherwise each ACL that it has removed is.
impl Administrative for DeleteAclsRequest {
    fn describe(&self, _: &Context, pending: &mut PendingChanges) {
        for (index, filter) in self.filters.iter().enumerate() {
            let principal = filter.principal_filter.as_deref().unwrap_or(ANY);
            let Some(change) = pending.change(&index.to_string(), action::DELETE, kind::ACL, principal) else { return };

            let codes =
                [filter.permission_type, filter.operation, filter.resource_type_filter, filter.pattern_type_filter];
            let name = filter.resource_name_filter.as_deref().unwrap_or(ANY);
            change.set(ACL, Some(acl_text(codes, name, filter.host_filter.as_deref().unwrap_or(ANY))), None);
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        for (index, result) in response.filter_results.iter().enumerate() {
            if result.error_code != 0 {
                pending.settle(&index.to_string(), result.error_code);
            }
            for acl in &result.matching_acls {
                let mut change = Change::new(action::DELETE, kind::ACL, &acl.principal);
                let codes = [acl.permission_type, acl.operation, acl.resource_type, acl.pattern_type];
                change.set(ACL, Some(acl_text(codes, &acl.resource_name, &acl.host)), None);
                pending.record(change, acl.error_code);
            }
        }
        // The remaining changes are the filters that succeeded. This error code discards them, unless the request was
        // sent to a controller more than once, in which case they are recorded as unconfirmed.
        pending.settle_all(ErrorCode::ResourceNotFound.code());
    }
}

impl Administrative for AlterUserScramCredentialsRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        let image = context.node.cluster.image();
        // `iterations` is `None` for a deletion. The response has one result per user, so the user is the key. A user's
        // mechanisms therefore share one change, which keeps the first action.
        let mut add = |action: &str, user: &Str, mechanism: i8, iterations: Option<i32>| {
            // A request can record only a limited number of changes, and further ones give `None`.
            let Some(change) = pending.change(user, action, kind::USER, &format!("User:{user}")) else { return };
            // `ScramCredential` wraps the metadata record that stores it.
            let stored = image.scram_credentials().get(&ScramKey { user: user.clone(), mechanism });
            // Kafka's code 1 is SHA-256, and 2 is SHA-512. The controller rejects any other.
            let key = if mechanism == 1 { "SCRAM-SHA-256" } else { "SCRAM-SHA-512" };

            let text = |iterations: i32| format!("{iterations} iterations");
            // This records the values before and after. Unlike `set`, it keeps a key whose two values are equal, as
            // after a new password.
            change.set_requested(key, stored.map(|credential| text(credential.0.iterations)), iterations.map(text));
        };

        for upsertion in &self.upsertions {
            add("set-password", &upsertion.name, upsertion.mechanism, Some(upsertion.iterations));
        }
        for deletion in &self.deletions {
            add("delete", &deletion.name, deletion.mechanism, None);
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        for result in &response.results {
            pending.settle(&result.user, result.error_code);
        }
    }
}

impl Administrative for AlterClientQuotasRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        let image = context.node.cluster.image();
        for entry in self.entries.iter().filter(|_| !self.validate_only) {
            let entity = entity(&mut entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name)));
            let key = entity.to_string();
            // A quota for a user alone is named like that user's principal, so that a search of the history by that
            // name finds its quotas too.
            let name = match entity.0.first_key_value() {
                Some((kind, Some(user))) if kind.as_str() == "user" && entity.0.len() == 1 => format!("User:{user}"),
                _ => key.clone(),
            };
            let Some(change) = pending.change(&key, action::ALTER, kind::QUOTA, &name) else { return };

            let stored = image.client_quotas().get(&entity);
            for operation in &entry.ops {
                let before = stored.and_then(|quotas| quotas.get(&operation.key)).map(f64::to_string);
                change.set_requested(&operation.key, before, (!operation.remove).then(|| operation.value.to_string()));
            }
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        for entry in &response.entries {
            let entity = entity(&mut entry.entity.iter().map(|part| (&part.entity_type, &part.entity_name)));
            pending.settle(&entity.to_string(), entry.error_code);
        }
    }
}

/// The entity from its pairs of type and name. A name of `None` means the default of that type.
fn entity(parts: &mut dyn Iterator<Item = (&Str, &Option<Str>)>) -> QuotaEntity {
    QuotaEntity(parts.map(|(kind, name)| (kind.clone(), name.clone())).collect())
}
