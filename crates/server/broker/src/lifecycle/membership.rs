//! A node's membership in the cluster: its registrations, the broker's heartbeats, and its controlled shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_state::node::Node;
use conditions::Raiser;
use conditions::table::nodes::{BROKER_UNREGISTERED, CONTROLLER_FAILING};
use controller::kraft::ActiveController;
use metadata::controller::{
    BrokerHeartbeat, Completeness, HeartbeatReply, LogReport, RegisterBroker, RegisterController, balancer_feature,
};
use metadata::image::{Endpoint, FeatureRange};
use metadata::private_features::{self, OLD_PASSWORDS, REVOCATION_LISTS};
use metadata::{Answer, ClusterImage, Command, Refusal};
use metadata_files::format::controller_endpoints;
use replica_manager::directories::is_electable;
use replica_manager::schemas;
use types::{Backoff, ErrorCode, Uuid};

use super::advertised::advertised;
use super::{log_report, run_record};

/// The pause between requests while the broker waits for its state to change. New metadata ends the pause early.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The controller logs each rejected duplicate, so those attempts are further apart.
const DUPLICATE_INTERVAL: Duration = Duration::from_millis(900);
/// A controlled shutdown gives up if no controller responds to a heartbeat within this time.
const SHUTDOWN_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// Failures that pass by themselves: a full queue, a full disk, a change of the controller.
const RETRIABLE: [ErrorCode; 3] = [ErrorCode::RequestTimedOut, ErrorCode::KafkaStorageError, ErrorCode::NotController];

/// Registers this controller's listeners and features (KIP-919).
/// Returns when this node's metadata has the registration.
pub(super) async fn register_controller(node: &Node) -> Result<(), String> {
    let endpoints = controller_endpoints(&node.settings);
    let endpoints = endpoints.iter().map(|endpoint| Endpoint {
        listener: endpoint.name.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        security_protocol: node.settings.listeners().protocol_of(&endpoint.name).map_or(0, |protocol| protocol.code()),
    });
    let command = Command::RegisterController(RegisterController {
        controller_id: node.id,
        incarnation_id: node.incarnation_id,
        endpoints: endpoints.collect(),
        // Private features tell the other nodes what this one can do beyond Apache Kafka. `file_feature` tells the
        // brokers what this controller's configuration file says about the balancer.
        features: node
            .cluster
            .supported_features()
            .cloned()
            .chain([balancer_feature(), private_features::range(schemas::FEATURE)])
            .chain(node.balancer.file_feature())
            .chain(security_features(node))
            .collect(),
    });

    let mut backoff = Backoff::constant(RETRY_INTERVAL);
    loop {
        match submit(node, &command).await? {
            Answer::RegisterController(Ok(())) => break,
            // Before metadata.version 3.7, controllers do not register.
            Answer::RegisterController(Err(refusal)) if refusal.code == ErrorCode::UnsupportedVersion => return Ok(()),
            Answer::RegisterController(Err(refusal)) if !may_pass(node, &refusal) => {
                return Err(explain(node, &refusal));
            }
            _ => tasks::sleep(backoff.next_delay(node.random.next_u64())).await,
        }
    }

    let is_own = |image: &ClusterImage| {
        image.controllers().get(&node.id).is_some_and(|controller| controller.incarnation_id == node.incarnation_id)
    };
    node.cluster.wait_for(is_own).await;
    Ok(())
}

/// The security rules that this node enforces, and that other versions would ignore.
fn security_features(node: &Node) -> Vec<FeatureRange> {
    let mut features = vec![private_features::range(OLD_PASSWORDS)];
    if node.settings.explicit("vltava.ssl.crl.location").is_some_and(|path| !path.trim().is_empty()) {
        features.push(private_features::range(REVOCATION_LISTS));
    }
    features
}

/// The registration of this broker process. `previous_broker_epoch` is that of a clean shutdown, or -1.
pub(super) fn registration(
    node: &Node,
    addresses: &[(String, SocketAddr)],
    previous_broker_epoch: i64,
) -> RegisterBroker {
    let endpoints = advertised(&node.settings, addresses).into_iter().map(|(listener, host, port)| Endpoint {
        listener: listener.name.into(),
        host,
        port,
        security_protocol: listener.security_protocol.code(),
    });
    // Private features tell the other nodes what this one does beyond Apache Kafka: it reports problems such as a hung
    // disk, applies ACLs for groups, or validates schema ids.
    let fitness = node.fitness.is_enabled().then(metadata::controller::FitnessReports::feature);
    let groups = node.authorization.groups_claim.is_some().then(broker_state::authorization::groups::feature);
    let validates = node.broker().schemas.has_registry().then(|| private_features::range(schemas::FEATURE));
    let private = [LogReport::feature(), balancer_feature()].into_iter().chain(fitness).chain(groups).chain(validates);

    // `ids_where` then returns the online directories.
    let offline = false;
    RegisterBroker {
        broker_id: node.id,
        cluster_id: node.cluster_id.clone(),
        incarnation_id: node.incarnation_id,
        endpoints: endpoints.collect(),
        features: node.cluster.supported_features().cloned().chain(private).chain(security_features(node)).collect(),
        rack: node.settings.get_optional_str("broker.rack").map(Into::into),
        log_dirs: node.directories.ids_where(offline),
        previous_broker_epoch: if lacks_replicas(node) { -1 } else { previous_broker_epoch },
        // The controller fills this in.
        next_offset: 0,
    }
}

/// Whether the controller could elect a replica whose log directory, log or segments this broker no longer has. An
/// unclean registration ends that, so that the replica can be fetched again.
fn lacks_replicas(node: &Node) -> bool {
    let image = node.cluster.image();
    // A replica is lacking if its directory is gone, if its log lacks segments, or if its log was set aside and is
    // being fetched again. The last two count only if there is another replica to fetch from.
    let offline = false;
    let online = node.directories.ids_where(offline);
    // A reserved id, such as UNASSIGNED, names no particular directory.
    let is_gone = |id: Uuid| id == Uuid::DIRECTORY_LOST || !id.is_reserved() && !online.contains(&id);
    let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
    let mut incomplete = node.directories.incomplete().filter_map(|name| image.partition(&name.topic, name.partition));
    let replaced = node.directories.replaced.names();
    let mut replaced = replaced.iter().filter_map(|name| image.partition(&name.topic, name.partition));
    partitions.any(|partition| is_electable(partition, node.id) && partition.directory_of(node.id).is_some_and(is_gone))
        || incomplete.any(|partition| partition.replicas.len() > 1)
        || replaced.any(|partition| partition.replicas.len() > 1 && is_electable(partition, node.id))
}

/// Registers the broker with the active controller, and stores its epoch. It retries until that succeeds or is rejected
/// for good. The *predecessor* is the previous process that was registered with this broker's id. Each process has its
/// own incarnation id.
pub(super) async fn register_broker(node: &Node, registration: &RegisterBroker) -> Result<(), String> {
    let mut duplicate_until = None;
    let mut controller = node.kraft.active().get();
    let mut predecessor = None;
    let mut backoff = Backoff::constant(RETRY_INTERVAL);

    loop {
        // After a lost response, the metadata image can hold this process's own registration. The predecessor from the
        // earlier attempt then stays.
        let known = node.cluster.image().broker(node.id).cloned();
        predecessor = known.filter(|broker| broker.incarnation_id != node.incarnation_id).or(predecessor);
        let known_epoch = predecessor.as_ref().map_or(-1, |broker| broker.epoch);
        // `inherited` determines how complete the logs are that the predecessor has left: `Complete` after a clean
        // shutdown, `Intact` if it was killed but its files pass their checks, and otherwise `Doubtful`. If replicas
        // are missing, its files prove nothing, so it is not passed.
        let trusted = predecessor.as_deref().filter(|_| !lacks_replicas(node));
        let inherited = run_record::inherited(node, registration, trusted);
        // Both commands register the broker in place of the registration with `known_epoch`.
        let command = match inherited.completeness {
            Completeness::Intact => Command::ReplaceIntactBroker(registration.clone(), known_epoch),
            _ => Command::ReplaceBroker(registration.clone(), known_epoch),
        };

        match submit(node, &command).await? {
            // This node has not read the last registration of its predecessor yet.
            Answer::RegisterBroker(Err(refusal)) if refusal.code == ErrorCode::StaleBrokerEpoch => {}
            Answer::RegisterBroker(Ok(epoch)) => {
                let replaced = predecessor.as_ref().map(|broker| broker.incarnation_id);
                // `previous_broker_epoch` is the epoch that a clean shutdown has recorded, or -1.
                let was_clean = registration.previous_broker_epoch == known_epoch;
                // The broker keeps a record of the clients that use each topic, and a history of administrative
                // changes. After a crash, both may lack their last entries, so they learn how the predecessor ended.
                node.activity.topic_users.check_predecessor(replaced, was_clean, &node.cluster, node.clock.now_ms());
                node.activity.changes.follows_crash.store(replaced.is_some() && !was_clean, Ordering::Relaxed);
                // If no ISR member is left, the controller elects the replica with the best log (KIP-966). This
                // broker's reports for that need to know how complete the logs were at this start.
                node.directories.log_reports.set_inherited(inherited);
                node.cluster.set_broker_epoch(epoch);
                return Ok(());
            }
            // An earlier process of this broker holds the id until its session expires.
            Answer::RegisterBroker(Err(refusal)) if refusal.code == ErrorCode::DuplicateBrokerRegistration => {
                // A new active controller grants that process a new session, so the wait starts again.
                if std::mem::replace(&mut controller, node.kraft.active().get()) != controller {
                    duplicate_until = None;
                }
                let until = *duplicate_until.get_or_insert_with(|| {
                    tracing::info!(
                        broker = node.id,
                        "waiting for the session of another process with this node.id to expire"
                    );
                    tasks::now() + 2 * tasks::millis(node.settings.get_int("broker.session.timeout.ms"))
                });
                // A process that outlasts two session timeouts is alive.
                if tasks::now() >= until {
                    return Err(explain(node, &refusal));
                }
                tasks::sleep(DUPLICATE_INTERVAL).await;
            }
            Answer::RegisterBroker(Err(refusal)) if !may_pass(node, &refusal) => return Err(explain(node, &refusal)),
            _ => {}
        }

        tasks::sleep(backoff.next_delay(node.random.next_u64())).await;
    }
}

/// Submits a command until a controller responds.
async fn submit(node: &Node, command: &Command) -> Result<Answer, String> {
    let mut backoff = Backoff::constant(RETRY_INTERVAL);
    loop {
        match node.controller.ask(command.clone()).await {
            Ok(answer) => return Ok(answer),
            Err(code) if RETRIABLE.contains(&code) => tasks::sleep(backoff.next_delay(node.random.next_u64())).await,
            Err(code) => return Err(format!("cannot register with the controller: {code}")),
        }
    }
}

/// Whether the rejection may be transient, so that the registration should be tried again.
fn may_pass(node: &Node, refusal: &Refusal) -> bool {
    // With its own controller's disk full, a node reports that instead of waiting silently.
    RETRIABLE.contains(&refusal.code) && !(refusal.code == ErrorCode::KafkaStorageError && node.kraft.is_active_here())
}

/// The error message for a rejected registration, with a remedy where one is known.
fn explain(node: &Node, refusal: &Refusal) -> String {
    let remedy = match refusal.code {
        ErrorCode::DuplicateBrokerRegistration => {
            return format!(
                "another running broker has node.id {}: give each node its own node.id, or stop the other one",
                node.id
            );
        }
        ErrorCode::InconsistentClusterId => "; format all nodes with the same cluster id",
        ErrorCode::ClusterAuthorizationFailed => "; give this node's principal ClusterAction, or add it to super.users",
        ErrorCode::UnsupportedVersion => "; the cluster uses a feature level that this version does not support",
        ErrorCode::InvalidRegistration => "; the active controller's log has the reason",
        _ => "",
    };
    format!("the controller rejected this node's registration: {}{remedy}", refusal.message.trim_end_matches('.'))
}

/// Sends heartbeats as long as the broker runs. The first that follows the registration's publication unfences it.
pub(super) async fn send_heartbeats(node: Arc<Node>, registration: RegisterBroker) {
    let interval = tasks::millis(node.settings.get_int("broker.heartbeat.interval.ms").max(1));
    let timeout = tasks::millis(node.settings.get_int("broker.session.timeout.ms") / 2).max(interval);
    node.cluster.wait_for(|image| is_registered(&node, image)).await;
    // The raiser holds the condition that reports failing heartbeats, until one succeeds.
    let raiser = node.conditions.raiser();
    loop {
        register_directories(&node, &registration, timeout).await;
        let offset = node.cluster.published_offset();
        let controller = node.kraft.active().get();
        let want_shut_down = false;
        let pause = match heartbeat(&node, want_shut_down, timeout).await.inspect(|_| raiser.clear()) {
            Ok(reply) if !reply.is_fenced => interval,
            Ok(_) => RETRY_INTERVAL.min(interval),
            Err(code) => match recover(&node, code, &raiser).await {
                Ok(()) => RETRY_INTERVAL.min(interval),
                Err(reason) => return node.fail(reason),
            },
        };

        // New metadata causes a heartbeat at once in two cases. A broker that shuts down waits until the others report
        // that they have seen its partitions move. And a fenced broker is unfenced only after it has reported its
        // progress.
        let is_awaited = |image: &ClusterImage| {
            let is_leaving = image.brokers().values().any(|broker| broker.in_controlled_shutdown && !broker.fenced);
            node.cluster.published_offset() > offset && (is_leaving || !image.is_active(node.id))
        };
        // The pause also ends when a replica has lost its leader, so that the election gets its log report, and when
        // another controller becomes active.
        tokio::select! {
            biased;
            () = tasks::sleep(pause) => {}
            () = node.cluster.wait_for(is_awaited) => {}
            () = node.cluster.wait_for(|_| node.directories.log_reports.is_due(offset, node.cluster.published_offset())) => {}
            _ = node.kraft.active().wait_for(|now| *now != controller && *now != ActiveController::Unknown) => {}
        }
    }
}

/// Repeats the registration after an upgrade to a `metadata.version` that stores log directories. Without them the
/// controller ignores a failed disk.
async fn register_directories(node: &Node, registration: &RegisterBroker, timeout: Duration) {
    let is_due = |image: &ClusterImage| {
        image.metadata_version().has_directories()
            && image.broker(node.id).is_some_and(|broker| broker.log_dirs.is_empty())
    };
    if is_due(&node.cluster.image()) && is_registered(node, &node.cluster.image()) {
        let command = Command::ReplaceBroker(registration.clone(), node.cluster.broker_epoch());
        // After a failure the next heartbeat tries again.
        let _ = node.controller.ask_within(timeout, command).await;
    }
}

fn is_registered(node: &Node, image: &ClusterImage) -> bool {
    image.broker(node.id).is_some_and(|broker| broker.incarnation_id == node.incarnation_id)
}

/// Reacts to a failed heartbeat. An error means that the broker must stop.
async fn recover(node: &Node, code: ErrorCode, raiser: &Raiser) -> Result<(), String> {
    // Whether another process holds this broker's id; `None` if the id is not registered at all.
    let is_replaced = node.cluster.image().broker(node.id).map(|broker| broker.incarnation_id != node.incarnation_id);
    match (code, is_replaced) {
        (ErrorCode::StaleBrokerEpoch, Some(true)) => Err(format!(
            "another process has registered with node.id {}: give each node its own node.id and its own directories",
            node.id
        )),
        // The broker has been unregistered. It keeps running without registering again, and reports that to the
        // operator.
        (ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered, None) => {
            raiser.set([BROKER_UNREGISTERED.because(code)]);
            tasks::sleep(tasks::millis(node.settings.get_int("broker.heartbeat.interval.ms"))).await;
            Ok(())
        }
        _ => {
            raiser.set([CONTROLLER_FAILING.because(code).key("BrokerHeartbeat")]);
            Ok(())
        }
    }
}

/// Asks the controller to move this broker's leaderships and to fence it. The next process on these directories can
/// then register at once.
pub(super) async fn controlled_shutdown(node: &Node) {
    // Another broker that is frozen delays the end until its own session expires.
    let deadline =
        tasks::now() + tasks::millis(node.settings.get_int("broker.session.timeout.ms")) + SHUTDOWN_HEARTBEAT_TIMEOUT;
    let mut backoff = Backoff::new(Duration::from_millis(1), RETRY_INTERVAL);
    let code = loop {
        let want_shut_down = true;
        match heartbeat(node, want_shut_down, SHUTDOWN_HEARTBEAT_TIMEOUT).await {
            Ok(reply) if reply.should_shut_down => return,
            Ok(_) if tasks::now() < deadline => tasks::sleep(backoff.next_delay(node.random.next_u64())).await,
            Ok(_) => break ErrorCode::RequestTimedOut,
            Err(code) => break code,
        }
    };
    tracing::info!(%code, "controlled shutdown failed; the broker session will time out");
}

/// Sends one heartbeat, with a report of the logs that have no leader. If the broker is unfenced, that renews its lease
/// for taking writes.
async fn heartbeat(node: &Node, want_shut_down: bool, timeout: Duration) -> Result<HeartbeatReply, ErrorCode> {
    let has_cordons = node.cluster.image().metadata_version().has_cordoned_directories();
    let offline = true;
    let heartbeat = BrokerHeartbeat {
        broker_id: node.id,
        broker_epoch: node.cluster.broker_epoch(),
        current_metadata_offset: node.cluster.published_offset(),
        want_fence: false,
        want_shut_down,
        offline_log_dirs: node.directories.ids_where(offline),
        // An older version of the request has no such field.
        cordoned_log_dirs: node.directories.cordoned().filter(|_| has_cordons),
        // The controller fills this in.
        next_offset: 0,
    };
    let report = if want_shut_down { None } else { log_report::report(node) };

    let setting = |key: &str| tasks::millis(node.settings.get_int(key));
    let session = setting("broker.session.timeout.ms").max(2 * setting("broker.heartbeat.interval.ms"));
    // The lease counts from before the request, so that it ends no later than the session at the controller.
    let session_end = node.clock.monotonic() + session;
    match node.controller.ask_within(timeout, Command::heartbeat(heartbeat, report)).await? {
        Answer::BrokerHeartbeat(Ok(reply)) if !reply.is_fenced => {
            node.detector.lease.renew_by_heartbeat(session_end);
            Ok(reply)
        }
        Answer::BrokerHeartbeat(result) => result.map_err(|refusal| refusal.code),
        _ => Err(ErrorCode::UnknownServerError),
    }
}
