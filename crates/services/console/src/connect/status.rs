//! The list of connectors, and one connector with its tasks, errors, topics and configuration.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use askama::Template;
use conditions::table::services::TASK_STALLED;
use futures_util::future::join3;
use regex::Regex;
use reqwest::{Method, StatusCode};
use serde::Serialize;
use serde_json::Value;
use types::{SharedSort, TopicPartition};
use vltava_client::JobState;

use super::secrets::Masker;
use super::topics::Configured;
use super::{CLASS_KEY, Config, config_of, items, short_class, stored_config, text, worker};
use crate::findings::Findings;
use crate::frame::{Connect, Context, Error, Link, Listing, Outcome, fmt, url};
use crate::groups::lag::{self, Lag};
use crate::history::{self, Panel};
use crate::pages::{self, Pages, Position};

/// The list shows this much of the first line of an error.
const ERROR_CHARS: usize = 200;
const MASKED_ERROR: &str = "The error is hidden, because it can quote masked fields. The worker's log has it.";

/// How Vltava's worker starts the error of a record.
static POSITION: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"^([A-Za-z0-9._-]{1,249})-(\d{1,10}) at offset (\d{1,19})").ok());

/// The status of a connector's instance or of a task.
#[derive(Serialize)]
struct Job {
    /// `None` for the connector's instance.
    task: Option<u64>,
    state: String,
    worker: String,
    trace: Option<String>,
    /// The label and the link of the record at which it has failed.
    record: Option<(String, String)>,
    #[serde(skip)]
    position: Option<Position>,
    /// Whether that record is deleted. Only the connector's own page checks it.
    #[serde(skip)]
    is_record_gone: bool,
    /// It has the condition `task-stalled`.
    #[serde(skip)]
    is_stalled: bool,
    /// How often the worker has restarted it after a failure. This and the following fields are Vltava's additions to
    /// the status.
    restart_count: Option<u64>,
    next_restart_ms: Option<i64>,
    /// What the task reports about itself, by name. A `Config` is a map of strings.
    details: Config,
    /// The task's warnings, which the worker lists among its details.
    warnings: Config,
}

impl Job {
    /// Reads the status of a connector's instance or of a task from the worker's JSON. `is_masked` means that the user
    /// may not see some fields of the connector's records, so the texts that can quote a record are hidden.
    fn of(status: &Value, is_masked: bool) -> Job {
        let trace = status["trace"].as_str();
        let shown = |text: &str| if is_masked { MASKED_ERROR } else { text }.to_owned();
        let details = status["details"].as_object().into_iter().flatten().filter(|(name, _)| *name != "warnings");
        let details = details.filter_map(|(name, value)| match value {
            // A sentence that the trace has too would appear twice. A text without a space is no sentence.
            Value::String(text) if text.contains(' ') && trace.is_some_and(|trace| trace.contains(text.as_str())) => {
                None
            }
            Value::String(text) => Some((name.clone(), if is_masked { "[hidden]" } else { text }.to_owned())),
            // A nested value can quote a record too. Numbers and booleans stay visible.
            Value::Array(_) | Value::Object(_) if is_masked => None,
            _ => Some((name.clone(), value.to_string())),
        });
        let warnings: Config = serde_json::from_value(status["details"]["warnings"].clone()).unwrap_or_default();
        // The captures are the topic, the partition and the offset.
        let position = trace.and_then(|trace| POSITION.as_ref()?.captures(trace));
        Job {
            task: status["id"].as_u64(),
            state: text(&status["state"]),
            worker: text(&status["worker_id"]),
            trace: trace.map(shown),
            position: position.as_ref().and_then(|position| {
                Some((TopicPartition::new(&position[1], position[2].parse().ok()?), position[3].parse().ok()?))
            }),
            is_record_gone: false,
            record: position.map(|parts| {
                (parts[0].to_owned(), format!("records/{}/{}/{}", url::segment(&parts[1]), &parts[2], &parts[3]))
            }),
            is_stalled: items(&status["conditions"]).iter().any(|condition| condition["name"] == TASK_STALLED.name),
            restart_count: status["restart_count"].as_u64(),
            next_restart_ms: status["next_restart_ms"].as_i64(),
            details: details.collect(),
            warnings: warnings.into_iter().map(|(key, message)| (key, shown(&message))).collect(),
        }
    }

    /// The trace without the record's position, which is a link.
    fn error(&self) -> &str {
        let trace = self.trace.as_deref().unwrap_or_default();
        let rest = self.record.as_ref().and_then(|(label, _)| trace.strip_prefix(label.as_str()));
        rest.unwrap_or(trace).trim_start_matches(": ")
    }

    fn is_in(&self, state: JobState) -> bool {
        self.state == state.as_str()
    }

    fn label(&self) -> String {
        self.state.to_lowercase()
    }

    /// The CSS class of the state.
    fn tone(&self) -> &'static str {
        match JobState::parse(&self.state) {
            Some(JobState::Running) => "ok",
            Some(JobState::Failed) => "bad",
            Some(JobState::Paused | JobState::Stopped) => "",
            _ => "warn",
        }
    }
}

#[derive(Serialize)]
pub(crate) struct Connector {
    pub(crate) name: String,
    /// `source` or `sink`.
    pub(crate) kind: String,
    class: String,
    instance: Job,
    tasks: Vec<Job>,
    /// The consumer group, if it is a sink.
    #[serde(skip)]
    pub(crate) group: String,
    #[serde(skip)]
    pub(crate) configured: Configured,
    #[serde(skip)]
    link: String,
    /// The REST API that has listed it.
    #[serde(skip)]
    pub(super) worker_url: String,
}

impl Connector {
    fn of(context: &Context, name: &str, status: &Value, config: &Config) -> Connector {
        let configured = Configured::of(config);
        // The console's masking rules may hide fields of the connector's topics from this user, and errors can quote
        // records.
        let is_masked = context.config().masking.hides(context.principal(), configured.all());
        Connector {
            name: name.to_owned(),
            kind: text(&status["type"]),
            class: config.get(CLASS_KEY).cloned().unwrap_or_default(),
            instance: Job::of(&status["connector"], is_masked),
            tasks: items(&status["tasks"]).iter().map(|task| Job::of(task, is_masked)).collect(),
            group: config.get("consumer.override.group.id").cloned().unwrap_or(format!("connect-{name}")),
            configured,
            link: super::link(name),
            worker_url: String::new(),
        }
    }

    /// `list` is the response to `GET /connectors?expand=status&expand=info`.
    pub(super) fn all_in(context: &Context, list: &Value) -> impl Iterator<Item = Connector> {
        let connectors = list.as_object().into_iter().flatten();
        connectors.map(|(name, expanded)| {
            Connector::of(context, name, &expanded["status"], &config_of(&expanded["info"]["config"]))
        })
    }

    /// Links it below the list of its own Connect cluster.
    pub(super) fn listed_at(self, path: &str, worker: &Connect) -> Connector {
        Connector { link: format!("{path}/{}", url::segment(&self.name)), worker_url: worker.url().to_owned(), ..self }
    }

    pub(crate) fn link(&self) -> String {
        self.link.clone()
    }

    /// The SQL page with the statement of a standing query, below the same Connect cluster as its own page. A standing
    /// query is a connector that runs an SQL statement at intervals. `None` for any other connector.
    pub(crate) fn sql_link(&self) -> Option<String> {
        let (root, _) = self.link.rsplit_once("connect/")?;
        let link = Link::to("sql").with("connector", &self.name);
        (cfg!(feature = "sql") && self.configured.is_query).then(|| format!("{root}{link}"))
    }

    pub(crate) fn is_sink(&self) -> bool {
        self.kind == "sink"
    }

    fn plugin(&self) -> &str {
        short_class(&self.class)
    }

    fn jobs(&self) -> impl Iterator<Item = &Job> {
        std::iter::once(&self.instance).chain(&self.tasks)
    }

    fn tasks_in(&self, state: JobState) -> usize {
        self.tasks.iter().filter(|task| task.is_in(state)).count()
    }

    fn running_tasks(&self) -> usize {
        self.tasks_in(JobState::Running)
    }

    fn failed_tasks(&self) -> usize {
        self.tasks_in(JobState::Failed)
    }

    fn is_paused(&self) -> bool {
        self.instance.is_in(JobState::Paused)
    }

    fn is_stopped(&self) -> bool {
        self.instance.is_in(JobState::Stopped)
    }

    pub(super) fn has_failed(&self) -> bool {
        self.jobs().any(|job| job.is_in(JobState::Failed))
    }

    /// The state that pages show. A running connector is failed if all its tasks are, and degraded if some of them do
    /// not run. It is stalled if a task is, and none has failed.
    pub(crate) fn label(&self) -> String {
        let is_running = self.instance.is_in(JobState::Running);
        match self.failed_tasks() {
            0 if is_running && self.tasks.iter().any(|task| task.is_stalled) => "stalled".to_owned(),
            _ if !is_running || self.running_tasks() == self.tasks.len() => self.instance.label(),
            failed if failed == self.tasks.len() => "failed".to_owned(),
            _ => "degraded".to_owned(),
        }
    }

    /// The CSS class of that state.
    pub(crate) fn tone(&self) -> &'static str {
        match self.label().as_str() {
            "failed" => "bad",
            "degraded" | "stalled" => "warn",
            _ => self.instance.tone(),
        }
    }

    /// The start of the first error of the instance or of a task.
    pub(super) fn first_error(&self) -> Option<String> {
        let trace = self.jobs().find_map(|job| job.trace.as_deref())?;
        Some(trace.lines().next()?.chars().take(ERROR_CHARS).collect())
    }
}

#[derive(Serialize, Template)]
#[template(path = "connect/list.html")]
struct List {
    /// The topic whose connectors these are.
    topic: Option<String>,
    /// For each Connect cluster, its name, the path of its list, and whether this is its page.
    #[serde(skip)]
    clusters: Vec<(String, String, bool)>,
    is_configured: bool,
    /// Where the console looks for a worker.
    #[serde(skip)]
    default_url: Option<String>,
    connectors: Vec<Connector>,
    listing: Listing,
}

/// The list of connectors. As a tab of a topic, it has only those that use the topic.
pub(crate) async fn list(context: Context) -> Outcome {
    let topic = crate::topics::scope(&context).await?;
    let clusters = context.connect_clusters();
    let mut listing = Listing::new(&context, "name");
    let default_url = context.config().default_connect_url.clone();
    let Some(worker) = context.connect()? else {
        return context.page(
            "Connect",
            &List { topic, clusters, is_configured: false, default_url, connectors: Vec::new(), listing },
        );
    };
    let all = worker.call(Method::GET, &["connectors"], "expand=status&expand=info", None).await?;
    let mut connectors: Vec<Connector> = Connector::all_in(&context, &all).collect();
    connectors.retain(|connector| listing.matches(&format!("{} {}", connector.name, connector.plugin())));
    if let Some(topic) = &topic {
        let users = super::topics::users(&context, &worker, &all, topic).await;
        connectors.retain(|connector| users.contains(&connector.name));
    }
    connectors.shared_sort_by(|a, b| a.name.cmp(&b.name));
    if listing.sort == "state" {
        // The failed connectors come first.
        connectors.sort_by_cached_key(|connector| (!connector.has_failed(), connector.instance.state.clone()));
    }
    let connectors = listing.page_of(connectors);
    context.page("Connect", &List { topic, clusters, is_configured: true, default_url, connectors, listing })
}

#[derive(Serialize, Template)]
#[template(path = "connect/connector.html")]
struct Detail {
    connector: Connector,
    findings: Findings,
    /// That of a sink's group.
    lag: Option<Lag>,
    graphs: Panel,
    /// The topics that the connector has used.
    topics: Vec<String>,
    /// With masked secrets.
    config: Config,
    #[serde(skip)]
    pages: Pages,
}

/// Conditions and dead letters link to connectors whose worker the console cannot ask.
#[derive(Serialize, Template)]
#[template(path = "connect/without_worker.html")]
struct WithoutWorker {
    name: String,
    reason: String,
    findings: Findings,
}

/// The page of one connector. If the worker does not have it or does not respond, it shows the conditions (the problems
/// that nodes have raised) alone.
pub(super) async fn show(context: Context) -> Outcome {
    let error = match show_from_worker(&context).await {
        Err(error) if error.status == StatusCode::NOT_FOUND || error.status.is_server_error() => error,
        shown => return shown,
    };
    let name = context.name("connector");
    let subject = conditions::Subject { connector: Some(name.to_owned()), ..Default::default() };
    let findings = Findings::of(&context, subject).await;
    // Without any condition, the worker's error says more than an empty page.
    if findings.rows.is_empty() && context.connect()?.is_some() {
        return Err(error);
    }
    context.page(name, &WithoutWorker { name: name.to_owned(), reason: error.message, findings })
}

/// Renders the page from the worker's configuration, status and topics.
async fn show_from_worker(context: &Context) -> Outcome {
    let worker = worker(context)?;
    let name = context.name("connector");
    let status = part(&worker, name, "status");
    let topics = part(&worker, name, "topics");
    let (config, status, topics) = join3(stored_config(&worker, name), status, topics).await;
    let config = config?;
    let mut connector = Connector::of(context, name, &status?, &config);
    // A failed task links to the record at which it has failed, unless that has been deleted since.
    let positions: BTreeSet<Position> = connector.tasks.iter().filter_map(|task| task.position.clone()).collect();
    let absent = pages::absent_records(&context.admin(), positions).await;
    for task in &mut connector.tasks {
        task.is_record_gone = task.position.as_ref().is_some_and(|position| absent.contains(position));
    }
    // A worker whose topic tracking is off rejects the request, and the page says so too.
    let topics = context.partial("The topics that the connector has used", topics);
    let topics: Vec<String> = items(&topics.unwrap_or_default()[name]["topics"]).iter().map(text).collect();
    let config = masker(&worker, &connector.class).await.mask_all(&config);
    // A sink's graphs are those of its consumer group.
    let subject = match connector.is_sink() {
        true => activity_reports::Subject::Group(connector.group.clone()),
        false => activity_reports::Subject::Connector(name.to_owned()),
    };
    // A topic is linked only if its page exists.
    let linked = topics.iter().chain(&connector.configured.dead_letters).cloned().collect();
    let (findings, lag, graphs, pages) = tokio::join!(
        findings(context, &connector),
        lag_of(context, &connector),
        history::graphs(context, subject),
        Pages::of_topics(context, linked),
    );
    context.page(name, &Detail { connector, findings, lag, graphs, topics, config, pages })
}

/// The connector's conditions. A cause that a trace on the same page repeats, or that must stay masked, only points
/// there.
async fn findings(context: &Context, connector: &Connector) -> Findings {
    let subject = conditions::Subject { connector: Some(connector.name.clone()), ..Default::default() };
    let mut findings = Findings::of(context, subject).await;
    for row in &mut findings.rows {
        let start = row.cause.lines().next().unwrap_or_default();
        if connector
            .jobs()
            .filter_map(|job| job.trace.as_ref())
            .any(|trace| trace == MASKED_ERROR || trace.contains(start))
        {
            "see the error below".clone_into(&mut row.cause);
        }
    }
    findings
}

/// The lag of a sink's consumer group. `None` for a source.
async fn lag_of(context: &Context, connector: &Connector) -> Option<Lag> {
    let group = connector.is_sink().then_some(connector.group.as_str())?;
    // A task that fails at its first record has neither an offset nor an assignment.
    // So one partition of each configured topic is passed as assigned, which makes the lag cover the whole topic.
    let assigned = connector.configured.names.iter().map(|topic| TopicPartition::new(topic.as_str(), 0)).collect();
    let is_share_group = false;
    let mut positions = lag::in_records(context, &[(group, is_share_group)], &[(group, assigned)].into()).await;
    lag::add_time(context, &mut positions).await;
    Some(Lag::of(positions.first()?))
}

/// Reads a resource below a connector, such as `status` or `topics`.
pub(super) async fn part(worker: &Connect, connector: &str, part: &str) -> Result<Value, Error> {
    worker.call(Method::GET, &["connectors", connector, part], "", None).await
}

/// The masker for the password keys of a plug-in.
/// If the worker no longer has the plug-in, only the names of the keys show which are secret.
async fn masker(worker: &Connect, class: &str) -> Masker {
    let definitions = worker.call(Method::GET, &["connector-plugins", class, "config"], "", None).await;
    Masker::new(items(&definitions.unwrap_or_default()))
}
