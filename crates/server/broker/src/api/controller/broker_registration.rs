//! BrokerRegistration (62), versions 0–4: a broker process registers and gets its broker epoch (KIP-631).
//!
//! Version notes: 2+ log directories; 3+ the epoch of a clean shutdown; 4 features whose lowest level is 0.

use metadata::controller::RegisterBroker;
use metadata::image::{Endpoint, FeatureRange};
use metadata::{Answer, Command};
use observe::RateLimitedLog;
use request_path::request::Context;
use types::ErrorCode;
use wire::{BrokerRegistrationRequest, BrokerRegistrationResponse};

/// The limit on one node's listeners, features or log directories, which the metadata log stores permanently.
pub(super) const MAX_ENTRIES: usize = 1_000;

/// Submits the registration to the controller. The sender needs ClusterAction on the cluster.
pub(crate) async fn handle(context: Context, request: BrokerRegistrationRequest) -> BrokerRegistrationResponse {
    let rejected = |code: ErrorCode| BrokerRegistrationResponse { error_code: code.code(), ..Default::default() };
    if let Err(code) = context.require_cluster_action() {
        return rejected(code);
    }
    // Vltava does not support the migration from ZooKeeper.
    if request.is_migrating_zk_broker {
        return rejected(ErrorCode::BrokerIdNotRegistered);
    }
    if request.listeners.len().max(request.features.len()).max(request.log_dirs.len()) > MAX_ENTRIES {
        return rejected(ErrorCode::InvalidRegistration);
    }

    // The metadata keeps these strings, so `detached` copies them out of the request's buffer.
    let endpoints = request.listeners.iter().map(|listener| Endpoint {
        listener: listener.name.detached(),
        host: listener.host.detached(),
        port: listener.port,
        security_protocol: listener.security_protocol,
    });
    let features = request.features.iter().map(|feature| FeatureRange {
        name: feature.name.detached(),
        minimum: feature.min_supported_version,
        maximum: feature.max_supported_version,
    });

    // In a tagged field, a Vltava broker can name the epoch of the registration that it replaces. The controller
    // rejects the request if another process has registered since, so that the delayed request of a dead process cannot
    // displace its successor.
    let replacement = request.replacement();
    // The controller's thread fills in `next_offset`, the position in the metadata log, when it runs the command.
    let command = RegisterBroker {
        broker_id: request.broker_id,
        cluster_id: request.cluster_id,
        incarnation_id: request.incarnation_id,
        endpoints: endpoints.collect(),
        features: features.collect(),
        rack: request.rack.map(|rack| rack.detached()),
        log_dirs: request.log_dirs,
        previous_broker_epoch: request.previous_broker_epoch,
        next_offset: 0,
    };
    let command = match replacement {
        // The broker's previous process did not shut down cleanly, but its logs pass their checks. Elections that
        // compare the replicas' logs then trust them as after a clean shutdown.
        Some(replaced) if replaced.is_intact == Some(1) => Command::ReplaceIntactBroker(command, replaced.broker_epoch),
        Some(replaced) => Command::ReplaceBroker(command, replaced.broker_epoch),
        None => Command::RegisterBroker(command),
    };

    // `submit` waits for the controller's decision, and `pick` extracts this command's result from it.
    let pick = |answer| if let Answer::RegisterBroker(result) = answer { Some(result) } else { None };
    match super::submit(&context, command, pick).await {
        Ok(broker_epoch) => BrokerRegistrationResponse { broker_epoch, ..Default::default() },
        // This only redirects the broker to the active controller, so it is not logged.
        Err(refusal) if refusal.code == ErrorCode::NotController => rejected(refusal.code),
        Err(refusal) => {
            // The response has no field for the reason. `left_out` counts the lines that the rate limit has suppressed.
            static LINE: RateLimitedLog = RateLimitedLog::new();
            LINE.log(context.node.clock.monotonic(), |left_out| {
                tracing::warn!(
                    broker = request.broker_id,
                    reason = refusal.message.as_str(),
                    left_out,
                    "rejected a broker's registration"
                );
            });
            rejected(refusal.code)
        }
    }
}
