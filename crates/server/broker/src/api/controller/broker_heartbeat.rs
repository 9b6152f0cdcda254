//! BrokerHeartbeat (63), versions 0–2: a broker renews its session, and asks to be unfenced or to shut down (KIP-631).
//!
//! Version notes: 1+ offline log directories; 2 cordoned ones.

use controller_client::controller_link::report_tag;
use metadata::controller::BrokerHeartbeat;
use metadata::{Answer, Command};
use request_path::request::Context;
use wire::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

pub(crate) async fn handle(context: Context, request: BrokerHeartbeatRequest) -> BrokerHeartbeatResponse {
    if let Err(code) = context.require_cluster_action() {
        return BrokerHeartbeatResponse { error_code: code.code(), ..Default::default() };
    }

    // The connection's first heartbeat attaches it to the broker, as a sign that the broker is alive. If a broker
    // closes all such connections, it is fenced without waiting for its session to expire.
    context.session.peer().shows_presence(|| context.node.liveness.attach(request.broker_id));
    // In a tagged field, a Vltava broker can report on its replicas that have no leader, so that the controller can
    // compare their logs before it elects one.
    let report = report_tag::read(&request);
    // The controller's thread fills in `next_offset`, the position in the metadata log, when it runs the command.
    let command = BrokerHeartbeat {
        broker_id: request.broker_id,
        broker_epoch: request.broker_epoch,
        current_metadata_offset: request.current_metadata_offset,
        want_fence: request.want_fence,
        want_shut_down: request.want_shut_down,
        offline_log_dirs: request.offline_log_dirs,
        cordoned_log_dirs: request.cordoned_log_dirs,
        next_offset: 0,
    };

    // `submit` runs the command on this node's controller, and `pick` extracts its result from the enum of all results.
    let pick = |answer| if let Answer::BrokerHeartbeat(result) = answer { Some(result) } else { None };
    match super::submit(&context, Command::heartbeat(command, report), pick).await {
        Ok(reply) => BrokerHeartbeatResponse {
            is_caught_up: reply.is_caught_up,
            is_fenced: reply.is_fenced,
            should_shut_down: reply.should_shut_down,
            ..Default::default()
        },
        Err(refusal) => BrokerHeartbeatResponse { error_code: refusal.code.code(), ..Default::default() },
    }
}
