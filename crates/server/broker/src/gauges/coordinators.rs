//! The gauges of this node's group and transaction coordinators.

use std::time::Duration;

use broker_state::node::Node;
use groups::{ConsumerGroupState, GroupState, StreamsGroupState};
use observe::{Page, Summary};
use transactions::TransactionState;
use wire::Api;

use super::rates::Rates;

/// The APIs of group membership and offset commits.
const OF_GROUPS: [Api; 9] = [
    Api::JoinGroup,
    Api::SyncGroup,
    Api::Heartbeat,
    Api::LeaveGroup,
    Api::ConsumerGroupHeartbeat,
    Api::StreamsGroupHeartbeat,
    Api::ShareGroupHeartbeat,
    Api::OffsetCommit,
    Api::TxnOffsetCommit,
];

/// Adds to the Prometheus `page` the groups by protocol and state, and the activity of the group coordinators. Names
/// that start with `kafka_` are those of Kafka's metrics, and names with `vltava_` have no counterpart there.
pub(super) fn groups(node: &Node, rates: &Rates, now: Duration, page: &mut Page) {
    const GROUP: &str = "kafka_server_group_coordinator_metrics";
    // The census counts the groups, members and offsets of this broker's coordinators.
    let census = node.broker().groups.census();

    // Kafka's older metric names cover only classic groups.
    let mut classic = |name: &str, count: usize| {
        page.gauge(&format!("kafka_coordinator_group_groupmetadatamanager_num{name}"), &[], count as f64);
    };
    classic("groups", census.classic());
    for state in GroupState::ALL {
        classic(&format!("groups{}", state.name().to_ascii_lowercase()), census.classic_in(state));
    }
    classic("offsets", census.offsets);

    for state in GroupState::ALL {
        let labels = [("state", state.name())];
        page.gauge(&format!("{GROUP}_classic_group_count"), &labels, census.classic_in(state) as f64);
    }
    for state in ConsumerGroupState::ALL {
        let labels = [("state", state.name())];
        page.gauge(&format!("{GROUP}_consumer_group_count"), &labels, census.consumer_in(state) as f64);
    }
    for state in StreamsGroupState::ALL {
        let labels = [("state", state.name())];
        page.gauge(&format!("{GROUP}_streams_group_count"), &labels, census.streams_in(state) as f64);
    }
    // The census has no dead share groups, so that series is always 0.
    for (state, count) in [("Empty", census.empty_share), ("Stable", census.share - census.empty_share), ("Dead", 0)] {
        page.gauge(&format!("{GROUP}_share_group_count"), &[("state", state)], count as f64);
    }

    for (protocol, count) in [
        ("classic", census.classic()),
        ("consumer", census.consumer()),
        ("streams", census.streams()),
        ("share", census.share),
    ] {
        page.gauge(&format!("{GROUP}_group_count"), &[("protocol", protocol)], count as f64);
    }
    for (protocol, count) in [
        ("classic", census.classic_members),
        ("consumer", census.consumer_members),
        ("streams", census.streams_members),
        ("share", census.share_members),
    ] {
        page.gauge("vltava_groups_members", &[("protocol", protocol)], count as f64);
    }
    // This is the members' estimated memory, which `vltava.group.memory.bytes` limits.
    page.gauge("vltava_groups_member_bytes", &[], node.broker().groups.usage().member_bytes() as f64);
    // A phase is the state, such as loading, of the coordinator for one partition of `__consumer_offsets`.
    for (phase, count) in node.broker().groups.phases() {
        page.gauge(&format!("{GROUP}_num_partitions"), &[("state", phase)], count as f64);
    }

    // `decisions` counts events such as offset commits and rebalances, and `loads` has the times of the log replays.
    let counted = node.broker().groups.counted();
    for (name, count) in counted.decisions.named() {
        page.counter(&format!("{GROUP}_{name}_count"), &[], count);
        // `rates` derives the recent per-second rate from the counter.
        rates.print(&format!("{GROUP}_{name}_rate"), &[], now, count, page);
    }
    load_times(GROUP, &counted.loads, page);
    // A coordinator handles a request on the thread that read it. There is no queue, so Kafka's queue metrics are zero.
    page.gauge(&format!("{GROUP}_event_queue_size"), &[], 0.0);
    percentiles(&format!("{GROUP}_event_queue_time_ms"), &Summary::default(), page);
    // `work_on` has the processing times of these APIs' requests, without their waits.
    percentiles(&format!("{GROUP}_event_processing_time_ms"), &node.metrics.requests.work_on(&OF_GROUPS), page);
}

/// Prints the metrics of the share coordinators, whose only counted event is a write of share state.
pub(super) fn share_state(node: &Node, rates: &Rates, now: Duration, page: &mut Page) {
    const GROUP: &str = "kafka_server_share_coordinator_metrics";
    let coordinators = &node.broker().persister.coordinators;
    for (phase, count) in coordinators.phases() {
        page.gauge(&format!("{GROUP}_num_partitions"), &[("state", phase)], count as f64);
    }
    let writes = coordinators.counted().decisions.value();
    page.counter(&format!("{GROUP}_write_total"), &[], writes);
    rates.print(&format!("{GROUP}_write_rate"), &[], now, writes, page);
    load_times(GROUP, &coordinators.counted().loads, page);
}

/// Prints times as Kafka's coordinators do: each statistic has its own metric name.
fn percentiles(name: &str, times: &Summary, page: &mut Page) {
    let quantiles = [("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999)];
    let measures = quantiles.map(|(measure, quantile)| (measure, times.quantile(quantile)));
    for (measure, micros) in measures.into_iter().chain([("max", times.largest())]) {
        page.gauge(&format!("{name}_{measure}"), &[], micros as f64 / 1_000.0);
    }
}

/// Prints the transactional ids by state, and the progress of writing transaction markers.
pub(super) fn transactions(node: &Node, page: &mut Page) {
    let counts = node.broker().transactions.count_by_state();
    for (state, count) in TransactionState::ALL.into_iter().zip(counts) {
        page.gauge("vltava_transactions_in_state", &[("state", state.name())], count as f64);
    }

    let mut transactions = |name: &str, value: usize| {
        page.gauge(&format!("vltava_transactions_{name}"), &[], value as f64);
    };
    transactions("ids", counts.iter().sum());
    transactions("open", counts[TransactionState::Ongoing as usize]);
    // The transactions that have ended and are not complete yet.
    transactions("ending", node.broker().markers.in_work());

    let mut markers = |name: &str, value: usize| {
        let name = format!("kafka_coordinator_transaction_transactionmarkerchannelmanager_{name}");
        page.gauge(&name, &[], value as f64);
    };
    // Of those, the first gauge counts the ones that wait for a partition which cannot be written, and the second the
    // ones that wait only for their coordinator's log.
    markers("unknowndestinationqueuesize", node.broker().markers.unplaced());
    markers("logappendretryqueuesize", node.broker().markers.unreported());

    load_times("kafka_server_transaction_coordinator_metrics", &node.broker().transactions.counted().loads, page);
    node.metrics.verifications.print(page);
}

/// Prints how long coordinators took to read their logs since the node started. `loads` is in microseconds.
fn load_times(group: &str, loads: &Summary, page: &mut Page) {
    let average_ms = loads.sum() as f64 / loads.count().max(1) as f64 / 1_000.0;
    page.gauge(&format!("{group}_partition_load_time_avg"), &[], average_ms);
    page.gauge(&format!("{group}_partition_load_time_max"), &[], loads.largest() as f64 / 1_000.0);
}
