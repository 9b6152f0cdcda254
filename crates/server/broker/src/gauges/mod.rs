//! Gauges, which are computed when the metrics are printed.

mod budgets;
mod controller;
mod coordinators;
mod directories;
mod integrity;
mod lag;
mod object_store;
mod partitions;
mod problems;
mod process;
mod rates;
mod sockets;
mod users;

use std::sync::{Arc, Weak};

use observe::{Page, Summary};
use replica_manager::metrics::Delayed;
use types::TimestampMs;

use broker_state::node::Node;
use controller::ControllerRates;
use process::Threads;
use rates::Rates;

/// The state that is kept between two scrapes.
struct Printer {
    started_ms: TimestampMs,
    threads: Threads,
    controller_rates: ControllerRates,
    /// Derives recent per-second rates from counters.
    rates: Rates,
    /// The durations of log fsyncs, in microseconds.
    syncs: Arc<Summary>,
}

/// Registers the metrics that other parts of the node collect. Must be called on the node's runtime.
pub fn register(node: &Arc<Node>) {
    let syncs = Arc::new(Summary::default());
    for directory in node.directories.with_metadata() {
        let syncs = syncs.clone();
        directory.watch_syncs(move |time| syncs.record(time.as_micros() as u64));
    }
    let started_ms = node.clock.now_ms();
    let threads = Threads::of_this_node();
    let controller_rates = ControllerRates::default();
    let rates = Rates::default();
    let printer = Printer { started_ms, threads, controller_rates, rates, syncs };
    // The node owns the registry, so a strong reference would keep it alive forever.
    let weak: Weak<Node> = Arc::downgrade(node);
    node.metrics.registry.collect_with(move |page| {
        if let Some(node) = weak.upgrade() {
            printer.print(&node, page);
        }
    });
}

impl Printer {
    /// Prints all gauges of the node for one scrape. `page` collects the response in Prometheus's text format.
    fn print(&self, node: &Node, page: &mut Page) {
        let now = node.clock.monotonic();
        let all = node.all_partitions();
        // Conditions are the problems that the node reports about itself. Findings are the problems of the cluster that
        // it knows of.
        node.conditions.print_with(problems::findings(node, &all), page);

        // A node is unfit while a problem, such as a full disk, keeps it from working.
        let problems = node.fitness.problems();
        for cause in wire::fitness::Cause::ALL {
            let is_unfit = problems.iter().any(|problem| problem.cause == cause);
            page.gauge("vltava_node_unfit", &[("cause", cause.name())], f64::from(u8::from(is_unfit)));
        }

        // A node that is only a controller has no `broker`.
        if let Some(broker) = &node.broker {
            partitions::replica_manager(node, &all, page);
            for partition in all.iter() {
                partitions::one(node, partition, page);
            }
            partitions::topics(node, page);
            coordinators::groups(node, &self.rates, now, page);
            lag::print(node, page);
            users::print(node, page);
            coordinators::transactions(node, page);
            coordinators::share_state(node, &self.rates, now, page);
            directories::print(node, &all, page);
            integrity::print(node, &all, page);
            broker.compaction.stats.print(&broker.compaction, page);

            // The lease is the active controller's promise not to move this broker's leaderships for a time. The
            // counters have the produce responses that waited for a valid lease, and the records that this broker
            // acknowledged with `acks=1` but truncated after it was replaced as the leader.
            let acks = &node.detector.lease.acks;
            page.counter("vltava_lease_delayed_responses_total", &[], acks.delayed_responses.value());
            page.counter("vltava_lost_acks_1_records_total", &[], acks.lost_records.value());
            // The balancer runs in the active controller and moves replicas automatically, under a throttle of its own.
            page.counter("vltava_balancer_copied_bytes_total", &[], broker.throttles.balancer_follower.total());
            broker.fetch_sessions.print(page);
            // `wal` is the write-ahead log in the object store, for the diskless topics and the backup. `remote` is
            // tiered storage. Both are `None` without an object store.
            if let Some(wal) = &broker.wal {
                wal.print(&all, page);
            }
            if let Some(remote) = &broker.remote {
                remote.print(&all, page);
            }
            broker.mirrors.print(page);
            broker.share_partitions.print(page);
            broker.telemetry.print(&node.cluster.image(), now, page);

            // These are the recent rates of the throttled replication traffic, derived from its byte totals.
            self.rates.print(
                "kafka_server_leaderreplication_byte_rate",
                &[],
                now,
                broker.throttles.leader.total(),
                page,
            );
            self.rates.print(
                "kafka_server_followerreplication_byte_rate",
                &[],
                now,
                broker.throttles.follower.total(),
                page,
            );
            // Kafka reports the rate of its slowest fetcher, for which this takes the mean.
            let fetches = node.metrics.replication.fetches.value() / broker.fetchers.count().max(1) as u64;
            self.rates.print(
                "kafka_server_replicafetchermanager_minfetchrate",
                &[("clientId", "Replica")],
                now,
                fetches,
                page,
            );
        }

        controller::cluster(node, page);
        self.controller_rates.print(node, page);
        if node.settings.is_controller() {
            node.balancer.print(page);
        }
        page.times("kafka_log_logflushstats_logflushrateandtimems", &[], &self.syncs);

        requests(node, page);
        sockets::print(node, &self.rates, now, page);
        let remote = node.broker.as_ref().and_then(|broker| broker.remote.as_ref());
        // The object store's gauges also reflect a recent error of tiered storage that needs an operator, even if the
        // store itself has not failed.
        let has_problem = remote.is_some_and(|remote| remote.problem().is_some());
        if let Some(store) = &node.store {
            object_store::print(store, has_problem, page);
        }
        budgets::print(node, page);
        node.quotas.print(now, page);
        self.threads.print(now, page);
        process::print(node, self.started_ms, page);
    }
}

/// Prints the metrics of request handling between the sockets and the handlers.
fn requests(node: &Node, page: &mut Page) {
    let metrics = &node.metrics;
    metrics.requests.print(page);
    metrics.conversions.print(page);
    metrics.fetches.print("Fetch", page);
    metrics.produces.print("Produce", page);
    // These two purgatories are always reported as empty.
    for operation in ["AlterAcls", "DeleteRecords"] {
        Delayed::default().print(operation, page);
    }

    for (kind, expired) in
        [("consumer", metrics.fetches.expired()), ("follower", metrics.replication.parked_fetches.expired())]
    {
        page.counter("kafka_server_delayedfetchmetrics_expires_total", &[("fetcherType", kind)], expired);
    }
    page.counter("kafka_server_delayedproducemetrics_expires_total", &[], metrics.produces.expired());
    // A request is handled on the thread that read it, so there is no request queue.
    page.gauge("kafka_network_requestchannel_requestqueuesize", &[], 0.0);
    page.gauge("kafka_network_requestchannel_responsequeuesize", &[], 0.0);
}
