//! AlterClientQuotas (49), versions 0–1: sets and removes the quotas of users, clients and addresses (KIP-546).
//!
//! Behaviour: each entity gets its own result. If one of its changes is rejected, none of them is applied.
//! Authorization: AlterConfigs on the cluster.

use metadata::controller::{AlterClientQuotas, QuotaChanges};
use metadata::image::QuotaEntity;
use metadata::{Answer, Command};
use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::alter_client_quotas_request::Entry;
use wire::alter_client_quotas_response::{Entity as ResultEntity, Entry as ResultEntry};
use wire::{AlterClientQuotasRequest, AlterClientQuotasResponse};

pub(crate) async fn handle(context: Context, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let entries: Vec<QuotaChanges> = request.entries.into_iter().map(read).collect();
    // The entries move into the command, so keep their entities for an error response.
    let entities: Vec<QuotaEntity> = entries.iter().map(|entry| entry.entity.clone()).collect();
    let refuse_all = |code: ErrorCode, message: &'static str| {
        let results = entities.into_iter().map(|entity| result_entry(entity, code, Some(message.into())));
        AlterClientQuotasResponse { entries: results.collect(), ..AlterClientQuotasResponse::default() }
    };

    if !context.allows(Operation::AlterConfigs, Resource::CLUSTER) {
        return refuse_all(ErrorCode::ClusterAuthorizationFailed, "Cluster authorization failed.");
    }

    let command = AlterClientQuotas { entries, validate_only: request.validate_only };
    // A broker forwards the request before this handler runs. `ask_controller` submits the command to this node's
    // controller and waits for its commit, or returns the error of a failed forwarding.
    match context.ask_controller(Command::AlterClientQuotas(command)).await {
        Ok(Answer::AlterClientQuotas(altered)) => {
            let entries = altered.into_iter().map(|altered| match altered.result {
                Ok(()) => result_entry(altered.entity, ErrorCode::None, None),
                Err(refusal) => result_entry(altered.entity, refusal.code, Some(refusal.message)),
            });
            AlterClientQuotasResponse { entries: entries.collect(), ..AlterClientQuotasResponse::default() }
        }
        // Only a bug can make the controller return the result of another command.
        Ok(_) => refuse_all(ErrorCode::UnknownServerError, "The controller returned an unexpected response."),
        // The controller has returned no decision, for example because it is not the active one (NOT_CONTROLLER).
        Err(code) => refuse_all(code, code.name()),
    }
}

/// Converts an entry for the controller. A change without a value removes the quota.
fn read(entry: Entry) -> QuotaChanges {
    QuotaChanges {
        entity: QuotaEntity(entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name)).collect()),
        changes: entry.ops.into_iter().map(|op| (op.key, (!op.remove).then_some(op.value))).collect(),
    }
}

fn result_entry(entity: QuotaEntity, code: ErrorCode, message: Option<Str>) -> ResultEntry {
    let parts = entity.0.into_iter().map(|(entity_type, entity_name)| ResultEntity {
        entity_type,
        entity_name,
        ..ResultEntity::default()
    });
    ResultEntry { entity: parts.collect(), error_code: code.code(), error_message: message, ..ResultEntry::default() }
}
