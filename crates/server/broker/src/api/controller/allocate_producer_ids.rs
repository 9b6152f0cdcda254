//! AllocateProducerIds (67), version 0: gives a broker a block of producer ids (KIP-730).
//!
//! A request with one of Vltava's tagged fields does something else instead. It changes a mirror, which copies topics
//! from another cluster, records which object store the cluster uses, or calls the balancer, which moves replicas
//! between brokers.

use metadata::controller::AllocateProducerIds;
use metadata::image::StoreClaim;
use metadata::{Answer, Command, Refusal};
use request_path::request::Context;
use types::ErrorCode;
use wire::{AllocateProducerIdsRequest, AllocateProducerIdsResponse, MirrorReport};

pub(crate) async fn handle(context: Context, request: AllocateProducerIdsRequest) -> AllocateProducerIdsResponse {
    // Each of the three helpers checks ClusterAction itself.
    if request.has_mirror_update() {
        let result = update_mirror(&context, &request).await;
        let error_code = super::code_of(&result);
        let error_message = result.err().map(|refusal| refusal.message).unwrap_or_default();
        let mut response = AllocateProducerIdsResponse { error_code, ..Default::default() };
        // The response has no field for a message, so the report carries it. The report's presence also shows the
        // broker that this controller supports mirrors.
        response.set_mirror_report(&MirrorReport { error_code, error_message, ..Default::default() });
        return response;
    }

    if let Some(text) = request.store_claim() {
        let error_code = super::code_of(&remember_store(&context, text).await);
        return AllocateProducerIdsResponse { error_code, ..Default::default() };
    }

    if let Some(json) = request.balancer_call() {
        let mut response = AllocateProducerIdsResponse::default();
        match call_balancer(&context, json) {
            Ok(status) => response.set_balancer_status(status),
            Err(code) => response.error_code = code.code(),
        }
        return response;
    }

    let command = AllocateProducerIds { broker_id: request.broker_id, broker_epoch: request.broker_epoch };
    // `submit` checks ClusterAction, and `pick` extracts this command's result from the controller's answer.
    let pick = |answer| if let Answer::AllocateProducerIds(result) = answer { Some(result) } else { None };
    let result = super::submit(&context, Command::AllocateProducerIds(command), pick).await;
    let (producer_id_start, producer_id_len) = result.as_ref().map_or((0, 0), |block| (block.first, block.length));
    AllocateProducerIdsResponse {
        error_code: super::code_of(&result),
        producer_id_start,
        producer_id_len,
        ..Default::default()
    }
}

/// Passes a broker's call, which may have its load report, to the balancer. Returns the balancer's status as JSON.
fn call_balancer(context: &Context, json: &[u8]) -> Result<Vec<u8>, ErrorCode> {
    context.require_cluster_action()?;
    if !context.node.kraft.is_active_here() {
        return Err(ErrorCode::NotController);
    }
    let call = tasks::block_in_place(|| serde_json::from_slice(json)).map_err(|_| ErrorCode::InvalidRequest)?;
    serde_json::to_vec(&context.node.balancer.respond(call)).map_err(|_| ErrorCode::UnknownServerError)
}

/// Records in the metadata log which object store the cluster uses. `text` is the encoded claim to that store.
async fn remember_store(context: &Context, text: &[u8]) -> Result<(), Refusal> {
    context.require_cluster_action().map_err(|code| Refusal::new(code, ""))?;
    let claim = std::str::from_utf8(text).ok().and_then(StoreClaim::decode);
    let claim = claim.ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, ""))?;
    // The command returns no data, so its answer is `NoOp`.
    let pick = |answer| if let Answer::NoOp(result) = answer { Some(result) } else { None };
    super::submit(context, Command::RememberStore(Box::new(claim)), pick).await
}

/// Submits a broker's change of a mirror to the controller. It returns no data, so its answer is `NoOp`.
async fn update_mirror(context: &Context, request: &AllocateProducerIdsRequest) -> Result<(), Refusal> {
    context
        .require_cluster_action()
        .map_err(|code| Refusal::new(code, "the brokers' principal needs ClusterAction"))?;
    let update = request.mirror_update().map_err(|error| Refusal::new(ErrorCode::InvalidRequest, error.to_string()))?;
    let pick = |answer| if let Answer::NoOp(result) = answer { Some(result) } else { None };
    super::submit(context, Command::UpdateMirror(Box::new(update)), pick).await
}
