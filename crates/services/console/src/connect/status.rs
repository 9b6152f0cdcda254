//! The list of connectors, and one connector with its tasks, errors, topics and configuration.

use askama::Template;
use futures_util::future::join3;
use reqwest::Method;
use serde::Serialize;
use serde_json::Value;

use super::secrets::Masker;
use super::{CLASS_KEY, Config, config_of, items, short_class, stored_config, text, worker};
use crate::frame::{Connect, Context, Error, Listing, Outcome, fmt, url};

const FAILED: &str = "FAILED";
/// The list shows this much of the first line of an error.
const ERROR_CHARS: usize = 200;

/// The status of a connector's instance or of a task.
#[derive(Serialize)]
struct Job {
    /// `None` for the connector's instance.
    task: Option<u64>,
    state: String,
    worker: String,
    trace: Option<String>,
    restart_count: Option<u64>,
    next_restart_ms: Option<i64>,
    details: Config,
    warnings: Config,
}

impl Job {
    fn of(status: &Value) -> Job {
        let detail = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let details = status["details"].as_object().into_iter().flatten().filter(|(name, _)| *name != "warnings");
        Job {
            task: status["id"].as_u64(),
            state: text(&status["state"]),
            worker: text(&status["worker_id"]),
            trace: status["trace"].as_str().map(str::to_owned),
            restart_count: status["restart_count"].as_u64(),
            next_restart_ms: status["next_restart_ms"].as_i64(),
            details: details.map(|(name, value)| (name.clone(), detail(value))).collect(),
            warnings: serde_json::from_value(status["details"]["warnings"].clone()).unwrap_or_default(),
        }
    }

    fn label(&self) -> String {
        self.state.to_lowercase()
    }

    /// The CSS class of the state.
    fn tone(&self) -> &'static str {
        match self.state.as_str() {
            "RUNNING" => "ok",
            FAILED => "bad",
            "PAUSED" | "STOPPED" => "",
            _ => "warn",
        }
    }
}

#[derive(Serialize)]
struct Connector {
    name: String,
    /// `source` or `sink`.
    kind: String,
    class: String,
    instance: Job,
    tasks: Vec<Job>,
}

impl Connector {
    fn of(name: &str, status: &Value, config: &Config) -> Connector {
        Connector {
            name: name.to_owned(),
            kind: text(&status["type"]),
            class: config.get(CLASS_KEY).cloned().unwrap_or_default(),
            instance: Job::of(&status["connector"]),
            tasks: items(&status["tasks"]).iter().map(Job::of).collect(),
        }
    }

    fn link(&self) -> String {
        super::link(&self.name)
    }

    fn plugin(&self) -> &str {
        short_class(&self.class)
    }

    fn jobs(&self) -> impl Iterator<Item = &Job> {
        std::iter::once(&self.instance).chain(&self.tasks)
    }

    fn tasks_in(&self, state: &str) -> usize {
        self.tasks.iter().filter(|task| task.state == state).count()
    }

    fn has_failed(&self) -> bool {
        self.jobs().any(|job| job.state == FAILED)
    }

    /// A running connector has the state of its tasks.
    fn label(&self) -> String {
        match self.tasks_in(FAILED) {
            _ if self.instance.state != "RUNNING" || self.tasks_in("RUNNING") == self.tasks.len() => {
                self.instance.label()
            }
            failed if failed == self.tasks.len() => "failed".to_owned(),
            _ => "degraded".to_owned(),
        }
    }

    fn tone(&self) -> &'static str {
        match self.label().as_str() {
            "failed" => "bad",
            "degraded" => "warn",
            _ => self.instance.tone(),
        }
    }

    fn first_error(&self) -> Option<String> {
        let trace = self.jobs().find_map(|job| job.trace.as_deref())?;
        Some(trace.lines().next()?.chars().take(ERROR_CHARS).collect())
    }
}

#[derive(Serialize, Template)]
#[template(path = "connect/list.html")]
struct List {
    /// The topic whose connectors these are.
    topic: Option<String>,
    #[serde(skip)]
    clusters: Vec<(String, String, bool)>,
    is_configured: bool,
    connectors: Vec<Connector>,
    listing: Listing,
}

pub(crate) async fn list(context: Context) -> Outcome {
    let (topic, clusters) = (crate::topics::scope(&context).await?, context.connect_clusters());
    let mut listing = Listing::new(&context, "name");
    let Some(worker) = context.connect()? else {
        return context
            .page("Connect", &List { topic, clusters, is_configured: false, connectors: Vec::new(), listing });
    };
    let all = worker.call(Method::GET, &["connectors"], "expand=status&expand=info", None).await?;
    let connector =
        |(name, it): (&String, &Value)| Connector::of(name, &it["status"], &config_of(&it["info"]["config"]));
    let mut connectors: Vec<Connector> = all.as_object().into_iter().flatten().map(connector).collect();
    connectors.retain(|it| listing.matches(&format!("{} {}", it.name, it.plugin())));
    if let Some(topic) = &topic {
        let users = super::topics::users(&context, &worker, &all, topic).await;
        connectors.retain(|it| users.contains(&it.name));
    }
    connectors.sort_by(|a, b| a.name.cmp(&b.name));
    if listing.sort == "state" {
        connectors.sort_by_cached_key(|it| (!it.has_failed(), it.instance.state.clone()));
    }
    let connectors = listing.page_of(connectors);
    context.page("Connect", &List { topic, clusters, is_configured: true, connectors, listing })
}

#[derive(Serialize, Template)]
#[template(path = "connect/connector.html")]
struct Detail {
    connector: Connector,
    /// The topics that the connector has used.
    topics: Vec<String>,
    /// With masked secrets.
    config: Config,
}

pub(super) async fn show(context: Context) -> Outcome {
    let (worker, name) = (worker(&context)?, context.name("connector"));
    let (status, topics) = (part(&worker, name, "status"), part(&worker, name, "topics"));
    let (config, status, topics) = join3(stored_config(&worker, name), status, topics).await;
    let config = config?;
    let connector = Connector::of(name, &status?, &config);
    // The worker's topic tracking may be off.
    let topics = items(&topics.unwrap_or_default()[name]["topics"]).iter().map(text).collect();
    let config = masker(&worker, &connector.class).await.mask_all(&config);
    context.page(name, &Detail { connector, topics, config })
}

pub(super) async fn part(worker: &Connect, connector: &str, part: &str) -> Result<Value, Error> {
    worker.call(Method::GET, &["connectors", connector, part], "", None).await
}

/// A plug-in that the worker no longer has leaves only the names of the keys to go by.
async fn masker(worker: &Connect, class: &str) -> Masker {
    let definitions = worker.call(Method::GET, &["connector-plugins", class, "config"], "", None).await;
    Masker::new(items(&definitions.unwrap_or_default()))
}
