//! `vltava sql --into`: creates the connector `sql-query`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use manifests::{ConnectClient, Problem};
use terminal::connect::settings::{Settings, URL_KEY};
use terminal::exit::Failure;
use terminal::http::{self, CONNECT_URL_KEY};
use terminal::output::Report;
use terminal::pairs;
use topic_sql::connector::{self, Check, without_credentials};
use topic_sql::retention::Backfill;
use topic_sql::{Options, Schedule};
use types::ErrorCode;
use vltava_client::AclFilter;

use super::{Sql, explain};
use crate::schemas::connection;

const REGISTRY_LOGIN_KEYS: [&str; 2] = ["basic.auth.user.info", "bearer.auth.token"];
const START_WORKER: &str = "a node has a worker with `--set vltava.connect.listener=localhost:8083`";

/// What `--replace` sets or removes. The other keys stay, such as credentials, converters and transforms.
const QUERY_KEYS: [&str; 9] =
    ["query", "every.ms", "window.ms", "delay.ms", "topic", "from", "alert", "text.columns", "errors.tolerance"];

/// Returns the existing configuration with the query keys of `new`. Its secrets survive: the worker shows them as
/// `[hidden]`, and keeps the stored ones when it gets that back.
fn replace_query(existing: &serde_json::Value, mut new: BTreeMap<String, String>) -> BTreeMap<String, String> {
    new.retain(|key, _| QUERY_KEYS.contains(&key.as_str()));
    let kept = existing.as_object().into_iter().flatten().filter(|(key, _)| !QUERY_KEYS.contains(&key.as_str()));
    new.extend(kept.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))));
    new
}

/// Adds a remedy to the first request's failure, whose likely cause is a missing login or the worker's address.
fn explain_first_request(problem: Problem) -> Failure {
    Failure::new(if problem.is_unauthenticated {
        format!("{problem}; {}", http::login_remedy(CONNECT_URL_KEY))
    } else {
        format!("{problem}. Name the worker with --connect-url; {START_WORKER}")
    })
}

/// Names the permission that the whole command needs. The first request that is denied only reads, so the worker's own
/// message names one that would not be enough.
fn explain_denial(problem: Problem) -> Failure {
    if problem.code != Some(ErrorCode::ClusterAuthorizationFailed) {
        return Failure::new(problem);
    }
    Failure::new(format!(
        "--into needs ALTER on the cluster, because a connector does not act with your credentials ({problem}); ask an \
         administrator to run the command, or run the query without --into"
    ))
}

/// A connector has neither the caller's principal nor, on a worker with an identity, the worker's.
/// So this note names the ACLs that it needs to read `inputs` and to write `topic`.
fn needed_grants(inputs: &[String], topic: &str) -> String {
    let grant = |role: &str, topics: &[String]| {
        let flags: String = topics.iter().map(|topic| format!(" --topic={topic}")).collect();
        format!("`vltava acls add --service connectors --role {role}{flags}`")
    };
    let mut needs = format!("Write on {topic}");
    let mut grants = grant("producer", &[topic.to_owned()]);
    if !inputs.is_empty() {
        needs = format!("Read on {}, and {needs}", inputs.join(", "));
        grants = format!("{} and {grants}", grant("consumer", inputs));
    }
    format!("With ACLs, the connectors' principal needs {needs}. If the worker has an identity, run {grants}.")
}

impl Sql {
    /// Creates the connector that runs the statement `text` periodically and writes its rows to `topic`. With
    /// `--replace`, it changes the query of an existing one.
    ///
    /// The statement runs once for each *step* of `schedule.every_ms`, and reads back over a *window* of
    /// `schedule.window_ms`. `options` has the query's other flags, and `settings` the caller's client settings.
    pub(super) async fn create_connector(
        &self,
        settings: &Settings,
        options: Options,
        text: String,
        schedule: &Schedule,
        topic: &str,
    ) -> Result<ExitCode, Failure> {
        let name = self.name.as_deref().unwrap_or(topic);
        let mut config = connector::config(&text, schedule, &options, topic);

        let check = self.check_query(settings, options, &text, schedule, topic).await?;
        let worker = self.worker_of_cluster(settings).await?;
        let existing = worker.config(name).await.map_err(explain_denial)?;
        if let Some(existing) = &existing {
            // These two keys identify the configuration of a query connector.
            if existing.get("query").is_none() || existing.get("every.ms").is_none() {
                return Err(Failure::new(format!("a connector {name} of another kind exists; choose another --name")));
            }
            if !self.replace {
                return Err(Failure::new(format!("the connector {name} exists; --replace replaces its query")));
            }

            config = replace_query(existing, config);
            if config.get("typed.json").is_none_or(|value| !value.eq_ignore_ascii_case("true")) {
                terminal::warn(
                    "the connector lacks `typed.json=true`, so it reads and writes values without the types that \
                     `vltava sql` gives them; setting that key can change the columns and the types of its rows",
                );
            }

            // `--replace` resets each query key whose flag is not repeated, so the user is warned of each one that is
            // lost.
            let had_longer_window =
                existing.get("window.ms").is_some_and(|window_ms| Some(window_ms) != existing.get("every.ms"));
            if had_longer_window && schedule.window_ms == schedule.every_ms {
                terminal::warn("the connector's window is now one step long; --window sets it");
            }
            for (key, flag) in [
                ("delay.ms", "--delay"),
                ("alert", "--alert"),
                ("text.columns", "--text"),
                ("errors.tolerance", "--skip-errors"),
            ] {
                if existing.get(key).is_some() && !config.contains_key(key) {
                    terminal::warn(&format!("the connector's `{key}` is removed; {flag} sets it"));
                }
            }
        } else {
            if self.replace {
                terminal::warn(&format!("there is no connector {name} to replace, so this creates one"));
            }
            // The task starts a moment later. Unless the user has given a start, this sets `from` to the first step
            // that is not due yet, so that the task does not miss the records written in between.
            connector::start_at_creation(&mut config, runtime::Clock::system().now_ms());
        }

        let admin = self.connect.admin()?;
        // This fails if the topic's schema validation would reject every row, and warns if it would reject only the
        // rows that have a key.
        let validation = connector::check_validation(&admin, topic, &config).await;
        if let Some(warning) = validation.map_err(|error| Failure::new(error.message))? {
            terminal::warn(&warning);
        }

        // `backfill` is `None` unless the query starts in the past. It records whether the topic is new, so it comes
        // first: the running connector may create the topic.
        let backfill = Backfill::of(&admin, &check, schedule, runtime::Clock::system().now_ms()).await;
        self.set_registry(settings, &mut config);
        worker.put_config(name, &config).await.map_err(explain_denial)?;
        // Without `auto.create.topics.enable`, the task would wait for a missing topic. It is created only after the
        // worker has accepted the connector, so a rejected one leaves no topic.
        if existing.is_none()
            && let Some(warning) = connector::create_topic(&admin, topic).await
        {
            terminal::warn(&warning);
        }
        // The rows of past steps have past timestamps, so a new topic may need a longer retention to keep them.
        if let Some(backfill) = backfill
            && let Some(warning) = backfill.keep_rows(&admin).await
        {
            terminal::warn(&warning);
        }

        let mut report = Report::new();
        let verb = if existing.is_some() { "Updated" } else { "Created" };
        report.line(format!("{verb} connector {name}, which writes to {topic}."));
        report.line(format!("`vltava connect status {name}` shows how far it is."));
        // The note on ACLs is left out only if `SecurityDisabled` shows that the cluster has no authorizer. The request
        // has no other purpose. `check.inputs` are the topics that the statement reads.
        let acls = admin.describe_acls(&AclFilter::default()).await;
        if !acls.is_err_and(|error| error.code() == Some(ErrorCode::SecurityDisabled)) {
            report.line(needed_grants(&Vec::from_iter(check.inputs), topic));
        }

        // Stored offsets override the configured start, and they may be those of an earlier connector of this name.
        let expects_new_start = existing.is_none() || schedule.from_ms.is_some();
        if expects_new_start && !matches!(worker.has_offsets(name).await, Ok(false)) {
            report.line(format!(
                "If a connector {name} has run before, this one continues at its offsets. To start again, stop it and \
                 run `vltava connect offsets {name} --reset`."
            ));
        }

        report.set("connector", name);
        report.set("config", serde_json::json!(config));
        Ok(report.print(self.connect.json)?)
    }

    /// Gives the connector the caller's registry, without the credentials.
    fn set_registry(&self, settings: &Settings, config: &mut BTreeMap<String, String>) {
        // Without `--registry`, a registry that gets the caller's Kafka login is not passed on. It needs a login, which
        // a connector inherits only for its worker's own URL.
        if !self.registry.is_given() && connection::inherits_login(settings) {
            return;
        }

        let stored = config.get(URL_KEY).map(|urls| without_credentials(urls));
        // If no registry is named or stored, brokers at `localhost:9092`, the address of a node without a configuration
        // file, imply the local default registry.
        let is_local = connection::is_local(settings) && stored.is_none();
        let callers_urls = pairs::value(&settings.registry, URL_KEY).or(is_local.then_some(connection::LOCAL_URL));
        let Some(given) = callers_urls.map(connection::with_schemes) else { return };
        let urls = without_credentials(&given);

        match stored {
            Some(stored) if stored == urls => {}
            // The connector's stored password would go to the registry of whichever profile the caller uses.
            Some(stored) if !self.registry.is_given() => {
                terminal::warn(&format!(
                    "the connector keeps its registry {}; --registry changes it",
                    terminal::visible(&stored)
                ));
            }
            _ => {
                let has_login = REGISTRY_LOGIN_KEYS.iter().any(|key| pairs::value(&settings.registry, key).is_some());
                if urls != given || has_login {
                    terminal::warn(
                        "your credentials for the registry are not passed on; for topics with schemas, set the \
                         connector's `basic.auth.user.info`",
                    );
                }
                config.insert(URL_KEY.to_owned(), urls);
            }
        }
    }

    /// Prints the statement's warnings, and returns the finished check.
    /// The check binds the statement to its topics with the caller's credentials, so a mistake shows before the
    /// connector exists. `target` is the topic for the rows.
    async fn check_query(
        &self,
        settings: &Settings,
        options: Options,
        text: &str,
        schedule: &Schedule,
        target: &str,
    ) -> Result<Check, Failure> {
        let mut check = Check::new(target);
        let mut run = self.start(settings, options, Check::task(text, schedule))?;
        // The block catches the early returns, so that the run is stopped and its warnings are printed after an error
        // too.
        let outcome: Result<(), Failure> = async {
            while let Some(event) = run.next().await.map_err(explain)? {
                check.take(event).map_err(|error| Failure::usage(error.message))?;
            }
            Ok(())
        }
        .await;
        run.stop().await;

        for warning in &check.warnings {
            terminal::warn(&terminal::visible(warning));
        }
        outcome.map(|()| check)
    }

    /// Returns a client of the Connect worker. It rejects a worker of another cluster, which would run the query over
    /// other topics.
    async fn worker_of_cluster(&self, settings: &Settings) -> Result<ConnectClient, Failure> {
        let worker = self.worker.client_or_default(settings)?;
        let of_worker = worker.cluster_id().await.map_err(explain_first_request)?;
        let include_fenced = false;
        let of_brokers = self.connect.admin()?.describe_cluster(include_fenced).await?.cluster_id;
        if of_worker.is_some_and(|id| id != of_brokers) {
            return Err(Failure::new(
                "the Connect worker belongs to another cluster; name this one's with --connect-url",
            ));
        }
        Ok(worker)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_replaced_query_keeps_credentials_and_converters() {
        let existing = json!({
            "query": "SELECT 1", "text.columns": "a",
            "consumer.override.sasl.jaas.config": "[hidden]", "value.converter": "avro",
        });
        let schedule = Schedule { every_ms: 100, window_ms: 200, delay_ms: 3_000, from_ms: None, position: None };
        let replaced = replace_query(&existing, connector::config("SELECT 2", &schedule, &Options::default(), "out"));
        let expected = json!({
            "query": "SELECT 2", "every.ms": "100", "window.ms": "200", "delay.ms": "3000", "topic": "out",
            "consumer.override.sasl.jaas.config": "[hidden]", "value.converter": "avro",
        });
        assert_eq!(json!(replaced), expected);
    }

    #[test]
    fn the_grants_are_for_the_connectors() {
        let text = needed_grants(&["a".to_owned(), "b".to_owned()], "out");
        let commands: Vec<&str> = text.split('`').skip(1).step_by(2).collect();
        let expected = ["consumer --topic=a --topic=b", "producer --topic=out"];
        assert_eq!(commands, expected.map(|role| format!("vltava acls add --service connectors --role {role}")));
        assert!(!needed_grants(&[], "out").contains("consumer"));
    }

    #[test]
    fn a_registry_url_loses_its_password() {
        assert_eq!(without_credentials("https://me:p@ss@a:1/x,http://b"), "https://a:1/x,http://b");
    }
}
