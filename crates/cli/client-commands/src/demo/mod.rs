//! `vltava dev demo`: fills a node with live data for six uses, reads it with groups, and runs queries over it.

mod generator;
mod node;
#[cfg(feature = "sql")]
mod queries;
mod readers;
mod schemas;
mod services;
mod topics;
mod uses;
mod writer;

use std::process::ExitCode;

use clap::Args;
use futures_util::future::{FusedFuture, FutureExt};
use serde_json::{Value, json};
use terminal::connect::settings::Settings;
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted};
use terminal::pairs;
use terminal::stop::Stop;
use tokio::sync::oneshot;
use vltava_client::Admin;

use self::node::OwnNode;
use self::uses::{Topic, USES};
use self::writer::Writer;
use crate::schemas::connection::{self, Registry};

/// Where a node without a file has its console.
const LOCAL_CONSOLE: &str = "http://localhost:9080";

/// Fill a node with live example data until Ctrl-C. Starts a node if none is running.
#[derive(Debug, Args)]
#[command(after_help = "The data shows six uses: log aggregation, real-time analytics, metrics and alerts, activity
tracking, fraud detection and IoT. The demo changes no topic that it has not created.

Examples:
  vltava dev demo                        uses localhost:9092, or starts a node there with its data in ./vltava-data
  vltava dev demo -b localhost:19092 --registry http://localhost:18081
  vltava dev demo --remove")]
pub struct Demo {
    /// Delete the demo's topics, schemas and groups, and exit.
    #[arg(long)]
    remove: bool,
    #[command(flatten)]
    registry: Registry,
    #[command(flatten)]
    connect: Connect,
}

/// The cluster that the demo uses.
struct Target {
    servers: String,
    admin: Admin,
    settings: Settings,
    registry: Option<formats::client::Client>,
    console_url: Option<String>,
    /// The worker of a node that the demo has started.
    #[cfg(feature = "sql")]
    connect_url: Option<String>,
}

impl Demo {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        block_on(async {
            let mut stop = Stop::new()?;
            let servers = self.servers()?;
            // `--remove` starts a node only if there is data to remove the demo from.
            let mut node = OwnNode::start_if_missing(&servers, self.remove).await?;

            let outcome = self.use_cluster(servers, node.as_mut(), &mut stop).await;
            let Some(node) = node else { return outcome };
            // If the node has failed, that explains a failure of the demo.
            node.stop().await.and(outcome)
        })
    }

    /// The bootstrap servers. A cluster on another machine must be named with a flag, because a profile that was left
    /// current must not send example data to production.
    fn servers(&self) -> Result<String, Failure> {
        let settings = self.connect.settings(&[])?;
        let servers = pairs::value(&settings.pairs, "bootstrap.servers");
        let servers = servers.ok_or_else(|| Failure::usage("the demo needs brokers: give --bootstrap-server"))?;

        let is_here =
            |server: &str| ["localhost:", "127.0.0.1:", "[::1]:"].iter().any(|prefix| server.starts_with(prefix));
        let is_named = self.connect.bootstrap_server.is_some() || self.connect.profile.is_some();
        if !is_named && !servers.split(',').all(is_here) {
            return Err(Failure::usage(format!(
                "the current cluster, {servers}, is not on this machine; to run the demo there, name it with --profile \
                 or --bootstrap-server"
            )));
        }
        Ok(servers.to_owned())
    }

    /// Runs the demo until it fails or gets a stop signal, or removes it with `--remove`. `node` is the child process
    /// that the demo has started, if no cluster was running at `servers`.
    async fn use_cluster(
        &self,
        servers: String,
        mut node: Option<&mut OwnNode>,
        stop: &mut Stop,
    ) -> Result<ExitCode, Failure> {
        // `finish` lets the work complete despite a stop signal. It returns `None` after a second signal or a grace
        // period.
        let addresses = match node.as_mut() {
            Some(node) => stop.finish(node.ready()).await.ok_or_else(interrupted)??,
            None => Value::Null,
        };
        let target = stop.finish(self.target(servers, &addresses)).await.ok_or_else(interrupted)??;
        if self.remove {
            let report = stop.finish(remove(&target)).await.ok_or_else(interrupted)??;
            return Ok(report.print(self.connect.json)?);
        }

        let (mut writer, topics, from_ms) = stop.finish(prepare(&target)).await.ok_or_else(interrupted)??;
        // The readers are the members of the demo's consumer groups and of its share group. They run in tasks of their
        // own.
        let mut readers = readers::Readers::start(&target.settings)?;
        page(&target, &topics, node.is_some()).print(self.connect.json)?;

        // Dropping `stop_queries` ends the queries. The future is fused, so that `is_terminated` can tell whether it
        // has ended.
        let (stop_queries, queries_stopped) = oneshot::channel();
        let mut queries = std::pin::pin!(run_queries(&target, &topics, from_ms, queries_stopped).fuse());
        let outcome = tokio::select! {
            outcome = &mut queries => outcome.map(|()| ExitCode::SUCCESS),
            failure = writer.keep_writing() => Err(failure),
            failure = readers.failed() => Err(failure),
            // `ended` never completes if the demo has started no node. Once the node is gone, the readers cannot leave
            // their groups, so this returns without `readers.stop()`.
            () = OwnNode::ended(node) => {
                drop(stop_queries);
                stop.finish(queries).await;
                return Err(Failure::new("the demo's node has been stopped"));
            }
            () = stop.asked() => Ok(ExitCode::SUCCESS),
        };
        drop(stop_queries);
        if !queries.is_terminated() {
            stop.finish(queries).await;
        }
        // Readers that leave make their groups empty at once. `--remove` can delete only empty groups.
        stop.finish(readers.stop()).await;
        outcome
    }

    /// Connects to the cluster. `addresses` is the JSON that the demo's own node prints when it is ready, or else null.
    async fn target(&self, servers: String, addresses: &Value) -> Result<Target, Failure> {
        let mut settings = self.registry.settings(&self.connect, &[])?;
        pairs::set(&mut settings.pairs, "client.id", "vltava-demo");
        if let Some(url) = addresses["schema_registry_url"].as_str() {
            pairs::default(&mut settings.registry, terminal::connect::settings::URL_KEY, url);
        }

        let admin = self.connect.admin()?;
        // The result is not needed. This fails early if the cluster cannot be reached.
        admin.nodes().await?;
        let registry = schemas::registry(&settings).await?;
        // `is_local` is true for port 9092 of this machine, which a node without a configuration file uses.
        let usual_console = connection::is_local(&settings).then_some(LOCAL_CONSOLE);
        let console_url = addresses["console_url"].as_str().or(usual_console).map(str::to_owned);
        Ok(Target {
            servers,
            admin,
            settings,
            registry,
            console_url,
            #[cfg(feature = "sql")]
            connect_url: addresses["connect_url"].as_str().map(str::to_owned),
        })
    }
}

fn interrupted() -> Failure {
    Failure::new("interrupted; run the command again to continue")
}

/// Runs the standing queries until `stopped` completes, or until one fails.
/// A standing query runs repeatedly over a time window, and writes its rows to a topic. `from_ms` is where it starts.
#[cfg(feature = "sql")]
async fn run_queries(
    target: &Target,
    topics: &[&'static Topic],
    from_ms: Option<i64>,
    stopped: oneshot::Receiver<()>,
) -> Result<(), Failure> {
    // If the demo has a Connect worker, one query runs there as a connector. The others run in this process.
    let is_connector = |topic: &&Topic| topic.name == uses::CONNECTOR_TOPIC && target.connect_url.is_some();
    let (connectors, own): (Vec<&Topic>, Vec<&Topic>) = topics.iter().copied().partition(is_connector);
    let mut queries = queries::Queries::start(target, &own, from_ms)?;

    let start_connector = async {
        for (topic, url) in connectors.iter().zip(&target.connect_url) {
            if let Err(problem) = services::start_connector(url, topic, from_ms).await {
                terminal::warn(&format!(
                    "{} gets no records, because its connector did not start: {problem}",
                    topic.name
                ));
            }
        }
        // This never completes, so that the start of the connector does not end the `select!`.
        std::future::pending().await
    };
    let outcome = tokio::select! {
        failure = queries.failed() => Err(failure),
        never = start_connector => never,
        _ = stopped => Ok(()),
    };
    queries.stop().await;
    outcome
}

#[cfg(not(feature = "sql"))]
async fn run_queries(_: &Target, _: &[&Topic], _: Option<i64>, stopped: oneshot::Receiver<()>) -> Result<(), Failure> {
    // The sender is dropped to stop them.
    let _ = stopped.await;
    Ok(())
}

/// Creates what is missing, and gives new topics a short past. Also returns when that past starts.
/// That time is `None` if some topics existed already, because then no past is written.
async fn prepare(target: &Target) -> Result<(Writer, Vec<&'static Topic>, Option<i64>), Failure> {
    let is_possible = |topic: &&Topic| target.registry.is_some() || !topic.needs_registry();
    let topics: Vec<&Topic> = uses::topics().filter(is_possible).collect();
    if target.registry.is_none() {
        terminal::warn("the topics with schemas are left out, because no Schema Registry is known; give --registry");
    }

    let are_new = topics::create(&target.admin, &topics).await?;
    readers::configure_queue(&target.admin).await?;
    let encoders = schemas::register(target.registry.as_ref()).await?;
    let mut writer = Writer::new(&target.settings, &topics, encoders)?;
    let from_ms = are_new.then(|| runtime::Clock::system().now_ms() - writer::PAST_MS);
    // This writes the past if `are_new`. Either way, each topic that the demo writes then has a record.
    writer.write_first(are_new).await?;
    Ok((writer, topics, from_ms))
}

/// Deletes all that the demo has created. `found.foreign` are topics that have one of its names, but are not its own.
async fn remove(target: &Target) -> Result<Report, Failure> {
    let found = topics::find(&target.admin).await?;
    // First, because this fails while a demo is running.
    let groups = readers::remove(&target.admin).await?;
    let subjects = schemas::remove(target.registry.as_ref(), &found.foreign).await?;
    topics::delete(&target.admin, &found).await?;
    let worker = services::remove_worker(&target.admin).await?;

    let mut report = Report::new();
    let counts = [(found.own.len(), "topic"), (subjects.len(), "schema"), (groups.len(), "group")];
    let [topic_count, schema_count, group_count] = counts.map(|(count, noun)| counted(count, noun));
    report.line(format!("deleted {topic_count}, {schema_count} and {group_count} from {}", target.servers));
    match worker {
        services::Removal::Absent => {}
        services::Removal::Deleted => report.line("deleted the topics of the demo's Connect worker"),
        services::Removal::Kept(connectors) => {
            let names = connectors.join(", ");
            report.line(format!(
                "kept the topics of the demo's Connect worker, which hold your connectors: {names}. They run again with \
                 `vltava dev demo`, and `vltava connect delete` then deletes them"
            ));
            report.set("kept_connectors", connectors);
        }
    }
    if !found.foreign.is_empty() {
        report.line(format!("kept {}, which the demo did not create", found.foreign.join(", ")));
    }
    report.set("topics", found.own.into_iter().map(|(name, _)| name).collect::<Vec<_>>());
    report.set("subjects", subjects);
    report.set("groups", groups);
    report.set("kept", found.foreign);
    Ok(report)
}

/// The text that the demo prints at its start: its topics, and commands to try.
fn page(target: &Target, topics: &[&Topic], has_own_node: bool) -> Report {
    let mut table = Table::new(&["USE", "TOPIC", "RECORDS"]);
    let mut described = Vec::new();
    for case in &USES {
        let present = case.topics.iter().filter(|topic| topics.iter().any(|listed| listed.name == topic.name));
        for (index, topic) in present.enumerate() {
            table.row([if index == 0 { case.name } else { "" }, topic.name, topic.records]);
            described.push(json!({ "use": case.name, "name": topic.name, "records": topic.records }));
        }
    }

    let mut report = Report::new();
    report.lines(format!("Writing example data to {}.\n", target.servers));
    report.data(table.text(None));
    if let Some(url) = &target.console_url {
        report.line(format!("Open the console, and start with Flow: {url}"));
    }
    let is_local = connection::is_local(&target.settings);
    let flag = if is_local { String::new() } else { format!(" -b {}", target.servers) };
    report.line("Try in another terminal:");
    if cfg!(feature = "sql") {
        report.line(format!(r#"  vltava sql 'SELECT product, sum(cents) FROM "analytics-sales" GROUP BY 1'{flag}"#));
        report.line(format!("  vltava consume fraud-alerts --follow --long{flag}"));
    }
    report.line(format!("  vltava groups describe {}{flag}", readers::INDEXER));
    report.line(format!("  vltava groups describe {}{flag}", readers::REVIEWERS));
    let what = if has_own_node { "the demo and its node" } else { "the demo" };
    report.line(format!("Ctrl-C stops {what}. `vltava dev demo --remove{flag}` then deletes the demo's data."));

    report.set("bootstrap_servers", target.servers.as_str());
    report.set("console_url", target.console_url.clone());
    report.set("topics", described);
    report.set("groups", readers::GROUPS.to_vec());
    report
}
