//! GetTelemetrySubscriptions (71) and PushTelemetry (72), version 0: client metrics (KIP-714).
//!
//! Both are advertised only while a subscription exists, so that clients send neither to other clusters.
//! Authorization: none, as in Kafka. Only the metrics that a subscription requests from the sender are stored.

use std::net::IpAddr;

use broker_state::telemetry::{Sender, Subscription};
use request_path::request::Context;
use types::Uuid;
use wire::{
    Api, GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, PushTelemetryRequest,
    PushTelemetryResponse,
};

/// Is this API omitted from ApiVersions now?
pub(super) fn is_hidden(context: &Context, api: Api) -> bool {
    matches!(api, Api::GetTelemetrySubscriptions | Api::PushTelemetry)
        && !Subscription::exists_in(&context.node.cluster.image())
}

pub(crate) async fn get_subscriptions(
    context: Context,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let node = &context.node;
    // A new client sends the zero id, and the broker assigns one.
    let id = request.client_instance_id;
    let sender = sender(&context, if id.is_zero() { Uuid::from_random(node.random.next_16()) } else { id });
    let result = node.broker().telemetry.subscribe(&node.cluster.image(), &sender, node.clock.monotonic());
    result.unwrap_or_else(|code| GetTelemetrySubscriptionsResponse { error_code: code.code(), ..Default::default() })
}

pub(crate) async fn push(context: Context, request: PushTelemetryRequest) -> PushTelemetryResponse {
    let node = &context.node;
    let sender = sender(&context, request.client_instance_id);
    let telemetry = &node.broker().telemetry;
    let work = &node.memory.work;
    let push = || telemetry.push(&node.cluster.image(), &sender, &request, node.clock.monotonic(), node.clock.now_ms());
    // If a push can decompress to more than the limit for small work, it runs as large work, which one thread does at a
    // time.
    let code =
        if telemetry.max_push_bytes <= work.small_limit().decompressed_bytes() { push() } else { work.run_large(push) };
    PushTelemetryResponse { error_code: code.code(), ..Default::default() }
}

/// The client's attributes, against which the patterns of subscriptions are matched. The software is "unknown" unless
/// the client has reported it in ApiVersions. An IPv4 address that is mapped into IPv6 appears as IPv4.
fn sender(context: &Context, instance_id: Uuid) -> Sender {
    Sender {
        instance_id,
        principal: context.principal().map(ToString::to_string).unwrap_or_default(),
        client_id: context.client_id().to_owned(),
        software_name: context.session.software().unwrap_or("unknown").to_owned(),
        software_version: context.session.software_version().unwrap_or("unknown").to_owned(),
        address: match context.host().to_canonical() {
            IpAddr::V4(address) => address.to_string(),
            // Java's form, which patterns are written for, has all eight groups.
            IpAddr::V6(address) => address.segments().map(|segment| format!("{segment:x}")).join(":"),
        },
        port: context.session.port(),
    }
}
