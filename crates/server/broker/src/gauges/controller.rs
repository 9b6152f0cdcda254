//! The gauges of the controller's view of the cluster, and of the metadata log and its quorum.

use std::time::Duration;

use broker_state::node::Node;
use observe::{Page, Recent};
use quorum::RoleName;

/// Kafka's numbers for broker states.
const RECOVERY: f64 = 2.0;
const RUNNING: f64 = 3.0;

/// The recent rates of the controller's counters.
#[derive(Debug, Default)]
pub(super) struct ControllerRates {
    idle: Recent,
    records: Recent,
    fetched: Recent,
    commits: Recent,
}

/// Adds the gauges that come from the metadata image to the page of metrics. An *active* broker is neither fenced nor
/// in controlled shutdown. Kafka's broker state is RUNNING while this node is one, and RECOVERY otherwise.
pub(super) fn cluster(node: &Node, page: &mut Page) {
    let image = node.cluster.image();
    let active = image.brokers().values().filter(|broker| broker.is_active()).count();
    let shutting_down =
        image.brokers().values().filter(|broker| !broker.fenced && broker.in_controlled_shutdown).count();

    let mut leaderless = 0;
    let mut not_preferred = 0;
    for partition in image.topics().flat_map(|topic| topic.partitions.values()) {
        leaderless += usize::from(!partition.has_leader());
        // A partition without a leader counts here too.
        not_preferred +=
            usize::from(partition.preferred_leader().is_some_and(|preferred| preferred != partition.leader));
    }

    let mut gauge = |name: &str, value: usize| {
        page.gauge(&format!("kafka_controller_kafkacontroller_{name}"), &[], value as f64);
    };
    gauge("activecontrollercount", node.kraft.is_active_here().into());
    gauge("activebrokercount", active);
    gauge("fencedbrokercount", image.brokers().len() - active - shutting_down);
    gauge("controlledshutdownbrokercount", shutting_down);
    gauge("globaltopiccount", image.topic_count());
    gauge("globalpartitioncount", image.partition_count());
    // Kafka's dashboards add these two up over all nodes, because in Kafka only controllers report them. A broker omits
    // them only if its operator has chosen such dashboards by setting `vltava.metrics.naming`, because other alerts may
    // scrape only the brokers.
    if node.settings.is_controller() || node.settings.explicit("vltava.metrics.naming").is_none() {
        gauge("offlinepartitionscount", leaderless);
        gauge("preferredreplicaimbalancecount", not_preferred);
    }

    for broker in image.brokers().values() {
        let id = broker.id.to_string();
        let state = registration_state(broker.fenced, broker.in_controlled_shutdown);
        page.gauge("kafka_controller_kafkacontroller_brokerregistrationstate", &[("broker", id.as_str())], state);
    }

    let version = f64::from(image.metadata_version().level());
    page.gauge("kafka_server_metadataloader_currentmetadataversion", &[], version);
    page.gauge(
        "kafka_server_metadataloader_currentcontrollerid",
        &[],
        f64::from(node.kraft.status().report().leader_id.unwrap_or(types::NO_NODE)),
    );

    for (name, level) in image.features().iter() {
        page.gauge("kafka_server_metadataloader_finalizedlevel", &[("featureName", name)], f64::from(*level));
    }
    for range in node.cluster.supported_features() {
        let labels = [("feature_name", range.name.as_str())];
        for (end, level) in [("minimum", range.minimum), ("maximum", range.maximum)] {
            page.gauge(&format!("kafka_server_node_metrics_{end}_supported_level"), &labels, f64::from(level));
        }
    }

    let state = if image.is_active(node.id) { RUNNING } else { RECOVERY };
    page.gauge("kafka_server_kafkaserver_brokerstate", &[], state);
}

/// Kafka's numbers for the states of a registration.
fn registration_state(fenced: bool, leaving: bool) -> f64 {
    match (fenced, leaving) {
        (true, _) => 10.0,
        (false, true) => 20.0,
        (false, false) => 30.0,
    }
}

impl ControllerRates {
    /// Prints the metrics of the metadata log's thread, which serves the quorum, the controller and the broker.
    pub(super) fn print(&self, node: &Node, page: &mut Page) {
        let status = node.kraft.status();
        let now = node.clock.monotonic();
        // `ratio` divides the recent increase of the first counter by that of the second: here the idle time by the
        // elapsed time.
        let idle = self.idle.ratio(now, status.idle().as_secs_f64(), now.as_secs_f64()).clamp(0.0, 1.0);

        for bean in ["controller_controllereventmanager", "server_metadataloader"] {
            page.gauge(&format!("kafka_{bean}_avgidleratio"), &[], idle);
        }
        // A turn is one round of the thread's work, and a wait is a command's time in the queue.
        page.times("kafka_controller_controllereventmanager_eventqueueprocessingtimems", &[], &status.turns);
        page.times("kafka_controller_controllereventmanager_eventqueuetimems", &[], &status.waits);

        self.quorum(node, idle, now, page);
        controller(node, page);
        heartbeats(node, now, page);
        loader(node, page);

        let snapshot = status.report();
        let age = now.saturating_sub(snapshot.snapshot_at);
        page.gauge("kafka_server_snapshotemitter_latestsnapshotgeneratedbytes", &[], snapshot.snapshot_bytes as f64);
        page.gauge("kafka_server_snapshotemitter_latestsnapshotgeneratedagems", &[], age.as_millis() as f64);
    }

    /// Prints Kafka's Raft metrics. The recorded times are in microseconds, and are printed in milliseconds.
    fn quorum(&self, node: &Node, idle: f64, now: Duration, page: &mut Page) {
        let status = node.kraft.status();
        let report = node.kraft.status().report();

        let is_observer = report.role == Some(RoleName::Follower) && !report.is_voter;
        let state =
            [("current_state", if is_observer { "observer" } else { report.role.map_or("unattached", role_name) })];
        page.gauge("kafka_server_raftmetrics_current_state", &state, 1.0);

        let mut gauge = |name: &str, value: f64| page.gauge(&format!("kafka_server_raftmetrics_{name}"), &[], value);
        gauge("current_leader", f64::from(report.leader_id.unwrap_or(types::NO_NODE)));
        gauge("current_vote", f64::from(report.voted_id.unwrap_or(types::NO_NODE)));
        gauge("current_epoch", f64::from(report.epoch));
        gauge("high_watermark", report.high_watermark as f64);
        gauge("log_end_offset", report.log_end as f64);
        gauge("log_end_epoch", f64::from(report.log_end_epoch));
        gauge("number_of_voters", report.voters as f64);
        gauge("number_of_observers", report.observers as f64);

        // A contact is the result of the last request to a peer. One with a negative id is a bootstrap server and not a
        // voter. It is misconfigured if its problem lasts until an operator changes a setting.
        let contacts = node.kraft.contacts();
        gauge(
            "number_unknown_voter_connections",
            contacts.iter().filter(|contact| contact.id >= 0 && contact.is_misconfigured()).count() as f64,
        );
        gauge("uncommitted_voter_change", f64::from(report.is_changing_voters));
        let election_ms = status.elections.sum() as f64 / 1_000.0;
        gauge("election_latency_avg", election_ms / status.elections.count().max(1) as f64);
        gauge("election_latency_max", status.elections.largest() as f64 / 1_000.0);
        gauge("fetch_records_rate", self.fetched.ratio(now, status.fetched_records.value() as f64, now.as_secs_f64()));
        gauge("append_records_rate", self.records.ratio(now, status.records.value() as f64, now.as_secs_f64()));
        let commit_ms = status.commits.sum() as f64 / 1_000.0;
        gauge("commit_latency_avg", self.commits.ratio(now, commit_ms, status.commits.count() as f64));
        gauge("commit_latency_max", status.commits.largest() as f64 / 1_000.0);
        gauge("poll_idle_ratio_avg", idle);

        for (name, counter) in [
            ("incoming_byte", &status.bytes_received),
            ("outgoing_byte", &status.bytes_sent),
            ("request", &status.requests_sent),
            ("response", &status.responses_received),
        ] {
            page.counter(&format!("kafka_server_raftchannelmetrics_{name}_total"), &[], counter.value());
        }
    }
}

/// Prints the time since each broker's last heartbeat if this is the active controller. Kafka's timed-out heartbeats
/// correspond to those that the controller's full queue has rejected.
fn heartbeats(node: &Node, now: Duration, page: &mut Page) {
    let status = node.kraft.status();
    for &broker in node.cluster.image().brokers().keys().filter(|_| node.kraft.is_active_here()) {
        let Some(last) = status.last_heartbeat(broker) else { continue };
        let id = broker.to_string();
        let silence_ms = now.saturating_sub(last).as_millis() as f64;
        page.gauge(
            "kafka_controller_kafkacontroller_timesincelastheartbeatreceivedms",
            &[("broker", id.as_str())],
            silence_ms,
        );
    }
    let lost = status.lost_heartbeats.value() as f64;
    page.gauge("kafka_controller_kafkacontroller_timedoutbrokerheartbeatcount", &[], lost);
}

/// Prints the metrics of how the node applies committed metadata.
fn loader(node: &Node, page: &mut Page) {
    let status = node.kraft.status();
    let snapshots = status.report().snapshots_read as f64;
    page.gauge("kafka_server_metadataloader_handleloadsnapshotcount", &[], snapshots);
    // `batches` has the numbers of records that were committed together, and `applications` the times to apply them.
    page.sizes("kafka_server_brokermetadatalistener_metadatabatchsizes", &[], &status.batches);
    // These are the only times that Kafka reports in microseconds, so `sizes` prints them without a conversion.
    page.sizes("kafka_server_brokermetadatalistener_metadatabatchprocessingtimeus", &[], &status.applications);
    // A dynamic quorum ignores `controller.quorum.voters`.
    let ignores_voters = node.cluster.kraft_version() > 0 && !node.settings.quorum_voters().is_empty();
    let ignores_voters = f64::from(u8::from(ignores_voters));
    page.gauge("kafka_controller_kafkacontroller_ignoredstaticvoters", &[], ignores_voters);
    page.gauge("kafka_server_brokermetadatametrics_ignored_static_voters", &[], ignores_voters);
}

/// Prints how far the metadata log is applied, and the controller's counts of commands and elections.
fn controller(node: &Node, page: &mut Page) {
    let status = node.kraft.status();
    let report = node.kraft.status().report();
    // The offset of the last record that this node has applied; -1 until it has caught up with the metadata log.
    let published = node.cluster.published_offset() as f64;

    let mut gauge = |name: &str, value: f64| {
        page.gauge(&format!("kafka_controller_kafkacontroller_{name}"), &[], value);
    };
    gauge("lastcommittedrecordoffset", published.max(0.0));
    gauge("lastappliedrecordoffset", published.max(0.0));
    gauge("lastappliedrecordtimestamp", report.applied_ms as f64);
    gauge("newactivecontrollerscount", report.activations as f64);
    gauge("eventqueueoperationsstartedcount", status.commands.value() as f64);
    // Kafka's timed-out operations correspond to the commands that a full queue has rejected.
    gauge("eventqueueoperationstimedoutcount", status.refused.value() as f64);

    let mut metadata = |name: &str, value: f64| {
        page.gauge(&format!("kafka_server_brokermetadatametrics_{name}"), &[], value);
    };
    metadata("last_applied_record_offset", published);
    metadata("last_applied_record_timestamp", report.applied_ms as f64);
    // These gauges count a record as committed only once the node has applied it, and a record that it cannot apply
    // stops the node. So the lag and the error counts are always 0.
    metadata("last_applied_record_lag_ms", 0.0);
    metadata("metadata_load_error_count", 0.0);
    metadata("metadata_apply_error_count", 0.0);
    page.gauge("kafka_controller_kafkacontroller_lastappliedrecordlagms", &[], 0.0);
    page.gauge("kafka_controller_kafkacontroller_metadataerrorcount", &[], 0.0);

    let mut elections = |name: &str, count: u64| {
        page.counter(&format!("kafka_controller_controllerstats_{name}_total"), &[], count);
    };
    elections("uncleanleaderelections", status.unclean_elections.value());
    elections("electionfromeligibleleaderreplicas", status.eligible_elections.value());
}

/// Kafka's name for a role in the quorum.
fn role_name(role: RoleName) -> &'static str {
    match role {
        RoleName::Unattached => "unattached",
        RoleName::Prospective => "prospective",
        RoleName::Candidate => "candidate",
        RoleName::Leader => "leader",
        RoleName::Follower => "follower",
        RoleName::Resigned => "resigned",
    }
}
