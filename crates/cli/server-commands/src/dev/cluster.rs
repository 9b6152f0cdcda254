//! `vltava dev cluster N`: runs N combined nodes as child processes until Ctrl-C, SIGTERM or SIGHUP.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use config::shell_word;
use serde_json::{Value, json};
use terminal::connect::block_on;
use terminal::exit::Failure;
use terminal::output::{Report, Table};
use terminal::parse;
use tokio::signal::unix::{Signal, SignalKind, signal};
use types::NodeId;

use super::layout::{DEFAULT_PORT, Layout, MAX_NODES, MAX_PORT};
use super::nodes::{Event, Nodes};

/// Run a cluster of several nodes on this machine, until Ctrl-C.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava dev cluster 3                              brokers on localhost:9092 to 9094, data in ./vltava-cluster
  vltava dev cluster 5 --port 19092 --dir /tmp/five
  vltava dev cluster 3 --set num.partitions=6 --json")]
pub struct Cluster {
    /// Number of nodes; each is a broker and a controller [default: as many as the directory has, or 3].
    #[arg(value_name = "N", value_parser = clap::value_parser!(NodeId).range(1..=i64::from(MAX_NODES)))]
    nodes: Option<NodeId>,
    /// Client port of the first node. Controller ports start 100 higher, metrics ports 552 higher, console ports
    /// 12 lower, and the REST proxy's is 1010 lower.
    #[arg(long, default_value_t = DEFAULT_PORT, value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_PORT)))]
    port: u16,
    /// Directory for the data, configuration and log of every node. The next run uses it again.
    #[arg(long, default_value = "vltava-cluster", value_name = "DIRECTORY")]
    dir: PathBuf,
    /// Set a key of server.properties on every node; may be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse::pair)]
    set: Vec<(String, String)>,
    /// Print one JSON document when the cluster is ready.
    #[arg(long)]
    json: bool,
}

impl Cluster {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        block_on(async {
            let mut signals = Signals::listen()?;
            // The layout has each node's ports, files and configuration. The three services are added if their ports
            // are free.
            let mut layout = Layout::plan(&self.dir, self.nodes, self.port, self.set.clone())?;
            layout.add_registry().await;
            layout.add_proxy().await;
            layout.add_consoles().await;
            // This writes the nodes' files. The lock keeps a second command out of the directory until this one ends.
            let _lock = layout.prepare().await?;
            if layout.ids().count() == 2 {
                terminal::warn("two nodes survive the loss of neither, because the quorum needs both; start three");
            }

            let mut nodes = Nodes::new(&layout);
            let outcome = tokio::select! {
                outcome = self.supervise(&layout, &mut nodes) => outcome,
                () = signals.any() => {
                    terminal::note("stopping…");
                    Ok(ExitCode::SUCCESS)
                }
            };
            // A further signal kills the nodes that are still stopping. `is_clean` is true if all have stopped cleanly.
            let is_clean = nodes.stop(signals.any()).await;
            outcome.map(|code| if is_clean { code } else { ExitCode::FAILURE })
        })
    }

    /// Starts the nodes and reports their exits. Returns when the start fails or no node is left.
    async fn supervise(&self, layout: &Layout, nodes: &mut Nodes<'_>) -> Result<ExitCode, Failure> {
        nodes.start().await?;
        report(layout, nodes).print(self.json)?;
        while let Some(event) = nodes.next().await {
            // The only other event is that a node has become ready.
            if let Event::Exited(id, status) = event {
                terminal::warn(&format!(
                    "node {id} has exited ({status}); its log is {}\nStart it again with: vltava serve {}",
                    layout.log(id).display(),
                    shell_word(&layout.configuration(id).display().to_string()),
                ));
            }
        }
        terminal::error("every node that this command started has exited");
        Ok(ExitCode::FAILURE)
    }
}

/// What the command prints when the cluster is ready: its addresses, and each node's process and files.
/// The lines and the table are the text output, and the fields from `set` are the document for `--json`.
fn report(layout: &Layout, nodes: &Nodes<'_>) -> Report {
    let mut table = Table::new(&["NODE", "PID", "ADDRESS", "METRICS", "LOG"]);
    let mut described = Vec::new();
    for (id, pid) in nodes.pids() {
        let address = layout.address(id);
        let log = layout.log(id).display().to_string();
        let metrics = format!("http://{}/metrics", layout.metrics_address(id));
        described.push(json!({
            "node_id": id,
            "pid": pid,
            "address": address,
            "controller_address": layout.controller_address(id),
            "metrics": metrics,
            "console": layout.console_url(id),
            "configuration": layout.configuration(id).display().to_string(),
            "log": log,
        }));
        table.row([id.to_string(), pid.to_string(), address, metrics, log]);
    }

    let bootstrap = layout.ids().map(|id| layout.address(id)).collect::<Vec<_>>().join(",");
    let mut report = Report::new();
    report.line(format!("Vltava {}, cluster {}", env!("CARGO_PKG_VERSION"), layout.cluster_id()));
    // The Schema Registry, the consoles and the REST proxy have no URL if they were not started, as when their port is
    // in use.
    let registry = layout.registry_url().map(|url| format!("schema.registry.url={url}\n"));
    report.lines(format!("bootstrap.servers={bootstrap}\n{}", registry.unwrap_or_default()));
    // `None` sets no width and `data` prints the text as it is, because a truncated path cannot be copied.
    report.data(table.text(None));

    // Each node can have a console. The text names the first, and the document has all of them.
    if let Some(url) = layout.ids().find_map(|id| layout.console_url(id)) {
        report.line(format!("Open the console: {url}"));
    }
    if let Some(url) = layout.proxy_url() {
        report.line(format!("REST proxy: {url}"));
    }
    report.line("Stop with Ctrl-C.");

    report.set("cluster_id", layout.cluster_id());
    report.set("bootstrap_servers", bootstrap);
    report.set("schema_registry_url", layout.registry_url());
    report.set("rest_proxy_url", layout.proxy_url());
    report.set("nodes", Value::Array(described));
    report
}

/// The signals that stop the cluster.
struct Signals([Signal; 3]);

impl Signals {
    fn listen() -> std::io::Result<Signals> {
        Ok(Signals([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?]))
    }

    async fn any(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}
