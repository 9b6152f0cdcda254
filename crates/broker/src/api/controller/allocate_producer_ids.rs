//! AllocateProducerIds (67), version 0: gives a broker a block of producer ids (KIP-730).

use metadata::controller::AllocateProducerIds;
use metadata::{Answer, Command};
use wire::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};

use crate::request::Context;

pub(crate) async fn handle(context: Context, request: AllocateProducerIdsRequest) -> AllocateProducerIdsResponse {
    let command = AllocateProducerIds { broker_id: request.broker_id, broker_epoch: request.broker_epoch };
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
