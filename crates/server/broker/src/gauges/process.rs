//! The process and its threads.

use std::time::Duration;

use broker_state::node::Node;
use observe::{Page, Recent};
use tokio::runtime::RuntimeMetrics;
use types::TimestampMs;

/// The threads that serve connections and requests.
pub(super) struct Threads {
    workers: Vec<Worker>,
}

struct Worker {
    runtime: RuntimeMetrics,
    /// The thread's index in its runtime.
    index: usize,
    busy: Recent,
}

impl Threads {
    /// The workers of all runtimes of the caller's node.
    pub(super) fn of_this_node() -> Threads {
        let mut workers = Vec::new();
        for handle in runtime::all_runtimes() {
            for index in 0..handle.metrics().num_workers() {
                workers.push(Worker { runtime: handle.metrics(), index, busy: Recent::default() });
            }
        }
        Threads { workers }
    }

    /// Prints the idle fraction of the threads. The same threads read and handle requests, including those to
    /// coordinators.
    pub(super) fn print(&self, now: Duration, page: &mut Page) {
        let mut mean_idle = 0.0;
        for (number, worker) in self.workers.iter().enumerate() {
            let busy = worker.runtime.worker_total_busy_duration(worker.index).as_secs_f64();
            // `ratio` gives the busy fraction of the recent time, not of the whole uptime.
            let idle = 1.0 - worker.busy.ratio(now, busy, now.as_secs_f64()).clamp(0.0, 1.0);
            let number = number.to_string();
            page.gauge("kafka_network_processor_idle_percent", &[("networkProcessor", number.as_str())], idle);
            // There is no response queue, because the same thread handles and responds.
            page.gauge("kafka_network_requestchannel_responsequeuesize", &[("processor", number.as_str())], 0.0);
            mean_idle += idle / self.workers.len() as f64;
        }

        page.gauge("kafka_network_socketserver_networkprocessoravgidle_percent", &[], mean_idle);
        page.gauge("kafka_server_group_coordinator_metrics_thread_idle_ratio_avg", &[], mean_idle);
        for handlers in ["", "broker", "controller"] {
            let name = format!("kafka_server_kafkarequesthandlerpool_{handlers}requesthandleravgidle_percent");
            page.gauge(&name, &[], mean_idle);
        }
    }
}

/// Prints the identity of the process, its resource use and its start time.
pub(super) fn print(node: &Node, started_ms: TimestampMs, page: &mut Page) {
    // These gauges carry their information in the labels, and always have the value 1.
    let cluster = [("clusterId", node.cluster_id.as_str())];
    page.gauge("kafka_server_kafkaserver_clusterid", &cluster, 1.0);
    page.gauge("kafka_server_controllerserver_clusterid", &cluster, 1.0);

    let id = node.id.to_string();
    let labels = [("id", id.as_str()), ("version", env!("CARGO_PKG_VERSION"))];
    page.gauge("kafka_server_app_info", &labels, 1.0);
    page.gauge("kafka_server_app_info_starttimems", &labels[..1], started_ms as f64);
    page.gauge("process_start_time_seconds", &[], started_ms as f64 / 1_000.0);
    page.gauge("process_max_fds", &[], runtime::open_file_limit() as f64);

    // A value is `None` if the operating system does not report it, and its metric is then left out.
    let usage = runtime::Usage::now();
    for (name, value) in [
        ("process_resident_memory_bytes", runtime::resident_bytes().map(|bytes| bytes as f64)),
        ("process_open_fds", usage.open_files.map(|count| count as f64)),
    ] {
        if let Some(value) = value {
            page.gauge(name, &[], value);
        }
    }

    for (name, value) in [("read", usage.read_bytes), ("write", usage.written_bytes)] {
        // Kafka has these metrics for each role. Broker and controller are one process, so both get the same value.
        for server in ["kafkaserver", "controllerserver"] {
            if let Some(value) = value {
                page.gauge(&format!("kafka_server_{server}_linux_disk_{name}_bytes"), &[], value as f64);
            }
        }
    }
    if let Some(time) = usage.cpu_time {
        // `total` prints a counter with a fractional value.
        page.total("process_cpu_seconds_total", &[], time.as_secs_f64());
    }
}
